//! Dumps with host names, HTTPS and SVCB records, and aliases for ACME challenges.

use std::collections::BTreeSet;

use serde_json::json;
use signpost_testkit::dig::Dig;
use signpost_testkit::fixtures::hosts::{CLAIMS, HostFiles, listener, route, run, shop};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{Signpost, ZONE};

/// Returns the dump of a zone. NSD and Knot must load it and answer queries for these names as Signpost does.
fn checked_dump(signpost: &Signpost, zone: &str, names: &[String]) -> String {
    let text = run(signpost, &["dump", zone]);
    let lines: BTreeSet<&str> = text.lines().collect();
    assert_eq!(lines.len(), text.lines().count(), "no line is repeated:\n{text}");
    assert_eq!(run(signpost, &["dump", zone, "--offline"]).lines().collect::<BTreeSet<_>>(), lines);
    let peers = [DnsServerConfig::Nsd { zone, text: &text }, DnsServerConfig::Knot { zone, text: &text }];
    let peers = peers.map(|config| DnsServer::start(&config));
    for name in names {
        for rtype in ["A", "HTTPS", "SVCB", "CAA", "TXT"] {
            let answer = |server| {
                let reply = Dig::at(server).query(name, rtype).expect("an answer");
                (reply.status, BTreeSet::from_iter(reply.answer))
            };
            let expected = answer(signpost.ports.external);
            peers.iter().for_each(|peer| assert_eq!(answer(peer.address), expected, "{name} {rtype}:\n{text}"));
        }
    }
    text
}

#[test]
fn other_name_servers_load_a_zone_with_host_names() {
    let files = HostFiles::new();
    let mut objects = shop(1);
    objects[0]["spec"]["listeners"] = json!([listener(443), listener(8443)]);
    objects.extend([
        route("shop", "apex", "example.com"),
        route("shop", "deep", "a.b.example.com"),
        route("shop", "elsewhere", "shop.example.org"),
        route("blog", "login", "login.example.com"),
    ]);
    let signpost = Signpost::start(&files.setup(&[objects], &format!("{CLAIMS}, acmeChallenges: acme.example.net")));
    let existing = ["", "shop.", "apps.", "legacy.apps.", "a.b.", "b.", "ns1.", "_8443._https.shop.", "login."];
    let names =
        existing.iter().flat_map(|name| [format!("{name}example.com"), format!("_acme-challenge.{name}example.com")]);
    let names: Vec<String> = names.chain(["x.y.apps.example.com".to_owned()]).collect();
    let text = checked_dump(&signpost, "example.com", &names);
    let has = |owner: &str, data: &str| text.lines().any(|line| line.starts_with(owner) && line.contains(data));
    for (owner, data) in [
        ("example.com. ", "IN A 104.16.1.1"),
        ("*.apps.example.com. ", "IN A 104.16.1.1"),
        ("shop.example.com. ", "IN HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1"),
        ("_8443._https.shop.example.com. ", "IN HTTPS 1 shop.example.com. "),
        ("_acme-challenge.apps.example.com. ", "IN CNAME apps.example.com.acme.example.net."),
        ("; _8443._https.*.apps.example.com. ", "is omitted"),
    ] {
        assert!(has(owner, data), "{owner}{data}:\n{text}");
    }
    assert!(!text.contains("example.org") && !text.contains("login"), "{text}");
    signpost.stop();
}

#[test]
fn bindings_of_services_are_dumped_beside_static_records() {
    let service = |name: &str, port: u16, protocol: &str| {
        json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "n", "name": name},
            "spec": {"type": "LoadBalancer", "clusterIP": "10.0.0.2", "ports": [{"port": port, "appProtocol": protocol}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "104.16.1.2"}]}}
        })
    };
    let files = HostFiles::new();
    let services = ["caa", "own", "replaced"].map(|name| service(name, 443, "https")).into();
    let objects = [shop(1), services, vec![service("alt", 8443, "h2"), service("db", 5432, "postgresql")]].concat();
    let mut setup = files.setup(&[objects], CLAIMS);
    setup.zone_settings.insert_str(0, "  acmeChallenges: acme.example.net\n");
    setup.records = "caa.n CAA 0 issue \"ca.example\"\nown.n HTTPS 1 . alpn=h3\nreplaced.n A 192.0.2.9\n".to_owned();
    let signpost = Signpost::start(&setup);
    let names = [
        "caa.n",
        "own.n",
        "replaced.n",
        "_8443._https.alt.n",
        "_postgresql.db.n",
        "_acme-challenge.db.n",
        "_acme-challenge.n",
    ];
    let text = checked_dump(&signpost, ZONE, &names.map(|name| format!("{name}.{ZONE}")));
    let types = |name: &str| -> Vec<&str> {
        let owner = format!("{name}.{ZONE}. ");
        text.lines()
            .filter_map(|line| line.strip_prefix(&owner)?.split(' ').nth(2))
            .filter(|rtype| *rtype != "SRV")
            .collect()
    };
    // Static records come first, and have the generic format of RFC 3597.
    let expected: [&[&str]; 7] =
        [&["TYPE257", "A", "HTTPS"], &["TYPE65", "A"], &["A"], &["HTTPS"], &["SVCB"], &["CNAME"], &["CNAME"]];
    assert_eq!(names.map(types), expected, "{text}");
    assert!(!text.contains("example.com"), "{text}");
    signpost.stop();
}
