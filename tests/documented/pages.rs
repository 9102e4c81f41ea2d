//! Preparations, values for placeholders, and expected results for the commands and examples of each page.
//!
//! A command without an entry runs as written and must succeed.

mod first_steps;
mod hosts;
mod migration;
mod peers;
mod transports;
mod xdp;

use std::net::SocketAddr;

use signpost_testkit::check_equal;
use signpost_testkit::dig::Dig;
use signpost_testkit::resolvers::{Delegation, DnsServer, DnsServerConfig};

use crate::setup::INGRESS;
use crate::walkthrough::{CONFIG, Outcome, Walkthrough, check_answer, contains};

/// Service of the demo, and the service in the two clusters.
const DEMO_SERVICE: &str = "my-service.my-namespace.my-federation.my-domain.com";
const CART: &str = "cart.shop.my-federation.my-domain.com";
/// Load balancer addresses of the demo's service in cluster-1, cluster-2 and cluster-3.
const DEMO_INGRESS: [&str; 3] = ["104.197.117.10", "104.197.74.77", "104.197.38.157"];
const DEMO_LISTENER: &str = "127.0.0.1:8053";
/// Address at which the reader's own resolver runs.
const RESOLVER: &str = "127.0.9.54";

/// Scripts that fail until a controller has measured a load. The test repeats
/// them, as their error messages suggest.
pub const RETRIED: [&str; 1] = ["config/publish-load.sh "];

type Action = fn(&mut Walkthrough) -> Outcome;
type TextAction = fn(&mut Walkthrough, &str) -> Outcome;

/// Command or example of a page.
pub struct Step {
    /// Command as written, or the first line of an example.
    pub key: &'static str,
    /// Command with values for placeholders such as NAME.
    pub run_as: Option<&'static str>,
    /// Does what the text of the page describes before the command.
    pub prepare: Option<Action>,
    /// Checks the output of a command, or uses the text of an example.
    pub finish: Option<TextAction>,
}

impl Step {
    const fn command(key: &'static str) -> Step {
        Step { key, run_as: None, prepare: None, finish: None }
    }

    const fn example(first_line: &'static str, use_text: TextAction) -> Step {
        Step { key: first_line, run_as: None, prepare: None, finish: Some(use_text) }
    }

    const fn run_as(self, command: &'static str) -> Step {
        Step { run_as: Some(command), ..self }
    }

    const fn prepare(self, prepare: Action) -> Step {
        Step { prepare: Some(prepare), ..self }
    }

    const fn check_output(self, check: TextAction) -> Step {
        Step { finish: Some(check), ..self }
    }
}

/// Steps by page. A page with several topics has one list for each, and a key must be in only one of them.
pub const PAGES: &[(&str, &[Step])] = &[
    ("README.md", first_steps::README),
    ("docs/setup.md", first_steps::INIT),
    ("docs/setup.md", SETUP),
    ("docs/deployment.md", DEPLOYMENT),
    ("docs/clients.md", CLUSTER_DNS),
    ("docs/clients.md", CLIENTS),
    ("docs/mesh.md", MESH),
    ("docs/transports.md", transports::STEPS),
    ("docs/transports.md", PROXIES),
    ("docs/hosts.md", hosts::STEPS),
    ("docs/hosts.md", CERTIFICATES),
    ("docs/zones.md", DNSSEC),
    ("docs/migration.md", migration::STEPS),
    ("docs/traffic.md", ORDER),
    ("docs/capacity.md", LOAD),
    ("docs/voting.md", PROBES),
    ("docs/voting.md", VOTING),
    ("docs/directives.md", DIRECTIVES),
    ("docs/clusters.md", REGISTERED_CLUSTERS),
    ("docs/peers.md", peers::STEPS),
    ("docs/operations.md", OPERATIONS),
    ("docs/xdp.md", xdp::STEPS),
];

const SETUP: &[Step] = &[
    Step::example("zones:", |w, example| {
        w.machine().write(CONFIG, example);
        Ok(())
    }),
    Step::command("signpost serve").check_output(|w, _| w.check_answer("127.0.0.1:8053", CART, &INGRESS)),
    // The following pages use the configuration with these listeners.
    Step::example("listeners:", |w, example| {
        w.write_config_with(CONFIG, example)?;
        w.serve("signpost serve --config signpost.yaml")?;
        // The address of this client is in a network that the configuration assigns to Berlin's region.
        w.check_answer("192.0.2.1:53", CART, &INGRESS[..1])
    }),
    Step::example("my-federation.my-domain.com:53 {", use_coredns),
    Step::example("my-federation.my-domain.com.      NS  ns1.my-federation.my-domain.com.", use_delegation),
];

const CERTIFICATES: &[Step] = &[Step::example("acme:", |w, example| {
    let example = example.replace("example.com", "my-federation.my-domain.com");
    w.write_config_with("acme.yaml", &format!("{}\ncluster: berlin\n", example.trim_end()))
})];

/// This example needs Istio. A script outside CI reads it from the page.
const MESH: &[Step] = &[Step::example("# Mutual TLS to every cluster.", |_, _| {
    contains(include_str!("../controllers/mesh.py"), "../../docs/mesh.md")
})];

const DNSSEC: &[Step] = &[
    Step::example("zones:", |w, example| w.write_config_with("dnssec.yaml", example)),
    Step::command("signpost keys rollover --zone fed.example.com --directory keys")
        .check_output(|_, output| contains(output, "Stage 1 of 3")),
];

const DEPLOYMENT: &[Step] = &[
    Step::command(
        "helm template signpost config/helm/signpost --namespace signpost --values config/helm/example.yaml \
         --set chart.namespace.create=true | kubectl apply -f -",
    )
    .check_output(|_, output| contains(output, "deployment.apps/signpost created")),
    // The clusters of the test have no nodes, so the Deployment has no running pod.
    Step::command("kubectl --namespace signpost port-forward deployment/signpost 8055")
        .run_as("kubectl --namespace signpost get deployment/signpost --output yaml")
        .check_output(|_, output| contains(output, "containerPort: 8055")),
    Step::command("systemctl enable --now signpost.socket signpost.service")
        .prepare(|w| {
            w.stop_server()?;
            w.write_config_with("systemd.yaml", "state:\n  directory: /var/lib/signpost\n")?;
            let copy = "mkdir -p /etc/signpost && cp systemd.yaml /etc/signpost/signpost.yaml && \
                        cp my-federation.my-domain.com.zone *.kubeconfig /etc/signpost/ && \
                        chown -R signpost:signpost /etc/signpost";
            w.machine().run(copy).map(drop)
        })
        .check_output(|w, _| {
            w.use_systemd();
            w.machine().run("systemctl is-enabled signpost && systemctl is-active signpost")?;
            let user = w.machine().run("stat --format %U /proc/$(pidof signpost)")?;
            check_equal(user.trim(), "signpost")?;
            w.check_answer("192.0.2.1:53", CART, &INGRESS[..1])
        }),
    Step::command("systemctl reload signpost").check_output(|w, _| {
        w.wait_for_output("journalctl --unit signpost --no-pager", "configuration reloaded").map(drop)
    }),
    Step::command("systemctl restart signpost").check_output(|w, _| {
        w.wait_for_output("journalctl _PID=$(pidof signpost) --no-pager", "socket=\"systemd\"")?;
        w.check_answer("192.0.2.1:53", CART, &INGRESS[..1])
    }),
];

const CLUSTER_DNS: &[Step] = &[
    // These two need a node with special addresses, or dnsmasq with the arguments of kube-dns.
    Step::example("# Beside the blocks of node-local-dns.", |_, _| {
        is_used_by_resolvers_test("docs/clients.md", "NodeLocal DNSCache", "")
    }),
    Step::example("apiVersion: v1", |_, _| is_used_by_resolvers_test("docs/clients.md", "kube-dns", "")),
    Step::example("stub-zone:", |w, example| {
        w.serve("signpost serve --config signpost.yaml")?;
        w.resolver =
            Some(DnsServer::start_in(w.machine().network(), &DnsServerConfig::Unbound { text: example }, RESOLVER));
        check_internal_answer(w, &Dig::in_namespace(w.machine().network(), dns_address(RESOLVER)))
    }),
    Step::command("signpost diagnose --config FILE --stub ADDRESS")
        .run_as("signpost diagnose --config signpost.yaml --stub 127.0.9.54")
        .check_output(|w, output| {
            w.resolver = None;
            contains(output, "passed  stub 127.0.9.54:53")
        }),
];

/// These examples need other servers, such as a signed parent zone.
const CLIENTS: &[Step] = &[
    Step::example("my-federation.my-domain.com:53 {", |_, _| {
        is_used_by_resolvers_test("docs/clients.md", "CoreDNS with a fallback", "")?;
        is_used_by_resolvers_test("docs/clients.md", "CoreDNS with several instances", "")
    }),
    Step::example("server:", |_, _| {
        is_used_by_resolvers_test("docs/clients.md", "Zones without a delegation", "unbound, ")
    }),
    Step::example("options {", |_, _| {
        is_used_by_resolvers_test("docs/clients.md", "Zones without a delegation", "BIND, ")
    }),
    Step::example("server=/my-federation.my-domain.com/10.20.0.53", |_, _| {
        is_used_by_resolvers_test("docs/clients.md", "dnsmasq with rebind protection", "")
    }),
    Step::example("resolvers signpost", |_, _| is_used_by_resolvers_test("docs/clients.md", "HAProxy", "")),
];

/// These examples need a proxy on another host.
const PROXIES: &[Step] = &[
    Step::example("setLocal(\"192.0.2.1:53\")", |_, _| {
        is_used_by_resolvers_test("docs/transports.md", "Behind dnsdist", "")
    }),
    Step::example("frontend dns", |_, _| is_used_by_resolvers_test("docs/transports.md", "Behind HAProxy", "")),
];

/// tests/system/traffic.rs runs each of these examples with the failure that it is meant for.
const ORDER: &[Step] = &[
    Step::example("zones:", |w, example| {
        w.write_config_with("order.yaml", example)?;
        w.serve("signpost serve --config order.yaml")
    }),
    Step::command("signpost explain cart.shop --without berlin").check_output(|_, output| contains(output, "*")),
    Step::command("signpost undrain berlin --over 30m").prepare(|w| w.machine().run("signpost drain berlin").map(drop)),
    Step::example("clusters:", |_, _| {
        contains(include_str!("../system/traffic.rs"), "recipe(\"Show a maintenance page\")")
    }),
];

const LOAD: &[Step] = &[
    Step::command(
        "config/publish-load.sh berlin shop cart prometheus http://prometheus:9090 \
         'sum(rate(http_requests_total{service=\"cart\"}[1m])) / 2000'",
    )
    .check_output(|w, _| match published_load(w)? {
        // The rate is 100 requests per second, or less in the first minute.
        load if load > 0.0 && load < 0.06 => Ok(()),
        load => Err(format!("expected a load of at most 0.05, got {load}")),
    }),
    Step::command("kubectl --context berlin get serviceloads --all-namespaces")
        .check_output(|_, output| contains(output, "shop        cart")),
];

const PROBES: &[Step] = &[
    Step::example("health:", |w, example| {
        w.write_config_with("probes.yaml", example)?;
        w.serve("signpost serve --config probes.yaml")
    }),
    Step::command(
        "kubectl --context berlin --namespace shop annotate service cart \
         signpost.dev/probe='https path=/healthz host=cart.example.com'",
    )
    .check_output(|w, _| {
        let explain = format!("signpost explain {CART} --config probes.yaml");
        w.wait_for_output(&explain, "https").and_then(|output| contains(&output, "/healthz"))
    }),
];

const VOTING: &[Step] = &[
    Step::example("cluster: berlin # the cluster for which this instance votes", |w, example| {
        w.write_config_with("voter.yaml", example)
    }),
    Step::command("kubectl --context berlin --namespace signpost get leases --selector signpost.dev/health")
        .prepare(|w| {
            let config = w.machine().read("voter.yaml").replace("berlin.kubeconfig", "berlin-voter.kubeconfig");
            w.machine().write("voter.yaml", &config);
            w.serve("signpost serve --config voter.yaml")?;
            let lease =
                || contains(&w.machine().run("kubectl --context berlin --namespace signpost get leases")?, "HOLDER");
            signpost_testkit::try_wait_for(signpost_testkit::signpost::START_TIMEOUT, lease)
        })
        .check_output(|_, output| contains(output, "HOLDER")),
];

const DIRECTIVES: &[Step] = &[
    Step::command(
        "signpost drain cluster-2/my-namespace/my-service --config config/demo.yaml --until 1h --reason \"new version\"",
    )
    .check_output(|w, _| w.check_answer(DEMO_LISTENER, DEMO_SERVICE, &[DEMO_INGRESS[0], DEMO_INGRESS[2]])),
    Step::command("signpost explain my-service.my-namespace.my-federation.my-domain.com --config config/demo.yaml")
        .check_output(|_, output| contains(output, "new version")),
    Step::command("signpost undrain cluster-2/my-namespace/my-service --config config/demo.yaml")
        .check_output(|w, _| w.check_answer(DEMO_LISTENER, DEMO_SERVICE, &DEMO_INGRESS)),
];

const REGISTERED_CLUSTERS: &[Step] = &[
    Step::example("clusters:", |w, example| {
        // The page creates this kubeconfig next.
        w.machine().run("cp berlin.kubeconfig registration.kubeconfig")?;
        // The API servers of the test have loopback addresses.
        w.write_config_with("cluster-secrets.yaml", &format!("{example}  localServers: true\n"))
    }),
    Step::command("kubectl --context berlin --namespace signpost-clusters label secret tokyo signpost.dev/cluster=")
        .check_output(|w, _| {
            // Signpost would not serve this cluster: it is the one in Oregon under another name. `diagnose`
            // reports this as a warning or an error, so its exit code does not matter.
            let findings = w.machine().run("signpost diagnose --config cluster-secrets.yaml || true")?;
            contains(&findings, "passed  clusterSecrets: 1 Secret with the label signpost.dev/cluster")?;
            contains(&findings, "passed  cluster tokyo: ")
        }),
];

const OPERATIONS: &[Step] = &[
    Step::command("signpost status --config /etc/signpost/signpost.yaml")
        .prepare(|w| {
            w.stop_server()?;
            w.use_systemd();
            w.machine().run("systemctl start signpost").map(drop)
        })
        .check_output(|_, output| contains(output, "oregon")),
    Step::command("signpost explain NAME --config /etc/signpost/signpost.yaml")
        .run_as("signpost explain cart.shop.my-federation.my-domain.com --config /etc/signpost/signpost.yaml")
        .check_output(|_, output| contains(output, INGRESS[1])),
    Step::command("signpost dump ZONE")
        .run_as("SIGNPOST_CONFIG=/etc/signpost/signpost.yaml signpost dump my-federation.my-domain.com")
        .check_output(|_, output| contains(output, INGRESS[1])),
    Step::command("kubectl --kubeconfig FILE get --raw /readyz")
        .run_as("kubectl --kubeconfig berlin.kubeconfig get --raw /readyz")
        .check_output(|_, output| check_equal(output.trim(), "ok")),
    Step::command("signpost history NAME")
        .run_as("SIGNPOST_CONFIG=/etc/signpost/signpost.yaml signpost history cart.shop.my-federation.my-domain.com"),
    Step::command("signpost explain NAME")
        .run_as("SIGNPOST_CONFIG=/etc/signpost/signpost.yaml signpost explain cart.shop.my-federation.my-domain.com"),
    // The demo's clusters are directories, so this command needs no further permission.
    Step::command("signpost force-up CLUSTER/NAMESPACE/SERVICE --until 1h").run_as(
        "SIGNPOST_CONFIG=config/demo.yaml signpost force-up cluster-2/my-namespace/my-service --until 1h --no-wait",
    ),
    Step::command("signpost check --config FILE").run_as("signpost check --config /etc/signpost/signpost.yaml"),
];

fn dns_address(ip: &str) -> SocketAddr {
    SocketAddr::new(ip.parse().expect("an IP address"), 53)
}

/// Checks that a resolver returns the addresses for clients inside Berlin: its clusterIP and Oregon's load
/// balancer.
fn check_internal_answer(w: &Walkthrough, resolver: &Dig<'_>) -> Outcome {
    let command = "kubectl --context berlin --namespace shop get service cart --output 'jsonpath={.spec.clusterIP}'";
    let cluster_ip = w.machine().run(command)?;
    check_answer(resolver, CART, &[&cluster_ip, INGRESS[1]])
}

/// Runs CoreDNS with this Corefile on another host, because it listens on port 53 of all addresses.
fn use_coredns(w: &mut Walkthrough, corefile: &str) -> Outcome {
    let host = w.machine().network().create_peer(8);
    let resolver = DnsServer::start_in(&host, &DnsServerConfig::Corefile { text: corefile }, "127.0.0.1");
    check_internal_answer(w, &Dig::in_namespace(&host, resolver.address))
}

/// Adds the records to the parent zone and to Signpost's zone file, and starts a second instance. Clients
/// then find the zone through its delegation, also when one instance has stopped.
fn use_delegation(w: &mut Walkthrough, records: &str) -> Outcome {
    let zone_file = "my-federation.my-domain.com.zone";
    // The demo's zone file has the same name servers, with loopback addresses.
    let is_old = |line: &&str| line.starts_with("ns1 ") || line.starts_with("ns2 ") || line.contains("IN NS ");
    let zone = w.machine().read(zone_file);
    let zone: Vec<&str> = zone.lines().filter(|line| !is_old(line)).collect();
    w.machine().write(zone_file, &format!("{}\n{records}", zone.join("\n")));
    w.serve("signpost serve --config signpost.yaml")?;

    let mut config = w.machine().read(CONFIG);
    for (first, second) in [
        ("192.0.2.1:53", "198.51.100.1:53"),
        ("10.20.0.53:53", "127.0.0.1:8054"),
        ("127.0.0.1:8055", "127.0.0.1:8056"),
        ("directory: state", "directory: second-state"),
    ] {
        contains(&config, first)?;
        config = config.replace(first, second);
    }
    w.machine().write("second.yaml", &config);
    let logs = tempfile::tempdir().map_err(|error| error.to_string())?;
    let second = w.machine().start_process("signpost serve --config second.yaml", logs.path());
    w.check_answer("198.51.100.1:53", CART, &INGRESS).map_err(|error| format!("{error}; log: {}", second.log()))?;

    let delegation = Delegation::with_records(w.machine().network(), records);
    let resolver = Dig::in_namespace(w.machine().network(), delegation.resolver.address);
    check_answer(&resolver, &format!("berlin.{CART}"), &INGRESS[..1])?;
    second.kill();
    // The resolver has not cached this name.
    check_answer(&resolver, &format!("oregon.{CART}"), &INGRESS[1..])
}

/// Checks that `tests/system/resolvers/documented.rs` uses the first example below this heading and after
/// the text `after`.
fn is_used_by_resolvers_test(page: &str, heading: &str, after: &str) -> Outcome {
    let call = format!("documented_block(\"{page}\", \"{heading}\", \"{after}\")");
    contains(include_str!("../system/resolvers/documented.rs"), &call)
}

/// Returns the load of `cart` that Berlin publishes.
fn published_load(w: &Walkthrough) -> Outcome<f64> {
    let command = "kubectl --context berlin --namespace shop get serviceload cart --output 'jsonpath={.spec.load}'";
    w.machine().run(command)?.parse().map_err(|error| format!("{error}"))
}
