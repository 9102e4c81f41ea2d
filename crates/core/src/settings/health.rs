//! Settings for probes of external addresses, and for votes on their health.

use std::num::NonZeroU8;
use std::time::Duration;

use super::values::pod_name;
use super::{ClusterConfig, Key};
use crate::health::{DEFAULT_PROBE_TIMEOUT, MAX_DEFAULT_INTERVAL, Probe, ProbeRules, ProbeThresholds};
use crate::model::probe_spec::PROBE_INTERVALS;
use crate::model::{ClusterId, Label};

/// Settings for probes of external addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthConfig {
    /// Time between two probes of an address; it varies by a tenth. `None`: the default interval applies.
    pub interval: Option<Duration>,
    /// Time after which a probe without an answer has failed; at most `interval`. `None`: it depends on the round-trip time.
    pub timeout: Option<Duration>,
    pub thresholds: ProbeThresholds,
    pub quorum: QuorumConfig,
}

impl HealthConfig {
    /// Reads the section `health`. `namespace` holds the votes.
    pub(super) fn read(at: &Key<'_>, namespace: &Label) -> HealthConfig {
        let is_majority = at.key("quorum").word(&[("local", false), ("majority", true)]) == Some(true);
        let majority = MajorityConfig {
            own_cluster: None,
            namespace: namespace.clone(),
            replica: at.key("replica").parse(pod_name),
            allow_single_voter: at.key("allowSingleVoter").flag().unwrap_or(false),
        };
        let interval = at.key("interval").duration(PROBE_INTERVALS.start().as_secs()..=PROBE_INTERVALS.end().as_secs());
        let probes = |name, default| {
            NonZeroU8::new(at.key(name).number(1..=100, "probes").unwrap_or(default)).expect("the range starts at 1")
        };
        HealthConfig {
            interval,
            // An endpoint has only one probe at a time, so the timeout cannot exceed the interval.
            timeout: at.key("timeout").duration(1..=interval.unwrap_or(MAX_DEFAULT_INTERVAL).as_secs()),
            thresholds: ProbeThresholds { fall: probes("fall", 3), rise: probes("rise", 2) },
            quorum: if is_majority { QuorumConfig::Majority(majority) } else { QuorumConfig::Local },
        }
    }

    /// Lets this instance vote for `own`, the cluster in which it runs, if that is a voter. Reports an error if no cluster is.
    pub(super) fn set_own_cluster(&mut self, at: &Key<'_>, clusters: &[ClusterConfig], own: Option<ClusterId>) {
        let QuorumConfig::Majority(majority) = &mut self.quorum else { return };
        let is_voter = |cluster: &ClusterConfig| cluster.vote_namespace.is_some();
        at.key("quorum").report_if(
            !clusters.iter().any(is_voter),
            "`majority` needs at least one voter: a cluster with an API server and without `voter: false`",
        );
        majority.own_cluster = own.filter(|id| is_voter(&clusters[id.index()]));
    }

    /// Returns the namespace of the Leases and ConfigMaps that hold health votes, or `None` if no cluster votes.
    pub(super) fn vote_namespace(&self) -> Option<&Label> {
        match &self.quorum {
            QuorumConfig::Local => None,
            QuorumConfig::Majority(majority) => Some(&majority.namespace),
        }
    }

    /// Returns the interval, timeout and thresholds for `probe`. The probe's own settings take precedence over this
    /// configuration. `default_interval` applies if neither sets an interval.
    pub fn probe_rules(&self, probe: &Probe, default_interval: Duration) -> ProbeRules {
        let spec = probe.spec.as_deref();
        let interval = spec.and_then(|spec| spec.interval).or(self.interval);
        let timeout = spec.and_then(|spec| spec.timeout).or(self.timeout);
        ProbeRules {
            interval: interval.unwrap_or(default_interval),
            timeout: timeout.unwrap_or(DEFAULT_PROBE_TIMEOUT).min(interval.unwrap_or(MAX_DEFAULT_INTERVAL)),
            adapts_timeout: timeout.is_none(),
            thresholds: ProbeThresholds {
                fall: spec.and_then(|spec| spec.fall).unwrap_or(self.thresholds.fall),
                rise: spec.and_then(|spec| spec.rise).unwrap_or(self.thresholds.rise),
            },
        }
    }
}

/// Setting for who decides that an address is down: each instance alone, or a majority of the clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumConfig {
    /// Decision by each instance for itself.
    Local,
    Majority(MajorityConfig),
}

/// Settings for deciding by a majority of the voting clusters whether an address is down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MajorityConfig {
    /// Cluster that this instance votes for, and whose API server it writes its votes to. `None`: it only
    /// counts votes.
    pub own_cluster: Option<ClusterId>,
    /// Namespace of the Leases and ConfigMaps that hold health votes. It is the same in each cluster.
    pub namespace: Label,
    /// Name of this instance, unique in its cluster; `None`: taken from the environment.
    pub replica: Option<String>,
    /// True if a single voter may decide alone that an address is down.
    pub allow_single_voter: bool,
}
