//! Answers to `TXT _explain.S.N.Z`, which explain the service's answers to clients that the configuration
//! allows to see them.
//!
//! Each visible candidate has one record with a short form of `signpost explain`. Writing the records
//! allocates no memory.

use std::fmt::{self, Write as _};

use crate::dns::names::NameLabels;
use crate::dns::wire::record::{RR_HEADER, rr_header};
use crate::dns::wire::response::MessageSection;
use crate::dns::wire::{MessageWriter, pointer_to, rtype};
use crate::location::DistanceRank;
use crate::routing::{CandidateRole, CandidateRoles, Scratch, ServiceView, VisibleCandidate};
use crate::table::entry::flag;

/// Label `_explain` in wire form. Before a service's name, it asks for TXT records on how answers are chosen.
pub const EXPLAIN_LABEL: &[u8] = b"\x08_explain";
/// TTL of the TXT records for `_explain` queries. Resolvers must not cache them.
const TTL: u32 = 0;

/// Buffer for one character-string of a TXT record (RFC 1035 section 3.3). Text that does not fit is cut off.
struct CharacterString {
    octets: [u8; 255],
    length: usize,
}

impl fmt::Write for CharacterString {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let space = &mut self.octets[self.length..];
        let count = text.len().min(space.len());
        space[..count].copy_from_slice(&text.as_bytes()[..count]);
        self.length += count;
        Ok(())
    }
}

/// Answers an `_explain` query: writes one TXT record per cluster in `scratch`, which says how answers use that cluster.
/// `owner` is the offset of the records' owner name in the message. Returns false if there is no space; the caller then
/// marks the message as [truncated](MessageWriter::set_truncated).
#[must_use]
pub fn write_explanation(
    view: &ServiceView<'_>,
    writer: &mut MessageWriter<'_>,
    owner: usize,
    scratch: &Scratch,
) -> bool {
    let roles = CandidateRoles::new(view, scratch);
    // Omitted candidates are in no band and come last.
    for band in (1..=roles.band_count()).map(Some).chain([None]) {
        let candidates = scratch.candidates.iter().map(|candidate| (candidate, roles.of(candidate))).enumerate();
        for (index, (candidate, role)) in candidates.filter(|(_, (_, role))| role.band.ok() == band) {
            let mut text = CharacterString { octets: [0; 255], length: 0 };
            // `CharacterString` truncates and never fails.
            let _ = describe(view, &mut text, candidate, role, scratch.moved_share(index, |_| {}));
            let length = RR_HEADER + 1 + text.length;
            let Some(record) = writer.reserve_records(MessageSection::Answer, length, 1) else { return false };
            let header = rr_header(pointer_to(owner), rtype::TXT, TTL, (length - RR_HEADER) as u16);
            record[..RR_HEADER].copy_from_slice(&header);
            record[RR_HEADER] = text.length as u8;
            record[RR_HEADER + 1..].copy_from_slice(&text.octets[..text.length]);
        }
    }
    true
}

/// Writes the text for one candidate. `moved_share` is the share of its answers that other clusters take because of its load.
fn describe(
    view: &ServiceView<'_>,
    text: &mut CharacterString,
    candidate: &VisibleCandidate,
    role: CandidateRole,
    moved_share: f64,
) -> fmt::Result {
    match role.band {
        Ok(number) => write!(text, "band={number}")?,
        Err(reason) => write!(text, "band=none omitted={}", <&str>::from(reason))?,
    }
    let name = std::str::from_utf8(view.cluster_name(candidate.cluster)).unwrap_or_default();
    let distance = match view.proximities[candidate.cluster.index()].distance {
        DistanceRank::OWN_CLUSTER => "own-cluster",
        DistanceRank::SAME_AVAILABILITY_ZONE => "same-availability-zone",
        DistanceRank::SAME_REGION => "same-region",
        _ => "region",
    };
    let weight = if candidate.state.drained { 0 } else { candidate.weight };
    write!(text, " cluster={name} distance={distance} weight={weight}")?;
    if moved_share > 0.0 {
        write!(text, " passes={:.0}%", 100.0 * moved_share)?;
    }
    if candidate.drain_share > 0 {
        write!(text, " draining={}%", u32::from(candidate.drain_share) * 100 / 255)?;
    }
    let cluster_state = &view.cluster_states[candidate.cluster.index()];
    let words = [
        (cluster_state.is_mass_unready(), " mass-unready"),
        (candidate.has(flag::IMPORT), " import"),
        (candidate.state.ready, " ready"),
        (!candidate.state.ready, " not-ready"),
        (candidate.state.drained, " drained"),
        (candidate.state.down.ipv4, " down=A"),
        (candidate.state.down.ipv6, " down=AAAA"),
        (candidate.is_suspect(), " suspect"),
        (candidate.unresponsive, " unresponsive"),
        (role.omission(true).is_none(), " answers=A"),
        (role.omission(false).is_none(), " answers=AAAA"),
    ];
    for (_, word) in words.iter().filter(|(applies, _)| *applies) {
        text.write_str(word)?;
    }
    for alias in candidate.aliases.into_iter().flat_map(|end| view.entry.aliases(end)) {
        text.write_str(" alias=")?;
        for label in NameLabels::new(alias) {
            write!(text, "{}.", std::str::from_utf8(label).unwrap_or_default())?;
        }
    }
    for address in view.entry.ip_addresses(candidate.addresses) {
        write!(text, " {address}")?;
    }
    Ok(())
}
