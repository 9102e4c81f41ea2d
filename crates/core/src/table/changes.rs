//! Notifications about changes of the table, for caches of answers and for `signpost publish`.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;

use crate::model::FederatedKey;

/// Services and host names whose answers may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangedServices {
    pub keys: BTreeSet<FederatedKey>,
    /// True if any service may have changed, for example because a whole cluster sheds load.
    pub all: bool,
}

/// Cache of answers that is notified of each change of the answer table, so that it never serves outdated data.
pub trait ChangeObserver: Send + Sync {
    /// Invalidates all answers. The table's writer calls this before and after each change, so it must be fast.
    fn invalidate(&self);
}

/// Answer caches to notify when the answer table changes. The list is passed on to each table that replaces this one.
#[derive(Clone, Default)]
pub(super) struct Observers(Arc<ArcSwap<Vec<Weak<dyn ChangeObserver>>>>);

/// Guard that marks a change of the answer table as in progress. Dropping it invalidates the answer caches again.
#[must_use = "the change must happen before this value is dropped"]
pub(super) struct Change(Observers);

impl Observers {
    pub fn add(&self, observer: Weak<dyn ChangeObserver>) {
        self.0.rcu(|observers| {
            observers.iter().chain([&observer]).filter(|known| known.strong_count() > 0).cloned().collect::<Vec<_>>()
        });
    }

    pub fn begin_change(&self) -> Change {
        self.notify();
        Change(self.clone())
    }

    fn notify(&self) {
        self.0.load().iter().filter_map(Weak::upgrade).for_each(|observer| observer.invalidate());
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        self.0.notify();
    }
}
