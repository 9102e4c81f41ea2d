//! Leader election: of several instances, only the one that holds a Lease writes.
//!
//! All times are local and monotonic, so that wrong clocks cannot create two leaders. A candidate waits until the
//! Lease has not changed for [`LEASE_DURATION`]. The leader stops [`LEADER_DURATION`] after it sent its last
//! successful renewal, which is earlier.
//!
//! The leader writes into the Lease how many sources it cannot read. A candidate with fewer unreadable sources adds its
//! name as the successor. The leader then stops, and makes that candidate the holder.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::Client;
use kube::api::{Api, PostParams};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::text::root_cause;

/// Time for which the leader's Lease must stay unchanged before another instance may take it.
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// Time for which this instance may act as leader, counted from sending its last successful renewal of the Lease.
const LEADER_DURATION: Duration = Duration::from_secs(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// Time between a failed attempt and the next one. Two attempts fit into [`LEADER_DURATION`].
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Time for one attempt: a read and a write of the Lease.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Annotation of the Lease with [`DataGaps::certain`] of its holder, unless that is 0.
const GAPS_ANNOTATION: &str = "signpost.dev/gaps";
/// Annotation of the Lease with the name of a candidate that has fewer gaps than the holder.
const SUCCESSOR_ANNOTATION: &str = "signpost.dev/successor";

/// Instance that takes part in an election.
pub struct Candidate<'a> {
    pub client: Client,
    /// Namespace of the Lease. It is created if it does not exist.
    pub namespace: &'a str,
    pub lease: &'a str,
    /// Name of the instance, such as that of its pod.
    pub identity: &'a str,
    /// `None`: all instances are equally suitable.
    pub gaps: Option<watch::Receiver<DataGaps>>,
}

/// Numbers of the sources that an instance cannot read. Instances notice the failure of a source at different times. With
/// two numbers, a source that fails for all of them does not move the Lease.
#[derive(Debug, Clone, Copy, Default)]
pub struct DataGaps {
    /// Sources that have failed for a long time. The leader writes this number into the Lease.
    pub certain: usize,
    /// Sources that have failed or may have failed. A candidate asks for the Lease if this is below the leader's `certain`.
    pub possible: usize,
}

/// Result of one attempt to acquire or renew the Lease.
#[derive(Clone, Default)]
pub struct Standing {
    /// End of the leadership unless the Lease is renewed; `None`: this instance does not lead.
    pub leader_until: Option<Instant>,
    /// Reason why the Lease could not be read or written.
    pub error: Option<String>,
    /// True if the API server responds again after an interruption that was long enough to end a leadership.
    pub is_reconnected: bool,
}

/// State of the election, as seen by one instance.
#[derive(Debug)]
struct Election {
    /// `holderIdentity` that this process writes into the Lease.
    own_name: String,
    /// Last version of the Lease that was read while another instance held it; `None` if no other holder is known.
    other: Option<ObservedLease>,
    leader_until: Option<Instant>,
    gaps: DataGaps,
}

/// Version of another instance's Lease, with the local times of its reads. The timestamps in a Lease come from another
/// machine's clock, so only a new version shows that its holder runs.
#[derive(Debug)]
pub struct ObservedLease {
    /// `metadata.resourceVersion`.
    pub revision: String,
    /// First read of this version. It was written earlier.
    pub since: Instant,
    /// Last read of the previous version. This one was written later. `None`: no previous version was read.
    pub written_after: Option<Instant>,
    last_read: Instant,
}

impl ObservedLease {
    /// Records a read at `now`. `known` is the result of the previous read.
    pub fn read(known: Option<ObservedLease>, revision: String, now: Instant) -> ObservedLease {
        match known {
            Some(known) if known.revision == revision => ObservedLease { last_read: now, ..known },
            _ => ObservedLease {
                revision,
                since: now,
                written_after: known.map(|known| known.last_read),
                last_read: now,
            },
        }
    }
}

impl Election {
    /// Creates the state of a candidate. A random suffix distinguishes the process from its predecessor with the same
    /// identity, which could still be running.
    fn new(identity: &str) -> Election {
        let suffix = RandomState::new().hash_one(identity);
        Election {
            own_name: format!("{identity}_{suffix:016x}"),
            other: None,
            leader_until: None,
            gaps: DataGaps::default(),
        }
    }

    /// Updates the election state from the Lease that was just read (`None`: it does not exist). Returns whether this
    /// instance may now acquire or renew the Lease.
    fn observe(&mut self, now: Instant, lease: Option<&Lease>) -> bool {
        let Some(lease) = lease else {
            // Somebody deleted the Lease. Its holder does not know that yet.
            return self.is_free(now);
        };
        let holder = holder(lease);
        if holder == self.own_name {
            return true;
        }
        self.leader_until = None;
        if holder.is_empty() {
            self.other = None;
            return true;
        }
        let revision = lease.metadata.resource_version.clone().unwrap_or_default();
        self.other = Some(ObservedLease::read(self.other.take(), revision, now));
        self.is_free(now)
    }

    fn is_free(&self, now: Instant) -> bool {
        self.other.as_ref().is_none_or(|other| now - other.since >= LEASE_DURATION)
    }

    /// Processes a successful write of the Lease that started at `sent_at`.
    fn renewed(&mut self, sent_at: Instant) {
        self.other = None;
        self.leader_until = Some(sent_at + LEADER_DURATION);
    }

    /// Returns the end of the leadership, or `None` if this instance does not lead.
    fn leader_until(&self, now: Instant) -> Option<Instant> {
        self.leader_until.filter(|&end| end > now)
    }

    /// Returns the Lease with this instance as its holder. It keeps the `resourceVersion`, so that the API server
    /// rejects it if another instance was faster.
    fn claim(&self, name: &str, lease: Option<Lease>, time: Timestamp) -> Lease {
        let mut lease = lease.unwrap_or_else(|| Lease {
            metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
            spec: None,
        });
        annotate(&mut lease, GAPS_ANNOTATION, (self.gaps.certain > 0).then(|| self.gaps.certain.to_string()));
        annotate(&mut lease, SUCCESSOR_ANNOTATION, None);
        let old = lease.spec.unwrap_or_default();
        let is_renewal = old.holder_identity.as_deref() == Some(&self.own_name);
        lease.spec = Some(LeaseSpec {
            holder_identity: Some(self.own_name.clone()),
            lease_duration_seconds: i32::try_from(LEASE_DURATION.as_secs()).ok(),
            acquire_time: if is_renewal { old.acquire_time } else { Some(MicroTime(time)) },
            renew_time: Some(MicroTime(time)),
            lease_transitions: Some(old.lease_transitions.unwrap_or(0).saturating_add(i32::from(!is_renewal))),
            ..LeaseSpec::default()
        });
        lease
    }

    /// Returns the Lease of another instance with the request to hand it over, if this instance has fewer gaps. A request is
    /// never repeated, because each write makes the holder look alive.
    fn request(&self, mut lease: Lease) -> Option<Lease> {
        let gaps: usize = annotation(&lease, GAPS_ANNOTATION)?.parse().ok()?;
        let is_due = self.gaps.possible < gaps && annotation(&lease, SUCCESSOR_ANNOTATION).is_none();
        if !is_due {
            return None;
        }
        annotate(&mut lease, SUCCESSOR_ANNOTATION, Some(self.own_name.clone()));
        Some(lease)
    }

    /// Returns the Lease with its next holder, if this instance holds it, still has gaps, and was asked for it.
    fn hand_over(&self, lease: &Lease, time: Timestamp) -> Option<Lease> {
        let successor_name = annotation(lease, SUCCESSOR_ANNOTATION)?.to_owned();
        if holder(lease) != self.own_name || self.gaps.certain == 0 {
            return None;
        }
        // The Lease is written as if the successor had claimed it. It exists already, so `claim` needs no name.
        let successor =
            Election { own_name: successor_name, other: None, leader_until: None, gaps: DataGaps::default() };
        Some(successor.claim("", Some(lease.clone()), time))
    }
}

fn holder(lease: &Lease) -> &str {
    lease.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
}

fn annotation<'a>(lease: &'a Lease, key: &str) -> Option<&'a str> {
    lease.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn annotate(lease: &mut Lease, key: &str, value: Option<String>) {
    let annotations = lease.metadata.annotations.get_or_insert_default();
    match value {
        Some(value) => annotations.insert(key.to_owned(), value),
        None => annotations.remove(key),
    };
}

impl Candidate<'_> {
    /// Takes part in the election until `stop`, then releases the Lease. `report` gets the result of each attempt.
    pub async fn run(self, stop: CancellationToken, mut report: impl FnMut(Standing)) {
        let Candidate { client, namespace, lease: name, identity, gaps } = self;
        let leases: Api<Lease> = Api::namespaced(client.clone(), namespace);
        let mut election = Election::new(identity);
        let mut was_leader = false;
        let mut last_contact = Instant::now();
        while !stop.is_cancelled() {
            election.gaps = gaps.as_ref().map(|gaps| *gaps.borrow()).unwrap_or_default();
            let attempt = timeout(ATTEMPT_TIMEOUT, try_lead(&client, &leases, name, &mut election));
            let error = match attempt.await {
                Ok(result) => result.err(),
                Err(_) => Some(format!("no response within {ATTEMPT_TIMEOUT:?}")),
            };
            let is_reconnected = error.is_none() && last_contact.elapsed() > LEADER_DURATION;
            if error.is_none() {
                last_contact = Instant::now();
            }

            let leader_until = election.leader_until(Instant::now());
            let is_leader = leader_until.is_some();
            report(Standing { leader_until, error: error.clone(), is_reconnected });
            match (&error, was_leader) {
                (_, false) if is_leader => tracing::info!(identity, "this instance leads"),
                (None, true) if !is_leader => tracing::warn!(identity, "another instance leads"),
                (Some(error), true) if !is_leader => {
                    tracing::warn!(identity, error, "cannot renew the Lease, this instance no longer leads");
                }
                (Some(error), _) => tracing::debug!(error, "cannot read or write the Lease"),
                (None, _) => {}
            }

            let has_resigned = was_leader && !is_leader;
            was_leader = is_leader;
            let pause = if error.is_some() || has_resigned { RETRY_INTERVAL } else { RENEW_INTERVAL };
            stop.run_until_cancelled(sleep(pause)).await;
        }

        report(Standing::default());
        if was_leader {
            let released = timeout(ATTEMPT_TIMEOUT, release(&leases, name, &election)).await;
            if !matches!(released, Ok(Ok(()))) {
                tracing::warn!(identity, "cannot release the Lease; the next leader starts after {LEASE_DURATION:?}");
            }
        }
    }
}

/// Reads the Lease, and acquires or renews it unless another instance holds it.
async fn try_lead(client: &Client, leases: &Api<Lease>, name: &str, election: &mut Election) -> Result<(), String> {
    let lease = leases.get_opt(name).await.map_err(|error| root_cause(&error))?;
    let may_lead = election.observe(Instant::now(), lease.as_ref());
    if !may_lead {
        let Some(request) = lease.and_then(|lease| election.request(lease)) else { return Ok(()) };
        return replace(leases, name, &request).await;
    }
    if let Some(next) = lease.as_ref().and_then(|lease| election.hand_over(lease, Timestamp::now())) {
        // This instance must stop before the other one starts, so the write waits for the next attempt.
        if election.leader_until.take().is_some() {
            tracing::info!(successor = holder(&next), "handing the Lease to an instance with more complete data");
            return Ok(());
        }
        return replace(leases, name, &next).await;
    }

    let is_new = lease.is_none();
    let claim = election.claim(name, lease, Timestamp::now());
    let sent_at = Instant::now();
    let written = if is_new {
        leases.create(&PostParams::default(), &claim).await
    } else {
        leases.replace(name, &PostParams::default(), &claim).await
    };
    match written {
        Ok(_) => election.renewed(sent_at),
        // Another writer was faster. The next read shows whether it was another instance.
        Err(kube::Error::Api(status)) if status.code == 409 => {}
        Err(kube::Error::Api(status)) if status.code == 404 && is_new => {
            let name = leases.namespace().expect("Leases have a namespace");
            if let Err(error) = create_namespace(client, name).await {
                return Err(format!("cannot create namespace {name}: {}", root_cause(&error)));
            }
            return Err(format!("namespace {name} did not exist"));
        }
        Err(error) => return Err(root_cause(&error)),
    }
    Ok(())
}

/// Writes the Lease. A conflict is no error, because the next attempt reads it again.
async fn replace(leases: &Api<Lease>, name: &str, lease: &Lease) -> Result<(), String> {
    match leases.replace(name, &PostParams::default(), lease).await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        result => result.map(drop).map_err(|error| root_cause(&error)),
    }
}

async fn create_namespace(client: &Client, name: &str) -> kube::Result<()> {
    let metadata = ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    let namespace = Namespace { metadata, ..Namespace::default() };
    Api::all(client.clone()).create(&PostParams::default(), &namespace).await.map(drop)
}

async fn release(leases: &Api<Lease>, name: &str, election: &Election) -> kube::Result<()> {
    let Some(mut lease) = leases.get_opt(name).await? else { return Ok(()) };
    if let Some(spec) = &mut lease.spec
        && spec.holder_identity.as_deref() == Some(&election.own_name)
    {
        spec.holder_identity = None;
        leases.replace(name, &PostParams::default(), &lease).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(holder: &str, revision: u32) -> Lease {
        Lease {
            metadata: ObjectMeta { resource_version: Some(revision.to_string()), ..ObjectMeta::default() },
            spec: Some(LeaseSpec { holder_identity: Some(holder.to_owned()), ..LeaseSpec::default() }),
        }
    }

    #[test]
    fn a_candidate_waits_until_the_lease_is_unchanged_for_its_duration() {
        let start = Instant::now();
        let mut election = Election::new("b");
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!election.observe(at(0), Some(&lease("a", 1))));
        assert!(!election.observe(at(14), Some(&lease("a", 2))));
        assert!(!election.observe(at(28), Some(&lease("a", 2))));
        assert!(election.observe(at(29), Some(&lease("a", 2))));
    }

    #[test]
    fn a_released_or_new_lease_is_free() {
        let mut election = Election::new("b");
        assert!(election.observe(Instant::now(), None));
        assert!(!election.observe(Instant::now(), Some(&lease("a", 1))));
        assert!(election.observe(Instant::now(), Some(&lease("", 2))));
    }

    #[test]
    fn the_holder_of_a_deleted_lease_may_still_lead() {
        let start = Instant::now();
        let mut election = Election::new("b");
        assert!(!election.observe(start, Some(&lease("a", 1))));
        assert!(!election.observe(start + Duration::from_secs(5), None));
        assert!(election.observe(start + LEASE_DURATION, None));
    }

    #[test]
    fn a_leader_stops_before_a_candidate_can_start() {
        let start = Instant::now();
        let mut leader = Election::new("a");
        let mut candidate = Election::new("b");
        leader.renewed(start);
        let renewed = lease(&leader.own_name, 1);
        // The candidate reads the Lease at the earliest possible time.
        assert!(!candidate.observe(start, Some(&renewed)));
        let seconds: Vec<u64> = (0..30).collect();
        let leads = |&&second: &&u64| leader.leader_until(start + Duration::from_secs(second)).is_some();
        let last_second = *seconds.iter().rfind(leads).unwrap();
        assert_eq!(last_second, LEADER_DURATION.as_secs() - 1);
        assert!(!candidate.observe(start + Duration::from_secs(last_second + 1), Some(&renewed)));
    }

    #[test]
    fn another_holder_ends_the_leadership_at_once() {
        let start = Instant::now();
        let mut election = Election::new("a");
        election.renewed(start);
        assert!(election.leader_until(start).is_some());
        assert!(!election.observe(start, Some(&lease("b", 2))));
        assert_eq!(election.leader_until(start), None);
    }

    #[test]
    fn a_process_does_not_take_over_from_its_predecessor_with_the_same_identity() {
        let old = Election::new("a");
        let mut new = Election::new("a");
        assert!(!new.observe(Instant::now(), Some(&lease(&old.own_name, 1))));
    }

    #[test]
    fn the_lease_moves_only_to_an_instance_with_fewer_gaps() {
        let with_gaps = |certain, possible| Election { gaps: DataGaps { certain, possible }, ..Election::new("a") };
        let mut leader = with_gaps(1, 1);
        let better = with_gaps(0, 0);
        let time = Timestamp::UNIX_EPOCH;
        let held = leader.claim("l", None, time);
        assert_eq!((leader.hand_over(&held, time), with_gaps(0, 1).request(held.clone())), (None, None));
        let requested = better.request(held).unwrap();
        assert_eq!((better.request(requested.clone()), with_gaps(1, 1).hand_over(&requested, time)), (None, None));
        assert_eq!(holder(&leader.hand_over(&requested, time).unwrap()), better.own_name);
        leader.gaps = DataGaps::default();
        assert_eq!(leader.hand_over(&requested, time), None);
        assert!(leader.claim("l", Some(requested), time).metadata.annotations.unwrap().is_empty());
    }

    #[test]
    fn a_claim_keeps_the_version_and_counts_transitions() {
        let election = Election::new("a");
        let first = election.claim("l", Some(lease("b", 7)), Timestamp::UNIX_EPOCH);
        assert_eq!(first.metadata.resource_version.as_deref(), Some("7"));
        assert_eq!(first.spec.as_ref().unwrap().lease_transitions, Some(1));
        let second = election.claim("l", Some(first), Timestamp::MAX).spec.unwrap();
        assert_eq!(second.lease_transitions, Some(1));
        assert_eq!(second.acquire_time, Some(MicroTime(Timestamp::UNIX_EPOCH)));
    }
}
