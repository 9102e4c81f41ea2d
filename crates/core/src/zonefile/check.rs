//! Checks of a whole zone, and of delegations between zones.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use super::parser::{LocatedFault, ParsedSets, Position, WarningList};
use super::types::{self, type_name};
use super::{RrSet, Soa, WarningKind, ZoneData, ZoneFileFault};
use crate::names::Name;

/// Offsets of the SOA's numbers from the end of its data. The two names in front of them vary in length (RFC
/// 1035 section 3.3.13).
pub(super) const SOA_SERIAL: usize = 20;
pub(super) const SOA_MINIMUM: usize = 4;

/// Returns the number that starts `from_end` octets before the end of a SOA's data.
pub(super) fn soa_number(data: &[u8], from_end: usize) -> u32 {
    let at = data.len() - from_end;
    let octets = data[at..at + 4].try_into().expect("SOA data ends in five numbers of four octets");
    u32::from_be_bytes(octets)
}

/// Checks the parsed RRsets and converts them to a zone. `files` are those that positions refer to.
pub(super) fn check_zone(
    apex: &Name,
    sets: ParsedSets,
    mut warnings: WarningList,
    files: &[PathBuf],
) -> Result<ZoneData, LocatedFault> {
    let at_apex = |rtype| sets.get(apex).and_then(|types| types.get(&rtype));
    let soa = at_apex(types::SOA).ok_or_else(|| (Position::WHOLE_ZONE, ZoneFileFault::NoSoa { zone: apex.clone() }))?;
    let soa_data = soa.rdatas.first().expect("every parsed RRset has a record").clone();
    let soa = Soa {
        ttl: soa.ttl,
        minimum: soa_number(&soa_data, SOA_MINIMUM),
        serial: soa_number(&soa_data, SOA_SERIAL),
        rdata: soa_data,
    };
    check_cnames(&sets)?;
    if at_apex(types::NS).is_none() {
        return Err((Position::WHOLE_ZONE, ZoneFileFault::NoNs { zone: apex.clone() }));
    }
    for (owner, types) in &sets {
        for (&rtype, set) in types.iter().filter(|(_, set)| set.mixed_ttl) {
            let kind = WarningKind::MixedTtl { owner: owner.clone(), rtype: type_name(rtype), ttl: set.ttl };
            warnings.push(set.at, kind);
        }
    }
    warn_of_occluded_data(apex, &sets, &mut warnings);
    warn_of_unreachable_name_servers(apex, &sets, &mut warnings);
    let sets = sets.into_iter().map(|(owner, types)| {
        let sets = types.into_iter().map(|(rtype, set)| RrSet {
            rtype,
            ttl: set.ttl,
            rdatas: set.rdatas.into_iter().collect(),
        });
        (owner, sets.collect())
    });
    Ok(ZoneData { apex: apex.clone(), soa, sets: sets.collect(), warnings: warnings.into_list(files) })
}

/// Checks that owners of a CNAME record have no other records (RFC 1034 section 3.6.2).
fn check_cnames(sets: &ParsedSets) -> Result<(), LocatedFault> {
    for (owner, types) in sets {
        let Some(cname) = types.get(&types::CNAME) else { continue };
        if let Some((&other, set)) = types.iter().find(|(rtype, _)| **rtype != types::CNAME) {
            let at = cname.at.max(set.at);
            return Err((at, ZoneFileFault::CnameAndOther { owner: owner.clone(), other: type_name(other) }));
        }
    }
    Ok(())
}

/// Warns of records that a delegation or DNAME hides. Glue records are allowed.
fn warn_of_occluded_data(apex: &Name, sets: &ParsedSets, warnings: &mut WarningList) {
    for (owner, types) in sets {
        let delegated = owner != apex && types.contains_key(&types::NS);
        if !delegated && let Some(ds) = types.get(&types::DS) {
            warnings.push(ds.at, WarningKind::DsWithoutNs { owner: owner.clone() });
        }
        let above = find_cut_above(apex, sets, owner);
        for (&rtype, set) in types {
            let cut = match &above {
                Some((cut, dname)) => (*dname || !matches!(rtype, types::A | types::AAAA)).then_some(cut),
                None => {
                    (delegated && !matches!(rtype, types::NS | types::DS | types::A | types::AAAA)).then_some(owner)
                }
            };
            if let Some(cut) = cut {
                let kind = WarningKind::Occluded { owner: owner.clone(), rtype: type_name(rtype), cut: cut.clone() };
                warnings.push(set.at, kind);
            }
        }
    }
}

/// Returns the highest delegation or DNAME above `owner`, and whether it is a DNAME.
fn find_cut_above(apex: &Name, sets: &ParsedSets, owner: &Name) -> Option<(Name, bool)> {
    let mut found = None;
    let mut above = owner.clone();
    while above != *apex {
        above = above.parent().expect("every owner is below the apex");
        let Some(types) = sets.get(&above) else { continue };
        if above != *apex && types.contains_key(&types::NS) {
            found = Some((above.clone(), false));
        } else if types.contains_key(&types::DNAME) {
            found = Some((above.clone(), true));
        }
    }
    found
}

/// Warns of name servers inside the zone that have no address.
fn warn_of_unreachable_name_servers(apex: &Name, sets: &ParsedSets, warnings: &mut WarningList) {
    for (owner, types) in sets {
        let Some(ns) = types.get(&types::NS) else { continue };
        for target in &ns.rdatas {
            let target = Name::from_wire(target).expect("NS data is a name");
            if !target.is_at_or_below(apex) {
                continue;
            }
            let there = sets.get(&target);
            let has = |rtype| there.is_some_and(|types| types.contains_key(&rtype));
            if has(types::CNAME) {
                warnings.push(ns.at, WarningKind::NsIsAlias { owner: owner.clone(), target });
                continue;
            }
            // The address of a server inside another child zone may be in that zone.
            let cut = match find_cut_above(apex, sets, &target) {
                Some((cut, _)) => Some(cut),
                None => (target != *apex && has(types::NS)).then(|| target.clone()),
            };
            let foreign = cut.is_some_and(|cut| cut != *owner);
            if !has(types::A) && !has(types::AAAA) && !foreign {
                warnings.push(ns.at, WarningKind::NoAddress { owner: owner.clone(), target });
            }
        }
    }
}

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
    let mut problems = BTreeMap::new();
    for child in zones.iter().map(|zone| &zone.apex).chain(invalid) {
        let mut at = child.clone();
        let mut delegated = false;
        let mut between = vec![at.clone()];
        while let Some(above) = at.parent() {
            if invalid.contains(&above) {
                break;
            }
            if let Some(parent) = by_apex.get(&above) {
                delegated |= between.iter().any(|name| parent.is_delegation(name));
                if !delegated {
                    let problem = DelegationError::NotDelegated { parent: above, child: child.clone() };
                    problems.insert(child.clone(), problem);
                }
                break;
            }
            between.push(above.clone());
            at = above;
        }
    }
    problems.into_values().collect()
}
