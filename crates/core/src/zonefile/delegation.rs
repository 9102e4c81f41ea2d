//! Check of the delegations between the configured zones.

use std::collections::{BTreeSet, HashMap};
use std::iter;

use super::ZoneData;
use crate::names::Name;

/// Error in the delegations between the configured zones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DelegationError {
    #[error(
        "the zone {child} is inside the zone {parent}, whose file doesn't delegate it; add NS records for {child} there"
    )]
    NotDelegated { parent: Name, child: Name },
}

/// Checks that the closest zone around each zone delegates it. The NS records may be at the inner zone's
/// apex, or at a name between the two if a zone between them is served elsewhere.
///
/// `invalid` are zones whose files cannot be read. Their delegations are unknown, but they must be delegated
/// themselves.
pub fn check_delegations(zones: &[ZoneData], invalid: &[Name]) -> Vec<DelegationError> {
    let by_apex: HashMap<&Name, &ZoneData> = zones.iter().map(|zone| (&zone.apex, zone)).collect();
    let check = |child: &Name| {
        let names: Vec<Name> = iter::successors(Some(child.clone()), Name::parent).collect();
        let closest = 1 + names[1..].iter().position(|name| by_apex.contains_key(name) || invalid.contains(name))?;
        let parent = by_apex.get(&names[closest])?;
        let is_delegated = names[..closest].iter().any(|name| parent.is_delegation(name));
        (!is_delegated).then(|| DelegationError::NotDelegated { parent: parent.apex.clone(), child: child.clone() })
    };
    let children: BTreeSet<&Name> = by_apex.keys().copied().chain(invalid).collect();
    children.into_iter().filter_map(check).collect()
}
