//! Order of addresses for services with `sessionAffinity: ClientIP`.
//!
//! Within a band, every instance gives a client the same first cluster. Rendezvous hashing (highest random
//! weight) keeps this order when other clusters are added or removed.
//!
//! The hash covers the cluster's name, which the configuration determines. If it covered the address, a cluster could
//! choose an address that comes first for certain client networks, such as those of large resolvers.

use std::net::IpAddr;

use super::order::{MAX_WEIGHTED_GROUP, WeightedAddress};
use super::{AddressSource, Scratch, ServiceView, VisibleCandidate};
use crate::random::Random;
use crate::table::ServiceEntry;

/// Returns the hash key that gives a client a stable order of this service's addresses (session affinity).
///
/// The key depends on the client's /24 or /56 network, because resolvers send no longer prefixes as client subnet.
fn affinity_key(client: IpAddr, service: ServiceEntry<'_>) -> u64 {
    let network = match client.to_canonical() {
        IpAddr::V4(address) => u64::from(address.to_bits() >> 8),
        IpAddr::V6(address) => (address.to_bits() >> 72) as u64 | 1 << 63,
    };
    hash(network, service.name())
}

/// Returns a hash of the octets that is the same on every machine.
fn hash(start: u64, octets: &[u8]) -> u64 {
    octets.iter().fold(Random::new(start).draw(), |number, octet| Random::new(number ^ u64::from(*octet)).draw())
}

/// Returns the rendezvous-hashing score of `item` for the client with the hash key `affinity`. Items are ordered by
/// ascending score, and those with a higher `weight` come first more often.
pub(super) fn rendezvous_score(affinity: u64, item: &[u8], weight: u16) -> f64 {
    // Uniformly distributed between 0 and 1. Its negative logarithm is exponentially distributed.
    let uniform = ((hash(affinity, item) >> 11) as f64 + 0.5) / (1u64 << 53) as f64;
    -uniform.ln() / f64::from(weight.max(1))
}

impl ServiceView<'_> {
    /// Returns the client's [key](affinity_key) if the service has session affinity. The key then determines the order
    /// instead of random numbers.
    #[inline]
    pub fn affinity(&self, client: IpAddr) -> Option<u64> {
        self.entry.settings().is_some_and(|settings| settings.sticky).then(|| affinity_key(client, self.entry))
    }

    /// Orders equally good addresses by a hash of the client, so that this client always gets the same order. Groups
    /// with more than [`MAX_WEIGHTED_GROUP`] addresses stay unordered.
    pub(super) fn order_by_affinity(&self, v4: bool, source: AddressSource, scratch: &mut Scratch, affinity: u64) {
        let Scratch { candidates, addresses, .. } = scratch;
        let mut next_group = 0;
        // Each ordered address becomes its own group, so no random order is drawn later.
        for members in addresses.chunk_by_mut(|a, b| a.group == b.group) {
            if members.len() <= MAX_WEIGHTED_GROUP {
                // Each score is computed once, because finding the cluster of an address takes time.
                let mut buffer = [(0.0, WeightedAddress { offset: 0, weight: 0, group: 0 }); MAX_WEIGHTED_GROUP];
                let scored = &mut buffer[..members.len()];
                for (entry, address) in scored.iter_mut().zip(&*members) {
                    let item = self.scored_item(address.offset, v4, source, candidates);
                    *entry = (rendezvous_score(affinity, item, address.weight), *address);
                }
                scored.sort_unstable_by(|(a, _), (b, _)| a.total_cmp(b));
                for (address, (_, ordered)) in members.iter_mut().zip(&*scored) {
                    *address = WeightedAddress { group: next_group, ..*ordered };
                    next_group += 1;
                }
            } else {
                for address in members {
                    address.group = next_group;
                }
                next_group += 1;
            }
        }
    }

    /// Returns the octets that are scored for the address at `offset`: the name of its cluster. Pods and the addresses of a
    /// single cluster are scored themselves.
    #[inline]
    fn scored_item(&self, offset: u32, v4: bool, source: AddressSource, candidates: &[VisibleCandidate]) -> &[u8] {
        let owner = candidates.iter().find(|candidate| {
            let span = candidate.addresses.family(v4);
            (span.offset..span.offset(span.count, v4)).contains(&offset)
        });
        match owner {
            Some(owner) if source == AddressSource::Service && owner.pods.is_none() => self.cluster_name(owner.cluster),
            Some(_) | None => self.entry.address(offset, v4),
        }
    }
}
