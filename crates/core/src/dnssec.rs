//! Online signing (RFC 4033 to RFC 4035). `answer/signed.rs` writes the records; docs/dnssec.md has the rules.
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

pub use self::keys::{Algorithm, SigningKey, ZoneKeys};
pub(crate) use self::rrset::{CanonicalRrset, RRSIG_HEADER};
pub use self::signatures::Signatures;
pub(crate) use self::signatures::{NameClass, SignatureRequest, SigningError};
pub use self::span::is_reserved_label;
pub(crate) use self::span::{Span, push_next_child, push_next_sibling};

/// Length of a signature in octets, which is the same for both algorithms.
pub const SIGNATURE_LENGTH: usize = 64;

/// Signature of a record set, with the start of its validity.
#[derive(Clone, Copy)]
pub(crate) struct Signature {
    /// Unix time in seconds.
    pub inception: u32,
    pub octets: [u8; SIGNATURE_LENGTH],
}
