//! Encrypted queries of real programs: CoreDNS, unbound, dig, kdig and curl.

use std::collections::BTreeSet;

use signpost_testkit::dig::Dig;
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};

use super::*;
use crate::server::{addresses, send_query};

const BURST: u16 = 100;

/// Runs a command in the directory of the certificates. Returns its output, as an error if it fails.
fn run(server: &Server, command: &str) -> Result<String, String> {
    let output = Command::new("sh").args(["-c", command]).current_dir(server.path("first")).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Starts CoreDNS with the certificate `own`. Returns it with its address.
fn start_coredns(server: &Server, transport: &str, own: &str) -> (DnsServer, SocketAddr) {
    let (port, files) = (free_port(), server.path("first").display().to_string());
    let text = format!(
        "{ZONE}:{port} {{\n bind 127.0.0.1\n errors\n forward . {transport}://{} {{\n  \
         tls {files}/{own}.crt {files}/{own}.key {files}/ca.crt\n  tls_servername {SERVER_NAME}\n }}\n}}\n",
        server.address(transport)
    );
    let address = loopback(port);
    (DnsServer::start_on(&DnsServerConfig::Corefile { text: &text }, address), address)
}

#[test]
#[ignore = "needs dig and the test bed: run `make test`"]
fn each_coredns_gets_its_own_cluster_ip_first_and_loses_no_query_of_a_burst() {
    let server = Server::start(BY_CERTIFICATE, "");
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
#[ignore = "needs dig and unbound: run `make test`"]
fn unbound_forwards_over_tls() {
    let server = Server::start(&format!("view: {{internal: cluster-1}}, {PUBLIC}"), "");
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
#[ignore = "needs dig and kdig: run `make test`"]
fn dig_and_kdig_query_over_all_transports() {
    let server = Server::start(BY_CERTIFICATE, "");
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
#[ignore = "needs curl: run `make test`"]
fn https_reports_errors_and_the_lifetime_of_answers() {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
    let server = Server::start(PUBLIC, "");
    server.signpost.demo.edit_config("schema: federation", "schema: federation, ttl: 77");
    reload(&server.signpost, APPLIED);
    let query = BASE64_URL_SAFE_NO_PAD.encode(encode_query(0, SERVICE, RecordType::A));
    let post = "/dns-query -H content-type:application/dns-message --data-binary";
    for (request, expected) in [
        (format!("/dns-query?a=b\\&dns={query}"), "cache-control: private, max-age=77"),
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
