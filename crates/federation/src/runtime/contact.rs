//! Detects API servers that cannot be reached, and those that were restored from a backup.
//!
//! Reflectors cannot do this in time: an idle watch is silent for a minute, and so is a watch of a restored API server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{Api, ListParams};
use kube::{Client, Error};
use signpost_kube::{KnownVersion, root_cause};
use tokio::time::{Instant, sleep, timeout};

use super::shared::SharedController;
use crate::controller::Observation;
use crate::model::{ClusterName, Revision};
use crate::request::Target;

/// Time between two probes of an API server.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// Time between a failed probe and the next one.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without a successful probe after which an API server is unreachable. At least two probes fail in this time.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(20);
/// Time after which a member is lost if neither its API server nor its load balancers respond.
const OUTAGE_TIME: Duration = Duration::from_secs(30);

/// Results of this instance's probes, by member.
#[derive(Default)]
pub struct Contacts(Mutex<BTreeMap<ClusterName, Contact>>);

#[derive(Clone, Copy)]
struct Contact {
    /// Time of the last successful probe of the API server, or else the time when probing began.
    api: Instant,
    balancers_dead_since: Option<Instant>,
}

impl Contact {
    fn is_lost(&self, dead_after: Duration) -> bool {
        let is_api_dead = self.api.elapsed() >= dead_after.max(UNREACHABLE_AFTER);
        let is_outage = self.balancers_dead_since.is_some_and(|since| since.max(self.api).elapsed() >= OUTAGE_TIME);
        is_api_dead || is_outage
    }
}

impl Contacts {
    /// Returns the members whose API server has not responded for `dead_after`, or for 30 s along with their load balancers.
    pub fn lost(&self, dead_after: Duration) -> BTreeSet<String> {
        let contacts = self.lock();
        let lost = contacts.iter().filter(|(_, contact)| contact.is_lost(dead_after));
        lost.map(|(cluster, _)| cluster.to_string()).collect()
    }

    /// Makes `clusters` the set of tracked members. Known ones keep their last contact, and new ones count from now.
    pub fn set_clusters(&self, clusters: impl Iterator<Item = ClusterName>) {
        let mut contacts = self.lock();
        let new = Contact { api: Instant::now(), balancers_dead_since: None };
        *contacts = clusters.map(|cluster| (cluster.clone(), *contacts.get(&cluster).unwrap_or(&new))).collect();
    }

    pub fn set_balancers_dead_since(&self, cluster: &ClusterName, since: Option<Instant>) {
        if let Some(contact) = self.lock().get_mut(cluster) {
            contact.balancers_dead_since = since;
        }
    }

    /// Records that the API server of `cluster` has just responded.
    fn add(&self, cluster: &ClusterName) {
        if let Some(contact) = self.lock().get_mut(cluster) {
            contact.api = Instant::now();
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ClusterName, Contact>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ApiProbe {
    Failed,
    /// The API server responded, with its current `resourceVersion`, or with `None` if it refused the request.
    Succeeded(Option<Revision>),
}

/// Conclusions from one probe of an API server: whether its reachability changed, and whether to restart its watches.
#[derive(Debug, Default, PartialEq, Eq)]
struct Conclusion {
    /// New reachability, if it has changed.
    is_reachable: Option<bool>,
    /// True if the watches of this API server must restart and list all objects again.
    is_restart: bool,
}

/// History of the probes of one API server.
struct History {
    is_reachable: Option<bool>,
    last_success: Instant,
    version: KnownVersion,
}

impl History {
    fn new(now: Instant) -> History {
        History { is_reachable: None, last_success: now, version: KnownVersion::default() }
    }

    /// Processes the result of a probe.
    ///
    /// A lower `resourceVersion` than before means a restored etcd, and requires new lists. They are also required after
    /// the API server was unreachable, because old connections may be dead, and because a restored API server can exceed
    /// the old version within seconds.
    fn add(&mut self, now: Instant, probe: ApiProbe) -> Conclusion {
        let mut conclusion = Conclusion::default();
        let is_reachable = match probe {
            ApiProbe::Failed => {
                if now - self.last_success < UNREACHABLE_AFTER {
                    return conclusion;
                }
                false
            }
            ApiProbe::Succeeded(revision) => {
                conclusion.is_restart = self.is_reachable == Some(false);
                if let Some(version) = revision.map(|revision| revision.to_string()) {
                    conclusion.is_restart |= self.version.check(&version).is_err();
                    self.version = KnownVersion::new(version);
                }
                self.last_success = now;
                true
            }
        };
        if self.is_reachable != Some(is_reachable) {
            self.is_reachable = Some(is_reachable);
            conclusion.is_reachable = Some(is_reachable);
        }
        conclusion
    }
}

/// Probes the API server `target` periodically. Calls `restart` if its watches must list all objects again.
pub async fn run(
    target: &Target,
    client: Client,
    controller: &SharedController,
    contacts: &Contacts,
    restart: impl Fn(),
) {
    let server = crate::request::server_name(target);
    let api = Api::<Namespace>::all(client);
    let mut history = History::new(Instant::now());
    loop {
        let (probe, error) = match probe(&api).await {
            Ok(revision) => (ApiProbe::Succeeded(revision), String::new()),
            Err(error) => (ApiProbe::Failed, error),
        };
        let is_success = probe != ApiProbe::Failed;
        if is_success && let Target::Member(cluster) = target {
            contacts.add(cluster);
        }

        let is_first = history.is_reachable.is_none();
        let conclusion = history.add(Instant::now(), probe);
        if let Some(is_reachable) = conclusion.is_reachable {
            match is_reachable {
                true if is_first => {}
                true => tracing::info!(server, "API server is reachable again"),
                false => tracing::warn!(server, %error, "API server is unreachable"),
            }
            if let Target::Member(cluster) = target {
                controller.handle(Observation::MemberReachable { cluster: cluster.clone(), is_reachable });
            }
        }
        if conclusion.is_restart {
            restart();
        }
        sleep(if is_success { PROBE_INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

/// Asks an API server for its current `resourceVersion`. Returns `None` if it responds without one, and the cause if it does
/// not respond.
async fn probe(api: &Api<Namespace>) -> Result<Option<Revision>, String> {
    let parameters = ListParams::default().limit(1);
    match timeout(PROBE_TIMEOUT, api.list_metadata(&parameters)).await {
        Ok(Ok(list)) => Ok(list.metadata.resource_version.and_then(|text| text.parse().ok())),
        // Proxies return 5xx if the API server is gone.
        Ok(Err(Error::Api(status))) if status.code < 500 => Ok(None),
        Ok(Err(error)) => Err(root_cause(&error)),
        Err(_) => Err(format!("no response within {PROBE_TIMEOUT:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds probes at the given seconds and returns the findings.
    fn findings(probes: &[(u64, ApiProbe)]) -> Vec<(Option<bool>, bool)> {
        let start = Instant::now();
        let mut history = History::new(start);
        let add = |&(at, probe)| history.add(start + Duration::from_secs(at), probe);
        probes.iter().map(add).map(|finding| (finding.is_reachable, finding.is_restart)).collect()
    }

    fn ok(revision: Revision) -> ApiProbe {
        ApiProbe::Succeeded(Some(revision))
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_lost_sooner_if_its_load_balancers_are_dead_too() {
        let contacts = Contacts::default();
        let names = ["api", "balancers", "both"].map(ClusterName::from);
        contacts.set_clusters(names.iter().cloned());
        names[1..].iter().for_each(|name| contacts.set_balancers_dead_since(name, Some(Instant::now())));
        for (seconds, expected) in [(29, ""), (1, "both"), (269, "both"), (1, "api both")] {
            sleep(Duration::from_secs(seconds)).await;
            contacts.add(&names[1]);
            assert_eq!(Vec::from_iter(contacts.lost(Duration::from_secs(300))).join(" "), expected);
        }
    }

    #[test]
    fn one_failed_probe_does_not_make_a_member_unreachable() {
        let probes = [(0, ok(5)), (15, ApiProbe::Failed), (17, ok(5))];
        assert_eq!(findings(&probes), [(Some(true), false), (None, false), (None, false)]);
    }

    #[test]
    fn a_member_that_is_reachable_again_is_listed_again() {
        let probes = [(0, ok(5)), (15, ApiProbe::Failed), (22, ApiProbe::Failed), (24, ApiProbe::Failed), (30, ok(9))];
        let expected = [(Some(true), false), (None, false), (Some(false), false), (None, false), (Some(true), true)];
        assert_eq!(findings(&probes), expected);
    }

    #[test]
    fn a_member_that_was_never_reached_becomes_unreachable() {
        let probes = [(5, ApiProbe::Failed), (21, ApiProbe::Failed)];
        assert_eq!(findings(&probes), [(None, false), (Some(false), false)]);
    }

    #[test]
    fn a_restored_api_server_is_listed_again() {
        assert_eq!(findings(&[(0, ok(500)), (10, ok(200))])[1], (None, true));
    }

    #[test]
    fn a_refused_probe_is_a_contact() {
        let probes = [(0, ok(500)), (30, ApiProbe::Succeeded(None)), (40, ok(501))];
        assert_eq!(findings(&probes), [(Some(true), false), (None, false), (None, false)]);
    }
}
