//! Check of the delegations between the configured zones.

use std::collections::{BTreeSet, HashMap};
use std::iter;

use super::ZoneData;
use crate::dns::names::Name;

/// Error in the delegations between the configured zones.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DelegationError {
    #[error(
        "the zone {child} is inside the zone {parent}, whose file doesn't delegate it; add NS records for {child} there"
    )]
    NotDelegated { parent: Name, child: Name },
}

/// Checks that each configured zone is delegated by the closest configured zone above it. The NS records may be at the
/// child's apex, or at a name between the two if an intermediate zone is served elsewhere.
///
/// `invalid` lists zones whose files cannot be read. They are checked as children, but not as parents.
pub fn check_delegations(zones: &[ZoneData], invalid: &[Name]) -> Vec<DelegationError> {
    let by_apex: HashMap<&Name, &ZoneData> = zones.iter().map(|zone| (&zone.apex, zone)).collect();
    let children: BTreeSet<&Name> = by_apex.keys().copied().chain(invalid).collect();
    children.into_iter().filter_map(|child| check_delegation(child, &by_apex, invalid)).collect()
}

/// Returns the error in the delegation of `child`, if its closest configured parent is valid and does not delegate it.
fn check_delegation(child: &Name, by_apex: &HashMap<&Name, &ZoneData>, invalid: &[Name]) -> Option<DelegationError> {
    let names: Vec<Name> = iter::successors(Some(child.clone()), Name::parent).collect();
    let closest = 1 + names[1..].iter().position(|name| by_apex.contains_key(name) || invalid.contains(name))?;
    let parent = by_apex.get(&names[closest])?;
    let is_delegated = names[..closest].iter().any(|name| parent.is_delegation(name));
    (!is_delegated).then(|| DelegationError::NotDelegated { parent: parent.apex.clone(), child: child.clone() })
}
