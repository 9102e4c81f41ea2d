//! Names and addresses omitted from answers, by service, with a count of each kind.

use std::collections::BTreeMap;

use signpost_core::model::ServiceKey;
use signpost_core::table::{Omission, OmissionKind};

/// Current omissions of all services.
#[derive(Default)]
pub struct Omissions {
    by_service: BTreeMap<ServiceKey, Vec<Omission>>,
    /// Number of omissions by kind, in the order of [`OmissionKind::ALL`]. Counting on demand would be slow,
    /// because each of 100,000 services may have some.
    counts: [u64; OmissionKind::ALL.len()],
}

impl Omissions {
    /// Replaces the omissions of a service, which are sorted. Returns those that the service did not have before.
    pub fn set(&mut self, key: &ServiceKey, omissions: Vec<Omission>) -> Vec<Omission> {
        if self.by_service.get(key).map_or(omissions.is_empty(), |before| *before == omissions) {
            return Vec::new();
        }
        let before = match omissions.is_empty() {
            true => self.by_service.remove(key).unwrap_or_default(),
            false => self.by_service.insert(key.clone(), omissions.clone()).unwrap_or_default(),
        };
        before.iter().for_each(|omission| *self.count(omission) -= 1);
        omissions.iter().for_each(|omission| *self.count(omission) += 1);
        // A headless Service can have an omission for each of its 20,000 pods.
        omissions.into_iter().filter(|omission| before.binary_search(omission).is_err()).collect()
    }

    /// Returns the number of omissions by the label of their kind.
    pub fn counts(&self) -> Vec<(&'static str, u64)> {
        OmissionKind::ALL.iter().map(|kind| kind.label()).zip(self.counts).collect()
    }

    pub fn get(&self, key: &ServiceKey) -> Option<&Vec<Omission>> {
        self.by_service.get(key)
    }

    /// Returns the services with an omission of this kind, sorted by key.
    pub fn services_with(&self, kind: OmissionKind) -> Vec<ServiceKey> {
        let count = self.counts[index(kind)] as usize;
        let has_kind = |omissions: &Vec<Omission>| omissions.iter().any(|omission| omission.kind() == kind);
        let services = self.by_service.iter().filter(|(_, omissions)| has_kind(omissions));
        // The count ends the search early; usually it is 0 and nothing is searched.
        services.map(|(key, _)| key.clone()).take(count).collect()
    }

    fn count(&mut self, omission: &Omission) -> &mut u64 {
        &mut self.counts[index(omission.kind())]
    }
}

fn index(kind: OmissionKind) -> usize {
    OmissionKind::ALL.iter().position(|other| *other == kind).expect("ALL has every kind")
}
