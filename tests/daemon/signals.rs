//! Shutdown by SIGTERM and SIGINT, and reloads by SIGHUP.

use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use hickory_proto::rr::RecordType;
use rustix::process::Signal;
use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::{
    APPLIED, DEADLINE, DemoServer, EXTERNAL, INTERNAL, SERVICE, addresses, encode_query, reload, send_query,
};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{assert_holds, check_equal, free_port, loopback, wait_for};

/// Number of unanswered queries when the signal arrives. They easily fit into a socket's buffer.
const IN_FLIGHT: u16 = 100;

#[test]
fn sigterm_answers_all_received_queries() {
    let server = DemoServer::demo();
    let udp = UdpSocket::bind("127.0.0.1:0").expect("an ephemeral port");
    udp.set_read_timeout(Some(Duration::from_secs(10))).expect("the timeout is not zero");
    let mut tcp = TcpStream::connect(loopback(server.ports.internal)).expect("the server accepts connections");
    tcp.set_read_timeout(Some(Duration::from_secs(10))).expect("the timeout is not zero");
    let frame = |id: u16| {
        let message = encode_query(id, SERVICE, RecordType::A);
        [&(message.len() as u16).to_be_bytes()[..], &message].concat()
    };
    // One answer shows that the server has accepted the connection, and not only the kernel.
    tcp.write_all(&frame(0)).expect("the server reads");
    read_frame(&mut tcp);

    for id in 0..IN_FLIGHT {
        udp.send_to(&encode_query(id, SERVICE, RecordType::A), loopback(server.ports.external))
            .expect("the datagram is sent");
    }
    let pipelined: Vec<u8> = (0..IN_FLIGHT).flat_map(frame).collect();
    tcp.write_all(&pipelined).expect("the server reads");
    server.process.signal(Signal::TERM);

    let mut ids: Vec<u16> = (0..IN_FLIGHT)
        .map(|n| {
            let mut buffer = [0; 1500];
            udp.recv(&mut buffer).unwrap_or_else(|e| panic!("after {n} of {IN_FLIGHT} answers over UDP: {e}"));
            u16::from_be_bytes([buffer[0], buffer[1]])
        })
        .collect();
    ids.sort_unstable();
    assert_eq!(ids, (0..IN_FLIGHT).collect::<Vec<_>>());
    for id in 0..IN_FLIGHT {
        let answer = read_frame(&mut tcp);
        assert_eq!(u16::from_be_bytes([answer[0], answer[1]]), id);
    }
    wait_for("readiness is off or the admin server has stopped", DEADLINE, || match server.admin("/readyz") {
        Ok((status, _)) if status == "200" => Err("still ready".to_owned()),
        Ok(_) | Err(_) => Ok(()),
    });
    let status = server.process.terminate(DEADLINE);
    assert_eq!(status.code(), Some(0), "{:?}", server.log());
    server.find_log_line(&["INFO", "stopped"]).expect("the end is logged");
}

fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("an answer's length");
    let mut answer = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut answer).expect("a whole answer");
    answer
}

#[test]
fn sigterm_does_not_wait_for_slow_clients() {
    let server = DemoServer::demo();
    let mut slow = Vec::new();
    for port in [server.ports.external, server.ports.internal] {
        for incomplete_frame in [&[][..], &[0, 40, 1]] {
            let mut tcp = TcpStream::connect(loopback(port)).expect("the server accepts connections");
            let message = encode_query(1, SERVICE, RecordType::A);
            tcp.write_all(&(message.len() as u16).to_be_bytes()).expect("the server reads");
            tcp.write_all(&message).expect("the server reads");
            read_frame(&mut tcp);
            tcp.write_all(incomplete_frame).expect("the server reads");
            slow.push(tcp);
        }
    }
    let since = Instant::now();
    assert_eq!(server.process.terminate(DEADLINE).code(), Some(0));
    println!("ended after {} ms", since.elapsed().as_millis());
    assert!(!server.log().iter().any(|line| line.contains("WARN")), "{:?}", server.log());
}

#[test]
fn sigint_ends_the_server() {
    let server = DemoServer::demo();
    server.process.signal(Signal::INT);
    let status = wait_for("the process has ended", DEADLINE, || server.process.exit_status().ok_or_else(String::new));
    assert_eq!(status.code(), Some(0));
}

const REJECTED: &str = r#"signpost_config_reloads_total{result="rejected"}"#;

#[test]
fn sighup_applies_a_new_configuration() {
    let server = DemoServer::demo();
    let demo = &server.demo;
    // A new TTL.
    demo.edit_config("ttl: 180", "ttl: 60");
    reload(&server, APPLIED);
    let answer = server.internal().query(SERVICE, "A").expect("an answer").answer;
    assert_eq!(answer, INTERNAL.map(|a| format!("{SERVICE}. 60 IN A {a}")));
    // A new zone, whose zone file includes another one.
    let write = |file: &str, text: &str| {
        fs::write(demo.path().join("zones").join(file), text).expect("the test directory is writable");
    };
    let main_file = "$TTL 60\n@ SOA ns1 hostmaster 1 60 60 60 60\n@ NS ns1\nns1 A 127.0.0.1\n$INCLUDE hosts.zone\n";
    write("static.zone", main_file);
    write("hosts.zone", "www A 192.0.2.7\n");
    demo.edit_config(
        "\nclusters:",
        "  - {name: static.example, schema: static, file: ../zones/static.zone}\n\nclusters:",
    );
    // Before the reload, no zone contains the name.
    assert_eq!(server.external().query("www.static.example", "A").expect("an answer").status, "REFUSED");
    reload(&server, APPLIED);
    assert_eq!(server.external().address_set("www.static.example", "A"), Ok(sorted_addresses(&["192.0.2.7"])));
    // A change of only the included file.
    write("hosts.zone", "www A 192.0.2.8\n");
    reload(&server, APPLIED);
    assert_eq!(server.external().address_set("www.static.example", "A"), Ok(sorted_addresses(&["192.0.2.8"])));
    // A new cluster before the others changes the numbers of all clusters.
    fs::create_dir(demo.path().join("config/demo/cluster-0")).expect("the test directory is writable");
    fs::copy(demo.manifest(2, "my-service.yaml"), demo.manifest(0, "my-service.yaml"))
        .expect("the test directory is writable");
    let manifest = fs::read_to_string(demo.manifest(0, "my-service.yaml")).expect("the file was copied");
    fs::write(demo.manifest(0, "my-service.yaml"), manifest.replace(EXTERNAL[1], "104.199.0.1"))
        .expect("the test directory is writable");
    demo.edit_config("\nclusters:\n", "\nclusters:\n  - {name: cluster-0, manifests: demo/cluster-0}\n");
    reload(&server, APPLIED);
    wait_for("answers contain the new cluster", DEADLINE, || {
        let want = [EXTERNAL[0], EXTERNAL[1], EXTERNAL[2], "104.199.0.1"];
        check_equal(server.external().address_set(SERVICE, "A")?, sorted_addresses(&want))
    });
    assert_eq!(
        server.internal().addresses(SERVICE, "A").map(|a| a[..2].to_vec()),
        Ok(vec!["10.0.153.185".parse().expect("an address"), "104.197.74.77".parse().expect("an address")])
    );
    // The new cluster is removed.
    demo.edit_config("  - {name: cluster-0, manifests: demo/cluster-0}\n", "");
    reload(&server, APPLIED);
    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    // Changes of manifests still have an effect.
    let path = demo.manifest(3, "my-service.yaml");
    let text = fs::read_to_string(&path).expect("the demo has this file");
    fs::write(&path, text.replace(EXTERNAL[2], "104.199.0.3")).expect("the test directory is writable");
    wait_for("answers contain the changed address", DEADLINE, || {
        check_equal(
            server.external().address_set(SERVICE, "A")?,
            sorted_addresses(&[EXTERNAL[0], EXTERNAL[1], "104.199.0.3"]),
        )
    });
    assert!(server.process.terminate(DEADLINE).success());
}

#[test]
fn sighup_adds_changes_and_removes_listeners() {
    let server = DemoServer::demo();
    let demo = &server.demo;
    let third = free_port();
    let line = format!("\nlisteners:\n  - addresses: [\"127.0.0.1:{third}\"]\n    view: {{internal: cluster-2}}\n");
    demo.edit_config("\nlisteners:\n", &line);
    reload(&server, APPLIED);
    let client = DnsClient::at(loopback(third));
    for client in [client, client.over_tcp()] {
        let want = ["10.8.14.62", EXTERNAL[0], EXTERNAL[2]].map(|a| a.parse().expect("an address"));
        assert_eq!(client.addresses(SERVICE, "A"), Ok(want.to_vec()));
    }
    // The address stays and its view changes.
    demo.edit_config("{internal: cluster-2}", "external");
    reload(&server, APPLIED);
    for client in [client, client.over_tcp()] {
        assert_eq!(client.address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    }
    demo.edit_config(&line.replace("{internal: cluster-2}", "external"), "\nlisteners:\n");
    reload(&server, APPLIED);
    UdpSocket::bind(loopback(third)).expect("the UDP port is free again");
    std::net::TcpListener::bind(loopback(third)).expect("the TCP port is free again");
    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
}

/// The wildcard address needs the port that the old listener still uses.
#[test]
fn sighup_switches_between_one_address_and_the_wildcard() {
    let server = DemoServer::demo();
    let port = server.ports.internal;
    let demo = &server.demo;
    let one = format!("\"127.0.0.1:{port}\"");
    let all = format!("\"0.0.0.0:{port}\"");
    for (from, to) in [(&one, &all), (&all, &one)] {
        demo.edit_config(from, to);
        reload(&server, APPLIED);
        for client in [server.internal(), server.internal().over_tcp()] {
            let want = INTERNAL.map(|a| a.parse().expect("an address")).to_vec();
            assert_eq!(client.addresses(SERVICE, "A"), Ok(want), "{to}");
        }
    }
}

/// A reload restarts sources. They must keep the last valid objects of a file that has become invalid.
#[test]
fn sighup_keeps_the_last_valid_state_of_a_broken_manifest() {
    let server = DemoServer::demo();
    let path = server.demo.manifest(2, "my-service.yaml");
    let valid = fs::read_to_string(&path).expect("the demo has this file");
    fs::write(&path, "metadata: [\n").expect("the test directory is writable");
    let skipped = r#"signpost_objects_skipped_total{cluster="cluster-2",reason="syntax"}"#;
    wait_for("the invalid file is counted", DEADLINE, || check_equal(server.metric(skipped), 1.0));
    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    // Other export rules restart the source.
    server.demo.edit_config("name: cluster-2", "name: cluster-2\n    export: all");
    reload(&server, APPLIED);
    // The restarted source reads the directory and counts the invalid file again.
    wait_for("the directory is read again", DEADLINE, || check_equal(server.metric(skipped), 2.0));
    assert_holds("the last valid state is served", Duration::from_millis(500), || {
        check_equal(server.external().address_set(SERVICE, "A")?, sorted_addresses(&EXTERNAL))
    });
    // The objects of a deleted file disappear, although its last content was invalid.
    fs::remove_file(&path).expect("the test directory is writable");
    wait_for("the deleted objects are removed", DEADLINE, || {
        check_equal(server.external().address_set(SERVICE, "A")?, sorted_addresses(&[EXTERNAL[0], EXTERNAL[2]]))
    });
    fs::write(&path, valid).expect("the test directory is writable");
    wait_for("the restored objects are served", DEADLINE, || {
        check_equal(server.external().address_set(SERVICE, "A")?, sorted_addresses(&EXTERNAL))
    });
}

#[test]
fn sighup_warns_of_settings_that_need_a_restart() {
    let server = DemoServer::demo();
    server.demo.write_config(&format!("{}\nlimits: {{tcpConnections: 100}}\n", server.demo.read_config()));
    reload(&server, APPLIED);
    server.find_log_line(&["WARN", "next start", "\"limits.tcpConnections\""]).expect("one log line");
    server.demo.edit_config(&format!("127.0.0.1:{}", server.ports.admin), &format!("127.0.0.1:{}", free_port()));
    reload(&server, APPLIED);
    server.find_log_line(&["WARN", "next start", "\"admin.address\""]).expect("one log line");
}

#[test]
fn many_sighups_in_a_row_are_handled() {
    let server = DemoServer::demo();
    for _ in 0..20 {
        server.process.signal(Signal::HUP);
    }
    wait_for("one reload is counted", DEADLINE, || {
        if server.metric(APPLIED) >= 1.0 { Ok(()) } else { Err("none yet".to_owned()) }
    });
    wait_for_last_reload(&server);
    assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)));
    assert!(server.process.terminate(DEADLINE).success());
}

/// Waits for the last reload. All signals that arrive during a reload cause one more.
fn wait_for_last_reload(server: &DemoServer) {
    let mut last = -1.0;
    wait_for("no further reload follows", DEADLINE, || {
        let now = server.metric(APPLIED);
        let same = check_equal(now, last);
        last = now;
        same
    });
}

#[test]
fn sighup_rejects_an_invalid_configuration() {
    let server = DemoServer::demo();
    let valid = server.demo.read_config();
    let taken = UdpSocket::bind("127.0.0.1:0").expect("an ephemeral port");
    let taken = taken.local_addr().map(|address| (address, taken)).expect("the socket is bound");
    let zone = server.demo.path().join("zones/my-federation.my-domain.com.zone");
    let zone_text = fs::read_to_string(&zone).expect("the demo has this file");
    let invalid = [
        (valid.replace("ttl: 180", "ttl: 1"), "ttl"),
        (valid.replace("schema: federation", "schemas: federation"), "schemas"),
        (valid.replace("manifests: demo/cluster-2", "manifests: demo/cluster-9"), "cluster-9"),
        (valid.replace("my-domain.com.zone", "my-domain.org.zone"), "my-domain.org.zone"),
        (
            valid.replace("\nlisteners:\n", &format!("\nlisteners:\n  - addresses: [\"{}\"]\n", taken.0)),
            "another process listens on",
        ),
        ("- not\n- this\n".to_owned(), "demo.yaml"),
    ];
    let unchanged = |description: &str| {
        let answer = server.internal().query(SERVICE, "A").expect("an answer").answer;
        assert_eq!(answer, INTERNAL.map(|a| format!("{SERVICE}. 180 IN A {a}")), "{description}");
        assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)), "{description}");
        let missing = server.external().query(&format!("x.my-namespace.{ZONE}"), "A").expect("an answer");
        assert_eq!(missing.status, "NXDOMAIN", "{description}");
    };
    for (n, (text, word)) in invalid.iter().enumerate() {
        assert_ne!(*text, valid, "{word}: the case does not change the text");
        server.demo.write_config(text);
        reload(&server, REJECTED);
        let errors = |line: &&String| line.contains("ERROR") && line.contains("configuration not reloaded");
        let log = server.log();
        let logged: Vec<&String> = log.iter().filter(errors).collect();
        assert_eq!(logged.len(), n + 1, "{log:?}");
        let at = log.iter().position(|line| line == logged[n]).expect("the log contains the line");
        assert!(log[at..].iter().any(|line| line.contains(word)), "{word}: {logged:?}");
        unchanged(word);
    }
    server.demo.write_config(&valid);
    fs::write(&zone, zone_text.replace("ns1     IN A     127.0.0.1", "ns1     IN A     127.0.0"))
        .expect("the test directory is writable");
    reload(&server, REJECTED);
    unchanged("the zone file");
    fs::write(&zone, zone_text).expect("the test directory is writable");
    reload(&server, APPLIED);
    unchanged("the valid configuration");
    assert_eq!(server.metric(APPLIED), 1.0);
    assert!(server.process.terminate(DEADLINE).success());
}

#[test]
fn sighup_under_load_loses_no_query() {
    const RELOADS: usize = 5;
    let server = DemoServer::demo();
    let stop = AtomicBool::new(false);
    let answered = AtomicU32::new(0);
    let reader = |port: u16, want: &'static [&'static str]| {
        let mut want: Vec<String> = want.iter().map(ToString::to_string).collect();
        want.sort();
        while !stop.load(Ordering::Relaxed) {
            let answer = send_query(loopback(port), SERVICE, RecordType::A).expect("no query is lost");
            assert_eq!(addresses(&answer), want);
            answered.fetch_add(1, Ordering::Relaxed);
        }
    };
    thread::scope(|scope| {
        let external = server.ports.external;
        let internal = server.ports.internal;
        let reader = &reader;
        let readers =
            [scope.spawn(move || reader(external, &EXTERNAL)), scope.spawn(move || reader(internal, &INTERNAL))];
        let third = free_port();
        for n in 0..RELOADS {
            let before = answered.load(Ordering::Relaxed);
            // One listener is added or removed in each round, while the two others stay. The TTL also
            // changes.
            if n % 2 == 0 {
                let line = format!("\nlisteners:\n  - addresses: [\"127.0.0.1:{third}\"]\n");
                server.demo.edit_config("\nlisteners:\n", &line);
            } else {
                server.demo.edit_config(&format!("  - addresses: [\"127.0.0.1:{third}\"]\n"), "");
            }
            server.demo.edit_config(&format!("ttl: {}", 180 + n), &format!("ttl: {}", 181 + n));
            reload(&server, APPLIED);
            wait_for("queries are still answered", DEADLINE, || match answered.load(Ordering::Relaxed) {
                now if now >= before + 20 || readers.iter().any(thread::ScopedJoinHandle::is_finished) => Ok(()),
                now => Err(now.to_string()),
            });
        }
        stop.store(true, Ordering::Relaxed);
        for reader in readers {
            reader.join().expect("the reader does not panic");
        }
    });
    println!("{} queries over {RELOADS} reloads", answered.load(Ordering::Relaxed));
}
