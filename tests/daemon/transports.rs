//! DNS over TLS, HTTPS and QUIC: client certificates, rotation, limits and reload.

mod client;

use std::fs;
use std::net::{TcpStream, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::RecordType;
use signpost_core::dns::wire::LOCAL_PROXY_HEADER;
use signpost_testkit::demo::{APPLIED, DEADLINE, DemoServer, SERVICE, encode_query, reload};
use signpost_testkit::fixtures::encrypted::{
    BY_CERTIFICATE, CLUSTERS, EncryptedServer, OWN_ADDRESSES, PUBLIC, TRANSPORTS, demo, issue_certificates, mount,
    start_behind,
};
use signpost_testkit::signpost::{ZONE, program};
use signpost_testkit::{check_equal, wait_for};

use self::client::Client;

const REJECTED: &str = "signpost_certificate_files_rejected";

/// Connects with the certificate `own`, such as `first/cluster-1`. It trusts the authority in the directory `trusted`.
fn connect(server: &EncryptedServer, transport: &str, trusted: &str, own: Option<&str>) -> Result<Client, String> {
    let config = client::config(transport, &server.path(trusted), own.map(|own| server.path(own)));
    Client::connect(transport, server.address(transport), config, &[])
}

fn first_address(client: &mut Client) -> Result<String, String> {
    let answer = client.exchange(&encode_query(0, SERVICE, RecordType::A))?;
    answer.answers.first().map(|record| record.data.to_string()).ok_or(format!("{answer:?}"))
}

fn query_once(client: Result<Client, String>) -> Result<String, String> {
    first_address(&mut client?)
}

#[test]
fn only_the_certificate_of_one_cluster_gets_answers() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    issue_certificates(&server.signpost.demo, "foreign");
    for transport in TRANSPORTS {
        for (own, address) in ["first/cluster-1", "first/cluster-2"].into_iter().zip(OWN_ADDRESSES) {
            // The second connection resumes the session of the first one.
            let config = client::config(transport, &server.path("first"), Some(server.path(own)));
            for _ in 0..2 {
                let client = Client::connect(transport, server.address(transport), config.clone(), &[]);
                assert_eq!(query_once(client).as_deref(), Ok(address), "{transport}");
            }
        }
        for own in [None, Some("foreign/cluster-1"), Some("first/expired"), Some("first/unknown"), Some("first/both")] {
            let result = query_once(connect(&server, transport, "first", own));
            assert!(result.is_err(), "{transport} {own:?}: {result:?}");
        }
        let labels = format!("rcode=\"NOERROR\",transport=\"{transport}\",view=\"internal\",zone=\"{ZONE}.\"");
        assert_eq!(server.signpost.metric(&format!("signpost_queries_total{{{labels}}}")), 4.0);
    }
    server.wait_for_closed("handshake", 9);
    server.wait_for_closed("unknown_cluster", 6);
}

#[test]
fn open_connections_keep_their_cluster_when_a_reload_changes_its_number() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    let mut clients =
        TRANSPORTS.map(|transport| connect(&server, transport, "first", Some("first/cluster-1")).unwrap());
    let mut answers = || clients.each_mut().map(|client| first_address(client).unwrap());
    assert_eq!(answers(), [OWN_ADDRESSES[0]; 3]);
    server.signpost.demo.edit_config(&CLUSTERS.concat(), &[CLUSTERS[1], CLUSTERS[0]].concat());
    reload(&server.signpost, APPLIED);
    assert_eq!(answers(), [OWN_ADDRESSES[0]; 3]);
    // A removed cluster gets only external addresses.
    server.signpost.demo.edit_config(CLUSTERS[0], "");
    reload(&server.signpost, APPLIED);
    assert_eq!(answers(), ["104.197.74.77"; 3]);
}

#[test]
fn a_reload_restarts_listeners_that_have_open_connections() {
    let server = EncryptedServer::start(PUBLIC, "");
    let mut clients = TRANSPORTS.map(|transport| connect(&server, transport, "first", None).unwrap());
    assert!(clients.iter_mut().all(|client| first_address(client).unwrap().starts_with("104.")));
    server.signpost.demo.edit_config(PUBLIC, &format!("view: {{internal: cluster-2}}, {PUBLIC}"));
    reload(&server.signpost, APPLIED);
    for (transport, old) in TRANSPORTS.into_iter().zip(&mut clients) {
        assert!(first_address(old).is_err(), "{transport}");
        assert_eq!(query_once(connect(&server, transport, "first", None)).as_deref(), Ok(OWN_ADDRESSES[1]));
    }
}

#[test]
fn changed_certificates_are_used_without_a_signal_unless_they_are_invalid() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    let signpost = &server.signpost;
    let demo = &server.signpost.demo;
    let expiry = format!(
        "signpost_certificate_expiry_timestamp_seconds{{file=\"{}\"}}",
        server.path("tls/server.crt").display()
    );
    assert_eq!(signpost.metric(&expiry), 4_102_444_800.0);
    let old_configs =
        TRANSPORTS.map(|t| client::config(t, &server.path("first"), Some(server.path("first/cluster-1"))));
    let query_as_before = || {
        let clients = TRANSPORTS.into_iter().zip(&old_configs);
        clients
            .filter_map(|(t, config)| query_once(Client::connect(t, server.address(t), config.clone(), &[])).ok())
            .count()
    };
    let broken = issue_certificates(demo, "broken");
    fs::copy(broken.join("both.key"), broken.join("server.key")).unwrap();
    mount(demo, "broken");
    wait_for("the rejection", DEADLINE, || check_equal(signpost.metric(REJECTED), 1.0));
    assert!(signpost.log().concat().contains("tls/server.key: is not the key of the first certificate"));
    reload(signpost, &APPLIED.replace("applied", "rejected"));
    assert_eq!(query_as_before(), 3);

    issue_certificates(demo, "second");
    mount(demo, "second");
    for transport in TRANSPORTS {
        wait_for("the new certificate", DEADLINE, || {
            query_once(connect(&server, transport, "second", Some("second/cluster-1")))
        });
        assert!(query_once(connect(&server, transport, "second", Some("first/cluster-1"))).is_err());
    }
    assert_eq!(query_as_before(), 0, "sessions from the old authority are not resumed");
    assert_eq!(signpost.metric(REJECTED), 0.0);
}

#[test]
fn invalid_files_stop_the_start_and_fail_the_check() {
    for (file, replacement, problem) in [
        ("server.crt", None, "cannot be read"),
        ("server.key", None, "cannot be read"),
        ("ca.crt", None, "cannot be read"),
        ("server.crt", Some("server.key"), "expected certificates in PEM format"),
        ("ca.crt", Some("server.key"), "expected certificates in PEM format"),
        ("server.key", Some("server.crt"), "expected a private key in PEM format"),
        ("server.key", Some("both.key"), "is not the key of the first certificate in"),
    ] {
        let (demo, _) = demo(BY_CERTIFICATE, "");
        let path = demo.path().join("config/tls").join(file);
        fs::remove_file(&path).unwrap();
        if let Some(other) = replacement {
            fs::copy(path.with_file_name(other), &path).unwrap();
        }
        for command in ["check", "serve"] {
            let output = Command::new(program()).args([command, "--config"]).arg(demo.config()).output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(!output.status.success() && text.contains(&format!("{}: {problem}", path.display())), "{text}");
        }
    }
}

#[test]
fn all_transports_close_idle_connections_and_unfinished_handshakes() {
    let server = EncryptedServer::start(PUBLIC, "limits: {tcpIdle: 1s}\n");
    let _silent = ["tls", "https"].map(|transport| TcpStream::connect(server.address(transport)).unwrap());
    let _without_query = connect(&server, "quic", "first", None).unwrap();
    let start = Instant::now();
    let mut clients = TRANSPORTS.map(|transport| connect(&server, transport, "first", None).unwrap());
    assert!(clients.iter_mut().all(|client| first_address(client).is_ok()));
    server.wait_for_closed("idle", 3);
    assert!(start.elapsed() >= Duration::from_secs(1));
    assert!(clients.iter_mut().all(|client| first_address(client).is_err()));
    server.wait_for_closed("first_message_timeout", 3);
}

#[test]
fn all_transports_share_the_connection_limits() {
    let server = EncryptedServer::start(PUBLIC, "limits: {tcpConnectionsPerClient: 3, tcpIdle: 1h}\n");
    let mut clients = TRANSPORTS.map(|transport| connect(&server, transport, "first", None).unwrap());
    assert!(clients.iter_mut().all(|client| first_address(client).is_ok()));
    for transport in TRANSPORTS {
        assert!(query_once(connect(&server, transport, "first", None)).is_err(), "{transport}");
    }
    assert!(server.closed("client_limit") >= 3.0);
    assert!(clients.iter_mut().all(|client| first_address(client).is_ok()));
}

#[test]
fn strangers_cannot_evict_the_connections_of_clusters() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "limits: {tcpConnections: 8}\n");
    let mut clients =
        TRANSPORTS.map(|transport| connect(&server, transport, "first", Some("first/cluster-1")).unwrap());
    assert!(clients.iter_mut().all(|client| first_address(client).is_ok()));
    let _strangers = [(); 12].map(|()| TcpStream::connect(server.address("tls")).unwrap());
    server.wait_for_closed("evicted", 4);
    assert!(clients.iter_mut().all(|client| first_address(client).is_ok()));
}

#[test]
fn a_proxy_sends_one_header_before_or_after_the_handshake() {
    let server = start_behind("127.0.0.1");
    let distrustful = start_behind("127.0.0.10");
    let header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\x02\0\x01\x7f\0\0\x01\x30\x39\x03\x55";
    for transport in ["tls", "https"] {
        let query = |server: &EncryptedServer, headers: [&[u8]; 2]| {
            let config = client::config(transport, &server.path("first"), None);
            query_once(Client::connect_with(transport, server.address(transport), config, headers))
        };
        assert_eq!(query(&server, [header, &[]]).as_deref(), Ok(OWN_ADDRESSES[1]));
        assert_eq!(query(&server, [&[], header]).as_deref(), Ok(OWN_ADDRESSES[1]));
        assert!(query(&server, [&[], &[]]).is_err());
        // Over TLS, such a header is the start of a long message, and the test would wait for a time-out.
        if transport == "https" {
            assert!(query(&server, [&LOCAL_PROXY_HEADER, header]).is_err(), "the second header is from the client");
            assert!(query(&distrustful, [&[], header]).is_err());
        }
    }
    server.wait_for_closed("proxy_header", 2);
    UdpSocket::bind(server.address("https")).expect("a listener on TCP leaves the UDP port free");
}

#[test]
fn http2_needs_no_alpn() {
    let server = EncryptedServer::start(PUBLIC, "");
    let without_alpn = client::config("tls", &server.path("first"), None);
    query_once(Client::connect("https", server.address("https"), without_alpn, &[])).unwrap();
}

#[test]
fn a_connection_carries_many_queries() {
    let (demo, addresses) = demo(PUBLIC, "");
    let server = EncryptedServer { signpost: DemoServer::start(demo, &[]), addresses };
    let mut update = Message::from_vec(&encode_query(0, ZONE, RecordType::SOA)).unwrap();
    update.metadata.op_code = OpCode::Update;
    // Together, the queries exceed the limit of streams and the windows of flow control.
    let mut padded = encode_query(0, SERVICE, RecordType::A);
    padded[11] = 1;
    padded.extend([&b"\0\0\x29\x04\xd0\0\0\0\0\x04\x04\0\x0c\x04\0"[..], &[0; 1024]].concat());
    for transport in TRANSPORTS {
        let mut client = connect(&server, transport, "first", None).unwrap();
        for _ in 0..200 {
            assert_eq!(client.exchange(&padded).unwrap().answers.len(), 2, "{transport}");
        }
        let response = client.exchange(&update.to_vec().unwrap()).unwrap();
        assert_eq!(response.metadata.response_code, ResponseCode::NotImp, "{transport}");
    }
    let result = connect(&server, "quic", "first", None).unwrap().exchange(&encode_query(1, SERVICE, RecordType::A));
    assert!(result.is_err(), "QUIC needs the message ID 0");
}

#[test]
fn a_quic_stream_without_an_answer_ends_with_an_error() {
    let server = EncryptedServer::start(PUBLIC, "");
    let Client::Quic(connection) = connect(&server, "quic", "first", None).unwrap() else { unreachable!() };
    let result = client::run(async {
        let (mut request, mut response) = connection.open_bi().await?;
        request.reset(3_u32.into())?;
        Ok(response.read_to_end(usize::MAX).await?)
    });
    assert!(result.as_ref().is_err_and(|error| error.to_lowercase().contains("reset")), "{result:?}");
}

#[test]
fn diagnose_reaches_encrypted_listeners() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    let output =
        Command::new(program()).args(["diagnose", "--config"]).arg(server.signpost.demo.config()).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    for transport in TRANSPORTS {
        let subject = format!("listener {transport}://{}", server.address(transport));
        let findings: Vec<&str> = text.lines().filter(|line| line.contains(&subject)).collect();
        assert!(matches!(findings[..], [only] if only.ends_with("accepts connections")), "{text}");
    }
}
