//! Hash of the settings that decide which clusters get the traffic. Ballots carry it, so that instances notice a difference.
//!
//! Instances of different versions compare their hashes, so the encoding must not change.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use siphasher::sip::SipHasher;

use super::{ClientRule, ClientSelector, Config, TrafficOrder, ZoneConfig};
use crate::model::Label;

/// Values of `order`, `clients` and `returnAfter` for a zone or a service, in a form that does not depend on their spelling.
#[derive(Default, PartialEq, Serialize)]
struct TrafficRules<'a> {
    order: Option<Places<'a>>,
    clients: Vec<(Clients<'a>, Places<'a>)>,
    return_after_seconds: u64,
}

/// Group and share of each cluster in an order.
type Places<'a> = BTreeMap<&'a Label, (u16, Option<u16>)>;

/// Lists of a [`ClientSelector`] as sets.
#[derive(PartialEq, Serialize)]
struct Clients<'a> {
    continents: BTreeSet<[u8; 2]>,
    countries: BTreeSet<[u8; 2]>,
    regions: BTreeSet<&'a str>,
    cidrs: BTreeSet<String>,
}

impl<'a> TrafficRules<'a> {
    fn new(order: Option<&'a TrafficOrder>, clients: &'a [ClientRule], return_after_seconds: u64) -> TrafficRules<'a> {
        let clients = clients.iter().map(|rule| (as_sets(&rule.clients), places(&rule.order))).collect();
        TrafficRules { order: order.map(places), clients, return_after_seconds }
    }
}

impl Config {
    /// Returns a hash of every `order`, `clients` and `returnAfter`, and of the names and weights of the clusters.
    ///
    /// It omits registered clusters, which the instances learn at different times. It also omits entries that neither
    /// serve nor vote, such as the hub that only a publisher needs.
    pub fn traffic_digest(&self) -> u32 {
        let mut weights = BTreeMap::new();
        for cluster in &self.clusters {
            if !cluster.is_registered() && (cluster.has_backends() || cluster.vote_namespace.is_some()) {
                weights.insert(&cluster.name, cluster.weight);
            }
        }
        let mut zones = BTreeMap::new();
        for zone in &self.zones {
            let rules = rules_of(zone);
            if !rules.is_empty() {
                zones.insert(zone.name.to_string(), rules);
            }
        }
        let encoded = postcard::to_allocvec(&(weights, zones)).expect("the settings can be encoded");
        SipHasher::new().hash(&encoded) as u32
    }
}

/// Returns the rules of a zone (`None`) and of its services. Rules that equal their defaults are omitted, so that an entry
/// of `services` with only other keys has no effect.
fn rules_of(zone: &ZoneConfig) -> BTreeMap<Option<String>, TrafficRules<'_>> {
    let of_zone = TrafficRules::new(zone.order.as_ref(), &zone.clients, zone.return_after.as_secs());
    let mut all = BTreeMap::new();
    for (key, service) in &zone.services {
        let rules = TrafficRules::new(zone.order_of(key), zone.clients_of(key), service.return_after.as_secs());
        if rules != of_zone {
            all.insert(Some(key.to_string()), rules);
        }
    }
    if of_zone != TrafficRules::default() {
        all.insert(None, of_zone);
    }
    all
}

fn places(order: &TrafficOrder) -> Places<'_> {
    order.entries().map(|(cluster, entry)| (cluster, (entry.group, entry.share))).collect()
}

fn as_sets(selector: &ClientSelector) -> Clients<'_> {
    let ClientSelector { continents, countries, regions, cidrs } = selector;
    Clients {
        continents: continents.iter().map(|code| code.letters()).collect(),
        countries: countries.iter().map(|code| code.letters()).collect(),
        regions: regions.iter().map(|region| &*region.0).collect(),
        cidrs: cidrs.iter().map(ToString::to_string).collect(),
    }
}
