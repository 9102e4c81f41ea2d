//! Warnings of `signpost check` about `order` and `clients`. Such a configuration is valid, but probably not intended.

use super::{ClientRule, ClientSelector, Config, TrafficOrder};

impl Config {
    /// Returns a sentence for each order without a failover and each entry of `clients` that cannot match.
    pub fn order_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for zone in &self.zones {
            warnings.extend(self.warnings_about(&format!("zone {}", zone.name), zone.order.as_ref(), &zone.clients));
            for (key, service) in &zone.services {
                let rules = service.clients.as_deref().unwrap_or_default();
                warnings.extend(self.warnings_about(&key.to_string(), service.order.as_ref(), rules));
            }
        }
        warnings.sort();

        if self.voters().len() == 2 && self.zones.iter().any(|zone| zone.orders().next().is_some()) {
            warnings.push(
                "with `order` and only two voting clusters, the instance in the primary can miss the failure of its own \
                 load balancer: add a witness (docs/voting.md)"
                    .to_owned(),
            );
        }
        warnings
    }

    /// Returns the warnings about `order` and `clients` of the zone or service that `subject` names.
    fn warnings_about(&self, subject: &str, order: Option<&TrafficOrder>, rules: &[ClientRule]) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(text) = order.and_then(without_failover) {
            warnings.push(format!("{subject}: order: {text}"));
        }
        for (index, rule) in rules.iter().enumerate() {
            for text in without_failover(&rule.order).into_iter().chain(self.unmatched(&rule.clients)) {
                warnings.push(format!("{subject}: clients[{index}]: {text}"));
            }
        }
        warnings
    }

    /// Returns the reasons why parts of `selector` match no client outside of the clusters.
    fn unmatched(&self, selector: &ClientSelector) -> Vec<String> {
        let location = &self.location;
        let mut reasons = Vec::new();
        if selector.has_codes() && location.databases.is_empty() {
            reasons.push("`continents` and `countries` match no client without location.databases".to_owned());
        }

        let client_regions = self.client_regions();
        if !self.may_have_other_regions() {
            for region in &selector.regions {
                let has_cluster = self.clusters.iter().any(|cluster| cluster.region.as_ref() == Some(region));
                if !has_cluster && !client_regions.contains(region) {
                    reasons.push(format!("no cluster and no client location has the region {:?}", region.0));
                }
            }
        }

        let has_only_regions = !selector.has_codes() && selector.cidrs.is_empty();
        // A place file can assign clients to any region.
        let may_have_clients =
            location.has_place_files() || selector.regions.iter().any(|region| client_regions.contains(region));
        if has_only_regions && !may_have_clients {
            reasons.push(
                "only clients inside clusters can match, because `location` assigns no others to these regions"
                    .to_owned(),
            );
        }
        reasons
    }
}

/// Returns a warning if `order` lists only one cluster.
fn without_failover(order: &TrafficOrder) -> Option<String> {
    let mut clusters = order.clusters();
    let only = clusters.next()?;
    if clusters.next().is_some() {
        return None;
    }
    Some(format!("only {only} is listed, so no other cluster takes over if it fails"))
}
