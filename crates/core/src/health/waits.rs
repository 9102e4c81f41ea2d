//! Key `returnAfter`: a cluster that has failed for a name waits before it gets the traffic back.
//!
//! An instance that has just started, or was cut off, saw no failure. Ballots therefore list the waits, and a wait counts
//! if at least half of the clusters with an opinion list it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ballot::BALLOT_INTERVAL;
use crate::model::health::{Ballot, ListedWait};
use crate::model::{FederatedKey, Label, Moment};
use crate::settings::{Config, ZoneConfig};

/// Time within which the ballots of all instances arrive. A new wait counts without them for this time, and a starting
/// instance collects them for this time.
const EXCHANGE_TIME: Duration = BALLOT_INTERVAL.saturating_mul(2);
/// Bytes of JSON for a wait without its cluster and its name, at most.
const WAIT_OVERHEAD: usize = 48;

/// Cluster with one of its names; `None`: all its names.
type Subject = (Label, Option<FederatedKey>);

/// Waits of this instance and of the others.
#[derive(Debug, Default)]
pub struct WaitTracker {
    /// True if any name has a `returnAfter`.
    is_enabled: bool,
    /// Cluster for which this instance votes.
    own_cluster: Option<Label>,
    /// Waits that this instance has observed or copied.
    own: BTreeMap<Subject, Wait>,
    /// Waits that other instances list, by their cluster, each with its end.
    others: BTreeMap<Label, BTreeMap<Subject, Moment>>,
    start: Start,
    /// Times at which a subject may stop to count.
    deadlines: BTreeSet<(Moment, Subject)>,
    effects: WaitEffects,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// The cluster still fails. The value is the `returnAfter` of the name.
    Failing(Duration),
    Running {
        ends: Moment,
        /// Time until which the wait counts even if no other instance lists it.
        is_new_until: Moment,
    },
}

impl Wait {
    /// Returns the time until the wait ends, if the cluster works from `now` on.
    fn remaining(self, now: Moment) -> Duration {
        match self {
            Wait::Failing(time) => time,
            Wait::Running { ends, .. } => ends - now,
        }
    }
}

/// Progress of a starting instance. It has no opinion until it has copied the waits of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Start {
    /// No ballot has arrived yet, not even the own one.
    #[default]
    Alone,
    CopiesAt(Moment),
    Done,
}

/// Wait that a snapshot keeps across a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedWait {
    /// Service or host name; `None`: all names of the cluster.
    pub name: Option<FederatedKey>,
    /// End of the wait; `None`: the cluster still failed.
    pub ends: Option<Timestamp>,
}

/// Work for the tracker's owner.
#[derive(Debug, Default)]
pub struct WaitEffects {
    /// Names that need new answers; `None`: all.
    pub names: BTreeSet<Option<FederatedKey>>,
    /// Clusters whose waits have changed in this instance, so that the ballot and their snapshots are outdated.
    pub clusters: BTreeSet<Label>,
}

impl WaitTracker {
    /// Applies a configuration. Call [`observe`](WaitTracker::observe) for all names afterwards.
    pub fn configure(&mut self, config: &Config) {
        self.is_enabled = config.zones.iter().any(ZoneConfig::has_return_after);
        self.own_cluster = config.own_voter().map(|id| config.cluster(id).name.clone());
        self.own.retain(|(cluster, _), _| self.is_enabled && config.find_cluster(cluster).is_some());
        if !self.is_enabled || config.voters().is_empty() {
            self.others.clear();
            self.start = Start::Alone;
        }
    }

    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Records whether a cluster fails for a name whose `returnAfter` is `time`. A `time` of 0 ends its wait.
    pub fn observe(&mut self, cluster: &Label, name: &FederatedKey, is_failing: bool, time: Duration, now: Moment) {
        let subject = (cluster.clone(), Some(name.clone()));
        let wait = match self.own.get(&subject) {
            _ if time.is_zero() => None,
            _ if is_failing => Some(Wait::Failing(time)),
            Some(Wait::Failing(_)) => Some(Wait::Running { ends: now + time, is_new_until: now + EXCHANGE_TIME }),
            // A new configuration can shorten the time.
            Some(&Wait::Running { ends, is_new_until }) => {
                Some(Wait::Running { ends: ends.min(now + time), is_new_until })
            }
            None => None,
        };
        self.set(subject, wait);
    }

    /// Forgets the failure of a name that a cluster no longer has. A wait that has begun continues.
    pub fn forget_failure(&mut self, cluster: &Label, name: &FederatedKey) {
        let subject = (cluster.clone(), Some(name.clone()));
        if matches!(self.own.get(&subject), Some(Wait::Failing(_))) {
            self.set(subject, None);
        }
    }

    fn set(&mut self, subject: Subject, wait: Option<Wait>) {
        let old = match wait {
            Some(wait) => self.own.insert(subject.clone(), wait),
            None => self.own.remove(&subject),
        };
        if old == wait {
            return;
        }
        if let Some(Wait::Running { ends, is_new_until }) = old {
            self.deadlines.remove(&(ends, subject.clone()));
            self.deadlines.remove(&(is_new_until, subject.clone()));
        }
        if let Some(Wait::Running { ends, is_new_until }) = wait {
            self.deadlines.insert((ends, subject.clone()));
            self.deadlines.insert((is_new_until, subject.clone()));
        }
        let (cluster, _) = subject;
        self.effects.clusters.insert(cluster);
    }

    /// Reports whether a wait of `cluster` for `name` counts.
    pub fn counts(&self, cluster: &Label, name: &FederatedKey, now: Moment) -> bool {
        self.is_enabled && self.is_counted(&(cluster.clone(), Some(name.clone())), now)
    }

    fn is_counted(&self, subject: &Subject, now: Moment) -> bool {
        let whole_cluster = (subject.0.clone(), None);
        let own_wait = self.own.get(subject).or(self.own.get(&whole_cluster));
        // The other instances have had no time yet to list a new wait.
        if matches!(own_wait, Some(Wait::Running { is_new_until, .. }) if now < *is_new_until) {
            return true;
        }

        // A cluster lists the wait if any of its instances does.
        let mut opinions = BTreeMap::<&Label, bool>::new();
        for (voter, waits) in &self.others {
            opinions.insert(voter, waits.contains_key(subject) || waits.contains_key(&whole_cluster));
        }
        if self.start == Start::Done
            && let Some(cluster) = &self.own_cluster
        {
            *opinions.entry(cluster).or_default() |= own_wait.is_some();
        }
        if opinions.is_empty() {
            return own_wait.is_some();
        }
        let listing = opinions.values().filter(|is_listed| **is_listed).count();
        2 * listing >= opinions.len()
    }

    /// Replaces the waits of the other instances. Each ballot comes with its cluster and the time of its arrival.
    pub fn set_ballots<'a>(
        &mut self,
        ballots: impl Iterator<Item = (&'a Label, &'a [ListedWait], Moment)>,
        now: Moment,
    ) {
        let mut others = BTreeMap::<Label, BTreeMap<Subject, Moment>>::new();
        for (voter, waits, at) in ballots {
            let listed = others.entry(voter.clone()).or_default();
            for ListedWait { cluster, name, seconds } in waits {
                let ends = listed.entry((cluster.clone(), name.clone())).or_default();
                *ends = (*ends).max(at + Duration::from_secs((*seconds).into()));
            }
        }
        if self.start == Start::Alone {
            self.start = Start::CopiesAt(now + EXCHANGE_TIME);
        }

        // Usually only the remaining times differ, which do not affect whether a wait counts.
        let has_same_waits = self.others.keys().eq(others.keys())
            && self.others.values().zip(others.values()).all(|(old, new)| old.keys().eq(new.keys()));
        if has_same_waits {
            self.others = others;
            return;
        }
        let listed = self.others.values().chain(others.values()).flat_map(BTreeMap::keys);
        let subjects: BTreeSet<Subject> = listed.chain(self.own.keys()).cloned().collect();
        self.change(subjects, now, |tracker| tracker.others = others);
    }

    /// Applies `change`, and requests new answers for those `subjects` that begin or cease to count.
    fn change(&mut self, subjects: BTreeSet<Subject>, now: Moment, change: impl FnOnce(&mut WaitTracker)) {
        let before: Vec<bool> = subjects.iter().map(|subject| self.is_counted(subject, now)).collect();
        change(self);
        for (subject, was_counted) in subjects.into_iter().zip(before) {
            if self.is_counted(&subject, now) != was_counted {
                self.effects.names.insert(subject.1);
            }
        }
    }

    /// Returns the time of the next call to [`tick`](WaitTracker::tick).
    pub fn next_deadline(&self) -> Option<Moment> {
        let copy = if let Start::CopiesAt(at) = self.start { Some(at) } else { None };
        copy.into_iter().chain(self.deadlines.first().map(|(at, _)| *at)).min()
    }

    /// Ends the waits that are over. A starting instance copies the waits that count without it.
    pub fn tick(&mut self, now: Moment) {
        while self.deadlines.first().is_some_and(|(at, _)| *at <= now) {
            let (_, subject) = self.deadlines.pop_first().expect("there is a first deadline");
            if matches!(self.own.get(&subject), Some(Wait::Running { ends, .. }) if *ends <= now) {
                self.set(subject.clone(), None);
            }
            self.effects.names.insert(subject.1);
        }
        if matches!(self.start, Start::CopiesAt(at) if at <= now) {
            self.copy_waits_of_others(now);
        }
    }

    /// Ends the start of this instance: adopts each wait of the others that counts, with its latest end.
    fn copy_waits_of_others(&mut self, now: Moment) {
        let mut copied = BTreeMap::<Subject, Moment>::new();
        for (subject, ends) in self.others.values().flatten() {
            if !self.own.contains_key(subject) && self.is_counted(subject, now) {
                let latest = copied.entry(subject.clone()).or_insert(*ends);
                *latest = (*latest).max(*ends);
            }
        }
        self.change(self.own.keys().cloned().collect(), now, |tracker| {
            for (subject, ends) in copied {
                tracker.set(subject, Some(Wait::Running { ends, is_new_until: now }));
            }
            tracker.start = Start::Done;
        });
    }

    /// Returns the work that has accrued since the last call.
    pub fn take_effects(&mut self) -> WaitEffects {
        std::mem::take(&mut self.effects)
    }

    /// Returns the waits for this instance's ballot, or `None` if it has no opinion.
    ///
    /// Each cluster gets an equal part of [`Ballot::MAX_SIZE`]. If its running waits exceed that, the whole cluster waits.
    /// Failures only fill the rest, because many Services without pods must not keep the others of their cluster waiting.
    pub fn for_ballot(&self, now: Moment) -> Option<Vec<ListedWait>> {
        if self.start != Start::Done {
            return None;
        }
        let clusters: BTreeSet<&Label> = self.own.keys().map(|(cluster, _)| cluster).collect();
        let mut all = Vec::new();
        let limit = Ballot::MAX_SIZE / clusters.len().max(1);
        for cluster in clusters {
            let mut waits = Vec::new();
            let mut failures = Vec::new();
            for (name, wait) in self.of_cluster(cluster) {
                let seconds = wait.remaining(now).as_secs() as u32;
                let listed = ListedWait { cluster: cluster.clone(), name: name.clone(), seconds };
                match wait {
                    Wait::Failing(_) => failures.push(listed),
                    Wait::Running { .. } => waits.push(listed),
                }
            }

            if waits.iter().map(size_in_ballot).sum::<usize>() > limit {
                let seconds = waits.iter().map(|wait| wait.seconds).max().unwrap_or_default();
                waits = vec![ListedWait { cluster: cluster.clone(), name: None, seconds }];
            }
            let mut total = 0;
            for wait in waits.into_iter().chain(failures) {
                total += size_in_ballot(&wait);
                if total > limit {
                    break;
                }
                all.push(wait);
            }
        }
        Some(all)
    }

    fn of_cluster<'a>(&'a self, cluster: &'a Label) -> impl Iterator<Item = (&'a Option<FederatedKey>, Wait)> {
        let waits = self.own.range((cluster.clone(), None)..).take_while(move |((waiting, _), _)| waiting == cluster);
        waits.map(|((_, name), wait)| (name, *wait))
    }

    /// Returns the time until a wait that counts ends, if the cluster works from now on.
    pub fn remaining(&self, cluster: &Label, name: &FederatedKey, now: Moment) -> Option<Duration> {
        if !self.counts(cluster, name, now) {
            return None;
        }
        let subjects = [(cluster.clone(), Some(name.clone())), (cluster.clone(), None)];
        if let Some(wait) = subjects.iter().find_map(|subject| self.own.get(subject)) {
            return Some(wait.remaining(now));
        }
        let listed = self.others.values().flat_map(|waits| subjects.iter().filter_map(|subject| waits.get(subject)));
        listed.max().map(|ends| *ends - now)
    }

    /// Returns the number of names for which a cluster waits according to this instance, and the longest remaining time.
    pub fn running(&self, cluster: &Label, now: Moment) -> Option<(usize, Duration)> {
        let mut times = Vec::new();
        for (name, wait) in self.of_cluster(cluster) {
            if let Wait::Running { ends, .. } = wait
                && self.is_counted(&(cluster.clone(), name.clone()), now)
            {
                times.push(ends - now);
            }
        }
        times.iter().max().map(|longest| (times.len(), *longest))
    }

    /// Returns the waits of a cluster for its snapshot. `clock` is the time of day at `now`.
    pub fn save(&self, cluster: &Label, now: Moment, clock: Timestamp) -> Vec<SavedWait> {
        let mut saved = Vec::new();
        for (name, wait) in self.of_cluster(cluster) {
            let ends = match wait {
                Wait::Failing(_) => None,
                Wait::Running { ends, .. } => clock.checked_add(ends - now).ok(),
            };
            saved.push(SavedWait { name: name.clone(), ends });
        }
        saved
    }

    /// Continues with the waits from a cluster's snapshot. Call it before the cluster's services are added.
    pub fn restore(&mut self, cluster: &Label, saved: Vec<SavedWait>, now: Moment, clock: Timestamp) {
        if !self.is_enabled {
            return;
        }
        for SavedWait { name, ends } in saved {
            let wait = match ends.map(|ends| Duration::try_from(ends.duration_since(clock))) {
                // The first observation sets the time.
                None => Wait::Failing(Duration::ZERO),
                Some(Ok(remaining)) => Wait::Running { ends: now + remaining, is_new_until: now },
                // The wait has ended in the meantime.
                Some(Err(_)) => continue,
            };
            self.set((cluster.clone(), name), Some(wait));
        }
    }
}

/// Returns the maximum size of a wait in a ballot, in bytes of JSON.
fn size_in_ballot(wait: &ListedWait) -> usize {
    WAIT_OVERHEAD + wait.cluster.as_str().len() + wait.name.as_ref().map_or(0, |name| name.to_string().len())
}

#[cfg(test)]
mod tests;
