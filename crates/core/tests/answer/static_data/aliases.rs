//! CNAME and DNAME records.

use signpost_core::test_support::small_federation::*;
use signpost_core::test_support::test_query::format_message;

use super::{ZoneCases, check_answers};

#[test]
fn aliases_are_followed_within_served_zones() {
    check_answers(&[ZoneCases {
        static_data: "a CNAME b\nb CNAME c.d\nc.d TXT end\nto-service CNAME svc.ns\nto-port CNAME _client._tcp.svc.ns\n\
                      to-nothing CNAME nothing.ns\nto-nodata CNAME ns\nout CNAME www.example.net.\n\
                      l0 CNAME l1\nl1 CNAME l2\nl2 CNAME l0\nself CNAME self\nto-sub CNAME x.sub\nsub NS ns.example.net.\n",
        cases: &[
            (EXTERNAL, "a TXT", "NOERROR aa\na.@ 3600 CNAME b.@\nb.@ 3600 CNAME c.d.@\nc.d.@ 3600 TXT end"),
            (EXTERNAL, "a CNAME", "NOERROR aa\na.@ 3600 CNAME b.@"),
            (EXTERNAL, "a ANY", "NOERROR aa\na.@ 3600 CNAME b.@"),
            (EXTERNAL, "a A", "NOERROR aa\na.@ 3600 CNAME b.@\nb.@ 3600 CNAME c.d.@\n@nodata"),
            (
                C0,
                "to-service A",
                "NOERROR aa\nto-service.@ 3600 CNAME svc.ns.@\nsvc.ns.@ 30 A 10.0.0.1\nsvc.ns.@ 30 A 104.0.1.1",
            ),
            (
                C0,
                "to-port SRV",
                "NOERROR aa\nto-port.@ 3600 CNAME _client._tcp.svc.ns.@\n\
                     _client._tcp.svc.ns.@ 30 SRV 0 256 2379 c0.svc.ns.@\n\
                     _client._tcp.svc.ns.@ 30 SRV 10 256 2379 c1.svc.ns.@",
            ),
            (EXTERNAL, "to-nothing A", "NXDOMAIN aa\nto-nothing.@ 3600 CNAME nothing.ns.@\n@negative"),
            (EXTERNAL, "to-nodata A", "NOERROR aa\nto-nodata.@ 3600 CNAME ns.@\n@nodata"),
            (EXTERNAL, "out A", "NOERROR aa\nout.@ 3600 CNAME www.example.net."),
            (EXTERNAL, "x.out A", "NXDOMAIN aa\n@negative"),
            // A loop ends when a name repeats.
            (EXTERNAL, "l0 A", "NOERROR aa\nl0.@ 3600 CNAME l1.@\nl1.@ 3600 CNAME l2.@\nl2.@ 3600 CNAME l0.@"),
            (EXTERNAL, "self A", "NOERROR aa\nself.@ 3600 CNAME self.@"),
            // RFC 1034 section 4.3.2: AA concerns the first owner name.
            (EXTERNAL, "to-sub A", "NOERROR aa\nto-sub.@ 3600 CNAME x.sub.@\nauthority sub.@ 3600 NS ns.example.net."),
        ],
    }]);
}

/// See RFC 6672.
#[test]
fn dnames_redirect_the_names_below_them() {
    check_answers(&[
        ZoneCases {
            static_data: "old DNAME ns\nout DNAME example.net.\nd0 DNAME d1\nd1 DNAME d0\n",
            cases: &[
                (EXTERNAL, "old DNAME", "NOERROR aa\nold.@ 3600 DNAME ns.@"),
                (EXTERNAL, "old A", "NOERROR aa\n@nodata"),
                (
                    EXTERNAL,
                    "svc.old A",
                    "NOERROR aa\nold.@ 3600 DNAME ns.@\nsvc.old.@ 3600 CNAME svc.ns.@\nsvc.ns.@ 30 A 104.0.0.1\n\
                     svc.ns.@ 30 A 104.0.1.1",
                ),
                (EXTERNAL, "no.old A", "NXDOMAIN aa\nold.@ 3600 DNAME ns.@\nno.old.@ 3600 CNAME no.ns.@\n@negative"),
                (
                    EXTERNAL,
                    "a.b.out A",
                    "NOERROR aa\nout.@ 3600 DNAME example.net.\na.b.out.@ 3600 CNAME a.b.example.net.",
                ),
                (
                    EXTERNAL,
                    "x.d0 A",
                    "NOERROR aa\nd0.@ 3600 DNAME d1.@\nx.d0.@ 3600 CNAME x.d1.@\nd1.@ 3600 DNAME d0.@\n\
                     x.d1.@ 3600 CNAME x.d0.@",
                ),
            ],
        },
        // A DNAME at a namespace occludes its services, but not the namespace itself.
        ZoneCases {
            static_data: "ns DNAME elsewhere.example.net.\n",
            cases: &[
                (
                    EXTERNAL,
                    "svc.ns A",
                    "NOERROR aa\nns.@ 3600 DNAME elsewhere.example.net.\n\
                     svc.ns.@ 3600 CNAME svc.elsewhere.example.net.",
                ),
                (EXTERNAL, "ns A", "NOERROR aa\n@nodata"),
            ],
        },
        // A DNAME at a service: static data replaces the service, and names below are redirected.
        ZoneCases {
            static_data: "svc.ns DNAME elsewhere.example.net.\n",
            cases: &[
                (EXTERNAL, "svc.ns A", "NOERROR aa\n@nodata"),
                (
                    EXTERNAL,
                    "c0.svc.ns A",
                    "NOERROR aa\nsvc.ns.@ 3600 DNAME elsewhere.example.net.\n\
                     c0.svc.ns.@ 3600 CNAME c0.elsewhere.example.net.",
                ),
            ],
        },
    ]);
}

#[test]
fn a_dname_with_a_result_that_is_too_long_is_yxdomain() {
    let target = ["x".repeat(60), "y".repeat(60), "z".repeat(60)].join(".");
    let mut server = small_server(&format!("long DNAME {target}\n"));
    let fits = "a".repeat(58);
    for (label, answer) in [
        (
            fits.as_str(),
            format!("NXDOMAIN aa\nlong.@ 3600 DNAME {target}.@\n{fits}.long.@ 3600 CNAME {fits}.{target}.@\n@negative"),
        ),
        (&"a".repeat(59), format!("YXDOMAIN aa\nlong.@ 3600 DNAME {target}.@")),
    ] {
        let actual = format_message(&parse_query(&format!("{label}.long A")).edns(1232).send(&mut server, EXTERNAL));
        assert_eq!(actual, expected_message(&answer), "{}", label.len());
    }
}
