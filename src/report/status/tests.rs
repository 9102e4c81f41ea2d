use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::{Duration, Instant};

use signpost_core::control::{Action, Control, Environment, Event, Overload};
use signpost_core::index::{Object, Update};
use signpost_core::ladder::NameState;
use signpost_core::metrics::Scrape;
use signpost_core::model::health::Ballot;
use signpost_core::model::{Category, Moment};
use signpost_core::settings::{ClusterConfig, Config, HealthConfig, ProbeThresholds, QuorumConfig};
use signpost_core::table::Publisher;
use signpost_core::test_support::label;

use super::*;
use crate::source::convert::{self, Converted};
use crate::source::raw;
use crate::source::status::{ErrorReason, SourceStatus};

fn service(name: &str) -> Object {
    let text = format!(
        r#"{{"metadata": {{"name": "{name}", "namespace": "ns"}},
            "spec": {{"type": "ClusterIP", "clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"],
                      "ports": [{{"port": 80, "protocol": "TCP"}}]}}}}"#
    );
    match convert::from_json(ObjectKind::Service, raw::JsonObject::Text(text.as_bytes()), &ClusterConfig::named("any"))
    {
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
    let id = ClusterId(0);
    let now = Moment::default();
    let status = &SourceStatus::new(Instant::now());
    let mut control = Control::new(Publisher::new(Arc::new(config), &[], 0).0, Environment::default());
    let problems = |control: &Control| {
        ServerStatus::new(&Inspector { control, sources: vec![status], now }).clusters.remove(0).problems
    };
    for kind in [ObjectKind::ServiceExport, ObjectKind::ServiceImport, ObjectKind::ServiceLoad, ObjectKind::ClusterLoad]
    {
        status.set_missing(kind, true);
    }
    status.count_error(ErrorReason::Connect);
    status.count_skipped(Category::Port);
    assert_eq!(problems(&control), Vec::<String>::new());

    let slice = |count: usize| {
        let endpoints: Vec<String> = (1..=count).map(|n| format!(r#"{{"addresses": ["10.1.0.{n}"]}}"#)).collect();
        let text = format!(
            r#"{{"metadata": {{"name": "s0-1", "namespace": "ns", "labels": {{"kubernetes.io/service-name": "s0"}}}},
                "addressType": "IPv4", "endpoints": [{}]}}"#,
            endpoints.join(", ")
        );
        let converted = convert::from_json(
            ObjectKind::EndpointSlice,
            raw::JsonObject::Text(text.as_bytes()),
            &ClusterConfig::named("any"),
        );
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

#[test]
fn another_configuration_is_a_problem_after_ten_minutes() {
    let voter = |name| ClusterConfig { vote_namespace: Some(label("signpost")), ..ClusterConfig::named(name) };
    let mut config = Config::with_clusters(vec![voter("a"), voter("b")]);
    let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
    config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Majority });
    config.own_cluster = Some(ClusterId(0));
    let same = Some(config.traffic_digest());
    let other = same.map(|digest| !digest);
    let mut control = Control::new(Publisher::new(Arc::new(config), &[], 0).0, Environment::default());
    let source = &SourceStatus::new(Instant::now());
    let mut now = Moment::default();
    // Each phase has the ballots of the cluster `b`, their duration in seconds, the gauge, and whether there is a problem.
    for (ballots, seconds, gauge, is_problem) in [
        (&[("r0", same), ("r1", None)][..], 700, 0.0, false),
        (&[("r0", same), ("r1", other)], 600, 1.0, false),
        (&[("r0", same), ("r2", other)], 10, 1.0, true),
        (&[("r0", same)], 10, 0.0, false),
        (&[("r0", other)], 602, 1.0, true),
        (&[], 10, 0.0, false),
    ] {
        for _ in 0..seconds / 2 {
            now = now + Duration::from_secs(2);
            for action in control.handle(now, Event::Timeout) {
                assert!(!matches!(action, Action::WriteBallot(ballot) if ballot.config != same));
            }
            for &(instance, config) in ballots {
                let ballot = Object::Ballot(Ballot { instance: instance.into(), config, ..Ballot::default() });
                control.handle(now, Event::ClusterUpdate(ClusterId(1), Update::Apply(ballot)));
            }
        }
        let mut scrape = Scrape::default();
        control.health().unwrap().write_metrics(&mut scrape);
        assert_eq!(scrape.get("signpost_health_voter_config_differs", &[("cluster", "b")]), Some(gauge), "{ballots:?}");
        let status = ServerStatus::new(&Inspector { control: &control, sources: vec![source; 2], now });
        assert_eq!(status.to_string().contains(&format!("problem    b: {CONFIG_DIFFERS}")), is_problem, "{ballots:?}");
    }
}

#[test]
fn the_table_shows_clusters_and_problems() {
    assert_eq!([0.4, 59.0, 60.0, 7_199.0, 100_000.0].map(age), ["0 s", "59 s", "1 min", "1 h", "1 d"]);
    let cluster = |name: &str, state, snapshot: Option<&str>| ClusterStatus {
        peer: None,
        name: name.to_owned(),
        state,
        snapshot_time: snapshot.map(str::to_owned),
        contact_age_seconds: (state == SyncState::Synced).then_some(2.0),
        region: Some("us-east".to_owned()),
        availability_zones: vec![],
        latitude: Some(38.9),
        longitude: Some(-77.4),
        drained: state == SyncState::FromSnapshot,
        failed: state == SyncState::Synced,
        failing_addresses: 0,
        absent: false,
        unresponsive: false,
        services: 3,
        endpoint_slices: 40,
        routes: None,
        notes: vec![],
        round_trip_milliseconds: (state == SyncState::Synced).then(|| ("bb".to_owned(), 71.5)).into_iter().collect(),
        problems: match state {
            SyncState::FromSnapshot => vec!["cannot read Services: refused".to_owned()],
            SyncState::Synced | SyncState::NotSynced => vec![],
        },
        voter: (state == SyncState::Synced).then_some(VoterReplicas { counted: 2, ballot_age_seconds: Some(1.0) }),
    };
    let mut status = ServerStatus {
        version: "1".to_owned(),
        instance: "signpost-0".to_owned(),
        uptime_seconds: 7_200,
        not_ready: vec![],
        warnings: vec!["the distance to a is unknown".to_owned()],
        zones: vec![ZoneStatus { name: "z.".to_owned(), schema: "federation".to_owned() }],
        listeners: vec![ListenerStatus { address: "127.0.0.1:53".to_owned(), view: "external".to_owned() }],
        names: 4,
        name_summary: NameSummary {
            name_states: [(NameState::Down, 6), (NameState::FailedOver, 1), (NameState::Serving, 9)].into(),
            names_with_empty_order: 0,
            name_examples: NameExamples {
                down: strings(["n/a", "n/b", "n/c", "n/d", "e.z"]),
                failed_over: strings(["n/f"]),
                with_empty_order: vec![],
            },
        },
        clusters: vec![
            cluster("a", SyncState::Synced, None),
            cluster("bb", SyncState::FromSnapshot, Some("2026-01-01T00:00:00Z")),
            ClusterStatus { absent: true, ..cluster("c", SyncState::NotSynced, None) },
        ],
        health: Some(HealthSummary {
            quorum: "majority".to_owned(),
            up: 1,
            suspect: 3,
            down: 4,
            own_ballot_counted: Some(false),
        }),
        directives: vec![],
        overloads: vec![OverloadStatus::from(&Overload {
            cluster: label("a"),
            service: None,
            measurement: None,
            passes: 0.2,
            moved: 0.001,
            receivers: vec![label("bb")],
        })],
        overloads_omitted: 2,
        federation: Some(ControlPlaneStatus::Unavailable("127.0.0.1:8056: refused".to_owned())),
        problems: vec!["a load balancer's host name cannot be resolved".to_owned()],
    };
    let expected = "\
down       6 names without a working cluster: n/a, n/b, n/c, n/d, e.z and others
failover   1 name moved to another cluster: n/f
signpost 1, up 2 h, ready
zones      z. (federation); 4 names of services and namespaces
listeners  127.0.0.1:53 external
health     1 up, 3 suspect, 4 down (quorum: majority); other instances do not get the votes of this one
warning    the distance to a is unknown
overload   a: the whole cluster is overloaded (its load is no longer known); passes 1 % of its answers on to bb
overload   and 2 more
problem    a load balancer's host name cannot be resolved
problem    bb: cannot read Services: refused
latency    a: 71.5 ms to bb

CLUSTER  STATE                                           LAST CONTACT  LOCATION  SERVICES  SLICES  VOTERS
a        synced, failed                                  2 s ago       us-east   3         40      2
bb       from snapshot of 2026-01-01T00:00:00Z, drained  never         us-east   3         40      -
c        not synced, its names are NXDOMAIN              never         us-east   3         40      -

federation status unavailable: 127.0.0.1:8056: refused
";
    assert_eq!(status.to_string(), expected);
    let json = serde_json::to_string(&status).unwrap();
    assert_eq!(serde_json::from_str::<ServerStatus>(&json).unwrap(), status);
    // `/readyz` returns 200 after a while, even if no cluster has synced.
    status.clusters = vec![cluster("a", SyncState::NotSynced, None)];
    assert!(status.to_string().contains("up 2 h, answering without data: no cluster is synced\n"), "{status}");
    status.clusters.push(cluster("b", SyncState::Synced, None));
    assert!(status.to_string().contains("up 2 h, ready\n"), "{status}");
}
