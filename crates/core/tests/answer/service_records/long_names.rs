//! Services whose names exceed the length limits of DNS.

use super::*;

#[test]
fn names_that_would_exceed_the_length_limits_are_omitted() {
    // With its underscore, a port name of 63 octets is too long for a label.
    let long = "p".repeat(63);
    let fits = "q".repeat(62);
    let mut server = small_server("");
    let backend = ClusterBackend {
        ports: vec![port(&long, 1), port(&fits, 2), port("", 3)],
        ..load_balancer(0, "10.0.0.1", &["104.0.0.1"])
    };
    server.publish(key("ns", "ports"), vec![backend]);
    let bare = parse_query("ports.ns SRV").send(&mut server, EXTERNAL);
    assert_eq!(bare.answers.len(), 3);
    let named = parse_query(&format!("_{fits}._tcp.ports.ns SRV")).send(&mut server, EXTERNAL);
    assert_eq!(named.answers.len(), 1);
    assert_eq!(
        format_message(&parse_query("_tcp.ports.ns SRV").send(&mut server, EXTERNAL)),
        expected_message("NOERROR aa\n@nodata")
    );

    // SERVICE.NAMESPACE.ZONE has up to 255 octets here, so longer names of the service are omitted.
    let apex = [&"z".repeat(63), &"y".repeat(63), &"x".repeat(50)].map(String::as_str).join(".");
    for (service, cluster_fits) in [("s".repeat(10), true), ("s".repeat(11), false), ("s".repeat(13), false)] {
        let mut config = three_clusters();
        config.zones = vec![zone(&apex)];
        let mut server = TestServer::new(config, ZONE_FILE).synced();
        let namespace = "n".repeat(63 - 3);
        let key = key(&namespace, &service);
        server.publish(key, vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"])]);
        let owner = format!("{service}.{namespace}.{apex}");
        assert_eq!(TestQuery::new(&owner, 1).send(&mut server, EXTERNAL).answers.len(), 1, "{}", owner.len());
        if owner.len() + 3 <= 253 {
            let pin = TestQuery::new(&format!("c0.{owner}"), 1).send(&mut server, EXTERNAL);
            assert_eq!(pin.answers.len(), usize::from(cluster_fits), "{}", owner.len());
        }
        let srv = TestQuery::new(&owner, 33).tcp().send(&mut server, EXTERNAL);
        assert_eq!(srv.answers.len(), if owner.len() + 3 <= 253 { 2 } else { 0 }, "{}", owner.len());
        assert_eq!(srv.authorities.len(), usize::from(srv.answers.is_empty()));
    }
    let query = TestQuery::new(&longest_name(), 1);
    assert_eq!(query.name.len(), 255);
    assert_eq!(query.send(&mut server, EXTERNAL).authorities.len(), 1);
}

#[test]
fn a_service_name_that_is_too_long_is_reported_for_each_zone_that_exports_it() {
    let apex = [&"z".repeat(63), &"y".repeat(63), &"x".repeat(50)].map(String::as_str).join(".");
    let mut config = three_clusters();
    config.zones = vec![zone(&apex), ZoneConfig { schema: Schema::Mcs, ..zone(&format!("m.{apex}")) }];
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let key = key(&"n".repeat(63), &"s".repeat(63));
    for (exported, export_created_at, expected) in
        [(true, None, 1), (false, Some(1), 1), (true, Some(1), 2), (false, None, 0), (true, None, 1)]
    {
        let backend = ClusterBackend { exported, export_created_at, ..load_balancer(0, "10.0.0.1", &["104.0.0.1"]) };
        let service = FederatedService::new(key.clone(), vec![backend]);
        let notes = server.publisher.publish(&key, Some(&service));
        assert!(notes.iter().all(|note| note.category() == signpost_core::model::Category::LongName), "{notes:?}");
        assert_eq!(notes.len(), expected, "{exported} {export_created_at:?}");
    }
    assert_eq!(server.publisher.publish(&key, None), []);
}
