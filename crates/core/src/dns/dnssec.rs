//! Online signing (RFC 4033 to RFC 4035). `answer/signed.rs` writes the records; docs/zones.md has the rules.
//!
//! Answers depend on place, load and health, so they cannot be signed in advance. But a signature covers only a set of
//! records, not its order or a lower TTL, and a name has few different sets. [`Signatures`] therefore caches each signature
//! by its set, and limits the rate of new ones.

mod cache;
mod keys;
mod rrset;
mod signatures;
mod span;
#[cfg(test)]
mod tests;

pub use self::keys::{Algorithm, SigningKey, ZoneKeys, ds_record, is_ds_of, key_tag};
pub(crate) use self::rrset::{CanonicalRrset, RRSIG_HEADER};
pub use self::signatures::Signatures;
pub(crate) use self::signatures::{NameClass, SignatureRequest, SigningError};
use self::span::is_reserved_label;
pub(crate) use self::span::{Span, push_next_child, push_next_sibling};
use crate::dns::zonefile::ZoneData;

/// Length of a signature in octets, which is the same for both algorithms.
pub const SIGNATURE_LENGTH: usize = 64;

/// Signature of a record set, with the start of its validity.
#[derive(Clone, Copy)]
pub(crate) struct Signature {
    /// Unix time in seconds.
    pub inception: u32,
    pub octets: [u8; SIGNATURE_LENGTH],
}

impl Signature {
    /// Returns the seconds from the inception to the Unix time `now`.
    #[inline]
    fn age(&self, now: u32) -> u32 {
        // The subtraction wraps if the clock was set back, which makes the signature too old.
        now.wrapping_sub(self.inception)
    }
}

/// Checks that all records of a zone file can be signed. The error names the first one that cannot.
pub fn check_zone_data(zone: &ZoneData) -> Result<(), String> {
    /// Obsolete types whose data has names that must be signed in lower case (RFC 4034 section 6.2), but is not parsed.
    const OBSOLETE_TYPES: [u16; 9] = [3, 4, 7, 8, 9, 14, 26, 30, 38];
    for (owner, sets) in &zone.sets {
        let problem = match sets.iter().find(|set| OBSOLETE_TYPES.contains(&set.rtype)) {
            Some(set) => format!("a record of the obsolete type {}", set.rtype),
            None if owner.labels().any(is_reserved_label) => "the octet 0 or 255".to_owned(),
            None => continue,
        };
        return Err(format!("the zone {} cannot be signed: {owner} has {problem}", zone.apex));
    }
    Ok(())
}
