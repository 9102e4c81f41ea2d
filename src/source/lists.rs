//! Objects that arrive from an API server or a peer: their collection into lists, and the log of their problems.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use signpost_core::index::{LIST_FACTOR, Object, ObjectKey, ObjectKind};
use signpost_core::model::Reason;
use signpost_core::settings::{Limits, MAX_ACME_KEYS};
use tracing::warn;

use super::Feed;
use super::conditions::Conditions;
use super::convert::Converted;

/// Number of problems that a [`ProblemLog`] remembers.
const MAX_LOGGED_PROBLEMS: usize = 1_000;

/// Objects of one kind from all namespaces, collected during a list.
#[derive(Default)]
pub struct KindList {
    pub objects: Vec<Object>,
    /// Invalid objects, whose last valid versions stay in use.
    pub keep: Vec<ObjectKey>,
    pub conditions: Conditions,
}

impl KindList {
    /// Reports whether further objects must be skipped. The index applies the limit, because it knows which objects are
    /// already in use. It needs some more objects than the limit for that, but an endless list must not fill the memory.
    pub fn is_full(&self, kind: ObjectKind, limits: &Limits) -> bool {
        let limit = match kind {
            // A listed ballot may be of any age. A running instance writes the next one within seconds.
            ObjectKind::Lease => 0,
            ObjectKind::AcmeUpdates => MAX_ACME_KEYS,
            _ => LIST_FACTOR * limits.objects_per_cluster as usize,
        };
        self.objects.len() + self.keep.len() >= limit
    }

    pub fn add(&mut self, kind: ObjectKind, converted: Converted) {
        self.conditions.add(kind, &converted);
        match converted {
            Converted::Object { object, .. } => self.objects.push(object),
            Converted::NotExported(..) | Converted::Ignored(_) => {}
            Converted::Malformed { key, .. } => self.keep.extend(key),
        }
    }
}

/// Problems of objects that were logged, so that each list does not repeat them.
#[derive(Default)]
pub struct ProblemLog(Mutex<BTreeSet<(Option<ObjectKey>, Reason)>>);

impl ProblemLog {
    /// Counts the problems of an object, and logs the new ones.
    pub fn report(&self, kind: ObjectKind, converted: &Converted, feed: &Feed) {
        let (problems, message) = match converted {
            Converted::Object { omitted, .. } => (&omitted[..], "invalid part of an object ignored"),
            Converted::Malformed { problem, .. } => (std::slice::from_ref(problem), "invalid object ignored"),
            Converted::NotExported(..) | Converted::Ignored(_) => return,
        };
        for problem in problems {
            feed.status.count_skipped(problem.category());
            let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if logged.len() >= MAX_LOGGED_PROBLEMS {
                logged.clear();
            }
            if logged.insert((converted.key(), problem.clone())) {
                let cluster = &feed.config.name;
                let kind = kind.spec().resource;
                let object = converted.key().map_or("unnamed".to_owned(), |key| key.to_string());
                warn!(%cluster, %kind, %object, reason = problem.to_string(), "{message}");
            }
        }
    }
}
