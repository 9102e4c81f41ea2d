//! Collection of parsed records into RRsets, and checks of the whole zone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use super::types::type_name;
use super::{InFile, MAX_SET_OCTETS, MAX_WARNINGS, RrSet, Soa, WarningKind, ZoneData, ZoneFileFault, ZoneWarning};
use crate::dns::names::Name;
use crate::dns::wire::rtype;

/// Records and warnings of a zone while its files are parsed.
pub(super) struct ZoneBuilder<'a> {
    pub apex: &'a Name,
    sets: ParsedSets,
    pub warnings: WarningList,
}

impl<'a> ZoneBuilder<'a> {
    pub fn new(apex: &'a Name) -> Self {
        ZoneBuilder { apex, sets: ParsedSets::new(), warnings: WarningList::default() }
    }

    /// Adds a record to its RRset. `data` is in wire format.
    pub fn add(
        &mut self,
        owner: Name,
        rtype: u16,
        ttl: u32,
        data: Vec<u8>,
        at: EntryPosition,
    ) -> Result<(), ZoneFileFault> {
        if rtype == rtype::SOA && owner != *self.apex {
            return Err(ZoneFileFault::SoaBelowApex { owner, zone: self.apex.clone() });
        }
        if rtype == rtype::DNSKEY && owner != *self.apex {
            return Err(ZoneFileFault::KeyBelowApex { owner, zone: self.apex.clone() });
        }
        let wildcard = owner.labels().next() == Some(b"*");
        if wildcard && matches!(rtype, rtype::NS | rtype::DNAME | rtype::DS) {
            return Err(ZoneFileFault::Wildcard { owner, rtype: type_name(rtype) });
        }

        let set = self.sets.entry(owner.clone()).or_default().entry(rtype).or_insert_with(|| ParsedSet {
            at,
            ttl,
            rdatas: BTreeSet::new(),
            octets: 0,
            mixed_ttl: false,
        });
        if set.ttl != ttl {
            set.ttl = set.ttl.min(ttl);
            set.mixed_ttl = true;
        }
        let octets = 12 + data.len();
        let is_new = set.rdatas.insert(data);
        if !is_new {
            self.warnings.push(at, WarningKind::Duplicate { owner, rtype: type_name(rtype) });
            return Ok(());
        }
        set.octets += octets;
        if set.octets > MAX_SET_OCTETS {
            return Err(ZoneFileFault::LongSet { owner, rtype: type_name(rtype) });
        }
        let single = matches!(rtype, rtype::SOA | rtype::CNAME | rtype::DNAME);
        if single && set.rdatas.len() > 1 {
            return Err(ZoneFileFault::Single { owner, rtype: type_name(rtype) });
        }
        Ok(())
    }

    /// Checks the RRsets and converts them to a zone. `files` are those that positions refer to.
    pub fn finish(self, files: &[PathBuf]) -> Result<ZoneData, LocatedFault> {
        let ZoneBuilder { apex, sets, mut warnings } = self;
        let soa = find_set(&sets, apex, rtype::SOA)
            .ok_or_else(|| (EntryPosition::WHOLE_ZONE, ZoneFileFault::NoSoa { zone: apex.clone() }))?;
        let soa_data = soa.rdatas.first().expect("every parsed RRset has a record").clone();
        let soa = Soa {
            ttl: soa.ttl,
            minimum: soa_number(&soa_data, SOA_MINIMUM),
            serial: soa_number(&soa_data, SOA_SERIAL),
            rdata: soa_data,
        };
        check_cnames(&sets)?;
        if find_set(&sets, apex, rtype::NS).is_none() {
            return Err((EntryPosition::WHOLE_ZONE, ZoneFileFault::NoNs { zone: apex.clone() }));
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
}

/// Place in the zone file or in an included file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryPosition {
    /// Index of the file, in the order in which the files were opened. The zone file has the index 0.
    pub file: usize,
    /// Line, counted from 1; `None` for the whole file.
    pub line: Option<u32>,
}

impl EntryPosition {
    const WHOLE_ZONE: EntryPosition = EntryPosition { file: 0, line: None };

    /// Returns an error or warning at this place. `files` are the paths of all files in the order of their indexes.
    pub fn locate<T>(self, reason: T, files: &[PathBuf]) -> InFile<T> {
        InFile { file: files[self.file].clone(), line: self.line, reason }
    }
}

/// Fault with the place in a file that causes it.
pub(super) type LocatedFault = (EntryPosition, ZoneFileFault);

/// RRset while the file is parsed.
struct ParsedSet {
    /// Place of the first record.
    at: EntryPosition,
    ttl: u32,
    rdatas: BTreeSet<Vec<u8>>,
    /// Size of the records in a message.
    octets: usize,
    /// True if the records have different TTLs.
    mixed_ttl: bool,
}

type ParsedSets = BTreeMap<Name, BTreeMap<u16, ParsedSet>>;

fn find_set<'a>(sets: &'a ParsedSets, owner: &Name, rtype: u16) -> Option<&'a ParsedSet> {
    sets.get(owner)?.get(&rtype)
}

/// Warnings that the parser has found so far, limited to [`MAX_WARNINGS`].
#[derive(Default)]
pub(super) struct WarningList {
    list: Vec<(EntryPosition, WarningKind)>,
    more: usize,
}

impl WarningList {
    pub fn push(&mut self, at: EntryPosition, kind: WarningKind) {
        if self.list.len() < MAX_WARNINGS {
            self.list.push((at, kind));
        } else {
            self.more += 1;
        }
    }

    fn into_list(mut self, files: &[PathBuf]) -> Vec<ZoneWarning> {
        self.list.sort_by_key(|(at, _)| *at);
        if self.more > 0 {
            self.list.push((EntryPosition::WHOLE_ZONE, WarningKind::More { count: self.more }));
        }
        self.list.into_iter().map(|(at, kind)| at.locate(kind, files)).collect()
    }
}

/// Distance in octets of the SERIAL field from the end of a SOA's RDATA. It counts from the end because the two names at
/// the start vary in length (RFC 1035 section 3.3.13).
const SOA_SERIAL: usize = 20;
pub(super) const SOA_MINIMUM: usize = 4;

/// Returns the number that starts `from_end` octets before the end of a SOA's data.
pub(super) fn soa_number(data: &[u8], from_end: usize) -> u32 {
    let at = data.len() - from_end;
    let octets = data[at..at + 4].try_into().expect("SOA data ends in five numbers of four octets");
    u32::from_be_bytes(octets)
}

/// Checks that owners of a CNAME record have no other records (RFC 1034 section 3.6.2).
fn check_cnames(sets: &ParsedSets) -> Result<(), LocatedFault> {
    for (owner, types) in sets {
        let Some(cname) = types.get(&rtype::CNAME) else { continue };
        if let Some((&other, set)) = types.iter().find(|(rtype, _)| **rtype != rtype::CNAME) {
            let at = cname.at.max(set.at);
            return Err((at, ZoneFileFault::CnameAndOther { owner: owner.clone(), other: type_name(other) }));
        }
    }
    Ok(())
}

/// Warns of records that a delegation or DNAME hides. Glue records are allowed.
fn warn_of_occluded_data(apex: &Name, sets: &ParsedSets, warnings: &mut WarningList) {
    for (owner, types) in sets {
        let delegated = owner != apex && types.contains_key(&rtype::NS);
        if !delegated && let Some(ds) = types.get(&rtype::DS) {
            warnings.push(ds.at, WarningKind::DsWithoutNs { owner: owner.clone() });
        }
        let above = find_cut_above(apex, sets, owner);
        for (&rtype, set) in types {
            let cut = match &above {
                Some((cut, dname)) => (*dname || !matches!(rtype, rtype::A | rtype::AAAA)).then_some(cut),
                None => {
                    (delegated && !matches!(rtype, rtype::NS | rtype::DS | rtype::A | rtype::AAAA)).then_some(owner)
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
        if above != *apex && types.contains_key(&rtype::NS) {
            found = Some((above.clone(), false));
        } else if types.contains_key(&rtype::DNAME) {
            found = Some((above.clone(), true));
        }
    }
    found
}

/// Warns of name servers inside the zone that have no address.
fn warn_of_unreachable_name_servers(apex: &Name, sets: &ParsedSets, warnings: &mut WarningList) {
    for (owner, types) in sets {
        let Some(ns) = types.get(&rtype::NS) else { continue };
        for target in &ns.rdatas {
            let target = Name::from_wire(target).expect("NS data is a name");
            if !target.is_at_or_below(apex) {
                continue;
            }
            if find_set(sets, &target, rtype::CNAME).is_some() {
                warnings.push(ns.at, WarningKind::NsIsAlias { owner: owner.clone(), target });
                continue;
            }
            // The address of a server inside another child zone may be in that zone.
            let cut = match find_cut_above(apex, sets, &target) {
                Some((cut, _)) => Some(cut),
                None => (target != *apex && find_set(sets, &target, rtype::NS).is_some()).then(|| target.clone()),
            };
            let foreign = cut.is_some_and(|cut| cut != *owner);
            let has_address = [rtype::A, rtype::AAAA].into_iter().any(|rtype| find_set(sets, &target, rtype).is_some());
            if !has_address && !foreign {
                warnings.push(ns.at, WarningKind::NoAddress { owner: owner.clone(), target });
            }
        }
    }
}
