//! Votes on dead clusters. A network failure near one instance must not move replicas.
//!
//! Each instance publishes in its own Lease which members it has [lost](Contacts::lost). A cluster is dead if this instance
//! and the majority of all instances have lost it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use serde_json::json;
use signpost_kube::ObservedLease;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::client::within;
use super::contact::Contacts;
use super::shared::SharedController;
use crate::controller::{Observation, Settings};
use crate::model::FIELD_MANAGER;

/// Name of the Lease whose holder sends requests.
pub const LEASE: &str = "signpost-federate";
/// Annotation of an instance's Lease: JSON list of the members that the instance has lost.
const UNREACHABLE_ANNOTATION: &str = "signpost.dev/unreachable";
const PUBLISH_INTERVAL: Duration = Duration::from_secs(3);
/// Age after which a vote on unreachable members is ignored. Its instance still counts in the total number of voters.
const VOTE_DURATION: Duration = Duration::from_secs(60);
/// Time without a change of its Lease after which an instance is considered gone and no longer counts as a voter.
const INSTANCE_DURATION: Duration = Duration::from_secs(60 * 60);
/// Timeout for publishing this instance's vote on unreachable members and reading the votes of the other instances.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Vote of one instance: the member clusters that it has lost.
type LostMembers = BTreeSet<String>;

/// Returns the dead clusters: those that a majority of instances, including this one, has lost.
/// `None` in `others` is an instance without a recent vote. Such an instance is assumed to agree with `before`, the
/// previous result of this function.
fn dead_clusters(
    own_vote: &LostMembers,
    others: &[Option<&LostMembers>],
    before: &BTreeSet<String>,
) -> BTreeSet<String> {
    let voters = 1 + others.len();
    let silent = others.iter().filter(|vote| vote.is_none()).count();
    let mut dead = BTreeSet::new();
    for cluster in own_vote {
        let mut votes = 1 + others.iter().flatten().filter(|vote| vote.contains(cluster)).count();
        if before.contains(cluster) {
            votes += silent;
        }
        if 2 * votes > voters {
            dead.insert(cluster.clone());
        }
    }
    dead
}

/// Leases of the other instances, by name.
#[derive(Default)]
struct Instances(BTreeMap<String, Instance>);

struct Instance {
    lease: ObservedLease,
    vote: LostMembers,
}

impl Instances {
    /// Replaces the Leases by those that were just read.
    fn update(&mut self, now: Instant, leases: impl Iterator<Item = (String, String, LostMembers)>) {
        let mut old = std::mem::take(&mut self.0);
        for (name, revision, vote) in leases {
            let known = old.remove(&name).map(|instance| instance.lease);
            let lease = ObservedLease::read(known, revision, now);
            self.0.insert(name, Instance { lease, vote });
        }
    }

    /// Returns the vote of each instance, or `None` if it is too old.
    fn votes(&self, now: Instant) -> Vec<Option<&LostMembers>> {
        let existing = self.0.values().filter(|instance| !instance.is_gone(now));
        existing.map(|instance| instance.recent_vote(now)).collect()
    }
}

impl Instance {
    /// Returns the vote, unless it may be older than [`VOTE_DURATION`].
    fn recent_vote(&self, now: Instant) -> Option<&LostMembers> {
        let written_after = self.lease.written_after?;
        (now - written_after <= VOTE_DURATION).then_some(&self.vote)
    }

    fn is_gone(&self, now: Instant) -> bool {
        now - self.lease.since > INSTANCE_DURATION
    }
}

/// Exchanges votes on unreachable members with the other instances, and tells the controller which clusters are dead.
/// Deletes this instance's vote when `stop` is cancelled.
pub async fn run(
    client: Client,
    settings: &Settings,
    identity: &str,
    contacts: &Contacts,
    controller: &SharedController,
    stop: CancellationToken,
) {
    let leases: Api<Lease> = Api::namespaced(client, &settings.namespace);
    let own_name = lease_name(identity);
    let mut instances = Instances::default();
    let mut dead = BTreeSet::new();
    while !stop.is_cancelled() {
        let own_vote = contacts.lost(settings.dead_after);
        match within(REQUEST_TIMEOUT, exchange_votes(&leases, &own_name, identity, &own_vote)).await {
            Ok(others) => {
                instances.update(Instant::now(), others.into_iter());
                if controller.is_leader() {
                    delete_old(&leases, &instances).await;
                }
            }
            Err(error) => tracing::debug!(error, "cannot read or write the votes on which clusters are unreachable"),
        }

        let now_dead = dead_clusters(&own_vote, &instances.votes(Instant::now()), &dead);
        for cluster in now_dead.symmetric_difference(&dead) {
            let is_dead = now_dead.contains(cluster);
            if is_dead {
                tracing::warn!(%cluster, "the majority of the instances considers the cluster dead");
            } else {
                tracing::info!(%cluster, "the cluster is no longer dead");
            }
            controller.handle(Observation::MemberDead { cluster: cluster.as_str().into(), is_dead });
        }
        dead = now_dead;
        stop.run_until_cancelled(sleep(PUBLISH_INTERVAL)).await;
    }
    // If the Lease stayed, this instance would count as a voter for another hour.
    _ = timeout(REQUEST_TIMEOUT, leases.delete(&own_name, &DeleteParams::default())).await;
}

/// Returns the name of the Lease in which an instance publishes its vote.
pub fn lease_name(identity: &str) -> String {
    format!("{LEASE}-{identity}")
}

/// Publishes the own vote and returns the name, `resourceVersion` and vote of all other instances.
async fn exchange_votes(
    leases: &Api<Lease>,
    own_name: &str,
    identity: &str,
    own_vote: &LostMembers,
) -> kube::Result<Vec<(String, String, LostMembers)>> {
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": own_name, "annotations": {UNREACHABLE_ANNOTATION: json!(own_vote).to_string()}},
        "spec": {"holderIdentity": identity, "renewTime": MicroTime(Timestamp::now())},
    });
    leases.patch(own_name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(lease)).await?;
    let list = leases.list(&ListParams::default()).await?;
    Ok(list.items.into_iter().filter_map(|lease| read_vote(lease, own_name)).collect())
}

/// Returns the name, `resourceVersion` and vote of another instance's Lease, or `None` for any other Lease.
fn read_vote(lease: Lease, own_name: &str) -> Option<(String, String, LostMembers)> {
    let name = lease.metadata.name.filter(|name| name.starts_with(&lease_name("")) && name != own_name)?;
    let annotation = lease.metadata.annotations.unwrap_or_default().remove(UNREACHABLE_ANNOTATION)?;
    // An unreadable vote, perhaps of a newer version, counts as "all clusters are reachable".
    let vote = serde_json::from_str(&annotation).unwrap_or_default();
    Some((name, lease.metadata.resource_version.unwrap_or_default(), vote))
}

/// Deletes the Leases of instances that no longer exist.
async fn delete_old(leases: &Api<Lease>, instances: &Instances) {
    for (name, instance) in instances.0.iter().filter(|(_, instance)| instance.is_gone(Instant::now())) {
        let preconditions = Preconditions { resource_version: Some(instance.lease.revision.clone()), uid: None };
        let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        // The next round repeats a failed deletion.
        _ = timeout(REQUEST_TIMEOUT, leases.delete(name, &parameters)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a vote that has lost one cluster.
    fn vote(cluster: &str) -> LostMembers {
        LostMembers::from([cluster.into()])
    }

    #[test]
    fn a_cluster_is_dead_if_this_instance_and_the_majority_cannot_reach_it() {
        let lost = vote("a");
        let other = vote("b");
        let fine = LostMembers::new();
        let lost_vote = Some(&lost);
        let other_vote = Some(&other);
        let fine_vote = Some(&fine);
        // Own vote, votes of the others, whether the cluster was dead before, and whether it is dead now.
        let cases: [(&LostMembers, &[Option<&LostMembers>], bool, bool); 14] = [
            (&lost, &[], false, true),
            (&other, &[], false, false),
            (&fine, &[], true, false),
            (&lost, &[fine_vote], false, false),
            (&lost, &[lost_vote], false, true),
            (&lost, &[other_vote], false, false),
            (&lost, &[None], false, false),
            (&lost, &[None], true, true),
            (&lost, &[fine_vote], true, false),
            (&lost, &[lost_vote, fine_vote], false, true),
            (&lost, &[fine_vote, None], true, true),
            (&lost, &[lost_vote, fine_vote, fine_vote], false, false),
            (&lost, &[lost_vote, fine_vote, None], false, false),
            (&fine, &[lost_vote, lost_vote], true, false),
        ];
        for (own, others, was_dead, is_dead) in cases {
            let before = if was_dead { BTreeSet::from(["a".into()]) } else { BTreeSet::new() };
            let dead = dead_clusters(own, others, &before);
            assert_eq!(dead.contains("a"), is_dead, "own {own:?}, others {others:?}, dead before: {was_dead}");
        }
    }

    /// Returns the votes at the given seconds, after reads of one Lease with these versions.
    fn votes_at(reads: &[(u64, &str)], second: u64) -> Vec<Option<bool>> {
        let start = Instant::now();
        let mut instances = Instances::default();
        for &(second, revision) in reads {
            let lease = ("other".to_owned(), revision.to_owned(), vote("a"));
            instances.update(start + Duration::from_secs(second), [lease].into_iter());
        }
        let votes = instances.votes(start + Duration::from_secs(second));
        votes.into_iter().map(|vote| vote.map(|vote| vote.contains("a"))).collect()
    }

    #[test]
    fn a_vote_counts_only_while_it_is_renewed() {
        assert_eq!(votes_at(&[(0, "1"), (15, "2")], 15), [Some(true)]);
        assert_eq!(votes_at(&[(0, "1"), (15, "2"), (60, "2")], 61), [None]);
    }

    #[test]
    fn a_vote_of_unknown_age_does_not_count() {
        assert_eq!(votes_at(&[(0, "1")], 0), [None]);
        assert_eq!(votes_at(&[(0, "1"), (15, "1")], 15), [None]);
        // The vote was published at any time in the last 100 seconds.
        assert_eq!(votes_at(&[(0, "1"), (100, "2")], 100), [None]);
    }

    #[test]
    fn an_instance_without_a_vote_counts_for_one_hour() {
        assert_eq!(votes_at(&[(0, "1"), (3600, "1")], 3600), [None]);
        assert_eq!(votes_at(&[(0, "1"), (3600, "1")], 3601), []);
    }
}
