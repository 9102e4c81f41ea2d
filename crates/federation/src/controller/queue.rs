//! Queue of objects that wait for requests to one API server.

use std::collections::{BTreeSet, VecDeque};

use jiff::Timestamp;

use crate::model::{HashMap, ObjectRef};

/// Reason for which an object is queued. Changes by users are processed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Low priority, for objects that are queued because of a list, a retry or a change in another cluster.
    Resync,
    /// Change by a user of the federation.
    User,
}

/// Queue of object keys without duplicates. An object with a request under way is not returned again until the
/// request has finished.
#[derive(Debug, Default)]
pub struct WorkQueue {
    user: VecDeque<ObjectRef>,
    resync: VecDeque<ObjectRef>,
    queued: HashMap<ObjectRef, Priority>,
    /// Objects with a request under way. The value is `Some(priority)` if the object was queued again in the meantime.
    in_flight: HashMap<ObjectRef, Option<Priority>>,
    delayed: BTreeSet<(Timestamp, ObjectRef)>,
}

impl WorkQueue {
    pub fn push(&mut self, key: &ObjectRef, priority: Priority) {
        if let Some(again) = self.in_flight.get_mut(key) {
            *again = (*again).max(Some(priority));
            return;
        }
        let queued = self.queued.get(key).copied();
        if queued >= Some(priority) {
            return;
        }
        self.queued.insert(key.clone(), priority);
        // An entry of lower priority stays in the other list. `pop` skips it.
        match priority {
            Priority::User => self.user.push_back(key.clone()),
            Priority::Resync => self.resync.push_back(key.clone()),
        }
    }

    /// Schedules the object to be queued at `at`. Other times that are scheduled for it stay in effect.
    pub fn push_at(&mut self, key: &ObjectRef, at: Timestamp) {
        self.delayed.insert((at, key.clone()));
    }

    /// Queues the delayed objects whose time has come.
    pub fn wake(&mut self, now: Timestamp) {
        while self.delayed.first().is_some_and(|(at, _)| *at <= now) {
            let (_, key) = self.delayed.pop_first().expect("the set has a first element");
            self.push(&key, Priority::Resync);
        }
    }

    /// Removes and returns the next object that is due. Objects that users have changed come first.
    pub fn pop(&mut self, now: Timestamp) -> Option<ObjectRef> {
        self.wake(now);
        loop {
            let key = match self.user.pop_front() {
                Some(key) => key,
                None => self.resync.pop_front()?,
            };
            if self.queued.remove(&key).is_some() {
                return Some(key);
            }
        }
    }

    /// Marks an object from [`pop`](WorkQueue::pop) as having a request under way.
    pub fn start(&mut self, key: &ObjectRef) {
        self.in_flight.insert(key.clone(), None);
    }

    /// Marks the API request for this object as finished. The object is queued again if it was pushed in the meantime.
    pub fn finish(&mut self, key: &ObjectRef) {
        if let Some(Some(priority)) = self.in_flight.remove(key) {
            self.push(key, priority);
        }
    }

    /// Reports whether a request for this object is under way.
    pub fn is_in_flight(&self, key: &ObjectRef) -> bool {
        self.in_flight.contains_key(key)
    }

    /// Reports whether any request is under way.
    pub fn is_busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns the number of objects that wait or have a request under way.
    pub fn len(&self) -> usize {
        self.queued.len() + self.in_flight.len()
    }

    /// Returns the time at which the next object is due. It is `Timestamp::MIN` if an object is due already.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        if self.queued.is_empty() { self.delayed.first().map(|(at, _)| *at) } else { Some(Timestamp::MIN) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Kind;

    fn key(name: &str) -> ObjectRef {
        ObjectRef::new(Kind::Service, "shop", name)
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn changes_by_users_are_first_and_duplicates_are_merged() {
        let mut queue = WorkQueue::default();
        for (name, priority) in [("a", Priority::Resync), ("b", Priority::Resync), ("a", Priority::Resync)] {
            queue.push(&key(name), priority);
        }
        queue.push(&key("b"), Priority::User);
        queue.push(&key("b"), Priority::Resync);
        assert_eq!(queue.len(), 2);
        let order: Vec<_> = std::iter::from_fn(|| queue.pop(at(0))).collect();
        assert_eq!(order, [key("b"), key("a")]);
        assert_eq!(queue.len(), 0);
    }

    #[test]
    fn an_object_in_flight_waits_for_the_end_of_its_request() {
        let mut queue = WorkQueue::default();
        queue.push(&key("a"), Priority::User);
        let popped = queue.pop(at(0)).unwrap();
        queue.start(&popped);
        queue.push(&popped, Priority::Resync);
        assert_eq!(queue.pop(at(0)), None);
        queue.finish(&popped);
        assert_eq!(queue.pop(at(0)), Some(popped.clone()));
        queue.start(&popped);
        queue.finish(&popped);
        assert_eq!(queue.pop(at(0)), None);
    }

    #[test]
    fn delayed_objects_are_queued_at_each_of_their_times() {
        let mut queue = WorkQueue::default();
        for second in [30, 10, 20] {
            queue.push_at(&key("a"), at(second));
        }
        assert_eq!(queue.next_deadline(), Some(at(10)));
        assert_eq!(queue.pop(at(9)), None);
        assert_eq!(queue.pop(at(10)), Some(key("a")));
        assert_eq!(queue.next_deadline(), Some(at(20)));
        assert_eq!(queue.pop(at(30)), Some(key("a")));
        assert_eq!(queue.pop(at(30)), None);
        assert_eq!(queue.next_deadline(), None);
    }
}
