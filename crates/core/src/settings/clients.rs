//! Key `clients`: other orders for some clients, such as a fence that keeps European clients in Europe.

use ipnet::IpNet;

use super::location::{continent_code, country_code};
use super::values::{cidr, topology};
use super::{ClusterNames, Key, MAX_CIDRS, TrafficOrder};
use crate::location::{GeoCode, GeoLocation};
use crate::model::Region;

/// Entry of `clients`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientRule {
    pub clients: ClientSelector,
    pub order: TrafficOrder,
}

/// Set of clients. A client is in it if any of the lists matches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ClientSelector {
    pub continents: Vec<GeoCode>,
    pub countries: Vec<GeoCode>,
    pub regions: Vec<Region>,
    pub cidrs: Vec<IpNet>,
}

impl ClientRule {
    /// Reads the entries of `clients`. Returns `None` if the key is not set.
    pub(super) fn read_all(at: &Key<'_>, clusters: &ClusterNames<'_>) -> Option<Vec<ClientRule>> {
        let entries = at.list(ClientSelector::MAX_DISTINCT, "entries");
        let rules = entries.iter().filter_map(|entry| ClientRule::read(entry, clusters)).collect();
        at.is_set().then_some(rules)
    }

    fn read(at: &Key<'_>, clusters: &ClusterNames<'_>) -> Option<ClientRule> {
        let clients = ClientSelector::read(at);
        let order = TrafficOrder::read(&at.required("order"), clusters)?;
        Some(ClientRule { clients, order })
    }
}

impl ClientSelector {
    /// Maximum number of different selectors in a configuration. Each has one bit in
    /// [`Selectors`](crate::location::Selectors).
    pub const MAX_DISTINCT: usize = 32;

    fn read(at: &Key<'_>) -> ClientSelector {
        let selector = ClientSelector {
            continents: at.key("continents").values(7, "continents", continent_code),
            countries: at.key("countries").values(256, "countries", country_code),
            regions: at.key("regions").values(256, "regions", |text| topology(text).map(Region)),
            cidrs: at.key("cidrs").values(MAX_CIDRS, "CIDRs", cidr),
        };
        let lists = ["continents", "countries", "regions", "cidrs"].map(|name| at.key(name));
        at.report_if(
            lists.iter().all(|list| !list.is_set() || list.is_empty_list()),
            "the entry matches no client: set `continents`, `countries`, `regions` or `cidrs`",
        );
        selector
    }

    /// Reports whether the selector has the region, the country or the continent of `location`.
    pub fn contains(&self, location: &GeoLocation) -> bool {
        location.region.as_ref().is_some_and(|region| self.regions.contains(region))
            || location.country.is_some_and(|code| self.countries.contains(&code))
            || location.continent.is_some_and(|code| self.continents.contains(&code))
    }

    /// Reports whether the selector needs the countries or continents of a database.
    pub fn has_codes(&self) -> bool {
        !self.continents.is_empty() || !self.countries.is_empty()
    }
}
