//! Distribution of the order of candidates.

use std::collections::BTreeMap;

use signpost_core::answer::Transport;
use signpost_core::model::View;
use signpost_core::settings::ClusterConfig;
use signpost_core::test_support::test_query::TestQuery;
use signpost_core::test_support::*;

/// Checks that a candidate comes first in proportion to its weight within the band.
#[test]
fn the_first_candidate_of_a_band_is_chosen_by_weight() {
    const QUERIES: u32 = 100_000;
    let weights = [50u16, 100, 150, 0, 700];
    for plain in [true, false] {
        let clusters = (0..).zip(weights).map(|(n, weight)| ClusterConfig { weight, ..cluster(&format!("c{n}"), "r") });
        let mut server = TestServer::new(config(clusters.collect()), ZONE_FILE).synced();
        let backend = |n: usize| {
            let first = format!("104.0.0.{n}");
            // A second address makes the service unsuitable for the fast path.
            let ingress: &[&str] = if plain { &[&first] } else { &[&first, &format!("104.0.1.{n}")] };
            load_balancer(n as u16, "10.0.0.1", ingress)
        };
        server.publish(key("ns", "svc"), (0..weights.len()).map(backend).collect());
        let query = TestQuery::new(&format!("svc.ns.{ZONE}"), 1).edns(1232).to_vec();
        let mut first = [0u32; 5];
        for _ in 0..QUERIES {
            let (answer, _) = server.exchange(View::External, Transport::Udp, &query).expect("an answer");
            // The last octet of the first address, whose record follows the question.
            first[usize::from(answer[query.len() - 11 + 15])] += 1;
        }
        assert_eq!(first[3], 0, "a drained cluster never comes first");
        let total: f64 = weights.iter().copied().map(f64::from).sum();
        let chi = |(actual, weight): (&u32, &u16)| {
            let expected = f64::from(QUERIES) * f64::from(*weight) / total;
            if *weight == 0 { 0.0 } else { (f64::from(*actual) - expected).powi(2) / expected }
        };
        let chi_squared: f64 = first.iter().zip(&weights).map(chi).sum();
        // Three degrees of freedom: the probability of a value above 30.7 is one in a million.
        assert!(chi_squared < 30.7, "{first:?} for weights {weights:?}: {chi_squared}");
    }
}

/// Returns Pearson's statistic for counts that should be equal.
fn chi_squared(counts: &[u32]) -> f64 {
    let expected = f64::from(counts.iter().sum::<u32>()) / counts.len() as f64;
    counts.iter().map(|&count| (f64::from(count) - expected).powi(2) / expected).sum()
}

/// Checks that equal candidates come in every order equally often, and that each is omitted equally often.
#[test]
fn equal_candidates_are_ordered_uniformly_at_random() {
    const DRAWS: u32 = 24_000;
    let names: Vec<String> = (0..12).map(|i| format!("c{i}")).collect();
    let mut server = TestServer::new(config(names.iter().map(|n| cluster(n, "r")).collect()), ZONE_FILE).synced();
    let backend = |c: u16| load_balancer(c, "10.0.0.1", &[&format!("104.0.0.{c}")]);
    server.publish(key("ns", "three"), (0..3).map(backend).collect());
    server.publish(key("ns", "twelve"), (0..12).map(backend).collect());
    // Each record of these answers has 16 octets, and its last octet is the number of the cluster.
    let mut draw = |service: &str| -> Vec<u8> {
        let query = TestQuery::new(&format!("{service}.ns.{ZONE}"), 1).to_vec();
        let (answer, _) = server.exchange(View::External, Transport::Udp, &query).expect("an answer");
        answer[query.len()..].chunks_exact(16).map(|record| record[15]).collect()
    };
    let mut orders: BTreeMap<Vec<u8>, u32> = BTreeMap::new();
    let mut first = [0u32; 12];
    let mut last = [0u32; 12];
    let mut within = [0u32; 12];
    for _ in 0..DRAWS {
        *orders.entry(draw("three")).or_default() += 1;
        let list = draw("twelve");
        assert_eq!(list.len(), 8);
        first[usize::from(list[0])] += 1;
        last[usize::from(list[7])] += 1;
        for cluster in list {
            within[usize::from(cluster)] += 1;
        }
    }
    let orders: Vec<u32> = orders.into_values().collect();
    assert_eq!(orders.len(), 6);
    // The seed is fixed, so the result never changes. The limits correspond to p = 0.0001.
    assert!(chi_squared(&orders) < 25.7, "5 degrees of freedom: {orders:?}");
    for counts in [first, last, within] {
        assert!(chi_squared(&counts) < 37.4, "11 degrees of freedom: {counts:?}");
    }
}
