//! The ACME client lego obtains a certificate from the certificate authority Pebble with DNS challenges (RFC 8555
//! section 8.4). It follows Signpost's aliases and writes the challenges to a zone of BIND.

use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};

use super::{CHALLENGE_SERVER, Network};

/// Starts BIND with the zone acme.example.net, which accepts dynamic updates.
fn start_challenge_server(network: &Network) -> DnsServer {
    // The client looks up a challenge's name before it exists, so resolvers must not cache negative answers for long.
    network
        .write("acme.zone", &format!("$TTL 60\n@ SOA ns host 1 3600 600 86400 1\n@ NS ns\nns A {CHALLENGE_SERVER}\n"));
    // BIND only listens on addresses of interfaces.
    network.namespace.run(&format!("ip address add {CHALLENGE_SERVER}/32 dev lo"));
    let text = format!(
        "options {{ recursion no; dnssec-validation no; }};\n\
         zone \"acme.example.net\" {{ type primary; file \"{}\"; allow-update {{ 127.0.0.0/8; }}; }};\n",
        network.path("acme.zone").display()
    );
    DnsServer::start_in(&network.namespace, &DnsServerConfig::Bind { text: &text }, CHALLENGE_SERVER)
}

#[test]
fn lego_obtains_a_certificate_for_a_host_and_a_wildcard() {
    let network = Network::start("");
    let _challenges = start_challenge_server(&network);
    let (authority, lego) = network.start_pebble();
    let command = format!(
        "RFC2136_NAMESERVER={CHALLENGE_SERVER} {lego} --path lego --domains shop.example.com --domains '*.preview.example.com' run"
    );
    network.run_client("lego", &command).unwrap_or_else(|log| panic!("{log}\nPebble:\n{}", authority.log()));
    let names = network.shell("openssl x509 -in lego/certificates/shop.example.com.crt -noout -ext subjectAltName");
    let names = names.expect("a certificate");
    assert!(names.contains("DNS:shop.example.com") && names.contains("DNS:*.preview.example.com"), "{names}");

    // Pebble does not look up CAA records, as public certificate authorities do.
    let caa = |name| network.dig().query(name, "CAA").map(|reply| (reply.data(), reply.status));
    assert_eq!(caa("shop.example.com"), Ok((vec!["0 issue \"ca.example.net\"".to_owned()], "NOERROR".to_owned())));
    assert_eq!(caa("preview.example.com"), Ok((vec![], "NOERROR".to_owned())));
    let unknown = network.dig().query("_acme-challenge.login.example.com", "TXT").expect("an answer");
    assert_eq!((unknown.status.as_str(), unknown.answer), ("NXDOMAIN", vec![]));
}
