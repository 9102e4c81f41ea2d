//! Answers with `config/demo.yaml` as the README shows them, and the effect of changed manifests.

use std::fs;

use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::{DEADLINE, DemoServer, EXTERNAL, INTERNAL, SERVICE, service, wait_for_addresses};
use signpost_testkit::dig::Reply;
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{check_equal, loopback, wait_for};

fn look_up(client: &DnsClient, name: &str, kind: &str) -> Reply {
    client.query(name, kind).unwrap_or_else(|error| panic!("{error}"))
}

fn records(ttl: u32, kind: &str, name: &str, data: &[&str]) -> Vec<String> {
    data.iter().map(|d| format!("{name}. {ttl} IN {kind} {d}")).collect()
}

fn sorted(mut list: Vec<String>) -> Vec<String> {
    list.sort();
    list
}

fn soa(ttl: u32) -> Vec<String> {
    vec![format!("{ZONE}. {ttl} IN SOA ns1.{ZONE}. hostmaster.{ZONE}. 1 7200 900 1209600 180")]
}

/// Returns one client for each combination of IPv4 and IPv6 with UDP, TCP and UDP without EDNS.
fn clients(port: u16) -> Vec<DnsClient> {
    let v6 = std::net::SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, port));
    let servers = [DnsClient::at(loopback(port)), DnsClient::at(v6)];
    servers.iter().flat_map(|s| [*s, s.over_tcp(), s.without_edns()]).collect()
}

#[test]
fn answers_are_as_in_the_readme() {
    let server = DemoServer::demo();
    for client in clients(server.ports.external) {
        let reply = look_up(&client, SERVICE, "A");
        assert_eq!(reply.status, "NOERROR");
        assert_eq!(reply.flags.first().map(String::as_str), Some("qr"));
        assert!(reply.flags.contains(&"aa".to_owned()) && !reply.flags.contains(&"ra".to_owned()), "{reply:?}");
        assert_eq!(sorted(reply.answer), sorted(records(180, "A", SERVICE, &EXTERNAL)));
        assert_eq!((reply.authority, reply.additional), (vec![], vec![]));
    }
    for client in clients(server.ports.internal) {
        for _ in 0..4 {
            assert_eq!(look_up(&client, SERVICE, "A").answer, records(180, "A", SERVICE, &INTERNAL));
        }
    }
    let explained = look_up(&server.internal(), &format!("_explain.{SERVICE}"), "TXT").data();
    let readme = [(1, "own-cluster"), (2, "same-region"), (3, "region")].map(|(n, distance)| {
        let address = INTERNAL[n - 1];
        format!("\"band={n} cluster=cluster-{n} distance={distance} weight=100 ready answers=A {address}\"")
    });
    assert_eq!(explained, readme);
    // The answer repeats the case of the question (0x20 encoding).
    let mixed = "mY-sErViCe.My-NaMeSpAcE.mY-fEdErAtIoN.mY-dOmAiN.cOm";
    assert_eq!(look_up(&server.internal(), mixed, "A").answer, records(180, "A", mixed, &INTERNAL));
}

#[test]
fn srv_answers_list_clusters_by_distance() {
    let server = DemoServer::demo();
    let targets = |answer: &[String]| -> Vec<(u16, String)> {
        let fields = |record: &String| {
            let fields: Vec<&str> = record.split(' ').collect();
            assert_eq!((fields[1], fields[3]), ("180", "SRV"), "{record}");
            assert_eq!(fields[6], "2379", "{record}");
            (fields[4].parse().expect("a priority"), fields[7].to_owned())
        };
        answer.iter().map(fields).collect()
    };
    let cluster = |n: usize| format!("cluster-{n}.{SERVICE}.");
    let name = format!("_client._tcp.{SERVICE}");
    for client in clients(server.ports.external) {
        let reply = look_up(&client, &name, "SRV");
        let mut seen = targets(&reply.answer);
        seen.sort();
        assert_eq!(seen, [1, 2, 3].map(|n| (0, cluster(n))));
        if !reply.flags.contains(&"tc".to_owned()) && !reply.additional.is_empty() {
            let address = |n: usize| format!("{} 180 IN A {}", cluster(n), EXTERNAL[n - 1]);
            assert_eq!(sorted(reply.additional), sorted([1, 2, 3].map(address).to_vec()));
        }
    }
    for client in clients(server.ports.internal) {
        let reply = look_up(&client, &name, "SRV");
        let seen = targets(&reply.answer);
        assert_eq!(seen.iter().map(|(_, t)| t.clone()).collect::<Vec<_>>(), [1, 2, 3].map(cluster));
        assert!(seen[0].0 < seen[1].0 && seen[1].0 < seen[2].0, "{seen:?}");
    }
    // Answers with EDNS have enough space for all addresses.
    for (client, wanted) in [(server.external(), EXTERNAL), (server.internal(), INTERNAL)] {
        let address = |n: usize| format!("{} 180 IN A {}", cluster(n), wanted[n - 1]);
        assert_eq!(sorted(look_up(&client, &name, "SRV").additional), sorted([1, 2, 3].map(address).to_vec()));
    }
    // The bare name has the SRV records of all ports.
    assert_eq!(look_up(&server.internal(), SERVICE, "SRV").answer.len(), 6);
}

#[test]
fn negative_answers_have_the_soa() {
    let server = DemoServer::demo();
    for port in [server.ports.external, server.ports.internal] {
        for client in clients(port) {
            for name in
                [format!("other.my-namespace.{ZONE}"), format!("my-service.other.{ZONE}"), format!("a.b.c.{ZONE}")]
            {
                let reply = look_up(&client, &name, "A");
                assert_eq!((reply.status.as_str(), reply.authority), ("NXDOMAIN", soa(5)), "{name}");
                assert!(reply.answer.is_empty(), "{name}");
            }
            let existing = [SERVICE.to_owned(), format!("my-namespace.{ZONE}"), format!("_tcp.{SERVICE}")];
            for name in existing {
                let reply = look_up(&client, &name, "MX");
                assert_eq!((reply.status.as_str(), reply.authority), ("NOERROR", soa(180)), "{name}");
                assert!(reply.answer.is_empty(), "{name}");
            }
            let other_zone = look_up(&client, "www.example.net", "A");
            assert_eq!((other_zone.status.as_str(), other_zone.authority), ("REFUSED", vec![]));
        }
    }
}

#[test]
fn changed_manifests_change_answers() {
    let server = DemoServer::demo();
    let path = server.demo.manifest(2, "my-service.yaml");
    let original = fs::read_to_string(&path).expect("the demo has this file");
    let added = server.demo.manifest(2, "other.yaml");
    let other = format!("other.my-namespace.{ZONE}");
    for round in 1..4 {
        let [changed, second] = [format!("104.198.0.{round}"), format!("104.198.1.{round}")];
        fs::write(&path, original.replace(EXTERNAL[1], &changed)).expect("the test directory is writable");
        wait_for_addresses(&server, SERVICE, &[EXTERNAL[0], &changed, EXTERNAL[2]]);
        fs::write(&added, service("other", "my-namespace", &second)).expect("the test directory is writable");
        wait_for_addresses(&server, &other, &[&second]);

        // An invalid file keeps the last valid state of its objects and does not affect other files.
        let skipped = r#"signpost_objects_skipped_total{cluster="cluster-2",reason="syntax"}"#;
        let before = server.metric(skipped);
        fs::write(&path, "apiVersion: v1\nkind: Service\nmetadata: {name: [\n")
            .expect("the test directory is writable");
        wait_for("the invalid file is counted", DEADLINE, || check_equal(server.metric(skipped), before + 1.0));
        wait_for_addresses(&server, SERVICE, &[EXTERNAL[0], &changed, EXTERNAL[2]]);
        wait_for_addresses(&server, &other, &[&second]);
        // Other files can change meanwhile.
        fs::write(&added, service("other", "my-namespace", "104.198.2.1")).expect("the test directory is writable");
        wait_for_addresses(&server, &other, &["104.198.2.1"]);
        wait_for_addresses(&server, SERVICE, &[EXTERNAL[0], &changed, EXTERNAL[2]]);

        fs::write(&path, &original).expect("the test directory is writable");
        wait_for_addresses(&server, SERVICE, &EXTERNAL);
        fs::remove_file(&added).expect("the test directory is writable");
        wait_for_addresses(&server, &other, &[]);
        let deleted = look_up(&server.external(), &other, "A");
        assert_eq!((deleted.status.as_str(), deleted.authority), ("NXDOMAIN", soa(5)));
    }
}

/// Editors replace a file by renaming another one. `kubectl` and ConfigMaps replace the whole directory.
#[test]
fn replaced_files_and_directories_are_read_again() {
    let server = DemoServer::demo();
    let path = server.demo.manifest(3, "my-service.yaml");
    let changed = fs::read_to_string(&path).expect("the demo has this file").replace(EXTERNAL[2], "104.198.9.9");
    let temporary = server.demo.manifest(3, ".my-service.yaml.swp");
    fs::write(&temporary, changed).expect("the test directory is writable");
    fs::rename(&temporary, &path).expect("the test directory is writable");
    wait_for_addresses(&server, SERVICE, &[EXTERNAL[0], EXTERNAL[1], "104.198.9.9"]);

    let directory = path.parent().expect("the manifest is in a directory");
    let moved = directory.with_extension("moved");
    fs::rename(directory, &moved).expect("the test directory is writable");
    let errors = r#"signpost_source_errors_total{cluster="cluster-3",reason="directory"}"#;
    wait_for("the missing directory is counted", DEADLINE, || {
        if server.metric(errors) >= 1.0 { Ok(()) } else { Err("not yet".to_owned()) }
    });
    server.find_log_line(&["WARN", "cluster-3", "demo/cluster-3"]).expect("one warning about the missing directory");
    wait_for_addresses(&server, SERVICE, &[EXTERNAL[0], EXTERNAL[1], "104.198.9.9"]);
    fs::rename(&moved, directory).expect("the test directory is writable");
    let path = server.demo.manifest(3, "my-service.yaml");
    let back = fs::read_to_string(&path).expect("the manifest exists again").replace("104.198.9.9", "104.198.9.10");
    fs::write(&path, back).expect("the test directory is writable");
    wait_for_addresses(&server, SERVICE, &[EXTERNAL[0], EXTERNAL[1], "104.198.9.10"]);
}
