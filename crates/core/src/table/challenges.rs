//! TXT records that ACME clients have stored with dynamic updates.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::sync::Arc;

use super::TableReader;
use crate::dns::names::Name;

/// First label of the name of a challenge (RFC 8555 section 8.4).
pub const CHALLENGE_LABEL: &[u8] = b"_acme-challenge";

/// Values of the challenges by owner name in wire form. Ancestors of these names have an empty set.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Challenges(BTreeMap<Box<[u8]>, BTreeSet<Vec<u8>>>);

impl Challenges {
    /// Adds a value of at most 255 octets.
    pub fn insert(&mut self, name: &Name, value: Vec<u8>) {
        for ancestor in successors(name.parent(), Name::parent) {
            self.0.entry(ancestor.as_wire().into()).or_default();
        }
        self.0.entry(name.as_wire().into()).or_default().insert(value);
    }

    /// Returns the values at a name in wire form, or `None` if there is no challenge at or below it.
    pub fn get(&self, name: &[u8]) -> Option<&BTreeSet<Vec<u8>>> {
        self.0.get(name)
    }
}

/// Handle for replacing the challenges. It stays valid when the table is replaced.
pub struct ChallengePublisher(pub(super) TableReader);

impl ChallengePublisher {
    pub fn publish(&self, challenges: Challenges) {
        self.0.challenges.store(Arc::new(challenges));
    }
}
