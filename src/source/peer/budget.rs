//! Limits on the memory that one peer can use in a reader: `limits.memoryPerPeer`.
//!
//! | memory | limit | applied by |
//! |---|---|---|
//! | stored objects, and what is derived from them | the budget | [`MemoryLedger`], in the driver |
//! | open lists | the budget | [`OpenLists`], in the source |
//! | decoding of one line | [`MAX_DECODING_SIZE`] | the format |
//! | updates on their way to the driver | one of the [`pieces`] of a block | the source |
//!
//! Stored objects and open lists do not share one budget. A cluster that needs more than half of it could otherwise never
//! be listed again. The health monitor derives its own limit for probes from the same setting.

mod attachments;
mod ledger;
mod size;

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_core::index::ObjectKind;
use signpost_core::model::{Category, Reason};
use signpost_core::settings::{ClusterConfig, Limits};
use tracing::warn;

pub use self::ledger::MemoryLedger;
pub use self::size::{MAX_DECODING_SIZE, decoding_size, object_size};
use crate::source::Feed;
use crate::source::convert::Converted;
use crate::source::status::SourceStatus;

/// Age of a stream at which new lists are requested while objects are ignored. There may be room for them by then.
const RELIST_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of lines in a piece. A line of 40 octets can repeat a whole ballot.
const MAX_PIECE_LINES: usize = 32;
/// Size in octets from which a piece takes no further line.
const PIECE_SIZE: usize = 64 << 10;

/// Sizes of the lists that have not ended, in bytes. A dropped list has `None`.
#[derive(Default)]
pub(super) struct OpenLists(BTreeMap<ObjectKind, Option<usize>>);

impl OpenLists {
    /// Counts an object of the list of `kind`. If the lists then exceed the budget, returns the largest one, which the caller
    /// must empty. A flood of one kind thus does not displace the others.
    pub fn add(&mut self, kind: ObjectKind, converted: &Converted, feed: &Feed) -> Option<ObjectKind> {
        let size = self.0.entry(kind).or_insert(Some(0)).as_mut()?;
        *size += match converted {
            Converted::Object { object, .. } => object_size(object),
            Converted::Malformed { .. } => size::OBJECT_SIZE,
            Converted::NotExported(..) | Converted::Ignored(_) => 0,
        };
        if self.0.values().flatten().sum::<usize>() <= feed.limits.memory_per_peer {
            return None;
        }
        let (&largest, size) = self.0.iter_mut().max_by_key(|(_, size)| **size)?;
        *size = None;
        report(largest, &feed.config, &feed.limits, &feed.status);
        Some(largest)
    }

    pub fn is_dropped(&self, kind: ObjectKind) -> bool {
        self.0.get(&kind) == Some(&None)
    }
}

/// Counts a dropped list or an ignored object, and shows its kind in the status. Logs it unless it is shown already.
fn report(kind: ObjectKind, cluster: &ClusterConfig, limits: &Limits, status: &SourceStatus) {
    status.count_skipped(Category::Limit);
    let was_reported = status.set_over_budget(kind, true);
    if !was_reported {
        let limit_mib = limits.memory_per_peer >> 20;
        warn!(cluster = %cluster.name, kind = kind.label(), limit_mib, "limits.memoryPerPeer reached, ignoring objects");
    }
}

/// Returns the problem for the status if objects of a peer are ignored.
pub fn over_budget_reason(status: &SourceStatus, cluster: &ClusterConfig, limits: &Limits) -> Option<Reason> {
    cluster.source.peer()?;
    let kinds = Vec::from_iter(status.kinds_over_budget().map(ObjectKind::plural));
    let limit_mib = limits.memory_per_peer >> 20;
    (!kinds.is_empty()).then(|| Reason::PeerOverBudget { limit_mib, kinds: kinds.join(", ") })
}

/// Reports whether a stream of this `age` must be replaced, because only new lists can bring the ignored objects.
pub fn needs_new_lists(status: &SourceStatus, age: Duration) -> bool {
    age >= RELIST_INTERVAL && status.kinds_over_budget().next().is_some()
}

/// Splits a block into pieces of a few whole lines.
pub fn pieces(mut block: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let mut length = 0;
        for line in block.split_inclusive(|octet| *octet == b'\n').take(MAX_PIECE_LINES) {
            length += line.len();
            if length >= PIECE_SIZE {
                break;
            }
        }
        block.split_off(..length).filter(|piece| !piece.is_empty())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_have_few_whole_lines_and_lose_nothing() {
        let block = format!("{}{}\nb\nc", "a\n".repeat(MAX_PIECE_LINES + 1), "x".repeat(PIECE_SIZE));
        let pieces = Vec::from_iter(pieces(block.as_bytes()));
        assert_eq!(Vec::from_iter(pieces.iter().map(|piece| piece.len())), [2 * MAX_PIECE_LINES, PIECE_SIZE + 3, 3]);
        assert_eq!(pieces.concat(), block.as_bytes());
    }
}
