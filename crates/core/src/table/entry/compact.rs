//! Conversion of entries to the compact layout, and changes of their states. The parent module describes the layouts.

use super::candidate::ingress_flag;
use super::{
    CANDIDATE_OCTETS, CandidateEntry, GROUP_AT, GatewaySpans, HEALTH_AT, INGRESS_DOWN, MAX_UNIFORM_CANDIDATES,
    RuntimeState, SERVICE, ServiceEntry, UNIFORM_SERVICE, UNLISTED, UNREADY, WITH_GATEWAYS, WITH_GROUPS,
    WITH_SHARE_ENTRIES, WITH_STATES, WITH_UNREADY, flag, routing_flag,
};
use crate::load::Shedding;
use crate::model::ClusterId;
use crate::table::map::name_end;

/// Routing flags that the compact layout cannot store.
const BELOW_FIRST_STEP: u8 = routing_flag::HAS_ENDPOINTS | routing_flag::RESERVE;

impl ServiceEntry<'_> {
    /// Writes this entry of the general layout to `compact` in a form for the fast path. Returns false if there is none.
    pub(super) fn write_compact(self, compact: &mut Vec<u8>) -> bool {
        let Some(group) = self.compact_group() else { return false };
        let members = self.candidates().filter(move |c| c.group() == group);
        compact.clear();
        if members.clone().any(|c| c.has_routing_flag(routing_flag::SHARE)) {
            return self.write_share_entries(members, compact);
        }
        let has_failures = has_failures(members.clone());
        self.append_compact(members, compact);
        if self.has_groups() || has_failures {
            let complete_at = compact.len() as u32;
            compact[1] |= WITH_GROUPS;
            compact.extend_from_slice(self.0);
            compact.extend_from_slice(&complete_at.to_le_bytes());
        }
        true
    }

    /// Writes this entry, followed by one for each of `members` that can be drawn. Returns false if load changes their shares.
    fn write_share_entries(self, members: impl Iterator<Item = CandidateEntry> + Clone, octets: &mut Vec<u8>) -> bool {
        octets.extend_from_slice(self.0);
        octets[1] |= WITH_SHARE_ENTRIES;
        let mut shares = Vec::new();
        for member in members.clone().filter(works) {
            shares.push([member.weight().to_le_bytes(), (octets.len() as u16).to_le_bytes()]);
            self.append_compact(std::iter::once(member), octets);
        }
        octets.extend_from_slice(shares.as_flattened().as_flattened());
        octets.push(shares.len() as u8);
        octets.len() <= usize::from(u16::MAX) && members.into_iter().all(|c| c.shedding() == Shedding::default())
    }

    /// Appends an entry of the compact layout that has only `members`, which must be uniform.
    fn append_compact(self, members: impl Iterator<Item = CandidateEntry> + Clone, compact: &mut Vec<u8>) {
        let members = || members.clone();
        let start = compact.len();
        let first = members().find(works).or_else(|| members().next()).expect("the group has a member");
        compact.extend_from_slice(&self.0[..name_end(self.0)]);
        compact[start + 1] = UNIFORM_SERVICE;
        compact[start + 2..start + 4].copy_from_slice(&(members().count() as u16).to_le_bytes());
        compact.extend_from_slice(&first.weight().to_le_bytes());
        members().for_each(|c| compact.extend_from_slice(&c.cluster().0.to_le_bytes()));
        // The members have one port list, which precedes all their addresses.
        let end = if first.is_behind_gateway() {
            compact[start + 1] |= WITH_GATEWAYS;
            let spans = members().map(|c| [GatewaySpans::new(c).0.to_le_bytes(); 2]);
            spans.for_each(|spans| compact.extend_from_slice(spans.as_flattened()));
            self.0.len()
        } else {
            members().for_each(|c| compact.extend_from_slice(&self.0[c.addresses_at() as usize..][..8]));
            members().next().unwrap_or(first).addresses_at() as usize
        };
        let failure = |c: CandidateEntry| match works(&first) {
            true if c.is_out_of_service() => UNREADY,
            true if c.is_down() => INGRESS_DOWN,
            true | false => 0,
        };
        let flags = append_compact_states(compact, members().map(|c| c.state().to_bits() | failure(c)));
        compact[start + 1] |= flags;
        compact.extend_from_slice(&self.0[first.ports_at() as usize..end]);
    }

    /// Returns the group that is active for all clients, if it is [uniform](ServiceEntry::is_uniform) apart from readiness,
    /// or has [uniform gateways](ServiceEntry::has_uniform_gateways).
    fn compact_group(self) -> Option<u16> {
        let needs_full_path = |c: CandidateEntry| {
            c.has(flag::IMPORT) || c.has_routing_flag(routing_flag::OVERRIDDEN | routing_flag::CLIENT_RULES)
        };
        if self.0[1] & !WITH_GROUPS != SERVICE || self.candidates().any(needs_full_path) {
            return None;
        }
        // If this group is uniform, one of its clusters works. It is then at the top of the ladder in every view.
        let may_work = |c: &CandidateEntry| !self.has_groups() || !c.is_out_of_service();
        let group = self.candidates().filter(may_work).map(CandidateEntry::group).min().filter(|g| *g != UNLISTED)?;
        let members = || self.candidates().filter(move |c| c.group() == group);
        let weight = |c: CandidateEntry| if c.has_routing_flag(routing_flag::SHARE) { None } else { Some(c.weight()) };
        let common = |c: CandidateEntry| (c.ports_at(), c.counts().map(|count| count > 0));
        let first = members().find(works).or_else(|| members().next())?;
        let is_uniform = members().all(|c| {
            let is_omitted = works(&first) && c.is_out_of_service();
            let verdicts = if works(&first) && c.is_down() { ingress_flag::VERDICTS } else { 0 };
            let suspects = &c.fields[HEALTH_AT + 1..GROUP_AT];
            let has_simple_addresses = match (c.fields[HEALTH_AT] & !verdicts, suspects, c.counts()) {
                (0, [0, 0], [1, 1, 0, 0]) => true,
                (ingress_flag::GATEWAY, [0, 0], [ipv4, 0, ipv6, 0]) => {
                    ipv4 + ipv6 > 0 && self.0.len() <= usize::from(u16::MAX)
                }
                _ => false,
            };
            let is_like_first = weight(c) == weight(first) && !c.has_routing_flag(BELOW_FIRST_STEP);
            let has_simple_routing = (is_omitted || is_like_first)
                && !c.has_routing_flag(routing_flag::FIXED)
                && (c.drain_share() == 0 || !self.has_groups());
            let has_simple_flags = c.flags() & !(flag::OVERLOADED | flag::READY) == flag::EXPOSED;
            has_simple_addresses && has_simple_routing && has_simple_flags && common(c) == common(first)
        });
        (is_uniform && members().count() <= MAX_UNIFORM_CANDIDATES).then_some(group)
    }

    /// Copies this entry to `octets`, letting `change` update the readiness and load shedding of each cluster.
    pub(in crate::table) fn write_with_states(
        self,
        octets: &mut Vec<u8>,
        change: impl Fn(ClusterId, &mut RuntimeState),
    ) {
        let changed_state = |candidate: CandidateEntry| {
            let mut state = candidate.state();
            // An import is no backend of the cluster.
            if !candidate.has(flag::IMPORT) {
                change(candidate.cluster(), &mut state);
            }
            state
        };
        octets.clear();
        if self.is_compact() && !self.has_groups() {
            octets.extend_from_slice(&self.0[..self.compact_states_at()]);
            octets[1] &= !(WITH_STATES | WITH_UNREADY);
            let flags = append_compact_states(octets, self.candidates().map(|c| changed_state(c).to_bits()));
            octets[1] |= flags;
            octets.extend_from_slice(&self.0[self.uniform_ports().offset..]);
            return;
        }
        let entry = self.complete();
        let first_share = entry.has_share_entries().then(|| entry.share_entry(entry.share_entries()[0]));
        octets.extend_from_slice(&entry.0[..entry.0.len() - first_share.map_or(0, |rest| rest.0.len())]);
        octets[1] &= !WITH_SHARE_ENTRIES;
        let fields = octets[entry.candidates_at()..].chunks_exact_mut(CANDIDATE_OCTETS);
        for (candidate, fields) in entry.candidates().zip(fields) {
            let RuntimeState { ready, shedding: Shedding { fraction, overloaded } } = changed_state(candidate);
            let mut flags = candidate.flags() & !(flag::READY | flag::OVERLOADED);
            flags |= if ready { flag::READY } else { 0 };
            flags |= if overloaded { flag::OVERLOADED } else { 0 };
            fields[4..6].copy_from_slice(&[flags, fraction]);
        }
        // Another group may be active now.
        let mut compact = Vec::new();
        if ServiceEntry(octets).write_compact(&mut compact) {
            *octets = compact;
        }
    }
}

/// Reports whether a candidate without suspect addresses is at the first step of the ladder for all clients.
fn works(candidate: &CandidateEntry) -> bool {
    !candidate.is_out_of_service() && !candidate.is_down()
}

/// Reports whether `members` differ in more than the compact layout stores, so that the complete entry must follow it.
fn has_failures(mut members: impl Iterator<Item = CandidateEntry> + Clone) -> bool {
    let weight = members.clone().next().map(CandidateEntry::weight);
    members.any(|c| c.is_down() || c.has_routing_flag(BELOW_FIRST_STEP) || Some(c.weight()) != weight)
}

/// Appends readiness and load shedding of each cluster to a compact entry, unless all are ready and shed no load. Returns
/// the flags for the entry's `kind`.
fn append_compact_states(octets: &mut Vec<u8>, states: impl Iterator<Item = u16>) -> u8 {
    let at = octets.len();
    let mut any = 0;
    for state in states {
        octets.extend_from_slice(&state.to_le_bytes());
        any |= state;
    }
    if any == 0 {
        octets.truncate(at);
        return 0;
    }
    WITH_STATES | if any & (UNREADY | INGRESS_DOWN) == 0 { 0 } else { WITH_UNREADY }
}
