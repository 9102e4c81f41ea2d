//! Updates that have not expired, and the challenges that follow from them.
//!
//! A client can send an addition to one instance and its deletion to another, which may only write to its own cluster. So
//! instances share the updates and not the values. All apply them in the same order, and get the same records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use signpost_core::dns::names::Name;
use signpost_core::table::{ChallengePublisher, Challenges};

use super::message::{ChallengeChange, ClientMessage, Rejection, UpdateResult};
use crate::config::ActiveConfig;

/// Seconds for which an update counts, from the time of its signature.
pub const LIFETIME: u64 = 3_600;
/// Maximum number of updates of one key that have not expired. They fit into a ConfigMap.
const MAX_UPDATES: usize = 500;
/// Maximum number of values that one key has at one name.
const MAX_VALUES: usize = 10;

/// Update with a valid signature and permitted changes.
pub struct LoggedUpdate {
    pub key: String,
    /// Message as the client has sent it.
    pub octets: Vec<u8>,
    /// MAC of the signature, which identifies the update.
    pub mac: Vec<u8>,
    /// Unix time of the signature in seconds, by the clock of the client.
    signed_at: u64,
    /// Unix time in milliseconds at which an instance received the update. It orders the updates of one second.
    pub received_at: i64,
    changes: Vec<ChallengeChange>,
}

impl LoggedUpdate {
    /// Checks the changes of a `request` with a valid signature, which was decoded from `octets`.
    pub fn new(
        request: &ClientMessage,
        octets: &[u8],
        received_at: i64,
        active: &ActiveConfig,
    ) -> Result<LoggedUpdate, Rejection> {
        let (changes, signature) = (request.changes(active)?, request.signature());
        let (key, mac) = (request.key_name(), signature.mac.clone());
        Ok(LoggedUpdate { key, octets: octets.to_vec(), mac, signed_at: signature.time, received_at, changes })
    }

    /// Checks the signature and the changes of an update that was received earlier.
    pub fn verify(
        octets: &[u8],
        received_at: i64,
        active: &ActiveConfig,
    ) -> Result<LoggedUpdate, (Box<ClientMessage>, Rejection)> {
        let (request, signature) = ClientMessage::verify(octets, &active.config);
        let update = signature.and_then(|()| LoggedUpdate::new(&request, octets, received_at, active));
        update.map_err(|rejection| (Box::new(request), rejection))
    }

    /// Returns the changes for the log, such as `add _acme-challenge.example.com.`.
    pub fn describe(&self) -> String {
        let describe = |change: &ChallengeChange| match change {
            ChallengeChange::Add(name, _) => format!("add {name}"),
            ChallengeChange::Delete(name, _) | ChallengeChange::DeleteAll(name) => format!("delete {name}"),
        };
        Vec::from_iter(self.changes.iter().map(describe)).join(", ")
    }
}

/// Updates of all instances by key and MAC. An update stays until it expires, even if its ConfigMap is deleted.
pub struct UpdateLog {
    updates: BTreeMap<String, BTreeMap<Vec<u8>, LoggedUpdate>>,
    /// Configuration with which the updates were verified.
    active: Arc<ActiveConfig>,
    publisher: ChallengePublisher,
    /// Last result of [`UpdateLog::time_of_receipt`].
    last_receipt: i64,
}

impl UpdateLog {
    pub fn new(active: Arc<ActiveConfig>, publisher: ChallengePublisher) -> UpdateLog {
        UpdateLog { updates: BTreeMap::new(), active, publisher, last_receipt: 0 }
    }

    /// Returns the time of an update that arrives at `now`, in Unix milliseconds. Updates of one millisecond get different
    /// times, so that they keep their order.
    pub fn time_of_receipt(&mut self, now: i64) -> i64 {
        self.last_receipt = if (now..now + 1_000).contains(&self.last_receipt) { self.last_receipt + 1 } else { now };
        self.last_receipt
    }

    /// Checks that an update of a client is new, and stays within the limits.
    pub fn admit(&self, update: &LoggedUpdate) -> Result<(), Rejection> {
        let known = || self.updates.get(&update.key).into_iter().flat_map(BTreeMap::values);
        let too_many = |(_, values): &(_, BTreeSet<_>)| values.len() > MAX_VALUES;
        let is_added = |name: &Name| {
            update.changes.iter().any(|change| matches!(change, ChallengeChange::Add(own, _) if own == name))
        };
        if known().any(|known| known.mac == update.mac) {
            Err(UpdateResult::Replayed.because("the same message was received before"))
        } else if known().count() >= MAX_UPDATES {
            Err(UpdateResult::Limit.because(format!("the key has sent {MAX_UPDATES} updates within an hour")))
        } else if let Some((name, _)) =
            values(known().chain([update])).into_iter().filter(too_many).find(|(name, _)| is_added(name))
        {
            Err(UpdateResult::Limit.because(format!("the key already has {MAX_VALUES} values at {name}")))
        } else {
            Ok(())
        }
    }

    /// Adds `new` updates, removes those that have expired or that `active` no longer permits, and publishes the result.
    pub fn update(&mut self, active: Arc<ActiveConfig>, new: impl IntoIterator<Item = LoggedUpdate>) {
        let mut updates = Vec::from_iter(new);
        if !Arc::ptr_eq(&std::mem::replace(&mut self.active, active), &self.active) {
            updates.extend(std::mem::take(&mut self.updates).into_values().flat_map(BTreeMap::into_values));
            updates = Vec::from_iter(
                updates.iter().filter_map(|old| LoggedUpdate::verify(&old.octets, old.received_at, &self.active).ok()),
            );
        }
        let oldest = Timestamp::now().as_second().unsigned_abs().saturating_sub(LIFETIME);
        for update in updates.into_iter().filter(|update| update.signed_at >= oldest) {
            let known = self.updates.entry(update.key.clone()).or_default();
            // Instances admit updates at the same time, so together they can exceed their limit.
            let is_new = known
                .get(&update.mac)
                .map_or(known.len() < 2 * MAX_UPDATES, |same| update.received_at < same.received_at);
            if is_new {
                known.insert(update.mac.clone(), update);
            }
        }
        let mut challenges = Challenges::default();
        for known in self.updates.values_mut() {
            known.retain(|_, update| update.signed_at >= oldest);
            for (name, values) in values(known.values()) {
                values.into_iter().for_each(|value| challenges.insert(name, value.to_vec()));
            }
        }
        self.publisher.publish(challenges);
    }
}

/// Returns the values that result from the updates of one key.
fn values<'a>(updates: impl Iterator<Item = &'a LoggedUpdate>) -> BTreeMap<&'a Name, BTreeSet<&'a [u8]>> {
    let mut updates = Vec::from_iter(updates);
    updates.sort_by_key(|update| (update.signed_at, update.received_at, &update.mac));
    let mut values = BTreeMap::<_, BTreeSet<&[u8]>>::new();
    for change in updates.into_iter().flat_map(|update| &update.changes) {
        match change {
            ChallengeChange::Add(name, value) => drop(values.entry(name).or_default().insert(value)),
            ChallengeChange::Delete(name, value) => drop(values.entry(name).or_default().remove(&value[..])),
            ChallengeChange::DeleteAll(name) => drop(values.remove(name)),
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use signpost_core::settings::Config;
    use signpost_core::table::Publisher;

    use super::*;

    fn logged(signed_at: u64, received_at: i64, change: fn(Name, Vec<u8>) -> ChallengeChange) -> LoggedUpdate {
        let (changes, mac) = (vec![change(Name::root(), b"v".to_vec())], received_at.to_be_bytes().to_vec());
        LoggedUpdate { key: "k".to_owned(), octets: Vec::new(), mac, signed_at, received_at, changes }
    }

    #[test]
    fn the_clock_of_the_client_orders_updates_before_those_of_the_instances() {
        let exists = |updates: [LoggedUpdate; 2]| values(updates.iter()).values().any(|values| !values.is_empty());
        assert!(!exists([logged(2, 1_500, ChallengeChange::Delete), logged(1, 9_000, ChallengeChange::Add)]));
        assert!(exists([logged(1, 1_002, ChallengeChange::Add), logged(1, 1_001, ChallengeChange::Delete)]));
    }

    fn empty_log() -> UpdateLog {
        let config = Arc::new(Config::with_clusters(Vec::new()));
        let active = Arc::new(ActiveConfig { config: config.clone(), zones: Arc::default() });
        UpdateLog::new(active, Publisher::new(config, &[], 0).0.challenge_publisher())
    }

    #[test]
    fn updates_of_one_millisecond_keep_their_order() {
        let mut log = empty_log();
        let times = [5_000, 5_000, 5_001, 6_000, 2_000].map(|now| log.time_of_receipt(now));
        assert_eq!(times, [5_000, 5_001, 5_002, 6_000, 2_000]);
    }

    #[test]
    fn updates_expire() {
        let mut log = empty_log();
        let active = log.active.clone();
        let now = Timestamp::now().as_second().unsigned_abs();
        log.update(
            active.clone(),
            [logged(now - LIFETIME + 60, 1, ChallengeChange::Add), logged(now - LIFETIME - 1, 2, ChallengeChange::Add)],
        );
        assert_eq!(log.updates["k"].len(), 1);
        log.updates.values_mut().flat_map(BTreeMap::values_mut).for_each(|update| update.signed_at -= 120);
        log.update(active, []);
        assert!(log.updates["k"].is_empty());
    }
}
