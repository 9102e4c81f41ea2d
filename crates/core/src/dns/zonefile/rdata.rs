//! Record data: conversion of tokens to uncompressed wire format with lower-case names, and checks of data in
//! the generic format (RFC 3597 section 5). Both follow the fields that `types.rs` lists for each type.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::slice;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::text::{self, Token, number};
use super::types::{RdataField, RdataFormat, format_of, type_name, type_number};
use super::{MAX_TTL, ZoneFileFault, location, svcb};
use crate::dns::names::Name;
use crate::dns::wire::record::push_type_bitmap;
use crate::text::{MAX_QUOTED, clip};

/// Mnemonics of DNSSEC algorithms (RFC 4034 appendix A.1 and its updates).
const ALGORITHMS: &[(&str, u16)] = &[
    ("RSAMD5", 1),
    ("DH", 2),
    ("DSA", 3),
    ("RSASHA1", 5),
    ("DSA-NSEC3-SHA1", 6),
    ("NSEC3DSA", 6),
    ("RSASHA1-NSEC3-SHA1", 7),
    ("NSEC3RSASHA1", 7),
    ("RSASHA256", 8),
    ("RSASHA512", 10),
    ("ECC-GOST", 12),
    ("ECCGOST", 12),
    ("ECDSAP256SHA256", 13),
    ("ECDSAP384SHA384", 14),
    ("ED25519", 15),
    ("ED448", 16),
    ("INDIRECT", 252),
    ("PRIVATEDNS", 253),
    ("PRIVATEOID", 254),
];

/// Mnemonics of certificate types (RFC 4398 section 2.1).
const CERTIFICATE_TYPES: &[(&str, u16)] = &[
    ("PKIX", 1),
    ("SPKI", 2),
    ("PGP", 3),
    ("IPKIX", 4),
    ("ISPKI", 5),
    ("IPGP", 6),
    ("ACPKIX", 7),
    ("IACPKIX", 8),
    ("URI", 253),
    ("OID", 254),
];

/// Encodes the data of a record of type `rtype`.
pub(super) fn encode(rtype: u16, words: &[Token<'_>], origin: &Name) -> Result<Vec<u8>, ZoneFileFault> {
    let format = format_of(rtype);
    let rdata = match (words.split_first(), format) {
        (Some((first, rest)), _) if first.raw == "\\#" && !first.quoted => {
            let rdata = parse_generic(rest).ok_or_else(|| ZoneFileFault::BadGeneric { rtype: type_name(rtype) })?;
            match format {
                Some(format) => to_canonical(format, &rdata).map_err(|why| refused(rtype, why))?,
                None => rdata,
            }
        }
        (_, Some(format)) => encode_fields(rtype, format, words, origin)?,
        (_, None) => return Err(ZoneFileFault::UnknownData { rtype: type_name(rtype), number: rtype }),
    };
    if rdata.len() > usize::from(u16::MAX) {
        return Err(ZoneFileFault::LongData { rtype: type_name(rtype) });
    }
    Ok(rdata)
}

fn refused(rtype: u16, why: String) -> ZoneFileFault {
    ZoneFileFault::Refused { rtype: type_name(rtype), why }
}

fn encode_fields(
    rtype: u16,
    format: RdataFormat,
    words: &[Token<'_>],
    origin: &Name,
) -> Result<Vec<u8>, ZoneFileFault> {
    let mut out = Vec::new();
    let mut words = words.iter();
    for &field in format {
        encode_field(rtype, field, &mut words, origin, &mut out)?;
    }
    match words.next() {
        Some(extra) => Err(ZoneFileFault::ExtraField { rtype: type_name(rtype), found: extra.excerpt() }),
        None => Ok(out),
    }
}

/// Appends the next RDATA field to `out` in wire format, consuming its text from `words` (usually one word).
fn encode_field(
    rtype: u16,
    (field, label): (RdataField, &'static str),
    words: &mut slice::Iter<'_, Token<'_>>,
    origin: &Name,
    out: &mut Vec<u8>,
) -> Result<(), ZoneFileFault> {
    let Some(word) = words.next() else {
        return match field {
            // Only parameters are optional.
            RdataField::SvcParams => Ok(()),
            _ => Err(ZoneFileFault::MissingField { rtype: type_name(rtype), field: label }),
        };
    };
    let bad = |expected| ZoneFileFault::BadField { field: label, found: word.excerpt(), expected };
    match field {
        RdataField::V4 => {
            let address: Ipv4Addr = word.raw.parse().map_err(|_| bad("an IPv4 address like 192.0.2.1"))?;
            out.extend(address.octets());
        }
        RdataField::V6 => {
            let address: Ipv6Addr = word.raw.parse().map_err(|_| bad("an IPv6 address like 2001:db8::1"))?;
            out.extend(address.octets());
        }
        RdataField::U8 => out.push(number(word.raw).ok_or_else(|| bad("a number from 0 to 255"))?),
        RdataField::U16 => {
            let value: u16 = number(word.raw).ok_or_else(|| bad("a number from 0 to 65535"))?;
            out.extend(value.to_be_bytes());
        }
        RdataField::U32 => {
            let value: u32 = number(word.raw).ok_or_else(|| bad("a number from 0 to 4294967295"))?;
            out.extend(value.to_be_bytes());
        }
        RdataField::Seconds => {
            let value = text::parse_seconds(word.raw).filter(|seconds| *seconds <= MAX_TTL);
            out.extend(value.ok_or_else(|| bad("a time like 3600 or 1h, at most 2147483647 s"))?.to_be_bytes());
        }
        RdataField::Name => out.extend_from_slice(text::parse_name(word, origin)?.as_wire()),
        RdataField::Text => push_string(out, word, label)?,
        RdataField::Texts => {
            for word in std::iter::once(word).chain(words) {
                push_string(out, word, label)?;
            }
        }
        RdataField::Tag => {
            let is_tag = (1..=255).contains(&word.raw.len()) && word.raw.bytes().all(|b| b.is_ascii_alphanumeric());
            if !is_tag {
                return Err(bad("a word of letters and digits like issue"));
            }
            out.push(word.raw.len() as u8);
            out.extend(word.raw.to_ascii_lowercase().bytes());
        }
        RdataField::Octets => out.extend(text::parse_string(word)?),
        RdataField::Hex => out.extend(hex(&joined(word, words)).ok_or_else(|| bad("pairs of hexadecimal digits"))?),
        RdataField::Base64 => {
            let octets = STANDARD.decode(joined(word, words)).ok().filter(|octets| !octets.is_empty());
            out.extend(octets.ok_or_else(|| bad("text in Base64"))?);
        }
        RdataField::Algorithm => {
            let value = number_or_mnemonic(word.raw, ALGORITHMS).and_then(|value| u8::try_from(value).ok());
            out.push(value.ok_or_else(|| bad("a number from 0 to 255, or a name like ECDSAP256SHA256"))?);
        }
        RdataField::CertificateType => {
            let value = number_or_mnemonic(word.raw, CERTIFICATE_TYPES);
            out.extend(value.ok_or_else(|| bad("a number from 0 to 65535, or a name like PKIX"))?.to_be_bytes());
        }
        RdataField::Types => {
            let mut numbers = Vec::new();
            for word in std::iter::once(word).chain(words) {
                let Some(number) = type_number(word.raw) else {
                    let expected = "a record type like AAAA";
                    return Err(ZoneFileFault::BadField { field: label, found: word.excerpt(), expected });
                };
                numbers.push(number);
            }
            push_type_bitmap(out, &mut numbers);
        }
        RdataField::Location => {
            let words: Vec<&str> = std::iter::once(word).chain(words).map(|word| word.raw).collect();
            let octets = location::encode(&words).ok_or_else(|| ZoneFileFault::BadField {
                field: label,
                found: clip(&words.join(" "), MAX_QUOTED),
                expected: location::EXPECTED,
            })?;
            out.extend(octets);
        }
        RdataField::SvcParams => {
            let encoded = svcb::encode(std::iter::once(word).chain(words));
            out.extend(encoded.map_err(|why| refused(rtype, why))?);
        }
    }
    Ok(())
}

/// Parses data in the generic format of RFC 3597 section 5: `\# <length> <hexadecimal digits>`.
fn parse_generic(words: &[Token<'_>]) -> Option<Vec<u8>> {
    let (length, digits) = words.split_first()?;
    let length: u16 = number(length.raw)?;
    let digits: String = digits.iter().map(|word| word.raw).collect();
    let octets = if digits.is_empty() { Vec::new() } else { hex(&digits)? };
    (octets.len() == usize::from(length)).then_some(octets)
}

/// Validates RDATA in wire format, and returns it with its domain names in lower case.
fn to_canonical(format: RdataFormat, rdata: &[u8]) -> Result<Vec<u8>, String> {
    if rdata.is_empty() {
        return Err("it is empty".to_owned());
    }
    let mut out = Vec::with_capacity(rdata.len());
    let mut rest = rdata;
    for &(field, label) in format {
        if field == RdataField::SvcParams {
            svcb::check(rest)?;
        }
        let length = field_length(field, rest).filter(|length| *length <= rest.len());
        let (octets, following) =
            rest.split_at(length.ok_or_else(|| format!("its {label} is malformed or incomplete"))?);
        match field {
            RdataField::Name => out.extend(octets.to_ascii_lowercase()),
            _ => out.extend_from_slice(octets),
        }
        rest = following;
    }
    if rest.is_empty() { Ok(out) } else { Err(format!("it has {} octets too many", rest.len())) }
}

/// Returns the length of the field at the start of `octets`, or `None` if its content is invalid. The length may
/// exceed that of `octets`.
fn field_length(field: RdataField, octets: &[u8]) -> Option<usize> {
    match field {
        RdataField::U8 | RdataField::Algorithm => Some(1),
        RdataField::U16 | RdataField::CertificateType => Some(2),
        RdataField::V4 | RdataField::U32 | RdataField::Seconds => Some(4),
        RdataField::V6 => Some(16),
        RdataField::Name => {
            let mut at = 0;
            while octets.get(at).is_some_and(|length| *length > 0) {
                at += string_length(octets, at)?;
            }
            Name::from_wire(octets.get(..=at)?).ok().map(|_| at + 1)
        }
        RdataField::Text => string_length(octets, 0),
        RdataField::Texts => {
            let mut at = string_length(octets, 0)?;
            while at < octets.len() {
                at += string_length(octets, at)?;
            }
            Some(at)
        }
        RdataField::Tag => {
            let length = string_length(octets, 0).filter(|length| *length > 1)?;
            octets.get(1..length)?.iter().all(u8::is_ascii_alphanumeric).then_some(length)
        }
        RdataField::Octets | RdataField::SvcParams => Some(octets.len()),
        RdataField::Hex | RdataField::Base64 => (!octets.is_empty()).then_some(octets.len()),
        RdataField::Types => is_type_bitmap(octets).then_some(octets.len()),
        // RFC 1876 section 2: the format of other versions is unknown.
        RdataField::Location => (octets.first() == Some(&0)).then_some(location::LENGTH),
    }
}

/// Returns the length of the character-string or label at the offset `at`, including its length octet.
fn string_length(octets: &[u8], at: usize) -> Option<usize> {
    octets.get(at).map(|length| 1 + usize::from(*length))
}

fn is_type_bitmap(mut octets: &[u8]) -> bool {
    let mut previous = None;
    while let [window, length @ 1..=32, rest @ ..] = octets {
        let Some((bits, rest)) = rest.split_at_checked(usize::from(*length)) else { return false };
        if previous >= Some(*window) || bits.last() == Some(&0) {
            return false;
        }
        previous = Some(*window);
        octets = rest;
    }
    octets.is_empty()
}

fn number_or_mnemonic(text: &str, mnemonics: &[(&str, u16)]) -> Option<u16> {
    let named = mnemonics.iter().find(|(name, _)| name.eq_ignore_ascii_case(text));
    named.map(|(_, value)| *value).or_else(|| number(text))
}

fn push_string(out: &mut Vec<u8>, word: &Token<'_>, label: &'static str) -> Result<(), ZoneFileFault> {
    let string = text::parse_string(word)?;
    let length = u8::try_from(string.len()).map_err(|_| ZoneFileFault::BadField {
        field: label,
        found: word.excerpt(),
        expected: "at most 255 octets in one string",
    })?;
    out.push(length);
    out.extend(string);
    Ok(())
}

/// Concatenates `word` and all remaining `words`, for base64 or hexadecimal data that contains spaces.
fn joined<'w, 't>(word: &'w Token<'t>, words: &mut slice::Iter<'w, Token<'t>>) -> String {
    std::iter::once(word).chain(words).map(|word| word.raw).collect()
}

/// Parses hexadecimal digits, at least one pair.
fn hex(digits: &str) -> Option<Vec<u8>> {
    if digits.is_empty() || !digits.len().is_multiple_of(2) || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    (0..digits.len()).step_by(2).map(|i| u8::from_str_radix(&digits[i..i + 2], 16).ok()).collect()
}
