//! Log of recent changes, for the status page.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use signpost_core::control::ChangeKind;
use signpost_core::model::FederatedKey;

/// Maximum number of changes in the log. Older ones are dropped.
const MAX_CHANGES: usize = 500;

/// Entry of the [`ChangeLog`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentChange {
    /// Sequence number, from 1 at the start of the process.
    pub number: u64,
    /// Time in UTC (RFC 3339).
    pub time: String,
    pub kind: ChangeKind,
    pub cluster: Option<String>,
    /// Service that the change concerns, if any: `NAMESPACE/SERVICE` or a host name.
    pub service: Option<String>,
    pub text: String,
}

/// Recent changes, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentChanges {
    /// Number of the newest change. 0: there was none.
    pub last: u64,
    pub changes: Vec<RecentChange>,
}

/// Position in the change log from which to continue.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesAfter {
    /// Number of the last change that the client knows.
    #[serde(default)]
    pub after: u64,
}

/// Log of the last 500 changes. The task that applies cluster updates appends to it; the admin server reads it.
#[derive(Debug, Default)]
pub struct ChangeLog(Mutex<ChangeLogState>);

#[derive(Debug, Default)]
struct ChangeLogState {
    last: u64,
    changes: VecDeque<RecentChange>,
}

impl ChangeLog {
    pub fn add(
        &self,
        kind: ChangeKind,
        cluster: Option<&str>,
        service: Option<&FederatedKey>,
        text: impl Into<String>,
    ) {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.last += 1;
        if state.changes.len() >= MAX_CHANGES {
            state.changes.pop_front();
        }
        let number = state.last;
        state.changes.push_back(RecentChange {
            number,
            time: Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
            kind,
            cluster: cluster.map(str::to_owned),
            service: service.map(ToString::to_string),
            text: text.into(),
        });
    }

    /// Returns the changes with a greater number than `since.after`.
    pub fn since(&self, since: ChangesAfter) -> RecentChanges {
        let state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let changes = state.changes.iter().filter(|change| change.number > since.after).cloned().collect();
        RecentChanges { last: state.last, changes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_changes_are_dropped_and_numbers_continue() {
        let log = ChangeLog::default();
        assert_eq!(log.since(ChangesAfter::default()), RecentChanges { last: 0, changes: vec![] });
        for n in 0..MAX_CHANGES + 10 {
            log.add(
                ChangeKind::Service,
                Some("a"),
                Some(&signpost_core::test_support::key("shop", &format!("s{n}"))),
                format!("change {n}"),
            );
        }
        let all = log.since(ChangesAfter::default());
        assert_eq!((all.last as usize, all.changes.len()), (MAX_CHANGES + 10, MAX_CHANGES));
        assert_eq!(all.changes[0].number, 11);
        assert_eq!(all.changes[0].service.as_deref(), Some("shop/s10"));
        let new = log.since(ChangesAfter { after: all.last - 1 });
        assert_eq!(new.changes.len(), 1);
        assert_eq!(new.changes[0].text, format!("change {}", MAX_CHANGES + 9));
        assert!(log.since(ChangesAfter { after: all.last }).changes.is_empty());
    }
}
