//! Memory and CPU time of 100,000 HTTPRoutes in three clusters, compared with as many Services.
//!
//! Run `cargo bench --bench hosts`. Each scenario runs in its own process, so that no memory of another one is counted.
//! The memory is the growth of the resident set after all lists are in the record table.

use std::error::Error;
use std::process::{Command, Stdio};
use std::sync::Arc;

use signpost_core::control::{Control, Environment, Event};
use signpost_core::dns::zonefile;
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::memory;
use signpost_core::model::{
    Condition, Exposure, Gateway, GatewayAddresses, GatewayKey, GatewayKind, GatewayListener, HostName,
    ListenerProtocol, Moment, Route, RouteBackend, RouteKey, RouteKind, RouteParent, RouteRule, Service,
};
use signpost_core::settings::{ClaimRule, Schema};
use signpost_core::table::Publisher;
use signpost_core::test_support::{self, ZONE, ZONE_FILE, label};
use signpost_testkit::bench::large_federation::LargeFederation;
use signpost_testkit::bench::usage;

const FEDERATION: LargeFederation = LargeFederation { services: 100_000, clusters: 3, endpoints: 3 };
/// Option with which the benchmark starts itself to measure one scenario.
const CHILD: &str = "--measure";

/// Descriptions of the scenarios, each with its number of routes per backend Service; 0: there are no routes.
const SCENARIOS: [(&str, u32); 3] = [
    ("100,000 Services", 0),
    ("100,000 HTTPRoutes, which share 1,000 Services", 100),
    ("100,000 HTTPRoutes and their 100,000 Services", 1),
];

fn main() -> Result<(), Box<dyn Error>> {
    memory::configure_allocator();
    if let Some(routes_per_service) = std::env::args().skip_while(|word| word != CHILD).nth(1) {
        return measure(routes_per_service.parse()?);
    }
    println!("{:<48}{:>8}{:>12}{:>8}", "in each of 3 clusters", "MiB", "÷ Services", "CPU s");
    let mut reference = None;
    for (description, routes_per_service) in SCENARIOS {
        let mut child = Command::new(std::env::current_exe()?);
        let output = child.args([CHILD, &routes_per_service.to_string()]).stderr(Stdio::inherit()).output()?;
        let text = String::from_utf8(output.stdout)?;
        let (bytes, seconds) = text.trim().split_once(' ').ok_or_else(|| format!("{description}: no result"))?;
        let mebibytes = bytes.parse::<f64>()? / f64::from(1 << 20);
        let ratio = mebibytes / *reference.get_or_insert(mebibytes);
        println!("{description:<48}{mebibytes:>8.1}{ratio:>12.2}{seconds:>8}");
    }
    Ok(())
}

/// Prints the memory in bytes and the CPU time in seconds.
fn measure(routes_per_service: u32) -> Result<(), Box<dyn Error>> {
    let has_routes = routes_per_service > 0;
    let clusters = (0..FEDERATION.clusters).map(|n| test_support::cluster(&format!("cluster-{n}"), "region"));
    let mut config = test_support::config(clusters.collect());
    config.limits.objects_per_cluster = FEDERATION.services;
    if has_routes {
        config.clusters.iter_mut().for_each(|cluster| cluster.hosts = true);
        let zone = &mut config.zones[0];
        (zone.schema, zone.claims) = (Schema::Hosts, vec![ClaimRule::default_for(&zone.name)]);
    }
    let zone = zonefile::parse(ZONE_FILE, &config.zones[0].name, "bench.zone".as_ref())?;
    let (publisher, _reader) = Publisher::new(Arc::new(config), &[zone], 1);
    let mut control = Control::new(publisher, Environment::default());
    let before = usage::memory(std::process::id())?.now;
    let mut seconds = 0.0;
    for (id, cluster) in control.config().clone().clusters_with_ids() {
        for kind in cluster.kinds() {
            let update = Update::Reset { kind, objects: objects(id.0, kind, routes_per_service), keep: Vec::new() };
            let start = usage::cpu_time();
            control.handle(Moment::default(), Event::ClusterUpdate(id, update));
            control.settle();
            seconds += (usage::cpu_time() - start).as_secs_f64();
        }
    }
    memory::return_freed_memory();
    let bytes = usage::memory(std::process::id())?.now - before;
    if control.publisher().name_count() < FEDERATION.services as usize || control.notes().select(|_| true).count() > 0 {
        return Err("the record table lacks names".into());
    }
    println!("{bytes} {seconds:.2}");
    Ok(())
}

/// Returns the objects of one kind in a cluster.
fn objects(cluster: u16, kind: ObjectKind, routes_per_service: u32) -> Vec<Object> {
    let services = (0..FEDERATION.services).step_by(routes_per_service.max(1) as usize);
    let service = |number| match FEDERATION.service(cluster, number) {
        service if routes_per_service == 0 => service,
        service => Service { exposure: Exposure::ClusterOnly, ingress: Vec::new(), exported: false, ..service },
    };
    match kind {
        ObjectKind::Service => services.map(service).map(Object::Service).collect(),
        ObjectKind::EndpointSlice => services.map(|n| Object::Slice(FEDERATION.slice(cluster, n, true, 0))).collect(),
        ObjectKind::Gateway => vec![Object::Gateway(gateway(cluster).into())],
        ObjectKind::HttpRoute => {
            (0..FEDERATION.services).map(|n| Object::Route(route(n, routes_per_service))).collect()
        }
        _ => Vec::new(),
    }
}

fn gateway_key() -> GatewayKey {
    GatewayKey { kind: GatewayKind::Gateway, namespace: label("gateway-system"), name: "external".into() }
}

fn gateway(cluster: u16) -> Gateway {
    let listener = |name: &str, port: u16, protocol| GatewayListener {
        name: name.into(),
        host: None,
        port: port.try_into().expect("the port is not 0"),
        protocol,
        route_kinds: vec![RouteKind::Http],
        route_namespaces: Default::default(),
        programmed: Condition::True,
    };
    Gateway {
        key: gateway_key(),
        parent: None,
        class: None,
        listener_namespaces: Default::default(),
        listeners: vec![listener("http", 80, ListenerProtocol::Http), listener("https", 443, ListenerProtocol::Https)],
        addresses: GatewayAddresses { ips: vec![FEDERATION.ingress(cluster, 1).into()], ..Default::default() },
        services: Vec::new(),
        has_fixed_address: false,
        accepted: Condition::True,
        programmed: Condition::True,
        annotations: Default::default(),
    }
}

/// Returns a route whose host name is the name that a Service with this number has in the schema `federation`.
fn route(number: u32, routes_per_service: u32) -> Route {
    let key = FEDERATION.key(number);
    let host = HostName::parse(&format!("{}.{}.{ZONE}", key.name, key.namespace)).expect("the name is valid");
    let backend = FEDERATION.key(number - number % routes_per_service);
    let accepted = Condition::True;
    let resolved_refs = Condition::True;
    Route {
        key: RouteKey { kind: RouteKind::Http, name: key.name.as_str().into(), namespace: key.namespace },
        created_at: 20_260_101_000_000,
        rules: vec![RouteRule {
            hosts: vec![host],
            backends: vec![RouteBackend { service: backend, port: None }],
            ..RouteRule::default()
        }],
        parents: vec![RouteParent { gateway: gateway_key(), listener: None, port: None, accepted, resolved_refs }],
        addresses: GatewayAddresses::default(),
        class: None,
        ports: Vec::new(),
        annotations: Default::default(),
    }
}
