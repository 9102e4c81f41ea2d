//! Updates that have not expired, and the challenges that follow from them.
//!
//! A client can send an addition to one instance and its deletion to another, which may only write to its own cluster. So
//! instances share the updates and not the values. All apply them in the same order, and get the same records.
//!
//! All updates stay for an hour. After that, only those stay that still have an effect: the addition of a live value, and the
//! deletion of a value whose addition is still stored somewhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use signpost_core::dns::names::Name;
use signpost_core::table::{ChallengePublisher, Challenges};

use super::message::{ChallengeChange, ClientMessage, Rejection, UpdateResult};
use crate::config::ActiveConfig;

/// Seconds for which an update counts, from the time of its signature. cert-manager adds a value only once, and an order of
/// Let's Encrypt can be pending for seven days.
pub const LIFETIME: u64 = 7 * 24 * HOUR;
/// Seconds for which an update counts against the limits, even if it has no effect any more.
pub const HOUR: u64 = 3_600;
/// Maximum number of updates of one key within an hour, without those that only delete live values.
const MAX_UPDATES: usize = 500;
/// Maximum size of one key's updates that are recent or have a live value. With their deletions, they fit into a ConfigMap.
const MAX_OCTETS: usize = 320 << 10;
/// Maximum number of updates of one key in memory. Instances admit updates at the same time, so together they can exceed
/// the other limits.
const MAX_KNOWN_UPDATES: usize = 10_000;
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
        let changes = request.changes(active)?;
        let signature = request.signature();
        let key = request.key_name();
        let mac = signature.mac.clone();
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

    fn added_names(&self) -> impl Iterator<Item = &Name> {
        self.changes.iter().filter_map(|change| match change {
            ChallengeChange::Add(name, _) => Some(name),
            ChallengeChange::Delete(..) | ChallengeChange::DeleteAll(_) => None,
        })
    }

    /// Returns the seconds since the signature.
    fn age(&self) -> u64 {
        Timestamp::now().as_second().unsigned_abs().saturating_sub(self.signed_at)
    }

    /// Returns the changes for the log, such as `add _acme-challenge.example.com.`.
    pub fn describe(&self) -> String {
        let descriptions = self.changes.iter().map(|change| match change {
            ChallengeChange::Add(name, _) => format!("add {name}"),
            ChallengeChange::Delete(name, _) | ChallengeChange::DeleteAll(name) => format!("delete {name}"),
        });
        Vec::from_iter(descriptions).join(", ")
    }
}

/// Updates of all instances by key and MAC. The deletion of a whole ConfigMap removes none of them.
pub struct UpdateLog {
    updates: BTreeMap<String, BTreeMap<Vec<u8>, LoggedUpdate>>,
    /// MACs of the updates in each ConfigMap.
    stored: BTreeMap<String, BTreeSet<Vec<u8>>>,
    /// MACs of known updates that were removed from a ConfigMap. This instance may have missed the deletion of their values.
    removed: BTreeSet<Vec<u8>>,
    /// Configuration with which the updates were verified.
    active: Arc<ActiveConfig>,
    publisher: ChallengePublisher,
    /// Last result of [`UpdateLog::time_of_receipt`].
    last_receipt: i64,
}

impl UpdateLog {
    pub fn new(active: Arc<ActiveConfig>, publisher: ChallengePublisher) -> UpdateLog {
        UpdateLog {
            updates: BTreeMap::new(),
            stored: BTreeMap::new(),
            removed: BTreeSet::new(),
            active,
            publisher,
            last_receipt: 0,
        }
    }

    /// Returns the time of an update that arrives at `now`, in Unix milliseconds. Updates of one millisecond get different
    /// times, so that they keep their order.
    pub fn time_of_receipt(&mut self, now: i64) -> i64 {
        // A larger lead means that the clock was set back, and the times then follow it.
        let is_taken = (now..now + 1_000).contains(&self.last_receipt);
        self.last_receipt = if is_taken { self.last_receipt + 1 } else { now };
        self.last_receipt
    }

    /// Checks that an update of a client is new, and stays within the limits.
    pub fn admit(&self, update: &LoggedUpdate) -> Result<(), Rejection> {
        let key = &update.key;
        if self.of_key(key).any(|known| known.mac == update.mac) {
            return Err(UpdateResult::Replayed.because("the same message was received before"));
        }
        // A client that has reached a limit can still delete its values.
        let effects = Effects::new(self.of_key(key).chain([update]));
        if effects.is_cleanup(update) {
            return Ok(());
        }

        let recent_count = self.of_key(key).filter(|known| known.age() <= HOUR && !effects.is_cleanup(known)).count();
        if recent_count >= MAX_UPDATES {
            return Err(UpdateResult::Limit.because(format!("the key has sent {MAX_UPDATES} updates within an hour")));
        }
        let stored = self.of_key(key).filter(|known| known.age() <= HOUR || effects.is_live(known));
        if stored.map(|known| known.octets.len()).sum::<usize>() >= MAX_OCTETS {
            let size = MAX_OCTETS >> 10;
            let reason = format!("the key's values and its updates of the last hour exceed {size} KiB");
            return Err(UpdateResult::Limit.because(reason));
        }
        if let Some(name) = update.added_names().find(|name| effects.value_count(name) > MAX_VALUES) {
            let reason = format!("the key already has {MAX_VALUES} values at {name}; delete them");
            return Err(UpdateResult::Limit.because(reason));
        }
        Ok(())
    }

    fn of_key<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a LoggedUpdate> + use<'a> {
        self.updates.get(key).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the MACs of the updates of `key` that have no effect.
    pub fn obsolete(&self, key: &str) -> BTreeSet<Vec<u8>> {
        let effects = Effects::new(self.of_key(key));
        let obsolete = self.of_key(key).filter(|update| !effects.is_live(update) && !effects.deletes(update));
        obsolete.map(|update| update.mac.clone()).collect()
    }

    /// Records which updates a ConfigMap has now.
    pub fn set_stored(&mut self, config_map: String, updates: &[LoggedUpdate]) {
        let macs = BTreeSet::from_iter(updates.iter().map(|update| update.mac.clone()));
        let stored = self.stored.entry(config_map).or_default();
        self.removed.extend(stored.difference(&macs).cloned());
        *stored = macs;
    }

    /// Adds `new` updates, removes those that have expired or that `active` no longer permits, and publishes the result.
    pub fn update(&mut self, active: Arc<ActiveConfig>, new: impl IntoIterator<Item = LoggedUpdate>) {
        let mut updates = Vec::from_iter(new);
        let previous = std::mem::replace(&mut self.active, active);
        if !Arc::ptr_eq(&previous, &self.active) {
            // A reload may have changed keys or permissions, so all updates are verified again.
            updates.extend(std::mem::take(&mut self.updates).into_values().flat_map(BTreeMap::into_values));
            updates = Vec::from_iter(
                updates.iter().filter_map(|old| LoggedUpdate::verify(&old.octets, old.received_at, &self.active).ok()),
            );
        }
        for update in updates {
            if update.age() <= LIFETIME {
                self.insert(update);
            }
        }
        self.remove_ended();
        let challenges = self.challenges();
        self.publisher.publish(challenges);
    }

    /// Adds an update, unless its key has too many. Of two copies of one update, the one that was received first stays.
    fn insert(&mut self, update: LoggedUpdate) {
        let known = self.updates.entry(update.key.clone()).or_default();
        let is_wanted = match known.get(&update.mac) {
            Some(copy) => update.received_at < copy.received_at,
            None => known.len() < MAX_KNOWN_UPDATES,
        };
        if is_wanted {
            known.insert(update.mac.clone(), update);
        }
    }

    /// Removes the updates that have expired, and old ones that have no effect and are in no ConfigMap.
    fn remove_ended(&mut self) {
        for known in self.updates.values_mut() {
            let effects = Effects::new(known.values());
            let mut ended = BTreeSet::new();
            for update in known.values() {
                let is_needed = update.age() <= HOUR
                    || effects.deletes(update)
                    || (effects.is_live(update) && !self.removed.contains(&update.mac))
                    || self.stored.values().any(|macs| macs.contains(&update.mac));
                if update.age() > LIFETIME || !is_needed {
                    ended.insert(update.mac.clone());
                }
            }
            known.retain(|mac, _| !ended.contains(mac));
        }
        self.removed.retain(|mac| self.updates.values().any(|known| known.contains_key(mac)));
    }

    /// Returns the live values of all keys.
    fn challenges(&self) -> Challenges {
        let mut challenges = Challenges::default();
        for known in self.updates.values() {
            for (name, values) in Effects::new(known.values()).values {
                for value in values.into_keys() {
                    challenges.insert(name, value.to_vec());
                }
            }
        }
        challenges
    }
}

/// Result of the updates of one key.
#[derive(Default)]
struct Effects<'a> {
    /// Live values of each name, each with the MAC of the last update that has added it.
    values: BTreeMap<&'a Name, BTreeMap<&'a [u8], &'a [u8]>>,
    /// MACs of the updates that delete the value of another update.
    deletions: BTreeSet<&'a [u8]>,
}

impl<'a> Effects<'a> {
    /// Applies `updates` in the order that all instances agree on.
    fn new(updates: impl Iterator<Item = &'a LoggedUpdate>) -> Effects<'a> {
        let mut updates = Vec::from_iter(updates);
        let mut effects = Effects::default();
        updates.sort_by_key(|update| (update.signed_at, update.received_at, &update.mac));
        for update in updates {
            let mac = &update.mac[..];
            // MACs of the updates that have added the values that this one deletes.
            let mut adders: Vec<&[u8]> = Vec::new();
            for change in &update.changes {
                let values = &mut effects.values;
                match change {
                    ChallengeChange::Add(name, value) => {
                        values.entry(name).or_default().insert(&value[..], mac);
                    }
                    ChallengeChange::Delete(name, value) => {
                        adders.extend(values.entry(name).or_default().remove(&value[..]))
                    }
                    ChallengeChange::DeleteAll(name) => {
                        adders.extend(values.remove(name).unwrap_or_default().into_values())
                    }
                }
            }
            if adders.iter().any(|adder| *adder != mac) {
                effects.deletions.insert(mac);
            }
        }
        effects
    }

    /// Reports whether a live value comes from `update`.
    fn is_live(&self, update: &LoggedUpdate) -> bool {
        let mut live_values = update.added_names().filter_map(|name| self.values.get(name));
        live_values.any(|values| values.values().any(|adder| **adder == update.mac[..]))
    }

    /// Returns the number of live values at `name`.
    fn value_count(&self, name: &Name) -> usize {
        self.values.get(name).map_or(0, BTreeMap::len)
    }

    /// Reports whether `update` adds nothing, and deletes a value of another update.
    fn is_cleanup(&self, update: &LoggedUpdate) -> bool {
        update.added_names().next().is_none() && self.deletes(update)
    }

    /// Reports whether `update` deletes a value that another update has added.
    fn deletes(&self, update: &LoggedUpdate) -> bool {
        self.deletions.contains(&update.mac[..])
    }
}

#[cfg(test)]
mod tests {
    use signpost_core::settings::Config;
    use signpost_core::table::Publisher;

    use super::*;

    fn logged(signed_at: u64, received_at: i64, change: fn(Name, Vec<u8>) -> ChallengeChange) -> LoggedUpdate {
        let changes = vec![change(Name::root(), b"v".to_vec())];
        let mac = received_at.to_be_bytes().to_vec();
        LoggedUpdate { key: "k".to_owned(), octets: Vec::new(), mac, signed_at, received_at, changes }
    }

    #[test]
    fn the_clock_of_the_client_orders_updates_before_those_of_the_instances() {
        let exists =
            |updates: [LoggedUpdate; 2]| Effects::new(updates.iter()).values.values().any(|values| !values.is_empty());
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

    /// Returns an addition and its deletion, both from yesterday.
    fn old_pair() -> [LoggedUpdate; 2] {
        let time = Timestamp::now().as_second().unsigned_abs() - 24 * HOUR;
        [logged(time, 1, ChallengeChange::Add), logged(time, 2, ChallengeChange::Delete)]
    }

    /// Passes the content of a ConfigMap to the log. Returns the last octets of the MACs of the obsolete updates.
    fn read(log: &mut UpdateLog, config_map: &str, updates: Vec<LoggedUpdate>) -> Vec<u8> {
        log.set_stored(config_map.to_owned(), &updates);
        log.update(log.active.clone(), updates);
        log.obsolete("k").iter().map(|mac| mac[7]).collect()
    }

    #[test]
    fn a_deletion_stays_as_long_as_another_cluster_has_the_addition() {
        let mut log = empty_log();
        let [addition, deletion] = old_pair();
        assert!(read(&mut log, "a", vec![addition]).is_empty());
        assert_eq!(read(&mut log, "b", vec![deletion]), [1]);
        assert_eq!(read(&mut log, "a", Vec::new()), [2]);
        read(&mut log, "b", Vec::new());
        assert!(log.updates["k"].is_empty() && log.removed.is_empty());
    }

    #[test]
    fn a_value_ends_although_its_deletion_was_missed() {
        let mut log = empty_log();
        let [addition, _] = old_pair();
        read(&mut log, "a", vec![addition]);
        assert_eq!(log.updates["k"].len(), 1);
        read(&mut log, "a", Vec::new());
        assert!(log.updates["k"].is_empty());
    }

    #[test]
    fn old_updates_count_against_the_limit_only_while_their_values_live() {
        let mut log = empty_log();
        let [addition, deletion] = old_pair();
        let next = logged(addition.signed_at + 1, 3, |name, _| ChallengeChange::Add(name, b"w".to_vec()));
        read(&mut log, "a", vec![LoggedUpdate { octets: vec![0; MAX_OCTETS], ..addition }]);
        assert!(log.admit(&next).is_err() && log.admit(&deletion).is_ok());
        read(&mut log, "b", vec![deletion]);
        assert!(log.admit(&next).is_ok());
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
