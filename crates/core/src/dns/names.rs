//! Domain names in wire format (RFC 1035 section 3.1), always in lower case.

use std::borrow::Borrow;
use std::fmt;

use crate::model::Label;

/// Longest name in wire format in octets (RFC 1035 section 2.3.4).
pub const MAX_NAME_LENGTH: usize = 255;

/// Absolute domain name: uncompressed lower-case wire format, including the root's zero octet.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(Box<[u8]>);

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("a label is empty")]
    EmptyLabel,
    #[error("a label is longer than 63 octets")]
    LongLabel,
    #[error("the name is longer than 255 octets")]
    LongName,
    #[error("only ASCII is possible (write an internationalised name as its A-label, xn--...)")]
    NotAscii,
    #[error("the wire format is malformed")]
    MalformedWire,
}

impl Name {
    /// Returns the name `.`, which all other names are below.
    pub fn root() -> Name {
        Name(Box::new([0]))
    }

    /// Parses presentation format without escapes. The final dot is optional, and upper case becomes lower case.
    pub fn parse(text: &str) -> Result<Name, NameError> {
        let text = text.strip_suffix('.').unwrap_or(text);
        let mut wire = Vec::with_capacity(text.len() + 2);
        if !text.is_empty() {
            for label in text.split('.') {
                if !label.is_ascii() {
                    return Err(NameError::NotAscii);
                }
                push_label(&mut wire, label.as_bytes())?;
            }
        }
        wire.push(0);
        if wire.len() > MAX_NAME_LENGTH {
            return Err(NameError::LongName);
        }
        Ok(Name(wire.into()))
    }

    /// Parses uncompressed wire format. Upper case becomes lower case.
    pub fn from_wire(wire: &[u8]) -> Result<Name, NameError> {
        let mut at = 0;
        loop {
            match wire.get(at) {
                Some(0) if at + 1 == wire.len() => break,
                Some(&n @ 1..=63) => at += 1 + usize::from(n),
                _ => return Err(NameError::MalformedWire),
            }
        }
        if wire.len() > MAX_NAME_LENGTH {
            return Err(NameError::LongName);
        }
        Ok(Name(wire.to_ascii_lowercase().into()))
    }

    /// Returns this name with `label` in front.
    pub fn child(&self, label: &[u8]) -> Result<Name, NameError> {
        let mut wire = Vec::with_capacity(1 + label.len() + self.0.len());
        push_label(&mut wire, label)?;
        wire.extend_from_slice(&self.0);
        if wire.len() > MAX_NAME_LENGTH {
            return Err(NameError::LongName);
        }
        Ok(Name(wire.into()))
    }

    /// Returns the name without its first label; `None` for the root.
    pub fn parent(&self) -> Option<Name> {
        let first = usize::from(self.0[0]);
        (first > 0).then(|| Name(self.0[1 + first..].into()))
    }

    pub fn as_wire(&self) -> &[u8] {
        &self.0
    }

    /// Returns the labels without the root, leftmost first.
    pub fn labels(&self) -> NameLabels<'_> {
        NameLabels(&self.0)
    }

    pub fn label_count(&self) -> usize {
        self.labels().count()
    }

    /// Reports whether the name is `zone` or a subdomain of it.
    pub fn is_at_or_below(&self, zone: &Name) -> bool {
        let mut rest: &[u8] = &self.0;
        while rest.len() > zone.0.len() {
            rest = &rest[1 + usize::from(rest[0])..];
        }
        rest == &*zone.0
    }

    /// Replaces the suffix `from` by `to`, as a DNAME record does. Returns `None` if the name is not at or below `from`, or
    /// if the result is too long.
    pub fn replace_suffix(&self, from: &Name, to: &Name) -> Option<Name> {
        let labels = self.0.strip_suffix(from.as_wire()).filter(|_| self.is_at_or_below(from))?;
        Name::from_wire(&[labels, to.as_wire()].concat()).ok()
    }
}

fn push_label(wire: &mut Vec<u8>, label: &[u8]) -> Result<(), NameError> {
    match label.len() {
        0 => Err(NameError::EmptyLabel),
        n @ 1..=63 => {
            wire.push(n as u8);
            wire.extend(label.iter().map(u8::to_ascii_lowercase));
            Ok(())
        }
        _ => Err(NameError::LongLabel),
    }
}

/// Splits off the first of several consecutive names in wire format.
pub fn split_first_name(octets: &[u8]) -> Option<(&[u8], &[u8])> {
    octets.split_at_checked(NameLabels::new(octets).map(|label| 1 + label.len()).sum::<usize>() + 1)
}

/// Reports whether two lower-case names in wire format are equal. Names of common lengths need no call of `memcmp`.
#[inline(always)]
pub fn names_equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    // A binary search needs fewer comparisons than a `match` with ranges.
    let length = a.len();
    if length < 16 {
        if length >= 8 {
            return ends_equal::<8>(a, b);
        } else if length >= 4 {
            return ends_equal::<4>(a, b);
        }
    } else if length <= 32 {
        return ends_equal::<16>(a, b);
    } else if length <= 64 {
        return ends_equal::<32>(a, b);
    }
    a == b
}

/// Reports whether `a` and `b` agree in their first and last `N` octets, which cover a slice of up to `2 * N` octets.
#[inline(always)]
fn ends_equal<const N: usize>(a: &[u8], b: &[u8]) -> bool {
    let end = a.len() - N;
    octets_at::<N>(a, end) == octets_at(b, end) && octets_at::<N>(a, 0) == octets_at(b, 0)
}

/// Copies octets like `copy_from_slice`. Labels and names of common lengths need no call of `memcpy`.
#[inline(always)]
pub fn copy_short(from: &[u8], to: &mut [u8]) {
    assert_eq!(from.len(), to.len(), "source and target have the same length");
    match from.len() {
        33..=64 => copy_ends::<32>(from, to),
        17..=32 => copy_ends::<16>(from, to),
        8..=16 => copy_ends::<8>(from, to),
        4..=7 => copy_ends::<4>(from, to),
        _ => to.copy_from_slice(from),
    }
}

/// Copies the first and the last `N` octets of `from` to `to`. This copies all of a slice with `N` to `2 * N` octets.
#[inline(always)]
fn copy_ends<const N: usize>(from: &[u8], to: &mut [u8]) {
    let end = from.len() - N;
    to[..N].copy_from_slice(octets_at::<N>(from, 0));
    to[end..].copy_from_slice(octets_at::<N>(from, end));
}

/// Returns the `N` octets at `from`. Panics if there are fewer.
#[inline(always)]
pub fn octets_at<const N: usize>(octets: &[u8], from: usize) -> &[u8; N] {
    octets[from..].first_chunk().expect("the caller has checked the length")
}

/// Returns the name `SERVICE.NAMESPACE.ZONE`, under which the table of precompiled answers stores a service.
pub fn service_name(service: &Label, namespace: &Label, zone: &Name) -> Result<Name, NameError> {
    let mut wire = Vec::with_capacity(MAX_NAME_LENGTH);
    write_service_name(&mut wire, service, namespace, zone)?;
    Ok(Name(wire.into()))
}

/// Writes the wire format of [`service_name`] to `wire` and discards the previous content.
pub fn write_service_name(
    wire: &mut Vec<u8>,
    service: &Label,
    namespace: &Label,
    zone: &Name,
) -> Result<(), NameError> {
    wire.clear();
    for label in [service, namespace] {
        let octets = label.as_bytes();
        wire.push(octets.len() as u8);
        wire.extend_from_slice(octets);
    }
    wire.extend_from_slice(&zone.0);
    if wire.len() > MAX_NAME_LENGTH {
        return Err(NameError::LongName);
    }
    Ok(())
}

/// Iterator over the labels of a name in wire format, without the root.
#[derive(Clone)]
pub struct NameLabels<'a>(&'a [u8]);

impl<'a> NameLabels<'a> {
    /// Creates an iterator over the labels of `wire`, which must be uncompressed and well-formed. The root's
    /// zero octet is optional.
    pub fn new(wire: &'a [u8]) -> Self {
        NameLabels(wire)
    }
}

impl<'a> Iterator for NameLabels<'a> {
    type Item = &'a [u8];
    fn next(&mut self) -> Option<&'a [u8]> {
        let n = usize::from(*self.0.first()?);
        if n == 0 {
            return None;
        }
        let (label, rest) = self.0[1..].split_at(n);
        self.0 = rest;
        Some(label)
    }
}

impl Borrow<[u8]> for Name {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Name {
    /// Writes presentation format with a final dot and the escapes of RFC 1035 section 5.1.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.len() == 1 {
            return f.write_str(".");
        }
        for label in self.labels() {
            for &b in label {
                match b {
                    b'.' | b'\\' | b'"' | b';' | b'(' | b')' | b'@' | b'$' => write!(f, "\\{}", b as char)?,
                    0x21..=0x7e => write!(f, "{}", b as char)?,
                    _ => write!(f, "\\{b:03}")?,
                }
            }
            f.write_str(".")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_equal_only_if_every_octet_is() {
        for length in 0..=80 {
            let name: Vec<u8> = (0..length).collect();
            assert!(names_equal(&name, &name.clone()));
            for at in 0..name.len() {
                let mut other = name.clone();
                other[at] ^= 0x40;
                assert!(!names_equal(&name, &other), "{length} octets that differ at {at}");
                assert!(!names_equal(&name, &name[..at]));
            }
        }
    }

    #[test]
    fn names_of_any_length_are_copied_completely() {
        for length in 0..=80 {
            let name: Vec<u8> = (1..=length).collect();
            let mut target = vec![0; name.len()];
            copy_short(&name, &mut target);
            assert_eq!(target, name);
        }
    }

    #[test]
    fn presentation_format_and_wire_format_convert_into_each_other() {
        let name = Name::parse("My-Service.ns.Example.com.").unwrap();
        assert_eq!(name.to_string(), "my-service.ns.example.com.");
        assert_eq!(name.as_wire(), b"\x0amy-service\x02ns\x07example\x03com\x00");
        assert_eq!(name.label_count(), 4);
        assert_eq!(Name::from_wire(name.as_wire()).unwrap(), name);
        assert_eq!(Name::parse(".").unwrap().to_string(), ".");
    }

    #[test]
    fn a_zone_contains_itself_and_the_names_below_it() {
        let zone = Name::parse("example.com").unwrap();
        let below = Name::parse("a.example.com").unwrap();
        assert!(below.is_at_or_below(&zone) && zone.is_at_or_below(&zone));
        assert!(!zone.is_at_or_below(&below));
        assert!(!Name::parse("anexample.com").unwrap().is_at_or_below(&zone));
        assert_eq!(below.parent(), Some(zone.clone()));
        assert_eq!(zone.child(b"A").unwrap(), below);
    }

    #[test]
    fn an_invalid_name_is_rejected_with_its_reason() {
        assert_eq!(Name::parse("a..b"), Err(NameError::EmptyLabel));
        assert_eq!(Name::parse(&"x".repeat(64)), Err(NameError::LongLabel));
        let long = vec!["x".repeat(63); 4].join(".");
        assert_eq!(Name::parse(&long), Err(NameError::LongName));
        assert_eq!(Name::parse("ä.example"), Err(NameError::NotAscii));
        for bad in [&b""[..], b"\x01a", b"\x01a\x00x", b"\xc0\x0c", b"\x40"] {
            assert_eq!(Name::from_wire(bad), Err(NameError::MalformedWire), "{bad:?}");
        }
    }
}
