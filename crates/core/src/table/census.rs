//! Numbers of names by the states of their clusters. Few combinations occur, so a question about all names costs the same
//! for any number of names.

use std::collections::BTreeMap;

use super::ServiceEntry;
use super::entry::{CandidateEntry, flag};
use crate::model::ClusterId;

/// Number of names for each combination of states. A Service counts once for each of its zones.
#[derive(Debug, Default)]
pub struct Census {
    counts: BTreeMap<Vec<Standing>, usize>,
}

/// State of one cluster for a name, without the states of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standing {
    pub cluster: ClusterId,
    pub is_ready: bool,
    /// True if the weight is 0.
    pub is_drained: bool,
}

impl Census {
    /// Returns each combination that occurs, with its number of names.
    pub fn counts(&self) -> impl Iterator<Item = (&[Standing], usize)> {
        self.counts.iter().map(|(standings, names)| (&standings[..], *names))
    }

    /// Records that the entry of a number of `names` changes. `None`: they have no entry.
    pub(super) fn record(&mut self, old: Option<ServiceEntry<'_>>, new: Option<ServiceEntry<'_>>, names: usize) {
        let [old, new] = [old, new].map(|entry| entry.map(standings));
        if old == new || names == 0 {
            return;
        }
        if let Some(old) = old {
            let count = self.counts.get_mut(&old).expect("the old entry was recorded");
            *count -= names;
            if *count == 0 {
                self.counts.remove(&old);
            }
        }
        if let Some(new) = new {
            *self.counts.entry(new).or_default() += names;
        }
    }
}

fn standings(entry: ServiceEntry<'_>) -> Vec<Standing> {
    let standing = |c: CandidateEntry| Standing {
        cluster: c.cluster(),
        is_ready: c.has(flag::READY),
        is_drained: c.weight() == 0,
    };
    entry.complete().candidates().filter(|c| !c.has(flag::IMPORT)).map(standing).collect()
}
