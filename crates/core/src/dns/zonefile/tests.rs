mod arbitrary;

use std::path::Path;

use hickory_proto::rr::Record;
use hickory_proto::serialize::binary::BinDecodable;
use proptest::prelude::*;

use super::*;

const HEAD: &str = "$TTL 300\n@ SOA ns1 hostmaster 7 1h 15m 1w 1h\n@ NS ns1\nns1 A 192.0.2.1\n";

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn read(text: &str) -> Result<ZoneData, ZoneFileError> {
    parse(text, &name("example.com"), Path::new("x.zone"))
}

fn good(text: &str) -> ZoneData {
    read(text).unwrap_or_else(|e| panic!("{e}\n{text}"))
}

fn rdatas(zone: &ZoneData, owner: &str, rtype: u16) -> Vec<Vec<u8>> {
    zone.set(&name(owner), rtype).unwrap_or_else(|| panic!("{owner} {rtype} in {zone:?}")).rdatas.clone()
}

#[test]
fn the_zone_file_syntax_is_supported() {
    let zone = good(
        "\u{feff}; comment\r\n\
         $ORIGIN com.\r\n\
         Example 1h IN SOA ( ns1.example HOST\\.master.example ; who\n\
         \t2026010101 ; serial\n  1h 15m 1w 5m )\n\
         \tNS ns1.example\n\
         $ORIGIN example.com.\n\
         $TTL 2m\n\
         ns1 A 192.0.2.1\n\
         \x20  IN 60 AAAA 2001:db8::1\n\
         $ORIGIN sub\n\
         @ MX 10 @\n\
         a.example.com. 7 in a 192.0.2.7\n\
         txt TXT ( \"a b;c\" plain\\ word\n \"\\065\\\"\\255\" )\n\
         \\@ A 192.0.2.8\n\
         *.w CNAME @\n\
         esc\\046aped A 192.0.2.9",
    );
    assert_eq!(zone.warnings, []);
    assert_eq!((zone.soa.serial, zone.soa.minimum, zone.soa.ttl), (2026010101, 300, 3600));
    assert!(zone.soa.rdata.starts_with(b"\x03ns1\x07example\x03com\x00\x0bhost.master\x07example\x03com\x00"));
    assert_eq!(rdatas(&zone, "example.com", 6), std::slice::from_ref(&zone.soa.rdata));
    assert_eq!(
        zone.set(&name("example.com"), 2).unwrap().ttl,
        3600,
        "a record without a TTL has that of the previous record"
    );
    assert_eq!(zone.set(&name("ns1.example.com"), 1).unwrap().ttl, 120, "$TTL");
    assert_eq!(zone.set(&name("ns1.example.com"), 28).unwrap().ttl, 60);
    assert_eq!(rdatas(&zone, "sub.example.com", 15), [b"\x00\x0a\x03sub\x07example\x03com\x00".to_vec()]);
    assert_eq!(rdatas(&zone, "a.example.com", 1), [vec![192, 0, 2, 7]]);
    assert_eq!(rdatas(&zone, "txt.sub.example.com", 16), [b"\x05a b;c\x0aplain word\x03A\"\xff".to_vec()]);
    assert_eq!(rdatas(&zone, "@.sub.example.com", 1), [vec![192, 0, 2, 8]]);
    assert_eq!(rdatas(&zone, "*.w.sub.example.com", 5), [b"\x03sub\x07example\x03com\x00".to_vec()]);
    let dotted = name("sub.example.com").child(b"esc.aped").unwrap();
    assert_eq!(zone.set(&dotted, 1).unwrap().rdatas, [vec![192, 0, 2, 9]]);
}

#[test]
fn all_types_are_encoded_uncompressed() {
    let zone = good(&format!(
        "{HEAD}\
         p PTR Ns1\nh HINFO \"a cpu\" os\nm MX 0 .\ns SRV 1 2 3 NS1.Example.com.\n\
         n NAPTR 1 2 \"u\" \"E2U+sip\" \"!^.*$!sip:x@example.com!\" .\n\
         d DNAME Other.Example.\nc CERT 1 2 3 QUJD REVG\n\
         sub NS ns1\nsub DS 60485 5 1 ( 2BB183AF5F22588179A53B0A\n 98631FAD1A292118 )\n\
         f SSHFP 2 1 123456789abcdef67890123456789abcdef67890\n\
         _443._tcp TLSA 3 1 1 0011 22ff\nsm SMIMEA 3 1 1 00\no OPENPGPKEY QUJD REVG\ncs CSYNC 66 3 A NS AAAA\n\
         sv SVCB 1 Svc alpn=h2,h3 port=8443 ipv4hint=192.0.2.1\nht HTTPS 0 @\n\
         q HTTPS 1 . alpn=\"h2,h3\"\nca CAA 0 issue \"ca.example; a=b\"\nt TXT \"\"\n\
         g TYPE65534 \\# 3 01 02ff\nga A \\# 4 C0000203\ngn TYPE2 \\# 5 034E533100\n\
         gs TYPE64 \\# 7 0001 034E533100\ngd TYPE39 \\# 3 014100\n\
         r RP Admin . \naf AFSDB 1 Ns1\nu URI 10 1 \"ftp://example.com/a b\"\nspf SPF \"v=spf1 -all\" x\n\
         l LOC 42 21 54 N 71 06 18 W -24m 30m\nk KX 1 ns1\nrt RT 1 ns1\ndh DHCID QUJD\ngr TYPE17 \\# 4 014100 00\n"
    ));
    let mut seen = 0;
    for (owner, sets) in &zone.sets {
        for set in sets {
            for data in &set.rdatas {
                let mut record = owner.as_wire().to_vec();
                record.extend(set.rtype.to_be_bytes());
                record.extend([0, 1, 0, 0, 0, 1]);
                record.extend((data.len() as u16).to_be_bytes());
                record.extend_from_slice(data);
                let back = Record::from_bytes(&record).unwrap_or_else(|e| panic!("{owner} {}: {e}", set.rtype));
                assert_eq!(u16::from(back.record_type()), set.rtype, "{owner}");
                seen += 1;
            }
        }
    }
    assert_eq!(seen, 36);
    // Names in record data are uncompressed and in lower case.
    let ns1 = b"\x03ns1\x07example\x03com\x00";
    assert_eq!(rdatas(&zone, "p.example.com", 12), [ns1.to_vec()]);
    assert_eq!(rdatas(&zone, "s.example.com", 33), [[&b"\0\x01\0\x02\0\x03"[..], ns1].concat()]);
    assert_eq!(rdatas(&zone, "d.example.com", 39), [b"\x05other\x07example\x00".to_vec()]);
    assert!(rdatas(&zone, "sv.example.com", 64)[0].starts_with(b"\0\x01\x03svc\x07example\x03com\x00"));
    assert_eq!(rdatas(&zone, "ht.example.com", 65), [b"\0\0\x07example\x03com\x00".to_vec()]);
    assert_eq!(rdatas(&zone, "q.example.com", 65), [b"\0\x01\0\0\x01\0\x06\x02h2\x02h3".to_vec()]);
    assert_eq!(rdatas(&zone, "c.example.com", 37), [b"\0\x01\0\x02\x03ABCDEF".to_vec()]);
    assert_eq!(rdatas(&zone, "ca.example.com", 257), [b"\0\x05issueca.example; a=b".to_vec()]);
    assert_eq!(rdatas(&zone, "g.example.com", 65534), [vec![1, 2, 255]]);
    assert_eq!(rdatas(&zone, "ga.example.com", 1), [vec![192, 0, 2, 3]]);
    assert_eq!(rdatas(&zone, "gn.example.com", 2), [b"\x03ns1\x00".to_vec()]);
    assert_eq!(rdatas(&zone, "gs.example.com", 64), [b"\0\x01\x03ns1\x00".to_vec()]);
    assert_eq!(rdatas(&zone, "gd.example.com", 39), [b"\x01a\x00".to_vec()]);
}

/// Records as other name servers and registries write them, and their data in wire format, as BIND 9.18 encodes it.
const WIRE_FORMATS: &[(&str, &str)] = &[
    ("CERT PKIX 1 RSASHA256 QUJD REVG", "0001000108414243444546"),
    ("OPENPGPKEY QUJD REVG", "414243444546"),
    (
        "CSYNC 66 3 A NS AAAA SVCB CAA TYPE1234",
        "0000004200030009600000080000000080010140041b000000000000000000000000000000000000000000000000000020",
    ),
    ("RP admin.acme.test. .", "0561646d696e0461636d6504746573740000"),
    ("AFSDB 1 afs.example.", "000103616673076578616d706c6500"),
    ("LOC 52 22 23.000 N 4 53 32.000 E -2.00m", "001216138b3cf018810cbce0009895b8"),
    ("LOC 52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m", "000016138b3cf018810cbce0009895b8"),
    ("LOC 42 21 54 N 71 06 18 W -24m 30m", "0033161389172dd070be15f000988d20"),
    ("LOC 42 N 71 W 10", "001216138903210070c3da8000989a68"),
    ("LOC 90 S 180 W 42849672.95m 90000000m 0.01 0.5m", "009910516cb0270059604e00ffffffff"),
    ("LOC 1 2 3.045 S 4 5 6.7 E -100000.00m 35m 999.99m 8m", "003394827fc730db80e0680c00000000"),
    (
        r#"URI 10 1 "ftp://ftp1.example.com/public""#,
        "000a00016674703a2f2f667470312e6578616d706c652e636f6d2f7075626c6963",
    ),
    (r#"SPF "v=spf1 -all" x"#, "0b763d73706631202d616c6c0178"),
    ("KX 10 kx.example.", "000a026b78076578616d706c6500"),
    ("RT 10 rt.example.", "000a027274076578616d706c6500"),
    (
        "DHCID AAIBY2/AuCccgoJbsaxcQc9TUapptP69lOjxfNuVAA2kjEA=",
        "000201636fc0b8271c82825bb1ac5c41cf5351aa69b4febd94e8f17cdb95000da48c40",
    ),
    (
        "DS 60485 RSASHA1 1 ( 2BB183AF5F22588179A53B0A 98631FAD1A292118 )",
        "ec4505012bb183af5f22588179a53b0a98631fad1a292118",
    ),
    ("HTTPS 1 . port=8443 alpn=h2", "000100000100030268320003000220fb"),
    (
        "SVCB 16 foo.example.org. alpn=h2,h3-19 mandatory=ipv4hint,alpn ipv4hint=192.0.2.1",
        "001003666f6f076578616d706c65036f7267000000000400010004000100090268320568332d313900040004c0000201",
    ),
    (
        r#"SVCB 16 foo.example.org. alpn="f\\\\oo\\,bar,h2""#,
        "001003666f6f076578616d706c65036f7267000001000c08665c6f6f2c626172026832",
    ),
    (
        r"SVCB 16 foo.example.org. alpn=f\\\092oo\092,bar,h2",
        "001003666f6f076578616d706c65036f7267000001000c08665c6f6f2c626172026832",
    ),
    (
        r#"SVCB 1 foo.example.com. key667="hello\210qoo""#,
        "000103666f6f076578616d706c6503636f6d00029b000968656c6c6fd2716f6f",
    ),
    ("SVCB 1 foo.example.com. key667=hello", "000103666f6f076578616d706c6503636f6d00029b000568656c6c6f"),
    (
        r#"SVCB 1 foo.example.com. ipv6hint="2001:db8::1" port="53""#,
        "000103666f6f076578616d706c6503636f6d000003000200350006001020010db8000000000000000000000001",
    ),
    ("SVCB 1 . dohpath=/q{?dns} alpn=h2 no-default-alpn", "0001000001000302683200020000000700082f717b3f646e737d"),
    ("HTTPS 1 . ech=AEn+DQ==", "000100000500040049fe0d"),
    (r"HTTPS 1 . key1=\002h2", "00010000010003026832"),
    ("HTTPS 0 svc.example.", "000003737663076578616d706c6500"),
    (
        r#"NAPTR 1 2 "u" "E2U+sip" "!^.*$!sip:x@example.com!" ."#,
        "000100020175074532552b73697018215e2e2a24217369703a78406578616d706c652e636f6d2100",
    ),
    (r#"CAA 128 issue "ca.example; a=b""#, "8005697373756563612e6578616d706c653b20613d62"),
    (
        "TLSA 3 1 1 00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff",
        "03010100112233445566778899aabbccddeeff00112233445566778899aabbccddeeff",
    ),
    ("SSHFP 2 1 123456789abcdef67890123456789abcdef67890", "0201123456789abcdef67890123456789abcdef67890"),
    (r#"HINFO "a cpu" os"#, "056120637075026f73"),
    (r#"TXT "a b;c" plain\ word "\065\"\255""#, "056120623b630a706c61696e20776f7264034122ff"),
];

#[test]
fn data_has_the_same_wire_format_as_in_other_servers() {
    for (record, expected) in WIRE_FORMATS {
        let zone = good(&format!("{HEAD}x {record}\n"));
        let set = &zone.sets[&name("x.example.com")][0];
        let hex: String = set.rdatas[0].iter().map(|octet| format!("{octet:02x}")).collect();
        assert_eq!(hex, *expected, "{record}");
    }
}

#[test]
fn generated_records_match_those_of_bind() {
    let owners = |text: &str| -> Vec<String> {
        let zone = good(&format!("{HEAD}$ORIGIN x.example.com.\n{text}\n"));
        let below = zone.sets.keys().filter(|owner| owner.is_at_or_below(&name("x.example.com")));
        below.map(|owner| owner.to_string().replace(".x.example.com.", "")).collect()
    };
    assert_eq!(owners("$GENERATE 1-5/2 a$ 60 IN A 192.0.2.$"), ["a1", "a3", "a5"]);
    assert_eq!(owners("$generate 8-9 a${2,3,d} TXT x"), ["a010", "a011"]);
    assert_eq!(owners("$GENERATE 17-17 a${0,0,o}-${0,3,x}-${-2,0,X} TXT x"), ["a21-011-f"]);
    // The width of labels includes the dots.
    for (width, labels) in [("0", "1.1"), ("1", "1.1"), ("3", "1.1"), ("5", "1.1.0"), ("7", "1.1.0.0")] {
        assert_eq!(owners(&format!("$GENERATE 17-17 ${{0,{width},n}}.a TXT x")), [format!("{labels}.a")]);
    }
    let zone = good(&format!(
        "{HEAD}$GENERATE 1-1 a MX \"1$ m$\"\n$GENERATE 1-1 b MX 1$ m$\n$GENERATE 1-1 c TXT \"a \\$ $\"\n"
    ));
    let mail = b"\x00\x0b\x02m1\x07example\x03com\x00".to_vec();
    assert_eq!(rdatas(&zone, "a.example.com", 15), std::slice::from_ref(&mail), "quoted data is written out");
    assert_eq!(rdatas(&zone, "b.example.com", 15), [mail]);
    assert_eq!(rdatas(&zone, "c.example.com", 16), [b"\x01a\x01$\x011".to_vec()]);
    let error = read(&format!("{HEAD}$GENERATE 1-4294967295 a$ A 192.0.2.1\n")).unwrap_err();
    assert_eq!(error.reason, ZoneFileFault::ManyRecords);
}

/// Invalid text after [`HEAD`], which has four lines, and the start of the expected error.
const INVALID_FILES: &[(&str, &str)] = &[
    ("a A 192.0.2.1 )", "x.zone:5: a ')' without a '('"),
    ("\na A ( 192.0.2.1\nb A 192.0.2.2\n", "x.zone:6: the '(' opened here is never closed"),
    ("a TXT \"b\n", "x.zone:5: a quote is not closed on its line"),
    ("a TXT \"\\999\"\n", "x.zone:5: a backslash must be followed by"),
    ("a TXT b\\\n", "x.zone:5: a backslash must be followed by"),
    ("a TXT b\x07\n", "x.zone:5: the control character \\007"),
    ("$INCLUDE\n", "x.zone:5: $INCLUDE takes a file, and optionally the origin of its names"),
    ("$GENERATE 1-2 a A\n", "x.zone:5: $GENERATE takes a range, an owner, a type and data"),
    ("$GENERATE 2-1 a$ A 192.0.2.$\n", "x.zone:5: $GENERATE takes a range"),
    ("$GENERATE 1-9/0 a$ A 192.0.2.$\n", "x.zone:5: $GENERATE takes a range"),
    ("$GENERATE 1-2 a${0 A 192.0.2.$\n", "x.zone:5: $GENERATE takes a range"),
    ("\n$GENERATE 255-256 a$ A 192.0.2.$\n", "x.zone:6: the address \"192.0.2.256\" is wrong"),
    ("$DATE 1\n", "x.zone:5: \"$DATE\" is not a directive"),
    ("$ORIGIN a b\n", "x.zone:5: $ORIGIN takes one name"),
    ("$TTL never\n", "x.zone:5: $TTL takes one time"),
    ("a..b A 192.0.2.1\n", "x.zone:5: \"a..b\" is not a name: a label is empty"),
    ("ä A 192.0.2.1\n", "x.zone:5: \"ä\" is not a name: only ASCII"),
    ("a MX 1 \"b\"\n", "x.zone:5: \"b\" is not a name: a name is written without quotes"),
    ("example.org. A 192.0.2.1\n", "x.zone:5: example.org. is not in the zone example.com."),
    (
        "$ORIGIN example.org.\na A 192.0.2.1\n",
        "x.zone:6: a.example.org. is not in the zone example.com., because $ORIGIN is example.org.; remove $ORIGIN",
    ),
    ("A 192.0.2.1\n", "x.zone:5: expected a TTL, IN or a type, found \"192.0.2.1\""),
    ("a FOO bar\n", "x.zone:5: expected a TTL, IN or a type, found \"FOO\""),
    ("a 60 IN\n", "x.zone:5: the record ends before its type"),
    ("a CH TXT b\n", "x.zone:5: the class \"CH\" is not served"),
    ("a 60 60 A 192.0.2.1\n", "x.zone:5: \"60\" is a second TTL"),
    ("a 2147483648 A 192.0.2.1\n", "x.zone:5: the TTL \"2147483648\""),
    ("a 5x A 192.0.2.1\n", "x.zone:5: the TTL \"5x\""),
    ("a DNSKEY 256 3 8 AAAA\n", "x.zone:5: a DNSKEY record is possible only at the apex"),
    ("a TYPE255 \\# 0\n", "x.zone:5: TYPE255 is not a type for zone data"),
    ("a TYPE999 b\n", "x.zone:5: the data of TYPE999 can only be written in the form of RFC 3597"),
    (
        "a APL 1:192.168.32.0/21\n",
        "x.zone:5: the data of APL can only be written in the form of RFC 3597: TYPE42 \\# length hexadecimal-digits",
    ),
    ("a ALIAS b\n", "x.zone:5: ALIAS is not a DNS type, but an extension of another server"),
    ("a TYPE99999 \\# 0\n", "x.zone:5: TYPE99999 is not a type for zone data"),
    ("a TYPE999 \\# 2 00\n", "x.zone:5: after \\# the data of TYPE999"),
    ("a MX 10\n", "x.zone:5: MX needs a mail server"),
    ("a A 999.1.1.1\n", "x.zone:5: the address \"999.1.1.1\" is wrong: expected an IPv4 address"),
    ("a ( A\n 1.2.3 )\n", "x.zone:6: the address \"1.2.3\" is wrong"),
    ("a MX +1 b\n", "x.zone:5: the preference \"+1\" is wrong: expected a number from 0 to 65535"),
    ("a A 192.0.2.1 192.0.2.2\n", "x.zone:5: \"192.0.2.2\" follows the end of the A record"),
    ("a HTTPS x .\n", "x.zone:5: the priority \"x\" is wrong"),
    ("a HTTPS 1 . h2\n", "x.zone:5: the data of HTTPS is wrong: \"h2\" is not a parameter like alpn=h2"),
    ("a HTTPS 1 . key01=a\n", "x.zone:5: the data of HTTPS is wrong: \"key01=a\" is not a parameter"),
    ("a HTTPS 1 . key65535=a\n", "x.zone:5: the data of HTTPS is wrong: \"key65535=a\" is not a parameter"),
    ("a HTTPS 1 . port=x\n", "x.zone:5: the data of HTTPS is wrong: \"port=x\" has a wrong value; expected a number"),
    ("a HTTPS 1 . alpn=\n", "x.zone:5: the data of HTTPS is wrong: \"alpn=\" has a wrong value; expected protocols"),
    ("a HTTPS 1 . alpn=a,\n", "x.zone:5: the data of HTTPS is wrong: \"alpn=a,\" has a wrong value"),
    ("a HTTPS 1 . key1=h2\n", "x.zone:5: the data of HTTPS is wrong: \"key1=h2\" has a wrong value"),
    ("a HTTPS 1 . ipv4hint=::1\n", "x.zone:5: the data of HTTPS is wrong: \"ipv4hint=::1\" has a wrong value"),
    ("a HTTPS 1 . ohttp=1\n", "x.zone:5: the data of HTTPS is wrong: \"ohttp=1\" has a wrong value; expected no value"),
    ("a HTTPS 1 . port=1 port=2\n", "x.zone:5: the data of HTTPS is wrong: port is given twice"),
    ("a HTTPS 1 . mandatory=port\n", "x.zone:5: the data of HTTPS is wrong: port is mandatory and missing"),
    ("a HTTPS 1 . mandatory=mandatory\n", "x.zone:5: the data of HTTPS is wrong: \"mandatory=mandatory\" has a wrong"),
    ("a HTTPS 1 . no-default-alpn\n", "x.zone:5: the data of HTTPS is wrong: no-default-alpn needs alpn"),
    ("a TYPE65 \\# 7 000100 00030001\n", "x.zone:5: the data of HTTPS is wrong: the value of port is incomplete"),
    (
        "a TYPE65 \\# 15 000100 000300020050 000300020050\n",
        "x.zone:5: the data of HTTPS is wrong: its parameters are not sorted by key",
    ),
    ("a LOC 91 N 4 E 0m\n", "x.zone:5: the location \"91 N 4 E 0m\" is wrong: expected latitude"),
    ("a LOC 52 60 N 4 E 0m\n", "x.zone:5: the location"),
    ("a LOC 1 N 1 E 92233720368547758.07m\n", "x.zone:5: the location"),
    ("a LOC 1 N 1 E 184467440737095516.15m\n", "x.zone:5: the location"),
    ("$GENERATE 1-2 \"x\" A 192.0.2.1\n", "x.zone:5: "),
    ("a LOC 90 0 0.001 N 4 E 0m\n", "x.zone:5: the location"),
    ("a LOC 52 N 4 E\n", "x.zone:5: the location"),
    ("a LOC 52 N 4 E -100000.01m\n", "x.zone:5: the location"),
    ("a LOC 52 N 4 E 0m 90000001m\n", "x.zone:5: the location"),
    ("a URI 10 1\n", "x.zone:5: URI needs a target"),
    ("a CERT PKIX 1 8 !\n", "x.zone:5: the certificate \"!\" is wrong: expected text in Base64"),
    ("a CSYNC 1 3 A FOO\n", "x.zone:5: the type \"FOO\" is wrong: expected a record type"),
    ("a TYPE17 \\# 2 0001\n", "x.zone:5: the data of RP is wrong: its name of TXT records is malformed"),
    ("a NS \\# 2 c000\n", "x.zone:5: the data of NS is wrong: "),
    ("a NS \\# 0\n", "x.zone:5: the data of NS is wrong: it is empty"),
    ("a TYPE46 \\# 1 00\n", "x.zone:5: RRSIG belongs to signed zones"),
    (
        "a SOA a b 1 1 1 1 1\n",
        "x.zone:5: a SOA record is possible only at the apex example.com., and this one is at a.ex",
    ),
    ("@ SOA a b 1 1 1 1 1\n", "x.zone:5: example.com. has two SOA records"),
    ("a CNAME b\na CNAME c\n", "x.zone:6: a.example.com. has two CNAME records"),
    ("a DNAME b.\na DNAME c.\n", "x.zone:6: a.example.com. has two DNAME records"),
    ("a CNAME b\n\na A 192.0.2.1\n", "x.zone:7: a.example.com. has a CNAME record and other data (A)"),
    ("*.a NS ns1\n", "x.zone:5: the wildcard *.a.example.com. can't have a NS record"),
];

#[test]
fn errors_state_the_line() {
    for (text, expected) in INVALID_FILES {
        let error = read(&format!("{HEAD}{text}")).expect_err(text).to_string();
        assert!(error.starts_with(expected), "{text:?}\n  {error}\n  {expected}");
        assert!(!error.contains('\n'), "{error}");
    }
}

#[test]
fn errors_without_a_line_concern_the_whole_file() {
    for (text, expected) in [
        ("", "x.zone: the zone example.com. has no SOA record"),
        ("@ 60 NS a.\n", "x.zone: the zone example.com. has no SOA record"),
        ("@ 60 SOA a b 1 1 1 1 1\n", "x.zone: the zone example.com. has no NS record"),
        (" 60 A 192.0.2.1\n", "x.zone:1: the first record has no owner"),
        ("@ A 192.0.2.1\n", "x.zone:1: the record has no TTL"),
        ("example.com 60 SOA a b 1 1 1 1 1\n", "x.zone:1: a SOA record is possible only at the apex"),
    ] {
        let error = read(text).expect_err(text).to_string();
        assert!(error.starts_with(expected), "{text:?}\n  {error}");
    }
}

#[test]
fn sizes_are_limited() {
    let long = format!("{HEAD}{}", "a TXT x\n".repeat(MAX_RECORDS));
    assert_eq!(read(&long).unwrap_err().reason, ZoneFileFault::ManyRecords);
    let text = format!("\"{}\"", "x".repeat(250));
    let wide: String = (0..300).map(|i| format!("a TXT {i} {text}\n")).collect();
    let error = read(&format!("{HEAD}{wide}")).unwrap_err();
    assert!(matches!(error.reason, ZoneFileFault::LongSet { .. }), "{error}");
    let error = read(&format!("{HEAD}a TXT {}\n", format!("{text} ").repeat(300))).unwrap_err();
    assert!(matches!(error.reason, ZoneFileFault::LongData { .. }), "{error}");
    let long = format!("{}.example.com. A 192.0.2.1\n", vec!["x".repeat(60); 4].join("."));
    assert!(read(&format!("{HEAD}{long}")).unwrap_err().to_string().contains("longer than 255 octets"));
}

#[test]
fn suspicious_data_causes_warnings() {
    let warnings = |text: &str| -> Vec<String> {
        good(&format!("{HEAD}{text}")).warnings.iter().map(ToString::to_string).collect()
    };
    for (text, expected) in [
        ("a A 192.0.2.1\nA A 192.0.2.1\n", "x.zone:6: the A record of a.example.com. is listed twice"),
        (
            "a 9 A 192.0.2.1\na 8 A 192.0.2.2\n",
            "x.zone:5: the A records of a.example.com. have different TTLs; the lowest, 8 s",
        ),
        ("@ NS ns2\n", "x.zone:3: the name server ns2.example.com. of example.com. is in this zone and has no A"),
        ("sub NS ns.sub\n", "x.zone:5: the name server ns.sub.example.com. of sub.example.com. is in this zone"),
        ("sub NS al\nal CNAME ns1\n", "x.zone:5: the name server al.example.com. of sub.example.com. is a CNAME"),
        ("sub NS ns1\nx.sub TXT y\n", "x.zone:6: the TXT record of x.sub.example.com. is never served, because sub.ex"),
        ("sub NS ns1\nsub TXT y\n", "x.zone:6: the TXT record of sub.example.com. is never served"),
        ("d DNAME e.\nx.d A 192.0.2.1\n", "x.zone:6: the A record of x.d.example.com. is never served, because d.ex"),
        ("a DS 1 8 2 00\n", "x.zone:5: the DS record of a.example.com. has no delegation"),
    ] {
        let found = warnings(text);
        assert!(found.len() == 1 && found[0].starts_with(expected), "{text:?}\n  {found:?}\n  {expected}");
    }
    let none = "sub NS ns.sub\nsub NS ns.other\nother NS ns.else.\nns.sub AAAA 2001:db8::1\nsub DS 1 8 2 00\n";
    assert_eq!(warnings(none), [""; 0]);
    let many = warnings(&"a A 192.0.2.1\n".repeat(MAX_WARNINGS + 5));
    assert_eq!((many.len(), &*many[MAX_WARNINGS]), (MAX_WARNINGS + 1, "x.zone: 4 more warnings"));

    let zone = good("@ SOA a. b. 1 1 1 1 77\n@ NS a.\nx 5 A 192.0.2.1\ny A 192.0.2.1\n");
    assert_eq!(zone.warnings[0].reason, WarningKind::TtlFromMinimum { ttl: 77 });
    assert_eq!((zone.soa.ttl, zone.set(&name("y.example.com"), 1).unwrap().ttl), (77, 77));
    let zone = good(&format!("{HEAD}a 9 A 192.0.2.1\na 8 A 192.0.2.2\n"));
    assert_eq!(zone.set(&name("a.example.com"), 1).unwrap().ttl, 8);
}

#[test]
fn a_zone_must_be_delegated_by_its_parent() {
    let zone = |apex: &str, text: &str| parse(&format!("{HEAD}{text}"), &name(apex), Path::new("x.zone")).unwrap();
    let child = || zone("a.b.example.com", "");
    assert_eq!(check_delegations(&[zone("example.com", "a.b NS ns1"), child()], &[]), []);
    assert_eq!(
        check_delegations(&[child(), zone("example.com", "b NS ns.else.")], &[]),
        [],
        "by a zone served elsewhere"
    );
    assert_eq!(check_delegations(&[child(), zone("example.org", "")], &[]), []);
    let missing =
        |parent: &str, child: &str| DelegationError::NotDelegated { parent: name(parent), child: name(child) };
    assert_eq!(
        check_delegations(&[child(), zone("example.com", "")], &[]),
        [missing("example.com", "a.b.example.com")]
    );
    // Only the closest surrounding zone counts.
    let zones = [child(), zone("b.example.com", ""), zone("example.com", "b NS ns1\na.b NS ns1")];
    assert_eq!(check_delegations(&zones, &[]), [missing("b.example.com", "a.b.example.com")]);
    // The delegations of an unreadable file are unknown, but its own zone must be delegated.
    let zones = [child(), zone("example.com", "")];
    assert_eq!(check_delegations(&zones, &[name("b.example.com")]), [missing("example.com", "b.example.com")]);
    assert_eq!(check_delegations(&[zone("example.com", "b NS ns1")], &[name("b.example.com")]), []);
    let zones = [child(), zone("b.example.com", ""), zone("example.com", "b NS ns1\na.b NS ns1")];
    assert!(zones[2].is_delegation(&name("b.example.com")) && !zones[2].is_delegation(&name("example.com")));
}
