//! Conversion of entries to the compact layout, and changes of their readiness. The parent module describes the layouts.

use super::candidate::ingress_flag;
use super::{
    CANDIDATE_COUNT_AT, CANDIDATE_OCTETS, CandidateEntry, FACTS_AT, GROUP_AT, GatewaySpans, HEALTH_AT, INGRESS_DOWN,
    KIND_AT, MAX_UNIFORM_CANDIDATES, SERVICE, SUSPECTS_AT, ServiceEntry, TAKES_AT, UNIFORM_SERVICE, UNLISTED, UNREADY,
    WITH_GATEWAYS, WITH_GROUPS, WITH_SHARE_ENTRIES, WITH_STATES, flag, routing_flag,
};
use crate::ladder::{Family, Rank};
use crate::model::ClusterId;
use crate::table::map::name_end;

/// Clients that get a candidate while another cluster of its group is working.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Audience {
    All,
    /// Those inside its cluster, because only its load balancer fails.
    OwnCluster,
    Nobody,
    /// Some others, which the compact layout cannot express. Suspect addresses are listed last, for example.
    Mixed,
}

impl Audience {
    #[inline]
    fn of(candidate: CandidateEntry) -> Audience {
        if candidate.has_no_fault() {
            return Audience::All;
        }
        let outside = candidate.facts().standing();
        let inside = if candidate.is_behind_gateway() { outside } else { candidate.facts_inside().standing() };
        if outside.is_listed(Family::Better, Rank::WORKING) {
            Audience::Mixed
        } else if inside.is_listed(Family::Better, Rank::WORKING) {
            Audience::OwnCluster
        } else {
            Audience::Nobody
        }
    }
}

impl ServiceEntry<'_> {
    /// Writes this entry of the general layout to `compact` in a form for the fast path. Returns false if there is none.
    pub(super) fn write_compact(self, compact: &mut Vec<u8>) -> bool {
        let Some(group) = self.compact_group() else { return false };
        let members = self.members_of(group);
        compact.clear();
        if members.clone().any(|member| member.has_routing_flag(routing_flag::SHARE)) {
            return self.write_share_entries(members, compact);
        }
        let has_failures = has_failures(members.clone());
        self.append_compact(members, compact);
        if self.has_groups() || has_failures {
            let complete_at = compact.len() as u32;
            compact[KIND_AT] |= WITH_GROUPS;
            compact.extend_from_slice(self.0);
            compact.extend_from_slice(&complete_at.to_le_bytes());
        }
        true
    }

    fn members_of(self, group: u16) -> impl Iterator<Item = CandidateEntry> + Clone {
        self.candidates().filter(move |candidate| candidate.group() == group)
    }

    /// Writes this entry, followed by one for each of `members` that can be drawn. Returns false if they do not fit.
    fn write_share_entries(self, members: impl Iterator<Item = CandidateEntry> + Clone, octets: &mut Vec<u8>) -> bool {
        octets.extend_from_slice(self.0);
        octets[KIND_AT] |= WITH_SHARE_ENTRIES;
        let mut shares = Vec::new();
        for member in members.filter(works) {
            shares.push([member.weight().to_le_bytes(), (octets.len() as u16).to_le_bytes()]);
            self.append_compact(std::iter::once(member), octets);
        }
        octets.extend_from_slice(shares.as_flattened().as_flattened());
        octets.push(shares.len() as u8);
        octets.len() <= usize::from(u16::MAX)
    }

    /// Appends an entry of the compact layout that has only `members`, which must be uniform.
    fn append_compact(self, members: impl Iterator<Item = CandidateEntry> + Clone, compact: &mut Vec<u8>) {
        let start = compact.len();
        let model = model_member(members.clone()).expect("the group has a member");
        compact.extend_from_slice(&self.0[..name_end(self.0)]);
        compact[start + KIND_AT] = UNIFORM_SERVICE;
        compact[start + CANDIDATE_COUNT_AT..start + CANDIDATE_COUNT_AT + 2]
            .copy_from_slice(&(members.clone().count() as u16).to_le_bytes());
        compact.extend_from_slice(&model.weight().to_le_bytes());
        for member in members.clone() {
            compact.extend_from_slice(&member.cluster().0.to_le_bytes());
        }

        // The members have one port list, which precedes all their addresses. Those of gateways are copied with it.
        let copied_end = if model.is_behind_gateway() {
            compact[start + KIND_AT] |= WITH_GATEWAYS;
            for member in members.clone() {
                // The spans take the places of both the ingress address and the clusterIP.
                let spans = GatewaySpans::new(member).0.to_le_bytes();
                compact.extend_from_slice([spans; 2].as_flattened());
            }
            self.0.len()
        } else {
            for member in members.clone() {
                compact.extend_from_slice(&self.0[member.addresses_at() as usize..][..8]);
            }
            members.clone().next().unwrap_or(model).addresses_at() as usize
        };

        let flags = append_compact_states(compact, members.map(|member| compact_state(member, model)));
        compact[start + KIND_AT] |= flags;
        compact.extend_from_slice(&self.0[model.ports_at() as usize..copied_end]);
    }

    /// Returns the group that is active for all clients, if it is [uniform](ServiceEntry::is_uniform) apart from readiness,
    /// or has [uniform gateways](ServiceEntry::has_uniform_gateways).
    fn compact_group(self) -> Option<u16> {
        if self.0[KIND_AT] & !WITH_GROUPS != SERVICE || self.candidates().any(needs_full_path) {
            return None;
        }

        // If this group is uniform, one of its clusters works. It is then at the top of the ladder in every view.
        let may_work =
            self.candidates().filter(|candidate| !self.has_groups() || Audience::of(*candidate) != Audience::Nobody);
        let group = may_work.map(CandidateEntry::group).min()?;
        if group == UNLISTED {
            return None;
        }

        let members = self.members_of(group);
        let model = model_member(members.clone())?;
        let is_uniform = members.clone().all(|member| self.fits_compact_layout(member, model));
        (is_uniform && members.count() <= MAX_UNIFORM_CANDIDATES).then_some(group)
    }

    /// Reports whether the compact layout can store `member` together with the [`model_member`] of its group.
    fn fits_compact_layout(self, member: CandidateEntry, model: CandidateEntry) -> bool {
        let fits_state = if works(&model) {
            match Audience::of(member) {
                Audience::All | Audience::OwnCluster => plain_weight(member) == plain_weight(model),
                Audience::Nobody => true,
                Audience::Mixed => false,
            }
        } else {
            // The answer fails open, so only the full path could tell different faults apart.
            !member.stored_facts().has_more_than_readiness() && plain_weight(member) == plain_weight(model)
        };

        let ingress_flags = member.fields[HEALTH_AT];
        let suspects = &member.fields[SUSPECTS_AT..GROUP_AT];
        let has_simple_addresses = match (ingress_flags, suspects, member.counts()) {
            (0, [0, 0], [1, 1, 0, 0]) => true,
            (ingress_flag::GATEWAY, [0, 0], [ipv4, 0, ipv6, 0]) => {
                ipv4 + ipv6 > 0 && self.0.len() <= usize::from(u16::MAX)
            }
            _ => false,
        };
        let has_simple_routing =
            fits_state && !member.has_routing_flag(routing_flag::FIXED) && member.drain_share() == 0;
        let has_simple_flags = member.flags() == flag::EXPOSED;
        let has_same_ports = member.ports_at() == model.ports_at();
        let has_same_families = member.counts().map(|count| count > 0) == model.counts().map(|count| count > 0);
        has_simple_addresses && has_simple_routing && has_simple_flags && has_same_ports && has_same_families
    }

    /// Copies this entry to `octets`, with another readiness for `cluster`.
    pub(in crate::table) fn write_with_readiness(self, octets: &mut Vec<u8>, cluster: ClusterId, ready: bool) {
        octets.clear();
        if self.is_compact() && !self.has_groups() {
            octets.extend_from_slice(&self.0[..self.compact_states_at()]);
            octets[KIND_AT] &= !WITH_STATES;
            let states = self.candidates().map(|candidate| readiness_state(new_readiness(candidate, cluster, ready)));
            let flags = append_compact_states(octets, states);
            octets[KIND_AT] |= flags;
            octets.extend_from_slice(&self.0[self.uniform_ports().offset..]);
            return;
        }

        // Copy only the general layout, because the parts for the fast path are derived from it.
        let entry = self.complete();
        let mut general_length = entry.0.len();
        if entry.has_share_entries() {
            general_length -= entry.share_entry(entry.share_entries()[0]).0.len();
        }
        octets.extend_from_slice(&entry.0[..general_length]);
        octets[KIND_AT] &= !WITH_SHARE_ENTRIES;
        let fields = octets[entry.candidates_at()..].chunks_exact_mut(CANDIDATE_OCTETS);
        for (candidate, fields) in entry.candidates().zip(fields) {
            let facts = candidate.stored_facts().with_readiness(new_readiness(candidate, cluster, ready));
            fields[FACTS_AT..TAKES_AT].copy_from_slice(&facts.0.to_le_bytes());
        }

        // Another group may be active now.
        let mut compact = Vec::new();
        if ServiceEntry(octets).write_compact(&mut compact) {
            *octets = compact;
        }
    }
}

/// Returns the readiness of a candidate after that of `cluster` has changed to `ready`.
fn new_readiness(candidate: CandidateEntry, cluster: ClusterId, ready: bool) -> bool {
    // A ServiceImport does not stand for the cluster's own Service, so the readiness of that Service does not apply.
    if candidate.cluster() == cluster && !candidate.has(flag::IMPORT) { ready } else { candidate.is_ready() }
}

/// Returns the state in the compact layout that has only a cluster's readiness.
fn readiness_state(ready: bool) -> u8 {
    if ready { 0 } else { UNREADY }
}

/// Reports whether the candidate keeps its whole entry from the fast path.
fn needs_full_path(candidate: CandidateEntry) -> bool {
    candidate.has(flag::IMPORT)
        || candidate.has_routing_flag(routing_flag::OVERRIDDEN | routing_flag::CLIENT_RULES)
        || candidate.load_shares().has_effect()
}

/// Returns the member whose weight and ports the compact layout stores for all: the first that works, or else the first.
fn model_member(mut members: impl Iterator<Item = CandidateEntry> + Clone) -> Option<CandidateEntry> {
    members.clone().find(works).or_else(|| members.next())
}

/// Returns the weight of a candidate, or `None` if that is a share. Shares may differ, because each gets its own entry.
fn plain_weight(candidate: CandidateEntry) -> Option<u16> {
    if candidate.has_routing_flag(routing_flag::SHARE) { None } else { Some(candidate.weight()) }
}

/// Returns the state that the compact layout stores for `member`. A failure is only marked if the [`model_member`] works.
fn compact_state(member: CandidateEntry, model: CandidateEntry) -> u8 {
    let state = readiness_state(member.is_ready());
    if !works(&model) {
        return state;
    }
    match Audience::of(member) {
        Audience::All => state,
        Audience::OwnCluster => state | INGRESS_DOWN,
        Audience::Nobody | Audience::Mixed => state | UNREADY,
    }
}

fn works(candidate: &CandidateEntry) -> bool {
    candidate.has_no_fault()
}

/// Reports whether `members` differ in more than the compact layout stores, so that the complete entry must follow it.
fn has_failures(mut members: impl Iterator<Item = CandidateEntry> + Clone) -> bool {
    let weight = members.clone().next().map(CandidateEntry::weight);
    members.any(|member| member.stored_facts().has_more_than_readiness() || Some(member.weight()) != weight)
}

/// Appends the state of each cluster to a compact entry, unless all are 0. Returns the flag for the entry's `kind`.
fn append_compact_states(octets: &mut Vec<u8>, states: impl Iterator<Item = u8>) -> u8 {
    let at = octets.len();
    octets.extend(states);
    if octets[at..].iter().all(|state| *state == 0) {
        octets.truncate(at);
        return 0;
    }
    WITH_STATES
}
