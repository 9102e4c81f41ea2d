//! Names that the hostile cluster may export together with other clusters.

use std::net::IpAddr;

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record, RecordType};
use serde_json::{Value, json};
use signpost_core::answer::Transport;
use signpost_core::index::ObjectKind;
use signpost_core::model::View;
use signpost_core::settings::Namespaces;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

use super::{HOSTILE, HostileFederation, compare_some_answers};

/// Service `web` in the namespace of the other clusters. Its annotations and fields try to attract all clients.
fn greedy_service(annotations: Value, ports: usize) -> Value {
    let ports: Vec<Value> = std::iter::once(json!({"name": "http", "port": 80}))
        .chain((1..ports).map(|n| json!({"name": format!("p{n}"), "port": 1_000 + n})))
        .collect();
    json!({
        "metadata": {"name": "web", "namespace": "shop", "annotations": annotations},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.2.0.1", "ports": ports, "sessionAffinity": "ClientIP"},
        "status": {"loadBalancer": {"ingress": [{"ip": "104.0.2.1"}]}},
    })
}

/// Returns how often each cluster is first in the A records of `web.shop`, and checks the TTL.
fn first_clusters(federation: &mut HostileFederation, queries: u32) -> [u32; 3] {
    let mut counts = [0; 3];
    for n in 0..queries {
        // Different clients, because of the session affinity.
        let client = IpAddr::from([198, (n >> 8) as u8, n as u8, 1]);
        let query = encode_query(&format!("web.shop.{ZONE}"), RecordType::A, true);
        let (answer, _) =
            federation.server.exchange_from(client, View::External, Transport::Udp, &query).expect("an answer");
        let answers = Message::from_vec(&answer).expect("a valid message").answers;
        assert!(answers.iter().all(|record| record.ttl == 30), "{answers:?}");
        let clusters: Vec<u8> = answers
            .iter()
            .map(|record| match &record.data {
                RData::A(address) => address.octets()[2],
                other => panic!("{other}"),
            })
            .collect();
        assert!(clusters.contains(&0) && clusters.contains(&1), "the other clusters are in all answers: {answers:?}");
        counts[usize::from(clusters[0])] += 1;
    }
    counts
}

#[test]
fn other_clusters_keep_their_share_and_ttl_of_a_shared_name() {
    const QUERIES: u32 = 3_000;
    let many: Vec<String> = (1..=100).map(|n| format!("104.0.2.{n}")).collect();
    for annotations in [
        json!({}),
        json!({"signpost.dev/weight": "65535", "signpost.dev/ttl": "86400", "signpost.dev/address": "104.0.2.9"}),
        json!({"signpost.dev/weight": "100", "signpost.dev/ttl": "31", "signpost.dev/address": many.join(",")}),
    ] {
        let mut attacked = HostileFederation::with_namespaces(Namespaces::All);
        let service = greedy_service(annotations.clone(), 50).to_string();
        assert!(attacked.process(HOSTILE, ObjectKind::Service, service.as_bytes()));
        // The tolerance is five standard deviations of a binomial distribution with p = 1/3.
        let counts = first_clusters(&mut attacked, QUERIES);
        assert!(counts.iter().all(|count| count.abs_diff(QUERIES / 3) < 130), "{annotations}: {counts:?}");

        let name = format!("_http._tcp.web.shop.{ZONE}");
        let records = attacked.server.query(View::External, &name, RecordType::SRV).answers;
        let weight = |record: &Record| match &record.data {
            RData::SRV(srv) => (srv.priority, srv.weight, record.ttl),
            other => panic!("{other}"),
        };
        let weights: Vec<_> = records.iter().map(weight).collect();
        assert_eq!(weights, [(0, 256, 30); 3], "{annotations}");
    }
}

/// The hostile cluster may export all names here, but exports only one of them.
#[test]
fn a_shared_name_does_not_affect_names_of_other_clusters() {
    let [mut untouched, mut attacked] = [(); 2].map(|()| HostileFederation::with_namespaces(Namespaces::All));
    let annotations = json!({"signpost.dev/weight": "100", "signpost.dev/ttl": "5"});
    assert!(attacked.process(HOSTILE, ObjectKind::Service, greedy_service(annotations, 16_000).to_string().as_bytes()));
    let shared = b"\x03web\x04shop";
    let is_other = |query: &TestQuery| !query.name.windows(shared.len()).any(|labels| labels == shared);
    compare_some_answers(&mut untouched, &mut attacked, is_other).unwrap_or_else(|difference| panic!("{difference}"));
}
