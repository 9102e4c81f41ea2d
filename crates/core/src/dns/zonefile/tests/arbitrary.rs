//! Zone files of arbitrary text.

use super::*;

/// Generates text from words that the parser knows, mixed with arbitrary characters.
fn zone_like() -> impl Strategy<Value = String> {
    let word = prop_oneof![
        prop::sample::select(vec![
            "@",
            "$TTL",
            "$ORIGIN",
            "\n$GENERATE 1-3",
            "a${1,2,x}",
            "$",
            "IN",
            "A",
            "AAAA",
            "NS",
            "SOA",
            "MX",
            "TXT",
            "SRV",
            "CNAME",
            "DNAME",
            "DS",
            "CAA",
            "SVCB",
            "HTTPS",
            "CERT",
            "OPENPGPKEY",
            "CSYNC",
            "LOC",
            "URI",
            "N",
            "E",
            "0m",
            "NAPTR",
            "TLSA",
            "TYPE1",
            "TYPE64",
            "TYPE47",
            "TYPE6",
            "\\#",
            "0",
            "1",
            "4",
            "60",
            "1h",
            ".",
            "ns1",
            "192.0.2.1",
            "2001:db8::1",
            "0001",
            "c00c",
            "\"",
            "(",
            ")",
            "\n",
            "\n",
            "\n@ ",
            "\n ",
            "\t",
            ";",
            "\\",
            "alpn=h2",
            "alpn=\"h2\"",
            "mandatory=alpn",
            "ipv6hint=::1",
            "port=",
            "key1=x",
            "ech=AA==",
            "key9=\"\\001\"",
            "no-default-alpn",
            "=",
            "*",
            "QUJD",
        ])
        .prop_map(String::from),
        "\\PC{0,6}",
        "[ -~]{0,12}",
        ".{0,3}",
    ];
    prop::collection::vec(word, 0..40).prop_map(|words| words.join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn arbitrary_text_does_not_panic(text in zone_like(), head in any::<bool>()) {
        let text = if head { format!("{HEAD}{text}") } else { text };
        if let Ok(zone) = read(&text) {
            for (owner, sets) in &zone.sets {
                prop_assert!(owner.is_at_or_below(&zone.apex));
                prop_assert!(sets.iter().all(|set| !set.rdatas.is_empty() && set.ttl <= MAX_TTL));
            }
        }
    }

    #[test]
    fn arbitrary_record_data_does_not_panic(
        rtype in prop_oneof![1u16..70, prop::sample::select(vec![257u16, 65305, 65534]), any::<u16>()],
        data in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let hex: String = data.iter().map(|b| format!("{b:02x}")).collect();
        let text = format!("{HEAD}x TYPE{rtype} \\# {} {hex}\n", data.len());
        if let Ok(zone) = read(&text) {
            let kept = &zone.set(&name("x.example.com"), rtype).unwrap().rdatas[0];
            prop_assert!(kept.eq_ignore_ascii_case(&data));
        }
    }
}
