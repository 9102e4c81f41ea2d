//! Static zone data together with services. Each case has a question and the complete answer.

mod aliases;
mod protocol;

use signpost_core::dns::zonefile;
use signpost_core::model::{ClusterId, View};
use signpost_core::settings::{Namespaces, Schema};
use signpost_core::test_support::small_federation::*;
use signpost_core::test_support::test_query::format_message;
use signpost_core::test_support::*;

/// Cases for one zone file.
struct ZoneCases {
    static_data: &'static str,
    cases: &'static [(View, &'static str, &'static str)],
}

fn check_answers(all_cases: &[ZoneCases]) {
    let mut failures = String::new();
    for zone in all_cases {
        let mut server = small_server(zone.static_data);
        for (view, question, answer) in zone.cases {
            for query in
                [parse_query(question).edns(1232), parse_query(question).tcp().mixed_case(0x0F0F_F0F0_3333_CCCC)]
            {
                let actual = format_message(&query.send(&mut server, *view)).to_ascii_lowercase();
                // Extended errors need EDNS.
                let plain = answer.replace(" ede=20", "").replace(" ede=30", "");
                let answer = if query.opt.is_some() { answer } else { plain.as_str() };
                let expected = expected_message(answer).to_ascii_lowercase();
                if actual != expected {
                    failures += &format!(
                        "\n{}--- {view:?} {question}\nexpected {expected}\nactual   {actual}\n",
                        zone.static_data
                    );
                }
            }
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn static_data_at_the_apex_is_served() {
    check_answers(&[ZoneCases {
        static_data: "@ TXT \"v=spf1 -all\"\n@ MX 10 mail\nmail A 192.0.2.25\n@ CAA 0 issue \"ca.example.net\"\n",
        cases: &[
            (EXTERNAL, "@ SOA", "NOERROR aa\n@ 3600 SOA ns1.@ hostmaster.@ 1 7200 900 1209600 30"),
            (
                EXTERNAL,
                "@ NS",
                "NOERROR aa\n@ 3600 NS ns1.@\n@ 3600 NS ns2.@\nextra ns1.@ 3600 A 192.0.2.1\n\
                 extra ns2.@ 3600 AAAA 2001:db8::2",
            ),
            (C0, "@ TXT", "NOERROR aa\n@ 3600 TXT v=spf1 -all"),
            (EXTERNAL, "@ MX", "NOERROR aa\n@ 3600 MX 10 mail.@"),
            (EXTERNAL, "@ A", "NOERROR aa\n@nodata"),
            (EXTERNAL, "@ DS", "NOERROR aa\n@nodata"),
            (EXTERNAL, "@ TYPE0", "NOERROR aa\n@nodata"),
            (EXTERNAL, "mail A", "NOERROR aa\nmail.@ 3600 A 192.0.2.25"),
            (EXTERNAL, "mail AAAA", "NOERROR aa\n@nodata"),
            (EXTERNAL, "x.mail A", "NXDOMAIN aa\n@negative"),
            // RFC 8482: one RRset answers a query of type ANY.
            (EXTERNAL, "ns1 ANY", "NOERROR aa\nns1.@ 3600 A 192.0.2.1"),
            (
                EXTERNAL,
                "@ ANY",
                "NOERROR aa\n@ 3600 NS ns1.@\n@ 3600 NS ns2.@\nextra ns1.@ 3600 A 192.0.2.1\n\
                 extra ns2.@ 3600 AAAA 2001:db8::2",
            ),
        ],
    }]);
}

#[test]
fn services_have_their_names_in_each_view() {
    check_answers(&[ZoneCases {
        static_data: "",
        cases: &[
            (EXTERNAL, "svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 104.0.0.1\nsvc.ns.@ 30 A 104.0.1.1"),
            (C0, "svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 10.0.0.1\nsvc.ns.@ 30 A 104.0.1.1"),
            (C0, "c0.svc.ns A", "NOERROR aa\nc0.svc.ns.@ 30 A 10.0.0.1"),
            (C1, "c0.svc.ns A", "NOERROR aa\nc0.svc.ns.@ 30 A 104.0.0.1"),
            (C0, "c2.svc.ns A", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "svc.ns TYPE0", "NOERROR aa\n@nodata"),
            (EXTERNAL, "_tcp.svc.ns TYPE0", "NOERROR aa\n@nodata"),
            (EXTERNAL, "_tcp.svc.ns ANY", "NOERROR aa\n@nodata"),
            (EXTERNAL, "_udp.svc.ns A", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "x._client._tcp.svc.ns SRV", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "_client._tcp.svc.ns A", "NOERROR aa\n@nodata"),
            (
                C1,
                "_client._tcp.svc.ns ANY",
                "NOERROR aa\n_client._tcp.svc.ns.@ 30 SRV 0 256 2379 c1.svc.ns.@\n\
                 _client._tcp.svc.ns.@ 30 SRV 10 256 2379 c0.svc.ns.@\nextra c1.svc.ns.@ 30 A 10.1.0.1\n\
                 extra c0.svc.ns.@ 30 A 104.0.0.1",
            ),
            (
                C1,
                "svc.ns SRV",
                "NOERROR aa\nsvc.ns.@ 30 SRV 0 256 2379 c1.svc.ns.@\nsvc.ns.@ 30 SRV 0 256 2380 c1.svc.ns.@\n\
                 svc.ns.@ 30 SRV 10 256 2379 c0.svc.ns.@\nsvc.ns.@ 30 SRV 10 256 2380 c0.svc.ns.@\n\
                 extra c1.svc.ns.@ 30 A 10.1.0.1\nextra c0.svc.ns.@ 30 A 104.0.0.1",
            ),
            // A Service of type ClusterIP, and a namespace that only has such services, exist only in their
            // own cluster.
            (C1, "own.private A", "NOERROR aa\nown.private.@ 30 A 10.1.0.2"),
            (C1, "private A", "NOERROR aa\n@nodata"),
            (C0, "own.private A", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "c1.own.private A", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "_client._tcp.own.private SRV", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "private A", "NXDOMAIN aa\n@negative"),
            // Headless service.
            (C0, "db.ns A", "NOERROR aa\ndb.ns.@ 30 A 10.10.0.1\ndb.ns.@ 30 A 10.10.0.2"),
            (C0, "c0.db.ns A", "NOERROR aa\nc0.db.ns.@ 30 A 10.10.0.1\nc0.db.ns.@ 30 A 10.10.0.2"),
            (C0, "db-1.c0.db.ns A", "NOERROR aa\ndb-1.c0.db.ns.@ 30 A 10.10.0.2"),
            (C0, "db-1.c0.db.ns AAAA", "NOERROR aa\n@nodata"),
            (C0, "db-2.c0.db.ns A", "NXDOMAIN aa\n@negative"),
            (C0, "x.db-1.c0.db.ns A", "NXDOMAIN aa\n@negative"),
            (
                C0,
                "_client._tcp.db.ns SRV",
                "NOERROR aa\n_client._tcp.db.ns.@ 30 SRV 0 256 2379 db-0.c0.db.ns.@\n\
                 _client._tcp.db.ns.@ 30 SRV 0 256 2379 db-1.c0.db.ns.@\nextra db-0.c0.db.ns.@ 30 A 10.10.0.1\n\
                 extra db-1.c0.db.ns.@ 30 A 10.10.0.2",
            ),
            (C1, "db-1.c0.db.ns A", "NXDOMAIN aa\n@negative"),
        ],
    }]);
}

#[test]
fn names_at_or_below_a_zone_cut_get_a_referral() {
    const REFERRAL: &str = "NOERROR\nauthority sub.@ 600 NS a.sub.@\nauthority sub.@ 600 NS b.example.net.\n\
                            extra a.sub.@ 600 A 192.0.2.50\nextra a.sub.@ 600 AAAA 2001:db8::50";
    check_answers(&[
        ZoneCases {
            static_data: "$TTL 600\nsub NS a.sub\nsub NS b.example.net.\nsub DS 1 8 2 00112233445566778899aabbccddeeff0011223344556677\
                      8899aabbccddeeff\na.sub A 192.0.2.50\na.sub AAAA 2001:db8::50\nout NS ns.example.net.\n",
            cases: &[
                (EXTERNAL, "sub A", REFERRAL),
                (EXTERNAL, "sub NS", REFERRAL),
                (C0, "www.sub A", REFERRAL),
                (EXTERNAL, "a.sub A", REFERRAL),
                (EXTERNAL, "x.y.z.sub DS", REFERRAL),
                (
                    EXTERNAL,
                    "sub DS",
                    "NOERROR aa\nsub.@ 600 DS 1 8 2 00112233445566778899AABBCCDDEEFF00112233445566778899AABBCCDDEEFF",
                ),
                (EXTERNAL, "out DS", "NOERROR aa\n@nodata"),
                (EXTERNAL, "out A", "NOERROR\nauthority out.@ 600 NS ns.example.net."),
                (EXTERNAL, "svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 104.0.0.1\nsvc.ns.@ 30 A 104.0.1.1"),
            ],
        },
        // Zone cuts at a namespace, at a service and below a service. Names at or below them get a referral.
        ZoneCases {
            static_data: "ns NS ns.example.net.\n",
            cases: &[
                (EXTERNAL, "svc.ns A", "NOERROR\nauthority ns.@ 3600 NS ns.example.net."),
                (EXTERNAL, "ns A", "NOERROR\nauthority ns.@ 3600 NS ns.example.net."),
                (C1, "own.private A", "NOERROR aa\nown.private.@ 30 A 10.1.0.2"),
            ],
        },
        ZoneCases {
            static_data: "svc.ns NS ns.example.net.\n",
            cases: &[
                (EXTERNAL, "svc.ns A", "NOERROR\nauthority svc.ns.@ 3600 NS ns.example.net."),
                (EXTERNAL, "_client._tcp.svc.ns SRV", "NOERROR\nauthority svc.ns.@ 3600 NS ns.example.net."),
                (C0, "db-0.c0.db.ns A", "NOERROR aa\ndb-0.c0.db.ns.@ 30 A 10.10.0.1"),
            ],
        },
        ZoneCases {
            static_data: "c0.db.ns NS ns.example.net.\n",
            cases: &[
                (C0, "db-0.c0.db.ns A", "NOERROR\nauthority c0.db.ns.@ 3600 NS ns.example.net."),
                (C0, "db.ns A", "NOERROR aa\ndb.ns.@ 30 A 10.10.0.1\ndb.ns.@ 30 A 10.10.0.2"),
            ],
        },
    ]);
}

#[test]
fn wildcards_apply_below_the_closest_encloser() {
    check_answers(&[
        // Examples of RFC 4592 section 2.2.1, together with the namespace of a service.
        ZoneCases {
            static_data: "*.w TXT wild\n*.w MX 10 host1.w\nsub.*.w TXT literal\nhost1.w A 192.0.2.1\n_ssh._tcp.host1.w SRV 0 0 22 host1.w\n\
                      cut.w NS ns.example.net.\n",
            cases: &[
                (EXTERNAL, "host3.w TXT", "NOERROR aa\nhost3.w.@ 3600 TXT wild"),
                (EXTERNAL, "host3.w MX", "NOERROR aa\nhost3.w.@ 3600 MX 10 host1.w.@"),
                (EXTERNAL, "host3.w A", "NOERROR aa\n@nodata"),
                (EXTERNAL, "foo.bar.w TXT", "NOERROR aa\nfoo.bar.w.@ 3600 TXT wild"),
                (EXTERNAL, "host1.w TXT", "NOERROR aa\n@nodata"),
                (EXTERNAL, "sub.*.w MX", "NOERROR aa\n@nodata"),
                (EXTERNAL, "_telnet._tcp.host1.w SRV", "NXDOMAIN aa\n@negative"),
                (EXTERNAL, "_tcp.host1.w TXT", "NOERROR aa\n@nodata"),
                (EXTERNAL, "x.cut.w TXT", "NOERROR\nauthority cut.w.@ 3600 NS ns.example.net."),
                (EXTERNAL, "ghost.*.w MX", "NXDOMAIN aa\n@negative"),
                (EXTERNAL, "*.w TXT", "NOERROR aa\n*.w.@ 3600 TXT wild"),
                (EXTERNAL, "w TXT", "NOERROR aa\n@nodata"),
            ],
        },
        // A wildcard at the apex does not apply below namespaces that exist in the client's view.
        ZoneCases {
            static_data: "* TXT wild\n*.c CNAME svc.ns\n",
            cases: &[
                (EXTERNAL, "any TXT", "NOERROR aa\nany.@ 3600 TXT wild"),
                (EXTERNAL, "any.thing.at.all TXT", "NOERROR aa\nany.thing.at.all.@ 3600 TXT wild"),
                (EXTERNAL, "any A", "NOERROR aa\n@nodata"),
                (EXTERNAL, "ns TXT", "NOERROR aa\n@nodata"),
                (EXTERNAL, "other.ns TXT", "NXDOMAIN aa\n@negative"),
                (EXTERNAL, "svc.ns TXT", "NOERROR aa\n@nodata"),
                (EXTERNAL, "x.svc.ns TXT", "NXDOMAIN aa\n@negative"),
                (C1, "x.private TXT", "NXDOMAIN aa\n@negative"),
                (C1, "private TXT", "NOERROR aa\n@nodata"),
                // A namespace that only another cluster has must not be revealed by a gap in the wildcard.
                (C0, "own.private TXT", "NOERROR aa\nown.private.@ 3600 TXT wild"),
                (C0, "private TXT", "NOERROR aa\nprivate.@ 3600 TXT wild"),
                (C0, "x.c A", "NOERROR aa\nx.c.@ 3600 CNAME svc.ns.@\nsvc.ns.@ 30 A 10.0.0.1\nsvc.ns.@ 30 A 104.0.1.1"),
                (EXTERNAL, "ns1 TXT", "NOERROR aa\n@nodata"),
            ],
        },
        // A wildcard below a namespace applies beside its services, and not below them.
        ZoneCases {
            static_data: "*.ns TXT wild\n*.empty TXT wild\n*.private A 192.0.2.7\n*.db.ns TXT host\n*._tcp.svc.ns TXT port\n*.c0.svc.ns TXT pod\n",
            cases: &[
                (EXTERNAL, "nothing.ns TXT", "NOERROR aa\nnothing.ns.@ 3600 TXT wild"),
                (EXTERNAL, "x.nothing.ns TXT", "NOERROR aa\nx.nothing.ns.@ 3600 TXT wild"),
                (EXTERNAL, "_http._tcp.nothing.ns TXT", "NOERROR aa\n_http._tcp.nothing.ns.@ 3600 TXT wild"),
                (EXTERNAL, "nothing.ns A", "NOERROR aa\n@nodata"),
                (EXTERNAL, "nothing.empty TXT", "NOERROR aa\nnothing.empty.@ 3600 TXT wild"),
                (EXTERNAL, "svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 104.0.0.1\nsvc.ns.@ 30 A 104.0.1.1"),
                (EXTERNAL, "svc.ns TXT", "NOERROR aa\n@nodata"),
                (EXTERNAL, "x.svc.ns TXT", "NXDOMAIN aa\n@negative"),
                (EXTERNAL, "x.y.z.svc.ns TXT", "NXDOMAIN aa\n@negative"),
                // Names of ports, clusters and pods exist, too.
                (EXTERNAL, "_none._tcp.svc.ns TXT", "NOERROR aa\n_none._tcp.svc.ns.@ 3600 TXT port"),
                (EXTERNAL, "x._client._tcp.svc.ns TXT", "NXDOMAIN aa\n@negative"),
                (EXTERNAL, "x.c0.svc.ns TXT", "NOERROR aa\nx.c0.svc.ns.@ 3600 TXT pod"),
                (EXTERNAL, "x.c1.svc.ns TXT", "NXDOMAIN aa\n@negative"),
                (C0, "x.db.ns TXT", "NOERROR aa\nx.db.ns.@ 3600 TXT host"),
                (C0, "x.c0.db.ns TXT", "NXDOMAIN aa\n@negative"),
                (C0, "x.db-1.c0.db.ns TXT", "NXDOMAIN aa\n@negative"),
                (C0, "x.db-9.c0.db.ns TXT", "NXDOMAIN aa\n@negative"),
                // A service that does not exist in this view is covered.
                (C1, "own.private A", "NOERROR aa\nown.private.@ 30 A 10.1.0.2"),
                (EXTERNAL, "own.private A", "NOERROR aa\nown.private.@ 3600 A 192.0.2.7"),
                (EXTERNAL, "c1.own.private A", "NOERROR aa\nc1.own.private.@ 3600 A 192.0.2.7"),
                (C1, "x.own.private A", "NXDOMAIN aa\n@negative"),
            ],
        },
    ]);
}

#[test]
fn static_data_replaces_a_service_with_the_same_name() {
    check_answers(&[ZoneCases {
        static_data: "svc.ns TXT static\nsvc.ns AAAA 2001:db8::9\nns TXT namespace\nx.svc.ns TXT below\nx.c0.svc.ns TXT deeper\na.b.own.private TXT hidden\n",
        cases: &[
            // A static address replaces all data of the service's name. Names below are not affected.
            (EXTERNAL, "svc.ns TXT", "NOERROR aa\nsvc.ns.@ 3600 TXT static"),
            (EXTERNAL, "svc.ns A", "NOERROR aa\n@nodata"),
            (EXTERNAL, "svc.ns SRV", "NOERROR aa\n@nodata"),
            (EXTERNAL, "c0.svc.ns A", "NOERROR aa\nc0.svc.ns.@ 30 A 104.0.0.1"),
            (C0, "c0.svc.ns A", "NOERROR aa\nc0.svc.ns.@ 30 A 10.0.0.1"),
            (
                EXTERNAL,
                "_peer._tcp.svc.ns SRV",
                "NOERROR aa\n_peer._tcp.svc.ns.@ 30 SRV 0 256 2380 c0.svc.ns.@\n\
                 _peer._tcp.svc.ns.@ 30 SRV 0 256 2380 c1.svc.ns.@\nextra c0.svc.ns.@ 30 A 104.0.0.1\n\
                 extra c1.svc.ns.@ 30 A 104.0.1.1",
            ),
            // A namespace and static data with the same name coexist.
            (EXTERNAL, "ns TXT", "NOERROR aa\nns.@ 3600 TXT namespace"),
            (EXTERNAL, "ns A", "NOERROR aa\n@nodata"),
            (EXTERNAL, "no.ns A", "NXDOMAIN aa\n@negative"),
            // Static data below services, including services that do not exist in this view.
            (EXTERNAL, "x.svc.ns TXT", "NOERROR aa\nx.svc.ns.@ 3600 TXT below"),
            (EXTERNAL, "y.svc.ns TXT", "NXDOMAIN aa\n@negative"),
            (EXTERNAL, "x.c0.svc.ns TXT", "NOERROR aa\nx.c0.svc.ns.@ 3600 TXT deeper"),
            (EXTERNAL, "a.b.own.private TXT", "NOERROR aa\na.b.own.private.@ 3600 TXT hidden"),
            (EXTERNAL, "b.own.private TXT", "NOERROR aa\n@nodata"),
            (EXTERNAL, "own.private A", "NOERROR aa\n@nodata"),
            (EXTERNAL, "c1.own.private A", "NXDOMAIN aa\n@negative"),
            (C1, "own.private A", "NOERROR aa\nown.private.@ 30 A 10.1.0.2"),
        ],
    }]);
}

#[test]
fn a_nested_zone_has_its_own_services_and_delegation() {
    let mut config = three_clusters();
    config.zones.push(zone("inner.example.com"));
    let mut fixed = zone("fixed.example.com");
    fixed.schema = Schema::Static;
    config.zones.push(fixed);
    let config = std::sync::Arc::new(config);
    let outer = format!(
        "{ZONE_FILE}inner NS ns1\ninner DS 1 8 2 {}\nfixed NS ns1\nto-inner CNAME svc.ns.inner\n",
        "ab".repeat(32)
    );
    let files = [
        outer.as_str(),
        ZONE_FILE,
        "@ 600 SOA ns1 h 1 2 3 4 60\n@ 600 NS ns1.example.com.\n*.w 600 A 192.0.2.9\nl.w 600 TXT l\n",
    ];
    let parsed: Vec<_> = config
        .zones
        .iter()
        .zip(files)
        .map(|(zone, text)| zonefile::parse(text, &zone.name, "z".as_ref()).expect("a valid zone file"))
        .collect();
    assert_eq!(zonefile::check_delegations(&parsed, &[]), []);
    let (publisher, reader) = signpost_core::table::Publisher::new(config.clone(), &parsed, 1);
    let mut server = TestServer::with_table(config, publisher, reader).synced();
    let backends = || vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"])];
    server.publish(key("ns", "svc"), backends());
    // A namespace with the name of the nested zone is below the zone cut, so the outer zone does not have it.
    server.publish(key("inner", "svc"), backends());
    server.publish(key("inner", "ns"), backends());
    let inner_soa = "authority inner.@ 5 SOA ns1.inner.@ hostmaster.inner.@ 1 7200 900 1209600 30";
    let fixed_soa = "authority fixed.@ 60 SOA ns1.fixed.@ h.fixed.@ 1 2 3 4 60";
    let mut check = |question: &str, answer: String| {
        let query = parse_query(question).edns(1232);
        let actual = format_message(&query.send(&mut server, EXTERNAL)).to_ascii_lowercase();
        assert_eq!(actual, expected_message(&answer).to_ascii_lowercase(), "{question}");
    };
    check("svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 104.0.0.1".into());
    check("svc.ns.inner A", "NOERROR aa\nsvc.ns.inner.@ 30 A 104.0.0.1".into());
    check("ns.inner A", format!("NOERROR aa\n{}", inner_soa.replacen(" 5 ", " 30 ", 1)));
    check("svc.inner A", format!("NXDOMAIN aa\n{inner_soa}"));
    check("svc.inner.inner A", "NOERROR aa\nsvc.inner.inner.@ 30 A 104.0.0.1".into());
    check(
        "ns.inner.inner SRV",
        "NOERROR aa\nns.inner.inner.@ 30 SRV 0 256 2379 c0.ns.inner.inner.@\n\
         ns.inner.inner.@ 30 SRV 0 256 2380 c0.ns.inner.inner.@\nextra c0.ns.inner.inner.@ 30 A 104.0.0.1"
            .into(),
    );
    // The parent zone answers DS queries at the zone cut, the nested zone all others.
    check("inner DS", format!("NOERROR aa\ninner.@ 3600 DS 1 8 2 {}", "AB".repeat(32)));
    check("fixed DS", "NOERROR aa\n@nodata".into());
    check("inner SOA", "NOERROR aa\ninner.@ 3600 SOA ns1.inner.@ hostmaster.inner.@ 1 7200 900 1209600 30".into());
    check("to-inner A", "NOERROR aa\nto-inner.@ 3600 CNAME svc.ns.inner.@\nsvc.ns.inner.@ 30 A 104.0.0.1".into());
    // A static zone has no services, and its negative answers use the SOA record of its own file.
    check("svc.ns.fixed A", format!("NXDOMAIN aa\n{fixed_soa}"));
    check("ns.fixed A", format!("NXDOMAIN aa\n{fixed_soa}"));
    check("x.y.w.fixed A", "NOERROR aa\nx.y.w.fixed.@ 600 A 192.0.2.9".into());
    check("x.l.w.fixed A", format!("NXDOMAIN aa\n{fixed_soa}"));
    check("w.fixed A", format!("NOERROR aa\n{fixed_soa}"));
    // Services can be removed from all zones.
    for name in [key("ns", "svc"), key("inner", "svc"), key("inner", "ns")] {
        server.publisher.publish(&name, None);
    }
    assert_eq!(server.publisher.name_count(), 0);
}

#[test]
fn names_that_an_unsynced_cluster_could_have_are_servfail() {
    let mut config = three_clusters();
    config.clusters[2].namespaces = Namespaces::Only(vec![label("late"), label("ns")]);
    let mut server =
        TestServer::new(config, &format!("{ZONE_FILE}* TXT wild\nx.late TXT static\na.b.late TXT static\n"));
    server.publisher.set_synced(ClusterId(0));
    server.publisher.set_synced(ClusterId(1));
    server.publish(key("ns", "svc"), vec![load_balancer(0, "10.0.0.1", &["104.0.0.1"])]);
    let mut check = |question: &str, answer: &str| {
        let actual = format_message(&parse_query(question).edns(1232).send(&mut server, EXTERNAL)).to_ascii_lowercase();
        assert_eq!(actual, expected_message(answer).to_ascii_lowercase(), "{question}");
    };
    check("svc.late A", "SERVFAIL ede=14");
    check("_client._tcp.svc.late SRV", "SERVFAIL ede=14");
    check("other.ns A", "SERVFAIL ede=14");
    check("c2.svc.ns A", "SERVFAIL ede=14");
    check("late A", "NOERROR aa\n@nodata");
    check("late TXT", "NOERROR aa\n@nodata");
    check("x.late TXT", "NOERROR aa\nx.late.@ 3600 TXT static");
    // The unsynced cluster could have a service `b` with data at this name.
    check("b.late TXT", "SERVFAIL ede=14");
    check("svc.ns A", "NOERROR aa\nsvc.ns.@ 30 A 104.0.0.1");
    check("svc.ns AAAA", "NOERROR aa\n@nodata");
    check("ns A", "NOERROR aa\n@nodata");
    check("svc.other TXT", "NOERROR aa\nsvc.other.@ 3600 TXT wild");
    check("other TXT", "NOERROR aa\nother.@ 3600 TXT wild");
    check("x.ns1 A", "NXDOMAIN aa\n@negative");
    server.publisher.set_synced(ClusterId(2));
    let mut check = |question: &str, answer: &str| {
        let actual = format_message(&parse_query(question).edns(1232).send(&mut server, EXTERNAL)).to_ascii_lowercase();
        assert_eq!(actual, expected_message(answer).to_ascii_lowercase(), "{question}");
    };
    check("svc.late A", "NXDOMAIN aa\n@negative");
    check("other.ns A", "NXDOMAIN aa\n@negative");
}
