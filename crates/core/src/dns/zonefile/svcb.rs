//! Parameters of SVCB and HTTPS records (RFC 9460). A zone file may list them in any order. In wire format, they
//! are sorted by key.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::text::{Token, number, parse_string, unescape};

const MANDATORY: u16 = 0;
const ALPN: u16 = 1;
const NO_DEFAULT_ALPN: u16 = 2;
const PORT: u16 = 3;
const IPV4_HINT: u16 = 4;
const ECH: u16 = 5;
const IPV6_HINT: u16 = 6;
const DOH_PATH: u16 = 7;
const OHTTP: u16 = 8;
/// Reserved as an invalid key (RFC 9460 section 14.3.2).
const INVALID: u16 = u16::MAX;

const KEYS: [(&str, u16); 9] = [
    ("mandatory", MANDATORY),
    ("alpn", ALPN),
    ("no-default-alpn", NO_DEFAULT_ALPN),
    ("port", PORT),
    ("ipv4hint", IPV4_HINT),
    ("ech", ECH),
    ("ipv6hint", IPV6_HINT),
    // RFC 9461 and RFC 9540.
    ("dohpath", DOH_PATH),
    ("ohttp", OHTTP),
];

/// Encodes parameters like `alpn=h2,h3 port=8443`. An error is the reason in [`super::ZoneFileFault::Refused`].
pub(super) fn encode<'w, 't: 'w>(words: impl Iterator<Item = &'w Token<'t>>) -> Result<Vec<u8>, String> {
    let mut parameters = BTreeMap::new();
    for word in words {
        let (name, value) = match word.raw.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (word.raw, None),
        };
        let key = parse_key(name).filter(|_| !word.quoted).ok_or_else(|| {
            let found = word.excerpt();
            format!("{found:?} is not a parameter like alpn=h2; write unknown keys by number, as in key123=value")
        })?;
        let encoded = parse_value(value.unwrap_or_default()).and_then(|value| encode_value(key, value, name));
        let Some(value) = encoded else {
            return Err(format!("{:?} has a wrong value; expected {}", word.excerpt(), expected_value(key)));
        };
        if parameters.insert(key, value).is_some() {
            return Err(format!("{name} is given twice; remove one"));
        }
    }
    let mut out = Vec::new();
    for (key, value) in parameters {
        let length = u16::try_from(value.len()).map_err(|_| format!("the value of {} is too long", key_name(key)))?;
        out.extend(key.to_be_bytes());
        out.extend(length.to_be_bytes());
        out.extend(value);
    }
    check(&out)?;
    Ok(out)
}

/// Checks parameters in wire format (RFC 9460 section 2.2).
pub(super) fn check(mut octets: &[u8]) -> Result<(), String> {
    let mut parameters: BTreeMap<u16, &[u8]> = BTreeMap::new();
    while let [key_high, key_low, length_high, length_low, rest @ ..] = octets {
        let key = u16::from_be_bytes([*key_high, *key_low]);
        let (value, rest) = rest
            .split_at_checked(u16::from_be_bytes([*length_high, *length_low]).into())
            .ok_or_else(|| format!("the value of {} is incomplete", key_name(key)))?;
        if parameters.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return Err("its parameters are not sorted by key".to_owned());
        }
        if !is_valid(key, value) {
            return Err(format!("the value of {} is malformed; expected {}", key_name(key), expected_value(key)));
        }
        parameters.insert(key, value);
        octets = rest;
    }
    if !octets.is_empty() {
        return Err("its last parameter is incomplete".to_owned());
    }
    for key in parameters.get(&MANDATORY).copied().unwrap_or_default().chunks_exact(2) {
        let key = u16::from_be_bytes([key[0], key[1]]);
        if !parameters.contains_key(&key) {
            let name = key_name(key);
            return Err(format!("{name} is mandatory and missing; add it, or remove it from mandatory"));
        }
    }
    // RFC 9460 section 7.1.1.
    if parameters.contains_key(&NO_DEFAULT_ALPN) && !parameters.contains_key(&ALPN) {
        return Err("no-default-alpn needs alpn; add it".to_owned());
    }
    Ok(())
}

fn parse_key(name: &str) -> Option<u16> {
    let known = KEYS.iter().find(|(known, _)| *known == name).map(|(_, key)| *key);
    known.or_else(|| {
        let digits = name.strip_prefix("key").filter(|digits| *digits == "0" || !digits.starts_with('0'))?;
        number(digits).filter(|key| *key != INVALID)
    })
}

fn key_name(key: u16) -> String {
    let known = KEYS.iter().find(|(_, known)| *known == key);
    known.map_or_else(|| format!("key{key}"), |(name, _)| (*name).to_owned())
}

/// Decodes the value of an SVCB parameter as written in a zone file: removes optional quotes and resolves escapes.
fn parse_value(raw: &str) -> Option<Vec<u8>> {
    let inner = match raw.strip_prefix('"') {
        Some(rest) => rest.strip_suffix('"')?,
        None => raw,
    };
    let has_unescaped_quote = unescape(inner).any(|octet| octet == Ok((b'"', false)));
    if has_unescaped_quote {
        return None;
    }
    parse_string(&Token { raw: inner, quoted: true, line: 0 }).ok()
}

/// Converts the `value` of the SVCB parameter `key` to wire format; `None` if it is invalid. `name` is the key's spelling
/// in the zone file. With a generic name such as `key3`, the value is only validated.
fn encode_value(key: u16, value: Vec<u8>, name: &str) -> Option<Vec<u8>> {
    if name.starts_with("key") {
        return is_valid(key, &value).then_some(value);
    }
    let text = std::str::from_utf8(&value).ok();
    let encoded = match key {
        MANDATORY => {
            let mut keys: Vec<u16> = text?.split(',').map(parse_key).collect::<Option<_>>()?;
            keys.sort_unstable();
            keys.into_iter().flat_map(u16::to_be_bytes).collect()
        }
        ALPN => encode_list(&value)?,
        PORT => number::<u16>(text?)?.to_be_bytes().to_vec(),
        IPV4_HINT => {
            let addresses = text?.split(',').map(|address| address.parse::<Ipv4Addr>().map(|address| address.octets()));
            addresses.collect::<Result<Vec<_>, _>>().ok()?.concat()
        }
        IPV6_HINT => {
            let addresses = text?.split(',').map(|address| address.parse::<Ipv6Addr>().map(|address| address.octets()));
            addresses.collect::<Result<Vec<_>, _>>().ok()?.concat()
        }
        ECH => STANDARD.decode(&value).ok()?,
        _ => value,
    };
    is_valid(key, &encoded).then_some(encoded)
}

/// Encodes a list with commas as character strings. A backslash escapes commas and backslashes in its items (RFC
/// 9460 appendix A.1).
fn encode_list(value: &[u8]) -> Option<Vec<u8>> {
    let mut items = vec![Vec::new()];
    let mut octets = value.iter();
    while let Some(octet) = octets.next() {
        match octet {
            b',' => items.push(Vec::new()),
            b'\\' => items.last_mut()?.push(*octets.next().filter(|next| b",\\".contains(next))?),
            octet => items.last_mut()?.push(*octet),
        }
    }
    let mut out = Vec::new();
    for item in items {
        out.push(u8::try_from(item.len()).ok()?);
        out.extend(item);
    }
    Some(out)
}

/// Reports whether a value in wire format is valid for its key.
fn is_valid(key: u16, value: &[u8]) -> bool {
    match key {
        MANDATORY => {
            let keys: Vec<u16> = value.chunks_exact(2).map(|key| u16::from_be_bytes([key[0], key[1]])).collect();
            value.len().is_multiple_of(2)
                && keys.first().is_some_and(|first| *first != MANDATORY)
                && keys.is_sorted_by(|a, b| a < b)
        }
        ALPN => {
            let mut rest = value;
            while let [length @ 1..=255, following @ ..] = rest {
                let Some(next) = following.get(usize::from(*length)..) else { return false };
                rest = next;
            }
            rest.is_empty() && !value.is_empty()
        }
        NO_DEFAULT_ALPN | OHTTP => value.is_empty(),
        PORT => value.len() == 2,
        IPV4_HINT => !value.is_empty() && value.len().is_multiple_of(4),
        IPV6_HINT => !value.is_empty() && value.len().is_multiple_of(16),
        ECH | DOH_PATH => !value.is_empty(),
        INVALID => false,
        _ => true,
    }
}

fn expected_value(key: u16) -> &'static str {
    match key {
        MANDATORY => "the names of other parameters, like mandatory=alpn,port",
        ALPN => "protocols, like alpn=h2,h3",
        NO_DEFAULT_ALPN | OHTTP => "no value",
        PORT => "a number from 0 to 65535, like port=8443",
        IPV4_HINT => "IPv4 addresses, like ipv4hint=192.0.2.1,192.0.2.2",
        ECH => "text in Base64",
        IPV6_HINT => "IPv6 addresses, like ipv6hint=2001:db8::1",
        DOH_PATH => "a URI template, like dohpath=/dns-query{?dns}",
        _ => "octets, like key123=\"a\\001\"",
    }
}
