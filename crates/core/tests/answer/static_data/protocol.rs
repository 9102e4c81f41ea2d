//! Query types, classes, opcodes and EDNS options.

use signpost_core::test_support::small_federation::*;
use signpost_core::test_support::test_query::{TestQuery, format_message};
use signpost_core::test_support::*;

use super::{ZoneCases, check_answers};

#[test]
fn unusual_types_classes_and_opcodes_are_answered() {
    check_answers(&[ZoneCases {
        static_data: "",
        cases: &[
            (EXTERNAL, "svc.ns MAILA", "NOTIMP"),
            (EXTERNAL, "svc.ns MAILB", "NOTIMP"),
            (EXTERNAL, "svc.ns TKEY", "NOTIMP"),
            (EXTERNAL, "svc.ns TSIG", "FORMERR"),
            (EXTERNAL, "svc.ns OPT", "FORMERR"),
            (EXTERNAL, "svc.ns NXNAME", "FORMERR ede=30"),
            (EXTERNAL, "www.example.net. A", "REFUSED ede=20"),
            (EXTERNAL, "com. NS", "REFUSED ede=20"),
            (EXTERNAL, ". NS", "REFUSED ede=20"),
            (EXTERNAL, "xexample.com. A", "REFUSED ede=20"),
        ],
    }]);
    let mut server = small_server("");
    let mut check = |query: TestQuery, answer: &str| {
        let actual = format_message(&query.send(&mut server, EXTERNAL));
        assert_eq!(actual.to_ascii_lowercase(), expected_message(answer).to_ascii_lowercase(), "{query:?}");
    };
    // Zone transfers.
    check(parse_query("@ AXFR").edns(1232), "FORMERR");
    check(parse_query("@ AXFR").edns(1232).tcp(), "REFUSED ede=18");
    check(parse_query("@ IXFR").edns(1232).tcp(), "REFUSED ede=18");
    check(parse_query("@ IXFR"), "NOERROR aa\n@ 3600 SOA ns1.@ hostmaster.@ 1 7200 900 1209600 30");
    // Classes.
    let class = |name: &str, qclass, qtype: &str| TestQuery { qclass, ..parse_query(&format!("{name} {qtype}")) };
    check(class("svc.ns", 255, "A"), "NOERROR aa\nsvc.ns.@ 30 A 104.0.0.1\nsvc.ns.@ 30 A 104.0.1.1");
    check(class("svc.ns", 4, "A"), "REFUSED");
    check(class("version.bind.", 3, "TXT"), "NOERROR aa\nversion.bind. CH 0 TXT v");
    check(class("version.server.", 3, "ANY"), "NOERROR aa\nversion.server. CH 0 TXT v");
    check(class("ID.server.", 3, "TXT").edns(1232), "NOERROR aa\nid.server. CH 0 TXT s1");
    check(class("hostname.bind.", 3, "TXT"), "NOERROR aa\nhostname.bind. CH 0 TXT s1");
    check(class("version.bind.", 3, "A"), "NOERROR aa");
    check(class("authors.bind.", 3, "TXT"), "REFUSED");
    check(class("svc.ns", 3, "TXT"), "REFUSED");
    // Opcodes: IQUERY, STATUS, an unassigned one, NOTIFY, UPDATE, DSO.
    for opcode in [1, 2, 3, 4, 5, 6, 15] {
        let plain = TestQuery { opcode, ..parse_query("@ SOA") };
        let mut with_opt = plain.clone().edns(1232);
        with_opt.opt.as_mut().expect("an OPT record").dnssec_ok = true;
        // hickory-proto cannot parse unknown opcodes, so the octets are compared.
        for query in [plain, with_opt] {
            let packet = query.to_vec();
            let (answer, _) = server.exchange(EXTERNAL, query.transport, &packet).expect("an answer");
            assert_eq!(answer[2..4], [0x80 | opcode << 3 | 1, 4], "NOTIMP, opcode and RD echoed");
            assert_eq!(answer[12..packet.len().min(29)], packet[12..packet.len().min(29)]);
            assert_eq!(answer.len(), packet.len(), "question and OPT, nothing else");
            if query.opt.is_some() {
                assert_eq!(answer[answer.len() - 4], 0x80, "DO is copied");
            }
        }
    }
}

#[test]
fn edns_options_are_answered() {
    let mut server = small_server("");
    let mut check = |query: TestQuery, answer: &str| {
        let actual = format_message(&query.send(&mut server, EXTERNAL));
        assert_eq!(actual.to_ascii_lowercase(), expected_message(answer).to_ascii_lowercase(), "{query:?}");
    };
    let answer = "\nns1.@ 3600 A 192.0.2.1";
    check(parse_query("ns1 A").edns(1232).option(3, &[]), &format!("NOERROR aa nsid=s1{answer}"));
    check(parse_query("ns1 A").edns(1232), &format!("NOERROR aa{answer}"));
    check(parse_query("ns1 A").edns(1232).option(11, &[]).tcp(), &format!("NOERROR aa keepalive=100{answer}"));
    check(parse_query("ns1 A").edns(1232).option(11, &[]), &format!("NOERROR aa{answer}"));
    check(parse_query("ns1 A").edns(1232).tcp(), &format!("NOERROR aa{answer}"));
    check(parse_query("ns1 A").edns(1232).option(65_001, b"whatever"), &format!("NOERROR aa{answer}"));
    check(parse_query("ns1 A").edns(1232).option(8, &[0, 1, 24, 0, 192, 0, 2]), &format!("NOERROR aa{answer}"));
    check(parse_query("ns1 A").edns(1232).option(8, &[0, 1, 33, 0, 192, 0, 2, 0, 0]), "FORMERR");
    // RFC 6891 section 6.1.3: BADVERS, even if the options of the unknown version are invalid here.
    let mut query = parse_query("ns1 A").edns(1232);
    let opt = query.opt.as_mut().expect("an OPT record");
    (opt.version, opt.dnssec_ok, opt.options) = (1, true, vec![0xFF; 3]);
    // hickory-proto names RCODE 16 after its meaning in TSIG.
    check(query, "BADSIG");
    // Two OPT records: FORMERR with an OPT record, because the first one was valid.
    let mut twice = parse_query("ns1 A").edns(1232).to_vec();
    twice[11] = 2;
    twice.extend_from_slice(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    let (answer, _) = server.exchange(EXTERNAL, signpost_core::answer::Transport::Udp, &twice).expect("an answer");
    assert_eq!((answer[3] & 0x0F, answer[11]), (1, 1));
    // Zero or several questions: FORMERR without a question.
    for count in [0, 2] {
        let mut query = parse_query("ns1 A").to_vec();
        query[5] = count;
        let (answer, _) = server.exchange(EXTERNAL, signpost_core::answer::Transport::Udp, &query).expect("an answer");
        assert_eq!((answer[3] & 0x0F, answer.len()), (1, 12));
    }
}

/// Identity and name can have 255 octets each. Other options must not make the answer exceed the size limit.
#[test]
fn a_long_identity_does_not_exceed_the_size_limit() {
    let mut config = three_clusters();
    config.identity.server = Some("i".repeat(255));
    let mut server = TestServer::new(config, ZONE_FILE).synced();
    let name = longest_name();
    let query = TestQuery::new(&name, 1).edns(512).option(3, &[]).option(11, &[]);
    assert_eq!(query.name.len(), 255);
    for query in [query.clone(), query.clone().tcp(), TestQuery::new(ZONE, 1).edns(512).option(3, &[])] {
        query.send(&mut server, EXTERNAL);
    }
}
