//! Validation and defaults of the section `health`: probes of external addresses, and votes.

use std::num::NonZeroU8;
use std::time::Duration;

use signpost_core::health::{DEFAULT_PROBE_TIMEOUT, MAX_DEFAULT_INTERVAL, ProbeThresholds};
use signpost_core::model::probe_spec::PROBE_INTERVALS;
use signpost_core::model::{ClusterId, Label, are_labels};
use signpost_core::settings::Alternatives;
use signpost_core::settings::{ClusterConfig, ClusterSource, HealthConfig, MajorityConfig, QuorumConfig};

use super::{ConfigResolver, shortened};
use crate::config::error::ConfigFault;
use crate::config::raw::{RawDirectives, RawHealth, RawQuorum, Spanned};

const DEFAULT_FALL: NonZeroU8 = NonZeroU8::new(3).unwrap();
const DEFAULT_RISE: NonZeroU8 = NonZeroU8::new(2).unwrap();

const DEFAULT_NAMESPACE: &str = "signpost";
/// Longest replica name in octets. Names of Kubernetes objects have up to 253 octets; the rest is for a shard number.
const MAX_REPLICA_NAME: usize = 200;

impl ConfigResolver<'_> {
    /// Returns the namespace of the objects with votes on endpoint health, or `None` if no cluster votes.
    pub(super) fn vote_namespace(&mut self, raw: &RawHealth) -> Option<Label> {
        let default = || Label::parse(DEFAULT_NAMESPACE).ok();
        let namespace = match &raw.namespace {
            Some(namespace) => self.parse_label(namespace, "health.namespace").or_else(default),
            None => default(),
        };
        match raw.quorum.value {
            RawQuorum::Local => None,
            RawQuorum::Majority => namespace,
        }
    }

    /// Returns the namespace of operators' directives; `None`: they are read only from manifests.
    pub(super) fn directive_namespace(&mut self, raw: Option<RawDirectives>, votes: Option<&Label>) -> Option<Label> {
        match raw {
            Some(raw) => self.parse_label(&raw.namespace, "directives.namespace"),
            None => votes.cloned(),
        }
    }

    /// Validates the settings for probes of external addresses. Returns `None` if there are no probes.
    /// `votes` is the result of [`vote_namespace`](ConfigResolver::vote_namespace).
    pub(super) fn resolve_health(
        &mut self,
        raw: Option<RawHealth>,
        votes: Option<Label>,
        clusters: &[ClusterConfig],
    ) -> Option<HealthConfig> {
        let RawHealth { quorum, cluster, namespace: _, replica, allow_single_voter, interval, timeout, fall, rise } =
            raw?;
        let interval = interval
            .map(|raw| self.duration_in_range(Some(raw), "health.interval", PROBE_INTERVALS, MAX_DEFAULT_INTERVAL));
        // An endpoint has only one probe at a time, so the timeout cannot exceed the interval.
        let timeouts = Duration::from_secs(1)..=interval.unwrap_or(MAX_DEFAULT_INTERVAL);
        let timeout =
            timeout.map(|raw| self.duration_in_range(Some(raw), "health.timeout", timeouts, DEFAULT_PROBE_TIMEOUT));
        let mut probe_count = |raw: Option<Spanned<u64>>, key, default: NonZeroU8| {
            let number = self.number_in_range(raw, key, 1..=100, "probes", default.get());
            NonZeroU8::new(number).unwrap_or(default)
        };
        let fall = probe_count(fall, "health.fall", DEFAULT_FALL);
        let rise = probe_count(rise, "health.rise", DEFAULT_RISE);
        let replica = self.parse_replica_name(replica, "health.replica");
        let own_cluster = self.own_cluster(cluster, clusters, votes.is_some());
        let quorum = match votes {
            None => QuorumConfig::Local,
            Some(namespace) => {
                if clusters.iter().all(|cluster| cluster.vote_namespace.is_none()) {
                    self.report(&quorum, "health.quorum", ConfigFault::NoVoters);
                }
                let allow_single_voter = allow_single_voter.is_some_and(|allow| allow.value);
                QuorumConfig::Majority(MajorityConfig { own_cluster, namespace, replica, allow_single_voter })
            }
        };
        Some(HealthConfig { interval, timeout, thresholds: ProbeThresholds { fall, rise }, quorum })
    }

    /// Returns the configured cluster of this instance, else the one with `inCluster: true`.
    fn own_cluster(
        &mut self,
        raw: Option<Spanned<String>>,
        clusters: &[ClusterConfig],
        votes: bool,
    ) -> Option<ClusterId> {
        let numbered = || (0..).map(ClusterId).zip(clusters);
        let Some(raw) = raw else {
            let mut own =
                numbered().filter(|(_, c)| c.source == ClusterSource::InCluster && c.vote_namespace.is_some());
            return own.next().map(|(id, _)| id);
        };
        let Some((id, cluster)) = numbered().find(|(_, cluster)| cluster.name.as_str() == raw.value) else {
            let known: Vec<&str> = clusters.iter().map(|cluster| cluster.name.as_str()).collect();
            let fault = ConfigFault::UnknownCluster {
                name: shortened(&raw.value),
                known: Alternatives::new(&raw.value, &known),
            };
            self.report(&raw, "health.cluster", fault);
            return None;
        };
        if votes && cluster.vote_namespace.is_none() {
            self.report(&raw, "health.cluster", ConfigFault::NotAVoter(shortened(&raw.value)));
        }
        Some(id)
    }

    /// Parses the name of this instance. It becomes a part of object names, like the name of a pod.
    pub(super) fn parse_replica_name(&mut self, raw: Option<Spanned<String>>, key: &str) -> Option<String> {
        let raw = raw?;
        if is_replica_name(&raw.value) {
            return Some(raw.value);
        }
        self.report(&raw, key, ConfigFault::NotAReplica(shortened(&raw.value)));
        None
    }
}

fn is_replica_name(text: &str) -> bool {
    text.len() <= MAX_REPLICA_NAME && are_labels(text)
}
