//! Tests of the parser for queries.

use std::collections::HashSet;

use super::*;
use crate::dns::wire::{QueryCookie, ServerCookieForm};

/// Checks that `read_common_opt` either rejects a message or reads it like `read_records`.
fn assert_common_opt_agrees(message: &[u8], end: usize) {
    let mut usual = None;
    let mut long = None;
    let is_usual = read_common_opt(message, end, &mut usual);
    let read = read_records(message, end, &mut long);
    assert!(!is_usual || read.is_some() && usual == long, "{message:?}");
}

#[test]
fn common_opt_records_are_read_like_others() {
    let subnet = [0, 8, 0, 7, 0, 1, 24, 0, 192, 0, 2];
    let end = with_opt(&[]).len() - 11;
    let cookie = [0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];
    let long_cookie = [&[0, 10, 0, 24][..], &[7; 24]].concat();
    let usual = [&[][..], &subnet, &cookie, &long_cookie[..]];
    let foreign_cookie = [&[0, 10, 0, 40][..], &[7; 40]].concat();
    let others = [&[0, 3, 0, 0][..], &[0, 8, 0, 4, 0, 0, 0, 0], &[0; 11], &[0; 12], &foreign_cookie[..]];
    for options in usual.into_iter().chain(others) {
        let message = with_opt(options);
        assert_eq!(read_common_opt(&message, end, &mut None), usual.contains(&options), "{options:?}");
        // Changes each octet to each value, and inserts or removes octets.
        for at in 0..message.len() {
            for value in 0..=255 {
                let mut other = message.clone();
                other[at] = value;
                assert_common_opt_agrees(&other, end);
            }
            let at = at.max(end);
            assert_common_opt_agrees(&[&message[..at], &[0], &message[at..]].concat(), end);
            assert_common_opt_agrees(&message[..at], end);
        }
        assert_common_opt_agrees(&[&message[..], &[0]].concat(), end);
    }
}

fn parse(message: &[u8], query: &mut Question) -> Result<RequestHeader, DropReason> {
    // Values of an earlier message must not remain.
    let edns = Some(Edns { nsid: true, ..Edns::default() });
    let mut request = RequestHeader { opcode: 7, edns, format_error: Some(FormatError::Records) };
    super::parse(message, query, &mut request).map(|()| request)
}

fn question(name: &[u8]) -> Vec<u8> {
    let mut m = vec![0x12, 0x34, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    m.extend_from_slice(name);
    m.extend_from_slice(&[0, 1, 0, 1]);
    m
}

fn with_opt(options: &[u8]) -> Vec<u8> {
    let mut m = question(b"\x01a\x00");
    m[11] = 1;
    m.extend_from_slice(&[0, 0, 41, 0x04, 0xD0, 0, 0, 0x80, 0]);
    m.extend_from_slice(&(options.len() as u16).to_be_bytes());
    m.extend_from_slice(options);
    m
}

#[test]
fn names_are_lowercased_and_split_into_labels() {
    let mut q = Question::new();
    let m = question(b"\x03WwW\x07ExAmPle\x03cOm\x00");
    let r = parse(&m, &mut q).unwrap();
    assert_eq!(r, RequestHeader { opcode: 0, edns: None, format_error: None });
    assert_eq!(q.name(), b"\x03www\x07example\x03com\x00");
    assert_eq!(q.label_count(), 3);
    assert_eq!(q.suffix(2), b"\x07example\x03com\x00");
    assert_eq!(q.prefix(2), b"\x03www");
    assert_eq!((q.part(3, 1), q.part(2, 2)), (&b"\x03www\x07example"[..], &b""[..]));
    assert_eq!((q.suffix(0), q.prefix(3)), (&b"\x00"[..], &b""[..]));
    assert_eq!(q.end, m.len());
}

#[test]
fn names_of_every_length_are_read() {
    // Letters of both cases and their neighbours in ASCII, each also with the highest bit set.
    let octets: Vec<u8> = (b'?'..=b'{').chain(0xBF..=0xFB).chain([0, 0x20, 0x7F, 0xFF]).collect();
    let label = |from: usize, length: usize| {
        let octets = octets.iter().cycle().skip(from).take(length);
        [length as u8].into_iter().chain(octets.copied())
    };
    let mut lengths = HashSet::new();
    for (labels, each) in (0..=127).flat_map(|labels| (1..=63).map(move |each| (labels, each))) {
        // The length of the last label varies.
        for last in 1..=each {
            let mut name: Vec<u8> = (1..labels).flat_map(|n| label(n * each, each)).collect();
            name.extend(label(last, last).take(if labels > 0 { 64 } else { 0 }));
            name.push(0);
            if name.len() > MAX_NAME_LENGTH {
                break;
            }
            for behind in [0, 3, 70] {
                let mut q = Question::new();
                let mut m = question(&name);
                m.resize(m.len() + behind, b'Z');
                assert_eq!(parse(&m, &mut q).unwrap().format_error, None, "{name:?}");
                assert_eq!(q.name(), name.to_ascii_lowercase(), "{name:?}");
            }
            lengths.insert(name.len());
        }
    }
    assert_eq!(lengths.len(), MAX_NAME_LENGTH - 1, "names have every length except 2");
}

#[test]
fn malformed_questions_are_rejected() {
    let mut long = Vec::new();
    for _ in 0..4 {
        long.push(63);
        long.extend_from_slice(&[b'x'; 63]);
    }
    long.push(0);
    let cases: [&[u8]; 5] = [b"\xC0\x0C", b"\x40a", b"\x05a", b"", &long];
    for name in cases {
        let mut m = question(name);
        if name == b"\x05a" || name.is_empty() {
            m.truncate(12 + name.len());
        }
        assert_eq!(parse(&m, &mut Question::new()).unwrap().format_error, Some(FormatError::Question), "{name:?}");
    }
    let mut many = [b"\x01a".repeat(127), vec![0]].concat();
    assert_eq!(parse(&question(&many), &mut Question::new()).unwrap().format_error, None);
    many.splice(0..0, *b"\x01a");
    assert_eq!(parse(&question(&many), &mut Question::new()).unwrap().format_error, Some(FormatError::Question));
}

#[test]
fn responses_and_short_messages_are_dropped() {
    assert_eq!(parse(&[0; 11], &mut Question::new()), Err(DropReason::TooShort));
    let mut m = question(b"\x00");
    m[2] |= 0x80;
    assert_eq!(parse(&m, &mut Question::new()), Err(DropReason::Response));
}

#[test]
fn edns_data_is_read_and_checked() {
    let seen = |m: &[u8]| parse(m, &mut Question::new()).unwrap();
    let plain = Edns { payload: 1232, dnssec_ok: true, ..Edns::default() };
    assert_eq!(seen(&with_opt(&[])).edns, Some(plain));
    assert_eq!(seen(&with_opt(&[0, 3, 0, 0])).edns, Some(Edns { nsid: true, ..plain }));
    let subnet = [0, 8, 0, 7, 0, 1, 24, 0, 192, 0, 2];
    assert_eq!(seen(&with_opt(&subnet)).edns, Some(Edns { subnet: read_subnet(&subnet[4..]), ..plain }));
    assert_eq!(seen(&with_opt(&[0xFF, 0xFE, 0, 1, 7])).edns, Some(plain));
    let faults: [&[u8]; 11] = [
        &[0, 10, 0, 0],                                    // an empty cookie
        &[0, 10, 0, 7, 1, 2, 3, 4, 5, 6, 7],               // a cookie that is too short
        &[0, 10, 0, 9, 1, 2, 3, 4, 5, 6, 7, 8, 9],         // a server cookie of 1 octet
        &[&[0, 10, 0, 15][..], &[7; 15]].concat(),         // a server cookie of 7 octets
        &[&[0, 10, 0, 41][..], &[7; 41]].concat(),         // a server cookie of 33 octets
        &[0, 3, 0],                                        // half an option
        &[0, 3, 0, 9, 1],                                  // longer than the record
        &[0, 8, 0, 4, 0, 0, 0, 0, 0, 8, 0, 4, 0, 0, 0, 0], // two client subnets
        &[0, 8, 0, 7, 0, 1, 24, 1, 192, 0, 2],             // a scope in a query
        &[0, 8, 0, 8, 0, 1, 24, 0, 192, 0, 2, 0],          // too many octets
        &[0, 8, 0, 7, 0, 1, 23, 0, 192, 0, 3],             // a bit beyond the prefix
    ];
    for options in faults {
        assert_eq!(seen(&with_opt(options)).format_error, Some(FormatError::Records), "{options:?}");
        assert!(
            seen(&with_opt(options)).edns.is_some(),
            "the response to an error after the OPT record has an OPT record"
        );
    }
    let mut twice = with_opt(&[]);
    twice[11] = 2;
    twice.extend_from_slice(&[0, 0, 41, 4, 0xD0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(seen(&twice).format_error, Some(FormatError::Records));
    let mut miscounted = question(b"\x00");
    miscounted[6..12].copy_from_slice(&[0xFF; 6]);
    assert_eq!(seen(&miscounted).format_error, Some(FormatError::Records));
}
#[test]
fn cookies_are_read_from_their_position() {
    let cookie = |options: &[u8]| {
        let message = with_opt(options);
        let request = parse(&message, &mut Question::new()).unwrap();
        assert_eq!(request.format_error, None, "{options:?}");
        request.edns.and_then(|edns| edns.cookie).map(|position| position.read(&message))
    };
    let option = |length: u8| [&[0, 10, 0, length][..], &(1..=length).collect::<Vec<_>>()].concat();
    let octets = |count: u8| std::array::from_fn(|n| if n < usize::from(count) { n as u8 + 1 } else { 0 });
    let short = QueryCookie { octets: octets(8), server: ServerCookieForm::Missing };
    let long = QueryCookie { octets: octets(24), server: ServerCookieForm::Interoperable };
    assert_eq!(cookie(&[]), None);
    assert_eq!(cookie(&option(8)), Some(short));
    assert_eq!(cookie(&option(24)), Some(long));
    for length in [16, 23, 25, 40] {
        assert_eq!(cookie(&option(length)), Some(QueryCookie { server: ServerCookieForm::Foreign, ..short }));
    }
    // Behind another option, and before another cookie, which is ignored.
    assert_eq!(cookie(&[&[0, 3, 0, 0][..], &option(24), &option(8), &[0, 10, 0, 1, 9]].concat()), Some(long));
}

#[test]
fn a_query_may_have_a_cookie_instead_of_a_question() {
    let message = |questions: u8, options: &[u8]| {
        let mut message = vec![0x12, 0x34, 0, 0, 0, questions, 0, 0, 0, 0, 0, 1, 0, 0, 41, 4, 0xD0, 0, 0, 0, 0, 0];
        message.push(options.len() as u8);
        message.extend_from_slice(options);
        message
    };
    let mut question = Question::new();
    let cookie = [0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8];
    let request = parse(&message(0, &cookie), &mut question).unwrap();
    assert_eq!((request.format_error, question.end), (Some(FormatError::CookieOnly), HEADER_LENGTH));
    assert!(request.edns.is_some_and(|edns| edns.cookie.is_some()));
    for (questions, options) in [(0, &[][..]), (0, &cookie[..11]), (2, &cookie)] {
        let request = parse(&message(questions, options), &mut question).unwrap();
        assert_eq!((request.format_error, request.edns), (Some(FormatError::Question), None), "{options:?}");
    }
}
