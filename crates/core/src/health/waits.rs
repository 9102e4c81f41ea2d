//! Key `returnAfter`: a cluster that has failed for a name waits before it gets the traffic back.
//!
//! An instance that has just started, or was cut off, saw no failure. Ballots therefore list the waits, and a wait counts
//! if at least half of the clusters with an opinion list it.
//!
//! A wait expires when it ceases to count, not when its timer in this instance ends. All instances read the same ballots, so
//! each sees the expiry, and can [end](WaitTracker::end) the other waits of the name at that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::ballot::{BALLOT_INTERVAL, BALLOT_LIFETIME};
use crate::defects::defect;
use crate::model::health::{Ballot, ListedWait};
use crate::model::{FederatedKey, Label, Moment};
use crate::settings::{Config, ZoneConfig};

/// Time within which the ballots of all instances arrive. A new wait counts without them for this time, and a starting
/// instance collects them for this time.
const EXCHANGE_TIME: Duration = BALLOT_INTERVAL.saturating_mul(2);
/// Time for which the ballots of others may still list a wait that this instance has ended. The last ballot of an instance
/// that dies at this moment lasts longest.
const OUTDATED_LISTING_TIME: Duration = EXCHANGE_TIME.saturating_add(BALLOT_LIFETIME);
/// Bytes of JSON for a wait without its cluster and its name, at most.
const WAIT_OVERHEAD: usize = 48;

/// Cluster with one of its names; `None`: all its names.
type Subject = (Label, Option<FederatedKey>);

/// Waits of this instance and of the others.
#[derive(Debug)]
pub struct WaitTracker {
    config: Arc<Config>,
    /// Longest `returnAfter` of all names.
    longest: Duration,
    /// Waits that this instance has observed or copied.
    own: BTreeMap<Subject, Wait>,
    /// Waits that other instances list, by their cluster, each with its end.
    others: BTreeMap<Label, BTreeMap<Subject, Moment>>,
    /// Waits for single names that the answers follow, and that half of the clusters have listed. Only these can expire.
    in_effect: BTreeSet<Subject>,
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
    /// The wait has ended early. Until this time, it does not count even if ballots still list it.
    Ended(Moment),
}

impl Wait {
    /// Returns the time until the wait ends, if the cluster works from `now` on.
    fn remaining(self, now: Moment) -> Duration {
        match self {
            Wait::Failing(time) => time,
            Wait::Running { ends, .. } => ends - now,
            Wait::Ended(_) => Duration::ZERO,
        }
    }

    /// Returns the times at which the wait may begin or cease to count.
    fn deadlines(self) -> Vec<Moment> {
        match self {
            Wait::Failing(_) => Vec::new(),
            Wait::Running { ends, is_new_until } => vec![ends, is_new_until],
            Wait::Ended(until) => vec![until],
        }
    }
}

/// Effect of waits on one cluster of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitState {
    /// No wait is running. A cluster that still fails has none yet.
    Free,
    Waiting,
    /// The cluster has waited until this observation.
    Expired,
}

/// Progress of a starting instance, which copies the waits of the others once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Start {
    /// No ballot has arrived yet, not even the own one.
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
    pub fn new(config: Arc<Config>) -> WaitTracker {
        WaitTracker {
            longest: longest_return_after(&config),
            config,
            own: BTreeMap::new(),
            others: BTreeMap::new(),
            in_effect: BTreeSet::new(),
            start: Start::Alone,
            deadlines: BTreeSet::new(),
            effects: WaitEffects::default(),
        }
    }

    /// Applies a configuration, which can shorten waits. Call [`observe`](WaitTracker::observe) for all names afterwards.
    pub fn reconfigure(&mut self, config: Arc<Config>, now: Moment) {
        self.longest = longest_return_after(&config);
        self.config = config;
        if !self.is_enabled() || self.config.voters().is_empty() {
            self.others.clear();
            self.start = Start::Alone;
        }
        for (subject, wait) in self.own.clone() {
            self.set_limited(subject, wait, now);
        }
        let in_effect = std::mem::take(&mut self.in_effect);
        self.in_effect = in_effect.into_iter().filter(|subject| !self.limit(subject).is_zero()).collect();
    }

    /// Reports whether any name has a `returnAfter`.
    pub fn is_enabled(&self) -> bool {
        !self.longest.is_zero()
    }

    /// Returns the longest wait that the configuration of this instance allows for a subject.
    fn limit(&self, (cluster, name): &Subject) -> Duration {
        match name {
            _ if defect!(CopiedWaitUnlimited) => Duration::MAX,
            _ if self.config.find_cluster(cluster).is_none() => Duration::ZERO,
            Some(name) => self.config.return_after(name),
            None => self.longest,
        }
    }

    /// Records whether a cluster fails for a name whose `returnAfter` is `time`. A `time` of 0 ends its wait.
    /// The caller must apply the result to the answers, because an expiry is only reported once.
    pub fn observe(
        &mut self,
        cluster: &Label,
        name: &FederatedKey,
        is_failing: bool,
        time: Duration,
        now: Moment,
    ) -> WaitState {
        let subject = (cluster.clone(), Some(name.clone()));
        let wait = match self.own.get(&subject) {
            _ if time.is_zero() => None,
            _ if is_failing => Some(Wait::Failing(time)),
            Some(Wait::Failing(_)) => Some(Wait::Running { ends: now + time, is_new_until: now + EXCHANGE_TIME }),
            unchanged => unchanged.copied(),
        };
        self.set(subject.clone(), wait);

        let was_in_effect = self.in_effect.remove(&subject);
        if time.is_zero() || is_failing {
            return WaitState::Free;
        }
        if !self.is_counted(&subject, now) {
            return if was_in_effect { WaitState::Expired } else { WaitState::Free };
        }
        // A new wait that no others confirm just lapses. As an expiry, it would end waits in this instance alone.
        if was_in_effect || self.is_agreed(&subject) {
            self.in_effect.insert(subject);
        }
        WaitState::Waiting
    }

    /// Ends the wait of a cluster for a name early, although ballots may still list it. The cluster must not be failing.
    pub fn end(&mut self, cluster: &Label, name: &FederatedKey, now: Moment) {
        let subject = (cluster.clone(), Some(name.clone()));
        // A wait of the whole cluster continues for its other names, so it stays in the ballots until its own end.
        let whole_cluster = (cluster.clone(), None);
        let own = self.own.get(&whole_cluster).map_or(Duration::ZERO, |wait| wait.remaining(now));
        let ended = Wait::Ended(now + own.max(self.listed_time(&whole_cluster, now)) + OUTDATED_LISTING_TIME);
        self.in_effect.remove(&subject);
        self.set(subject, Some(ended).filter(|_| !defect!(EndedWaitStillCounts)));
    }

    /// Forgets the failure of a name that a cluster no longer has. A wait that has begun continues.
    pub fn forget_failure(&mut self, cluster: &Label, name: &FederatedKey) {
        let subject = (cluster.clone(), Some(name.clone()));
        self.in_effect.remove(&subject);
        if matches!(self.own.get(&subject), Some(Wait::Failing(_))) {
            self.set(subject, None);
        }
    }

    /// Sets a wait that comes from a ballot, a snapshot or an earlier configuration, and cuts it to its limit.
    fn set_limited(&mut self, subject: Subject, wait: Wait, now: Moment) {
        let limit = self.limit(&subject);
        let limited = match wait {
            _ if limit.is_zero() => None,
            Wait::Failing(time) => Some(Wait::Failing(time.min(limit))),
            Wait::Running { ends, is_new_until } => Some(Wait::Running { ends: ends.min(now + limit), is_new_until }),
            Wait::Ended(_) => Some(wait),
        };
        self.set(subject, limited);
    }

    fn set(&mut self, subject: Subject, wait: Option<Wait>) {
        let old = match wait {
            Some(wait) => self.own.insert(subject.clone(), wait),
            None => self.own.remove(&subject),
        };
        if old == wait {
            return;
        }
        for at in old.into_iter().flat_map(Wait::deadlines) {
            self.deadlines.remove(&(at, subject.clone()));
        }
        for at in wait.into_iter().flat_map(Wait::deadlines) {
            self.deadlines.insert((at, subject.clone()));
        }
        let (cluster, _) = subject;
        self.effects.clusters.insert(cluster);
    }

    /// Reports whether a wait of `cluster` for `name` counts.
    pub fn counts(&self, cluster: &Label, name: &FederatedKey, now: Moment) -> bool {
        self.is_enabled() && self.is_counted(&(cluster.clone(), Some(name.clone())), now)
    }

    fn is_counted(&self, subject: &Subject, now: Moment) -> bool {
        match self.own.get(subject) {
            // The other instances have had no time yet to list a new wait.
            Some(Wait::Running { is_new_until, .. }) if now < *is_new_until => true,
            Some(Wait::Ended(_)) => false,
            Some(Wait::Running { .. } | Wait::Failing(_)) | None => self.is_agreed(subject),
        }
    }

    /// Reports whether at least half of the clusters with an opinion list a wait.
    fn is_agreed(&self, subject: &Subject) -> bool {
        let whole_cluster = (subject.0.clone(), None);
        let own_wait = self.own.get(subject).or(self.own.get(&whole_cluster));
        let is_listed_here = matches!(own_wait, Some(Wait::Failing(_) | Wait::Running { .. }));

        // A cluster lists the wait if any of its instances does.
        let mut opinions = BTreeMap::<&Label, bool>::new();
        for (voter, waits) in &self.others {
            opinions.insert(voter, waits.contains_key(subject) || waits.contains_key(&whole_cluster));
        }
        if let Some(own_cluster) = self.config.own_voter()
            && self.has_opinion()
        {
            *opinions.entry(&self.config.cluster(own_cluster).name).or_default() |= is_listed_here;
        }
        if opinions.is_empty() {
            return is_listed_here;
        }
        let listing = opinions.values().filter(|is_listed| **is_listed).count();
        2 * listing >= opinions.len()
    }

    /// Reports whether this instance takes part in the count. A starting one does, although it knows few waits.
    /// Otherwise, one voter of three would be half of the opinions during each restart.
    fn has_opinion(&self) -> bool {
        self.is_enabled() && (self.start == Start::Done || !defect!(StartingInstanceAbstains))
    }

    /// Returns the longest remaining time that the ballot of another instance gives for a subject, cut to its limit.
    fn listed_time(&self, subject: &Subject, now: Moment) -> Duration {
        let latest = self.others.values().filter_map(|waits| waits.get(subject)).max();
        latest.map_or(Duration::ZERO, |ends| (*ends - now).min(self.limit(subject)))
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
        let before: Vec<bool> = subjects.iter().map(|subject| self.is_agreed(subject)).collect();
        self.others = others;
        for (subject, was_agreed) in subjects.into_iter().zip(before) {
            if self.is_agreed(&subject) != was_agreed {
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
            if matches!(self.own.get(&subject), Some(Wait::Running { ends, .. } | Wait::Ended(ends)) if *ends <= now) {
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
        for (subject, ends) in copied {
            self.set_limited(subject, Wait::Running { ends, is_new_until: now }, now);
        }
        self.start = Start::Done;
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
        if !self.has_opinion() {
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
                    Wait::Ended(_) => {}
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
        subjects.iter().map(|subject| self.listed_time(subject, now)).max()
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
                Wait::Ended(_) => continue,
            };
            saved.push(SavedWait { name: name.clone(), ends });
        }
        saved
    }

    /// Continues with the waits from a cluster's snapshot. Call it before the cluster's services are added.
    pub fn restore(&mut self, cluster: &Label, saved: Vec<SavedWait>, now: Moment, clock: Timestamp) {
        for SavedWait { name, ends } in saved {
            let wait = match ends {
                // The first observation sets the time.
                None => Wait::Failing(Duration::ZERO),
                // A wait that has ended in the meantime expires at the next tick, when the other clusters are restored too.
                Some(ends) => {
                    let remaining = Duration::try_from(ends.duration_since(clock)).unwrap_or_default();
                    Wait::Running { ends: now + remaining, is_new_until: now }
                }
            };
            self.set_limited((cluster.clone(), name), wait, now);
        }
    }
}

fn longest_return_after(config: &Config) -> Duration {
    config.zones.iter().map(ZoneConfig::longest_return_after).max().unwrap_or_default()
}

/// Returns the maximum size of a wait in a ballot, in bytes of JSON.
fn size_in_ballot(wait: &ListedWait) -> usize {
    WAIT_OVERHEAD + wait.cluster.as_str().len() + wait.name.as_ref().map_or(0, |name| name.to_string().len())
}

#[cfg(test)]
mod tests;
