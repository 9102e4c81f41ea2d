//! Effect of the probes on the load balancer addresses of one cluster.

use std::borrow::Cow;
use std::net::IpAddr;

use super::entry::MAX_CANDIDATE_ADDRESSES;
use crate::defects::defect;
use crate::ladder::{Facts, Probes};
use crate::model::{ClusterBackend, Health};

/// Function that returns the results of the probes of one address of a backend.
pub type ProbeLookup<'a> = dyn Fn(&ClusterBackend, IpAddr) -> Probes + 'a;

/// Addresses that answers may contain, and the facts for the clients that get them.
pub(super) struct JudgedAddresses<'a> {
    /// Best addresses of each family, followed by its suspect ones if the best ones are up.
    pub addresses: Cow<'a, [IpAddr]>,
    /// Numbers of suspect IPv4 and IPv6 addresses.
    pub suspect_counts: [u8; 2],
    pub facts: Facts,
}

impl<'a> JudgedAddresses<'a> {
    /// Selects among `addresses`, and adds the best result of each family to `facts`.
    pub fn new(mut facts: Facts, addresses: &'a [IpAddr], probes: impl Fn(IpAddr) -> Probes) -> JudgedAddresses<'a> {
        if addresses.iter().all(|address| probes(*address) == Probes::default()) {
            facts.ipv4 = addresses.iter().any(IpAddr::is_ipv4).then(Probes::default);
            facts.ipv6 = addresses.iter().any(IpAddr::is_ipv6).then(Probes::default);
            return JudgedAddresses { addresses: Cow::Borrowed(addresses), suspect_counts: [0; 2], facts };
        }
        let results = Vec::from_iter(addresses.iter().map(|address| (*address, probes(*address))));
        let mut judged = JudgedAddresses { addresses: Cow::Owned(Vec::new()), suspect_counts: [0; 2], facts };
        judged.facts.ipv4 = judged.add_family(&results, true);
        judged.facts.ipv6 = judged.add_family(&results, false);
        judged
    }

    /// Adds the usable IPv4 (`v4`) or IPv6 addresses. Returns the results of the best one, if the family has any.
    fn add_family(&mut self, results: &[(IpAddr, Probes)], v4: bool) -> Option<Probes> {
        let family = results.iter().filter(|(address, _)| address.is_ipv4() == v4);
        let best = family.clone().map(|(_, probes)| *probes).min_by_key(Probes::preference)?;
        if best.health == Health::Down && defect!(EmptyAnswer) {
            return None;
        }

        let addresses = self.addresses.to_mut();
        let start = addresses.len();
        // An address whose request has no result yet is no worse than one whose request succeeds.
        let as_good =
            family.clone().filter(|(_, probes)| Probes { request_succeeds: best.request_succeeds, ..*probes } == best);
        addresses.extend(as_good.map(|(address, _)| address));
        let best_count = addresses.len() - start;
        let suspect_count = match best.health {
            Health::Up => {
                addresses
                    .extend(family.filter(|(_, probes)| probes.health == Health::Suspect).map(|(address, _)| address));
                (addresses.len() - start - best_count).min(MAX_CANDIDATE_ADDRESSES.saturating_sub(best_count))
            }
            Health::Suspect => best_count.min(MAX_CANDIDATE_ADDRESSES),
            Health::Down => 0,
        };
        self.suspect_counts[usize::from(!v4)] = suspect_count as u8;
        Some(best)
    }
}
