use super::*;
use crate::model::{ClusterId, Exposure, Label};
use crate::settings::{ClusterConfig, ZoneConfig};

fn at(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

fn key(name: &str) -> FederatedKey {
    crate::test_support::key("ns", name)
}

fn backend(names: &[&str]) -> ClusterBackend {
    ClusterBackend {
        exposure: Exposure::LoadBalancer,
        ingress: vec!["192.0.2.1".parse().unwrap()],
        hostnames: names.iter().map(|name| (*name).into()).collect(),
        ready: true,
        ..ClusterBackend::empty(ClusterId(0))
    }
}

/// Returns the answer for a hostname with this IPv4 address only.
fn answer(address: &str, ttl: u32) -> LookupResult {
    [Ok(ResolvedAddresses { addresses: vec![address.parse().unwrap()], ttl }), Err(LookupError::NoData)]
}

fn no_answer() -> LookupResult {
    let error = LookupError::Failed("no answer".to_owned());
    [Err(error.clone()), Err(error)]
}

fn config() -> Config {
    let mut config = Config::with_clusters(["c", "d"].map(ClusterConfig::named).into());
    config.zones.push(ZoneConfig::named("own.example"));
    config
}

fn hostnames() -> BalancerNameTracker {
    BalancerNameTracker::new(&config(), 1)
}

/// Returns the addresses and the TTL of a backend with these hostnames.
fn resolved_backend(hostnames: &BalancerNameTracker, names: &[&str]) -> (Vec<String>, Option<u32>) {
    let mut backends = [backend(names)];
    hostnames.add_addresses(&mut backends);
    (backends[0].ingress.iter().map(ToString::to_string).collect(), backends[0].max_ttl)
}

#[test]
fn hostnames_of_services_that_are_not_exported_are_not_resolved() {
    let mut hostnames = hostnames();
    let hidden = ClusterBackend { exported: false, ..backend(&["lb.example"]) };
    hostnames.set_hostnames(&key("a"), std::slice::from_ref(&hidden), at(0));
    assert_eq!(hostnames.next_deadline(), None);
    hostnames.set_hostnames(&key("a"), &[ClusterBackend { export_created_at: Some(1), ..hidden.clone() }], at(1));
    assert_eq!(hostnames.next_deadline(), Some(at(1)));
    hostnames.set_hostnames(&key("a"), &[hidden], at(2));
    assert_eq!(hostnames.next_deadline(), None);
}

#[test]
fn a_hostname_is_resolved_again_after_its_ttl_and_after_failures() {
    let mut hostnames = hostnames();
    let name: Arc<str> = "lb.example".into();
    hostnames.set_hostnames(&key("a"), &[backend(&["lb.example"])], at(0));
    hostnames.set_hostnames(&key("b"), &[backend(&["lb.example", "other.example"])], at(0));
    assert_eq!(hostnames.next_deadline(), Some(at(0)));
    hostnames.tick(at(0));
    assert_eq!((hostnames.running, hostnames.next_deadline()), (2, None));
    assert_eq!(resolved_backend(&hostnames, &["lb.example"]), (vec!["192.0.2.1".to_owned()], None));

    assert_eq!(hostnames.apply_answer(&name, answer("198.51.100.1", 60), at(1)), [key("a"), key("b")]);
    let seen = (vec!["192.0.2.1".to_owned(), "198.51.100.1".to_owned()], Some(60));
    assert_eq!(resolved_backend(&hostnames, &["lb.example"]), seen);
    assert_eq!(hostnames.next_deadline(), Some(at(61)));
    hostnames.tick(at(61));
    // An identical answer changes nothing. A failed lookup does not remove the addresses and is retried
    // soon.
    assert_eq!(hostnames.apply_answer(&name, answer("198.51.100.1", 60), at(62)), []);
    for (second, wait) in [(122, 5), (127, 10), (137, 20), (157, 40), (197, 60), (257, 60)] {
        hostnames.tick(at(second));
        assert_eq!(hostnames.apply_answer(&name, no_answer(), at(second)), []);
        assert_eq!(hostnames.next_deadline(), Some(at(second + wait)));
        assert_eq!(hostnames.unresolved_count(), 1);
    }
    assert_eq!(resolved_backend(&hostnames, &["lb.example"]), seen);
    hostnames.tick(at(317));
    assert_eq!(hostnames.apply_answer(&name, answer("198.51.100.2", 1), at(317)), [key("a"), key("b")]);
    assert_eq!(hostnames.unresolved_count(), 0);
    assert_eq!(hostnames.next_deadline(), Some(at(322)), "at most one lookup every five seconds");
}

#[test]
fn unused_hostnames_are_forgotten() {
    let mut hostnames = hostnames();
    hostnames.set_hostnames(&key("a"), &[backend(&["one.example"])], at(0));
    hostnames.set_hostnames(&key("b"), &[backend(&["one.example"])], at(0));
    hostnames.set_hostnames(&key("a"), &[backend(&["two.example"])], at(1));
    hostnames.set_hostnames(&key("b"), &[], at(1));
    assert_eq!(hostnames.hostnames.keys().map(|name| &**name).collect::<Vec<_>>(), ["two.example"]);
    hostnames.set_hostnames(&key("a"), &[backend(&[])], at(1));
    assert!(hostnames.hostnames.is_empty() && hostnames.clusters.is_empty() && hostnames.services.is_empty());
    // The answer arrives after the hostname was removed.
    assert_eq!(hostnames.apply_answer(&"one.example".into(), answer("192.0.2.9", 60), at(2)), []);
}

#[test]
fn all_names_can_be_looked_up_again() {
    let mut hostnames = hostnames();
    hostnames.set_hostnames(&key("a"), &[backend(&["lb.example", "other.example"])], at(0));
    hostnames.tick(at(0));
    assert_eq!(hostnames.next_deadline(), None);
    hostnames.look_up_all(at(1));
    assert_eq!(hostnames.next_deadline(), Some(at(1)));
    assert_eq!(hostnames.clusters[&Label::parse("c").unwrap()].due.len(), 2);
}

#[test]
fn the_number_of_simultaneous_lookups_is_limited() {
    let mut hostnames = hostnames();
    let names: Vec<String> = (0..2 * MAX_CONCURRENT_LOOKUPS).map(|n| format!("n{n}.example")).collect();
    for name in &names {
        hostnames.set_hostnames(&key(name.split('.').next().unwrap()), &[backend(&[name])], at(0));
    }
    hostnames.tick(at(0));
    assert_eq!((hostnames.running, hostnames.next_deadline()), (MAX_CONCURRENT_LOOKUPS, None));
}

/// Returns a backend of the second cluster.
fn other_backend(names: &[&str]) -> ClusterBackend {
    ClusterBackend { cluster: ClusterId(1), ..backend(names) }
}

#[test]
fn one_cluster_cannot_use_up_the_hostnames_of_others() {
    let mut hostnames = hostnames();
    let many: Vec<String> = (0..MAX_HOSTNAMES_PER_CLUSTER).map(|n| format!("n{n}.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let omitted = |hostnames: &BalancerNameTracker| {
        ["c", "d"].map(|cluster| hostnames.omitted_count(&Label::parse(cluster).unwrap()))
    };
    hostnames.set_hostnames(&key("many"), &[backend(&many)], at(0));
    hostnames.set_hostnames(&key("more"), &[backend(&["x.example", "y.example", "n0.example"])], at(0));
    assert_eq!(omitted(&hostnames), [2, 0]);
    // The other cluster has the same hostname, and gets its addresses.
    hostnames.set_hostnames(&key("other"), &[other_backend(&["x.example"])], at(0));
    let x: Arc<str> = "x.example".into();
    assert_eq!(hostnames.apply_answer(&x, answer("198.51.100.1", 60), at(1)), [key("other")]);
    let addresses = |hostnames: &BalancerNameTracker, backend: ClusterBackend| {
        let mut backends = [backend];
        hostnames.add_addresses(&mut backends);
        backends[0].ingress.len()
    };
    assert_eq!(addresses(&hostnames, other_backend(&["x.example"])), 2);
    assert_eq!(addresses(&hostnames, backend(&["x.example"])), 1, "it is omitted for this cluster");
    // Only hostnames that no service of the cluster needs make room for others.
    let changed = [&many[1..], &["new.example"]].concat();
    hostnames.set_hostnames(&key("many"), &[backend(&changed)], at(2));
    assert_eq!(omitted(&hostnames), [3, 0], "another service has n0.example");
    hostnames.set_hostnames(&key("many"), &[backend(&changed[3..])], at(3));
    assert_eq!(omitted(&hostnames), [0, 0]);
    assert_eq!(addresses(&hostnames, backend(&["x.example"])), 2);
    // The service needs a new answer, although the addresses are the same as before.
    assert_eq!(hostnames.hostnames[&x].due, Some(at(3)));
    assert_eq!(hostnames.apply_answer(&x, answer("198.51.100.1", 60), at(4)), [key("more"), key("other")]);
    assert_eq!(hostnames.apply_answer(&x, answer("198.51.100.1", 60), at(5)), []);
    for service in ["many", "more", "other"] {
        hostnames.set_hostnames(&key(service), &[], at(6));
    }
    assert!(hostnames.hostnames.is_empty() && hostnames.clusters.is_empty());
}

#[test]
fn slow_lookups_of_one_cluster_do_not_delay_others() {
    // The resolver never answers for the first cluster.
    let mut hostnames = hostnames();
    let slow: Vec<String> = (0..100).map(|n| format!("slow{n}.example")).collect();
    hostnames.set_hostnames(&key("slow"), &[backend(&slow.iter().map(String::as_str).collect::<Vec<_>>())], at(0));
    hostnames.tick(at(0));
    assert_eq!((hostnames.running, hostnames.next_deadline()), (MAX_CONCURRENT_LOOKUPS, None));
    let names = ["one.example", "two.example", "three.example"];
    hostnames.set_hostnames(&key("fast"), &[other_backend(&names)], at(1));
    let mut resolved = BTreeSet::new();
    for _ in names {
        assert_eq!(hostnames.next_deadline(), Some(at(1)));
        let [lookup] = &hostnames.tick(at(1))[..] else { panic!("expected one lookup") };
        assert_eq!(hostnames.running, MAX_CONCURRENT_LOOKUPS + 1);
        assert_eq!(hostnames.finish_lookup(lookup, answer("198.51.100.1", 60), at(1)), [key("fast")]);
        resolved.insert(lookup.hostname.to_string());
    }
    assert_eq!(resolved, names.map(str::to_owned).into());
}

#[test]
fn clusters_share_the_lookups() {
    let mut hostnames = hostnames();
    let names = |prefix: &str| (0..100).map(|n| format!("{prefix}{n}.example")).collect::<Vec<_>>();
    let first = names("a");
    let second = names("b");
    let list = |names: &[String]| names.iter().map(|name| name.as_str().into()).collect();
    let first = ClusterBackend { hostnames: list(&first), ..backend(&[]) };
    let second = ClusterBackend { hostnames: list(&second), ..other_backend(&[]) };
    hostnames.set_hostnames(&key("first"), &[first], at(0));
    hostnames.set_hostnames(&key("second"), &[second], at(1));
    // Both clusters have this hostname.
    hostnames.set_hostnames(&key("both"), &[backend(&["both.example"]), other_backend(&["both.example"])], at(0));
    hostnames.tick(at(1));
    let running = ["c", "d"].map(|cluster| hostnames.clusters[&Label::parse(cluster).unwrap()].running);
    assert_eq!(running, [MAX_CONCURRENT_LOOKUPS / 2; 2]);
    let waiting: usize = hostnames.clusters.values().map(|cluster| cluster.due.len()).sum();
    assert_eq!(waiting + MAX_CONCURRENT_LOOKUPS, 201, "a hostname of two clusters is resolved once");
}
