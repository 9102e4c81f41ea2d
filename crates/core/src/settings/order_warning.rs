//! Warnings of `signpost check` about `order` and `clients`. Such a configuration is valid, but probably not intended.

use super::{ClientSelector, Config, PlaceList, TrafficOrder};
use crate::model::Region;

impl Config {
    /// Returns a sentence for each order without a failover and each entry of `clients` that cannot match.
    pub fn order_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for zone in &self.zones {
            let services =
                zone.services.iter().map(|(key, own)| (key.to_string(), own.order.as_ref(), own.clients.as_deref()));
            let of_zone = (format!("zone {}", zone.name), zone.order.as_ref(), Some(&zone.clients[..]));
            for (subject, order, rules) in services.chain([of_zone]) {
                let mut warn = |key: &str, text| warnings.push(format!("{subject}: {key}: {text}"));
                order.and_then(without_failover).into_iter().for_each(|text| warn("order", text));
                for (n, rule) in rules.unwrap_or_default().iter().enumerate() {
                    let texts = without_failover(&rule.order).into_iter().chain(self.unmatched(&rule.clients));
                    texts.for_each(|text| warn(&format!("clients[{n}]"), text));
                }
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

    /// Returns the reasons why parts of `selector` match no client outside of the clusters.
    fn unmatched(&self, selector: &ClientSelector) -> Vec<String> {
        let location = &self.location;
        let mut reasons = Vec::new();
        if selector.has_codes() && location.databases.is_empty() {
            reasons.push("`continents` and `countries` match no client without location.databases".to_owned());
        }
        // Files, nodes and Secrets can name any region.
        let has_files = location.places.iter().any(|place| matches!(place, PlaceList::File(_)));
        let may_have_others = has_files
            || self.cluster_secrets.is_some()
            || self.clusters.iter().any(|cluster| cluster.location_from_nodes);
        let has_clients = |region: &Region| self.client_regions().contains(region);
        let has_cluster = |region: &Region| self.clusters.iter().any(|own| own.region.as_ref() == Some(region));
        for region in selector.regions.iter().filter(|own| !may_have_others && !has_clients(own) && !has_cluster(own)) {
            reasons.push(format!("no cluster and no client location has the region {:?}", region.0));
        }
        let has_only_regions = !selector.has_codes() && selector.cidrs.is_empty();
        if has_only_regions && !has_files && !selector.regions.iter().any(has_clients) {
            reasons.push(
                "only clients inside clusters can match, because `location` assigns no others to these regions"
                    .to_owned(),
            );
        }
        reasons
    }
}

fn without_failover(order: &TrafficOrder) -> Option<String> {
    let mut clusters = order.clusters();
    let only = clusters.next().filter(|_| clusters.next().is_none())?;
    Some(format!("only {only} is listed, so no other cluster takes over if it fails"))
}
