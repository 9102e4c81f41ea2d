//! Keys of a signed zone, and the records that publish them.

use std::collections::BTreeSet;
use std::fmt;

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA384, digest};

use super::SIGNATURE_LENGTH;
use crate::dns::names::Name;
use crate::dns::wire::rtype;
use crate::dns::zonefile::RrSet;

/// Flags of a DNSKEY record: zone key and secure entry point. One key signs both the keys and the data.
const FLAGS: u16 = 257;
/// Value of the field Protocol (RFC 4034 section 2.1.2).
const PROTOCOL: u8 = 3;
/// Digest type SHA-256 of DS records (RFC 4509).
const DIGEST_TYPE: u8 = 2;

/// Signature algorithm, with its number in the IANA registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// RFC 6605.
    EcdsaP256Sha256 = 13,
    /// RFC 8080.
    Ed25519 = 15,
}

/// Function that signs data with a private key. The program supplies it, because ECDSA needs random numbers from the
/// operating system. It returns `None` if there are none.
type Sign = dyn Fn(&[u8]) -> Option<[u8; SIGNATURE_LENGTH]> + Send + Sync;

/// Key pair. Comparisons and `Debug` use only the public key.
pub struct SigningKey {
    pub algorithm: Algorithm,
    /// Key tag (RFC 4034 appendix B).
    pub tag: u16,
    /// RDATA of the DNSKEY record.
    pub dnskey: Vec<u8>,
    /// Start of the public key's hash. Unlike the tag, it identifies the key in the cache.
    pub(super) fingerprint: [u8; 8],
    pub(super) sign: Box<Sign>,
}

impl SigningKey {
    /// Creates a key. `public_key` has the format of a DNSKEY record.
    pub fn new(algorithm: Algorithm, public_key: &[u8], sign: Box<Sign>) -> SigningKey {
        let dnskey = [&FLAGS.to_be_bytes()[..], &[PROTOCOL, algorithm as u8], public_key].concat();
        let fingerprint = *digest(&SHA256, &dnskey).as_ref().first_chunk().expect("a digest has 32 octets");
        SigningKey { algorithm, tag: key_tag(&dnskey), dnskey, fingerprint, sign }
    }

    /// Returns the RDATA of the DS record that the parent of `zone` needs for this key (RFC 4034 section 5.1).
    pub fn ds(&self, zone: &Name) -> Vec<u8> {
        let hash = digest(&SHA256, &[zone.as_wire(), &self.dnskey].concat());
        [&self.tag.to_be_bytes()[..], &[self.algorithm as u8, DIGEST_TYPE], hash.as_ref()].concat()
    }

    /// Returns that DS record in the format of zone files.
    pub fn ds_record(&self, zone: &Name) -> String {
        ds_record(zone, &self.ds(zone))
    }
}

/// Returns the tag for the RDATA of a DNSKEY record (RFC 4034 appendix B).
pub fn key_tag(dnskey: &[u8]) -> u16 {
    let sum: u32 = dnskey.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(*pair.get(1).unwrap_or(&0))).sum();
    (sum + (sum >> 16)) as u16
}

/// Returns a DS record in the format of zone files. `ds` is its RDATA, which has at least four octets.
pub fn ds_record(zone: &Name, ds: &[u8]) -> String {
    let hash: String = ds[4..].iter().map(|octet| format!("{octet:02X}")).collect();
    format!("{zone} DS {} {} {} {hash}", u16::from_be_bytes([ds[0], ds[1]]), ds[2], ds[3])
}

/// Reports whether a DS record belongs to a key of `zone`. Both are RDATA. The digest is not compared if its type is unknown.
pub fn is_ds_of(ds: &[u8], zone: &Name, dnskey: &[u8]) -> bool {
    let Some((&[high, low, algorithm, digest_type], hash)) = ds.split_first_chunk::<4>() else { return false };
    let function = match digest_type {
        1 => Some(&SHA1_FOR_LEGACY_USE_ONLY),
        DIGEST_TYPE => Some(&SHA256),
        4 => Some(&SHA384),
        _ => None,
    };
    u16::from_be_bytes([high, low]) == key_tag(dnskey)
        && dnskey.get(3) == Some(&algorithm)
        && function.is_none_or(|function| digest(function, &[zone.as_wire(), dnskey].concat()).as_ref() == hash)
}

impl PartialEq for SigningKey {
    fn eq(&self, other: &SigningKey) -> bool {
        self.dnskey == other.dnskey
    }
}

impl Eq for SigningKey {}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SigningKey({})", self.tag)
    }
}

/// Keys of a zone: one, or two during a rollover.
#[derive(Debug, PartialEq, Eq)]
pub struct ZoneKeys {
    /// Key that signs the data, and that the CDS record names.
    pub active: SigningKey,
    /// Next or previous key. It is in the DNSKEY set.
    pub other: Option<SigningKey>,
    /// TTL of the DNSKEY, CDS and CDNSKEY records in seconds.
    pub ttl: u32,
}

impl ZoneKeys {
    pub fn all(&self) -> impl Iterator<Item = &SigningKey> {
        std::iter::once(&self.active).chain(&self.other)
    }

    /// Returns the keys that sign the records of a type. Both sign the sets with keys, because the parent may have the DS
    /// record of either (RFC 7344 section 4.1). Each algorithm signs all sets (RFC 4035 section 2.2).
    #[inline]
    pub(crate) fn signers(&self, rtype: u16) -> impl Iterator<Item = &SigningKey> {
        let second = self.other.as_ref().filter(|key| {
            matches!(rtype, rtype::DNSKEY | rtype::CDS | rtype::CDNSKEY) || key.algorithm != self.active.algorithm
        });
        std::iter::once(&self.active).chain(second)
    }

    /// Returns the DNSKEY, CDS and CDNSKEY records at the apex of `zone`. `foreign` are the keys of another signer (RFC 8901).
    /// With them, there are no CDS and CDNSKEY records, because the parent would drop that signer's DS record.
    pub(crate) fn rrsets(&self, zone: &Name, foreign: &[Vec<u8>]) -> Vec<RrSet> {
        let dnskeys = BTreeSet::from_iter(self.all().map(|key| &key.dnskey).chain(foreign).cloned());
        let mut sets = vec![(rtype::DNSKEY, Vec::from_iter(dnskeys))];
        if foreign.is_empty() {
            sets.extend([(rtype::CDS, vec![self.active.ds(zone)]), (rtype::CDNSKEY, vec![self.active.dnskey.clone()])]);
        }
        sets.into_iter().map(|(rtype, rdatas)| RrSet { rtype, ttl: self.ttl, rdatas }).collect()
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};

    use super::*;

    /// The key and its DS record are the first example of RFC 8080 section 6.1.
    #[test]
    fn tag_and_ds_record_are_those_of_the_standard() {
        let public_key = BASE64_STANDARD.decode("l02Woi0iS8Aa25FQkUd9RMzZHJpBoRQwAQEX1SxZJA4=").unwrap();
        let key = SigningKey::new(Algorithm::Ed25519, &public_key, Box::new(|_| None));
        let expected = "example.com. DS 3613 15 2 3AA5AB37EFCE57F737FC1627013FEE07BDF241BD10F3B1964AB55C78E79A304B";
        assert_eq!(key.ds_record(&Name::parse("example.com").unwrap()), expected);
    }
}
