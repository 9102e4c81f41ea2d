//! Encrypted queries of real programs: CoreDNS, unbound, PowerDNS Recursor, dnsdist, dig, kdig and curl.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::process::Command;

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use rustix::process::Signal;
use signpost_testkit::demo::{APPLIED, DEADLINE, SERVICE, addresses, encode_query, reload, send_query};
use signpost_testkit::dig::Dig;
use signpost_testkit::fixtures::encrypted::{
    BY_CERTIFICATE, EncryptedServer, OWN_ADDRESSES, PUBLIC, SERVER_NAME, start_behind,
};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::sandbox::{self, Sandbox};
use signpost_testkit::signpost::{ZONE, metric, program};
use signpost_testkit::{check_equal, free_port, loopback, wait_for};

const BURST: u16 = 100;

/// Runs a command in the directory of the certificates. Returns its output, as an error if it fails.
fn run(server: &EncryptedServer, command: &str) -> Result<String, String> {
    let output = Command::new("sh").args(["-c", command]).current_dir(server.path("first")).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Starts CoreDNS with the certificate `own`. Returns it with its address.
fn start_coredns(server: &EncryptedServer, transport: &str, own: &str) -> (DnsServer, SocketAddr) {
    let port = free_port();
    let files = server.path("first").display().to_string();
    let text = format!(
        "{ZONE}:{port} {{\n bind 127.0.0.1\n errors\n forward . {transport}://{} {{\n  \
         tls {files}/{own}.crt {files}/{own}.key {files}/ca.crt\n  tls_servername {SERVER_NAME}\n }}\n}}\n",
        server.address(transport)
    );
    let address = loopback(port);
    (DnsServer::start_on(&DnsServerConfig::Corefile { text: &text }, address), address)
}

#[test]
fn each_coredns_gets_its_own_cluster_ip_first_and_loses_no_query_of_a_burst() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    for transport in ["tls", "https"] {
        for (own, expected) in ["cluster-1", "cluster-2"].into_iter().zip(OWN_ADDRESSES) {
            let (_coredns, address) = start_coredns(&server, transport, own);
            let socket = UdpSocket::bind(loopback(0)).unwrap();
            socket.set_read_timeout(Some(DEADLINE)).and_then(|()| socket.connect(address)).unwrap();
            for id in 0..BURST {
                socket.send(&encode_query(id, SERVICE, RecordType::A)).unwrap();
            }
            let receive = |_| {
                let mut buffer = [0; 1500];
                let length = socket.recv(&mut buffer).expect("an answer to each query");
                let answer = Message::from_vec(&buffer[..length]).unwrap();
                let first = answer.answers.first().map(|record| record.data.to_string());
                assert_eq!(first.as_deref(), Some(expected), "{transport}: {answer:?}");
                answer.metadata.id
            };
            assert_eq!((0..BURST).map(receive).collect::<BTreeSet<u16>>().len(), usize::from(BURST));
        }
    }
    let (_coredns, address) = start_coredns(&server, "tls", "unknown");
    let answer = send_query(address, SERVICE, RecordType::A);
    assert!(answer.as_ref().is_none_or(|answer| addresses(answer).is_empty()), "{answer:?}");
}

#[test]
fn unbound_forwards_over_tls() {
    let server = EncryptedServer::start(&format!("view: {{internal: cluster-1}}, {PUBLIC}"), "");
    let text = format!(
        "  tls-cert-bundle: {}\nstub-zone:\n  name: {ZONE}\n  stub-tls-upstream: yes\n  stub-addr: 127.0.0.1@{}#{SERVER_NAME}\n",
        server.path("first/ca.crt").display(),
        server.address("tls").port()
    );
    for text in [text.replace("stub-", "forward-"), text] {
        let unbound = DnsServer::start(&DnsServerConfig::Unbound { text: &text });
        let found = Dig::at(unbound.address).addresses(SERVICE, "A").unwrap();
        assert!(found.contains(&OWN_ADDRESSES[0].parse().unwrap()), "{found:?}");
    }
}

#[test]
fn dig_and_kdig_query_over_all_transports() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    let files =
        format!("+tls-ca=ca.crt +tls-hostname={SERVER_NAME} +tls-certfile=cluster-2.crt +tls-keyfile=cluster-2.key");
    for (transport, command) in [
        ("tls", "dig +tls"),
        ("https", "dig +https"),
        ("https", "dig +https-get"),
        ("tls", "kdig +tls"),
        ("https", "kdig +https"),
        ("https", "kdig +https +https-get"),
        ("quic", "kdig +quic"),
    ] {
        let port = server.address(transport).port();
        // In kdig 3.2, `+quic` must follow the options for TLS.
        let (program, options) = command.split_once(' ').unwrap();
        let output = run(&server, &format!("{program} {files} {options} -p {port} @127.0.0.1 {SERVICE}"));
        let text = output.unwrap_or_else(|text| panic!("{command}: {text}"));
        assert!(text.contains(OWN_ADDRESSES[1]), "{command}: {text}");
        // Only kdig pads its queries.
        assert_eq!(text.contains("Received 468 B"), command.starts_with("kdig"), "{command}: {text}");
    }
}

#[test]
fn https_reports_errors_and_the_lifetime_of_answers() {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
    let server = EncryptedServer::start(PUBLIC, "");
    server.signpost.demo.edit_config("schema: federation", "schema: federation, ttl: 77");
    reload(&server.signpost, APPLIED);
    let query = BASE64_URL_SAFE_NO_PAD.encode(encode_query(0, SERVICE, RecordType::A));
    let post = "/dns-query -H content-type:application/dns-message --data-binary";
    fs::write(server.path("first/query"), encode_query(0, SERVICE, RecordType::A)).unwrap();
    let post_as = |content_type: &str| format!("/dns-query -H 'content-type: {content_type}' --data-binary @query");
    for (request, expected) in [
        (format!("/dns-query?a=b\\&dns={query}"), "cache-control: private, max-age=77"),
        (post_as("Application/DNS-Message"), "HTTP/2 200"),
        (post_as("application/dns-message ; charset=utf-8"), "HTTP/2 200"),
        (post_as("application/dns-messages"), "HTTP/2 415"),
        (format!("/dns-query?dns={query} --no-alpn"), "HTTP/1.1 505"),
        (format!("{post} @query --no-alpn"), "HTTP/1.1 505"),
        ("/".to_owned(), "HTTP/2 404"),
        ("/dns-query".to_owned(), "HTTP/2 400"),
        ("/dns-query?dns=*".to_owned(), "HTTP/2 400"),
        ("/dns-query -X PUT".to_owned(), "HTTP/2 405"),
        ("/dns-query --data a".to_owned(), "HTTP/2 415"),
        (format!("{post} short"), "HTTP/2 400"),
        (format!("{post} {}", "a".repeat(5000)), "HTTP/2 413"),
    ] {
        let address = server.address("https");
        let command = format!("curl --silent --insecure --noproxy '*' -D - -o /dev/null https://{address}{request}");
        let (Ok(head) | Err(head)) = run(&server, &command);
        assert!(head.contains(expected), "{request:.80}: {head}");
    }
}

#[test]
fn powerdns_recursor_loses_no_query_of_a_burst_over_tls() {
    const CONNECTIONS: usize = 50;
    let sandbox = Sandbox::with_namespace(NetworkNamespace::privileged());
    sandbox.create_certificate("IP:127.0.0.1");
    sandbox.write("zone", "$TTL 300\n@ SOA ns.test. host 1 1h 1h 1w 30\n@ NS ns.test.\n* A 192.0.2.1\n");
    sandbox.write(
        "signpost.yaml",
        "zones: [{name: example.com, schema: static, file: zone}]\n\
         listeners: [{addresses: ['127.0.0.1:853'], transport: tls, tls: {certificate: server.pem, key: server.pem.key}}]\n",
    );
    let signpost = sandbox.spawn("signpost", &format!("{} serve", program()));
    // The port 853 selects TLS. Without the variables, each connection would load the authorities of the system.
    let recursor = sandbox.spawn(
        "recursor",
        "SSL_CERT_FILE=server.pem SSL_CERT_DIR=. pdns_recursor --config-dir=. --socket-dir=. --threads=1 --dnssec=off \
         --security-poll-suffix= --disable-syslog --hint-file=no --network-timeout=90000 --max-total-msec=90000 \
         --forward-zones=example.com=127.0.0.1:853",
    );
    sandbox.wait_for_listener(&signpost, "127.0.0.1:853");
    wait_for("the resolver", sandbox::DEADLINE, || {
        recursor
            .check_running()
            .and(sandbox.shell("dig +short +time=1 @127.0.0.1 first.example.com | grep -x 192.0.2.1"))
    });
    // The pause replaces a long round trip, during which the resolver opens one connection for each query.
    signpost.signal(Signal::STOP);
    let socket = sandbox.namespace.enter(|| UdpSocket::bind(loopback(0))).unwrap();
    let mut ids = 0_u16..;
    socket.set_read_timeout(Some(sandbox::DEADLINE)).and_then(|()| socket.connect(loopback(53))).unwrap();
    // A busy resolver drops some queries.
    wait_for("the connections", sandbox::DEADLINE, || {
        let missing =
            CONNECTIONS.saturating_sub(sandbox.shell("ss -Htn state established dport = :853")?.lines().count());
        for id in ids.by_ref().take(missing.min(5)) {
            let mut query = Message::from_vec(&encode_query(id, &format!("n{id}.example.com"), RecordType::A)).unwrap();
            query.metadata.recursion_desired = true;
            socket.send(&query.to_vec().unwrap()).unwrap();
        }
        check_equal(missing, 0)
    });
    signpost.signal(Signal::CONT);
    let has_failed = |_: &usize| {
        let mut buffer = [0; 512];
        let length = socket.recv(&mut buffer).expect("an answer");
        Message::from_vec(&buffer[..length]).unwrap().answers.is_empty()
    };
    let failures = (0..CONNECTIONS).filter(has_failed).count() as f64;
    let metrics = sandbox.shell("curl --silent --noproxy '*' 127.0.0.1:8055/metrics").unwrap();
    let closed = |cause: &str| metric(&metrics, &format!("signpost_tcp_connections_closed_total{{cause=\"{cause}\"}}"));
    assert_eq!(closed("client_limit"), Some(0.0));
    // On an overloaded machine, the resolver can be too slow for some handshakes.
    assert!(Some(failures) <= closed("first_message_timeout"), "{failures} queries failed: {}", recursor.log());
}

#[test]
fn dnsdist_passes_on_its_clients_over_tls_and_https() {
    let server = start_behind("127.0.0.1");
    for (transport, option) in [("tls", ""), ("https", "dohPath = '/dns-query'")] {
        let address = loopback(free_port());
        let directory = &server.path("first");
        let config = format!(
            "setSecurityPollSuffix('')\nsetMaxTCPClientThreads(1)\nsetLocal('{address}')\n\
             newServer({{address = '{}', useProxyProtocol = true, checkName = '{ZONE}.', checkType = 'SOA', mustResolve = true, \
             checkTimeout = 30000, tls = 'openssl', subjectName = '{SERVER_NAME}', caStore = 'ca.crt', {option}}})\n",
            server.address(transport)
        );
        fs::write(directory.join("dnsdist.conf"), config).unwrap();
        let arguments = ["--supervised", "--disable-syslog", "-C", "dnsdist.conf"].map(String::from).to_vec();
        let dnsdist = Process::start(ProcessOptions {
            name: transport,
            program: "dnsdist".as_ref(),
            arguments,
            directory,
            namespace: None,
        });
        for (client, is_internal) in [("127.2.0.1", true), ("127.3.0.1", false)] {
            let dig = Dig::at(address).with(&format!("-b{client}"));
            let found = wait_for("an answer", DEADLINE, || dig.addresses(SERVICE, "A").map_err(|_| dnsdist.log()));
            assert_eq!(found[0].to_string() == OWN_ADDRESSES[1], is_internal, "{transport} {client}: {found:?}");
        }
    }
}

#[test]
fn an_authority_with_an_unsupported_key_fails_the_check() {
    let server = EncryptedServer::start(BY_CERTIFICATE, "");
    run(&server, "cp ca.crt old.crt").unwrap();
    for (key, is_supported) in [
        ("ec -pkeyopt ec_paramgen_curve:P-384", true),
        ("ed25519", true),
        ("rsa:2048", true),
        ("ec -pkeyopt ec_paramgen_curve:P-521", false),
        ("ed448", false),
        ("rsa:1024", false),
    ] {
        run(
            &server,
            &format!("openssl req -x509 -newkey {key} -noenc -subj /CN=ca -keyout ca.key | cat old.crt - >ca.crt"),
        )
        .unwrap();
        let result = run(&server, &format!("{} check --config {}", program(), server.signpost.demo.config().display()));
        assert_eq!(result.is_ok(), is_supported, "{key}: {result:?}");
        assert!(result.err().is_none_or(|text| text.contains("ca.crt: the key of certificate 2 is not supported")));
    }
    let is_logged = || check_equal(server.signpost.log().concat().contains("certificate 2 is not supported"), true);
    wait_for("a warning", DEADLINE, is_logged);
}
