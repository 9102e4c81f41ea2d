use std::sync::Arc;
use std::time::Instant;

use signpost_core::control::{Environment, Event};
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::settings::{ClusterConfig, Config};
use signpost_core::table::Publisher;

use super::*;
use crate::source::convert::{self, Converted};
use crate::source::raw;
use crate::source::status::{ErrorReason, SkipReason};

fn service(name: &str) -> Object {
    let text = format!(
        r#"{{"metadata": {{"name": "{name}", "namespace": "ns"}},
            "spec": {{"type": "ClusterIP", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"],
                      "ports": [{{"port": 80, "protocol": "TCP"}}]}}}}"#
    );
    match convert::service(raw::from_json(text.as_bytes()).unwrap(), &ClusterConfig::named("any")) {
        Converted::Object { object, .. } => object,
        _ => panic!("{text}"),
    }
}

fn list(kind: ObjectKind, names: impl Iterator<Item = String>) -> Update {
    Update::Reset { kind, objects: names.map(|name| service(&name)).collect(), keep: Vec::new() }
}

fn names(n: usize) -> impl Iterator<Item = String> {
    (0..n).map(|i| format!("s{i}"))
}

/// The status shows what needs attention now. A missing optional kind does not.
#[test]
fn the_status_shows_current_problems_only() {
    let mut config = Config::with_clusters(vec![ClusterConfig::named("a")]);
    (config.limits.endpoints_per_service, config.limits.objects_per_cluster) = (1, 20);
    let (id, now) = (ClusterId(0), Moment::default());
    let handles = [ClusterHandle::new(id, Instant::now())];
    let status = &handles[0].status;
    let mut control = Control::new(Publisher::new(Arc::new(config), &[], 0).0, Environment::default());
    let problems =
        |control: &Control| Inspector::new(control, &handles, now).cluster_problems(id, control.config().cluster(id));
    for kind in [ObjectKind::ServiceExport, ObjectKind::ServiceImport, ObjectKind::ServiceLoad, ObjectKind::ClusterLoad]
    {
        status.set_missing(kind, true);
    }
    status.count_error(ErrorReason::Connect);
    status.count_skipped(SkipReason::Port);
    assert_eq!(problems(&control), Vec::<String>::new());

    let slice = |count: usize| {
        let endpoints: Vec<String> = (1..=count).map(|n| format!(r#"{{"addresses": ["10.1.0.{n}"]}}"#)).collect();
        let text = format!(
            r#"{{"metadata": {{"name": "s0-1", "namespace": "ns", "labels": {{"kubernetes.io/service-name": "s0"}}}},
                "addressType": "IPv4", "endpoints": [{}]}}"#,
            endpoints.join(", ")
        );
        let converted = convert::slice(raw::from_json(text.as_bytes()).unwrap(), &ClusterConfig::named("any"));
        let Converted::Object { object, .. } = converted else { panic!("{text}") };
        Update::Reset { kind: ObjectKind::EndpointSlice, objects: vec![object], keep: Vec::new() }
    };
    control.handle(now, Event::ClusterUpdate(id, list(ObjectKind::Service, names(25))));
    control.handle(now, Event::ClusterUpdate(id, slice(2)));
    status.conditions().set_error("Services", Some("refused".to_owned()));
    status.conditions().set_error("EndpointSlices", Some("refused".to_owned()));
    assert_eq!(
        problems(&control),
        [
            "cannot read EndpointSlices, Services: refused",
            "limits.objectsPerCluster (20) is reached, further Services are ignored",
            "limits.endpointsPerService (1) is reached, further endpoints are ignored: ns/s0",
        ]
    );
    control.handle(now, Event::ClusterUpdate(id, list(ObjectKind::Service, names(20))));
    control.handle(now, Event::ClusterUpdate(id, slice(1)));
    *status.conditions() = Default::default();
    assert_eq!(problems(&control), Vec::<String>::new());
}
