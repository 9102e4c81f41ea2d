//! Connectivity and permission checks of one cluster for `signpost diagnose`, and a check of the voters.

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use signpost_core::health::{Voters, WitnessAdvice, WitnessBenefit};
use signpost_core::index::{ObjectKind, Requirement};
use signpost_core::model::count_of;
use signpost_core::settings::{ClusterConfig, Config, ExportRule, QuorumConfig};
use signpost_kube::{ApiClient, ApiError, Collection, EncodedObject, ErrorReason, Timing};
use tokio::time::Instant;

use super::Finding;
use crate::source::access::{self, KubeContext};
use crate::source::convert::CLUSTER_ANNOTATION;
use crate::source::kube::collection;

/// Difference between the local clock and the API server's, in seconds, that causes a warning. Larger differences affect
/// certificates and the start and end times of operator directives.
const MAX_CLOCK_DIFFERENCE: f64 = 5.0;
/// Maximum number of ballot Leases that are read from a cluster to detect swapped kubeconfigs.
const MAX_LEASES: u32 = 50;
/// Age above which a ballot Lease is ignored. Stopped or reconfigured instances leave their old Leases behind.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_mins(2);

/// Checks the API server of `cluster`, which is one of `clusters`. `check_uid` judges the UID of its namespace
/// kube-system. If the server cannot be reached, no further checks follow.
pub async fn diagnose_cluster(
    cluster: &ClusterConfig,
    clusters: &[ClusterConfig],
    check_uid: impl FnOnce(String) -> Finding,
) -> Vec<Finding> {
    if let Some(link) = cluster.source.peer() {
        return super::peer::check(&cluster.name, link, check_uid).await;
    }

    let mut findings = Vec::from_iter(check_context_name(cluster, clusters));
    let timing = Timing { read_timeout: Timing::default().request_timeout, ..Timing::default() };
    let api = match access::open(cluster.name.as_str(), &cluster.source, timing).await {
        Ok(api) => api,
        Err(error) => {
            findings.push(Finding::failed(describe_failure(&error)));
            return findings;
        }
    };
    for expiry in api.expiries().await {
        let text = expiry.to_string();
        findings.push(if expiry.is_near { Finding::warned(text) } else { Finding::passed(text) });
    }

    match api.server_time().await {
        Ok(date) => {
            findings.push(Finding::passed("its API server answers"));
            if let Some(warning) = date.and_then(check_clock) {
                findings.push(warning);
            }
        }
        Err(error) => {
            findings.push(Finding::failed(describe_failure(&error)));
            return findings;
        }
    }

    // The entry of a hub only holds credentials. It may lead to the same API server as another entry.
    if !cluster.is_watched() {
        return findings;
    }
    findings.push(match api.cluster_uid().await {
        Ok(uid) => check_uid(uid),
        Err(error) => Finding::warned(format!(
            "cannot read the namespace kube-system ({error}): a kubeconfig for the wrong cluster would go unnoticed; \
             apply config/rbac"
        )),
    });
    if let Some(warning) = check_leases(&api, cluster).await {
        findings.push(warning);
    }
    for kind in cluster.kinds() {
        findings.push(check_list_permission(&api, cluster, kind).await);
    }
    findings
}

/// Warns if the time that an API server has just reported differs from the local time.
fn check_clock(server_time: Timestamp) -> Option<Finding> {
    let seconds = Timestamp::now().duration_since(server_time).as_secs_f64().abs();
    if seconds <= MAX_CLOCK_DIFFERENCE {
        return None;
    }
    Some(Finding::warned(format!(
        "its clock and the local clock differ by {seconds:.0} s: synchronise both, certificates and directives depend on them"
    )))
}

/// Warns if the context of the cluster's kubeconfig is named after another one of `clusters`.
fn check_context_name(cluster: &ClusterConfig, clusters: &[ClusterConfig]) -> Option<Finding> {
    let context = KubeContext::read(&cluster.source)?;
    let other = context.other_namesake(&cluster.name, clusters)?;
    Some(Finding::warned(format!(
        "the context {:?} of its kubeconfig is named after the cluster {other}: check whether the kubeconfigs are swapped",
        context.name
    )))
}

/// Detects swapped kubeconfigs: warns if a current ballot Lease on this API server names a cluster other than `cluster`.
/// Returns `None` if the Leases cannot be listed, because the permission check reports that.
async fn check_leases(api: &ApiClient, cluster: &ClusterConfig) -> Option<Finding> {
    let leases = collection(ObjectKind::Lease).in_namespace(cluster.vote_namespace.as_ref()?.as_str());
    let leases = list_first(api, leases, MAX_LEASES).await.ok()?;
    leases.iter().find_map(|lease| check_lease(lease, cluster))
}

/// Warns if a Lease is a current ballot for another cluster than `cluster`.
fn check_lease(lease: &EncodedObject, cluster: &ClusterConfig) -> Option<Finding> {
    let lease: Value = serde_json::from_slice(lease.bytes()).ok()?;
    let metadata = &lease["metadata"];
    let renewed = lease["spec"]["renewTime"].as_str()?.parse().ok()?;
    let replica = metadata["name"].as_str()?;
    let voter = metadata["annotations"][CLUSTER_ANNOTATION].as_str()?;
    let is_current = Timestamp::now().duration_since(renewed) < MAX_LEASE_AGE;
    if !is_current || voter == cluster.name.as_str() {
        return None;
    }
    Some(Finding::warned(format!(
        "the instance {replica:?} writes its votes for the cluster {voter:?} to this API server: check whether the \
         kubeconfigs are swapped, here or at that instance"
    )))
}

/// Returns the first `limit` objects of a collection.
async fn list_first(api: &ApiClient, collection: Collection<'_>, limit: u32) -> Result<Vec<EncodedObject>, ApiError> {
    let mut objects = Vec::new();
    let deadline = Instant::now() + api.timing().request_timeout;
    let page = api.list_page(collection, Some(limit), None, deadline, |object| {
        // A server may ignore the limit.
        if objects.len() < limit as usize {
            objects.push(object);
        }
        Ok(())
    });
    page.await?;
    Ok(objects)
}

/// Checks whether enough clusters vote on health for a majority to remove a failed address from answers. Returns `None` if
/// each instance decides alone, or if no cluster exports services.
pub fn diagnose_voters(config: &Config) -> Option<Finding> {
    if config.health.as_ref()?.quorum != QuorumConfig::Majority {
        return None;
    }
    let exporters = Vec::from_iter(config.clusters.iter().filter(|cluster| cluster.export != ExportRule::Nothing));
    if exporters.is_empty() {
        return None;
    }

    let voters = Voters {
        count: config.voters().len(),
        have_services: exporters.iter().any(|cluster| cluster.vote_namespace.is_some()),
    };
    let count = count_of(voters.count, "voting cluster");
    let Some(WitnessAdvice { witnesses, benefit }) = voters.advice() else {
        return Some(Finding::passed(format!("{count} can remove an address that is down, even while one is missing")));
    };
    let problem = match benefit {
        WitnessBenefit::Removal => "cannot remove the addresses of a cluster that has disappeared",
        WitnessBenefit::RemovalWithoutOneVoter => {
            "cannot remove a failed cluster's addresses if another voter is missing"
        }
    };
    let witnesses = if witnesses == 1 { "a witness".to_owned() } else { format!("{witnesses} witnesses") };
    Some(Finding::warned(format!("{count} {problem}: add {witnesses} (a voting cluster with `export: none`)")))
}

/// Describes why no request to the API server succeeds, with the remedy.
pub fn describe_failure(error: &ApiError) -> String {
    match error.reason() {
        // The error names the file, or the command of the credential plugin.
        ErrorReason::Credentials => error.to_string(),
        ErrorReason::Unauthorized => {
            "its API server rejects the credentials (status 401): renew the token or the certificate".to_owned()
        }
        ErrorReason::Tls => {
            format!("{error}: check the certificate authority in the kubeconfig, and the certificate of the API server")
        }
        _ => {
            format!("its API server does not answer ({error}): check the address in the kubeconfig, and the network")
        }
    }
}

/// Checks the permission to list a kind. Only the first configured namespace is checked, because permissions
/// are usually the same in all of them.
async fn check_list_permission(api: &ApiClient, cluster: &ClusterConfig, kind: ObjectKind) -> Finding {
    let spec = kind.spec();
    let plural = spec.resource;
    let namespace = kind.namespaces(cluster).first().map(|namespace| namespace.as_str());
    let scope = namespace.map_or(String::new(), |namespace| format!(" in {namespace}"));
    let mut last_error = None;
    for api_version in spec.group.versions {
        match list_first(api, Collection { api_version, namespace, ..collection(kind) }, 1).await {
            Ok(_) => return Finding::passed(format!("{plural} may be listed{scope}")),
            // Only a version that the API server lacks is a reason to try the next one.
            Err(error) if error.reason() == ErrorReason::NotFound => last_error = Some(error),
            Err(error) => {
                last_error = Some(error);
                break;
            }
        }
    }

    let code = last_error.as_ref().and_then(ApiError::code).unwrap_or_default();
    let reason = last_error.map(|error| error.to_string()).unwrap_or_default();
    match (spec.requirement, code) {
        (Requirement::Optional, 403 | 404) | (Requirement::Feature, 404) => {
            Finding::passed(format!("{plural} are not available, which is optional"))
        }
        (Requirement::Hosts, 404) => {
            Finding::passed(format!("{plural} are not installed, which is optional: they provide no host names"))
        }
        (Requirement::Hosts, 403) => Finding::warned(format!(
            "no permission to list {plural}{scope} ({reason}): their host names are missing; apply config/rbac"
        )),
        (Requirement::Configured { api }, 404) => Finding::warned(format!(
            "{plural} are not installed ({reason}), but the configuration needs them: install {api}"
        )),
        (Requirement::Feature, 403) => Finding::warned(format!(
            "no permission to list {plural}{scope} ({reason}): {} in this cluster have no effect; apply config/rbac",
            kind.plural()
        )),
        (Requirement::Votes, 403 | 404) => Finding::warned(format!(
            "no permission to list {plural}{scope} ({reason}): the cluster's health votes are stored in them \
             and cannot be counted; apply config/rbac"
        )),
        (_, 403) => Finding::failed(format!(
            "no permission to list {plural}{scope} ({reason}): apply config/rbac and bind the account"
        )),
        _ => Finding::failed(format!("{plural}{scope} cannot be listed: {reason}")),
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU8;

    use signpost_core::model::Label;
    use signpost_core::settings::HealthConfig;
    use signpost_core::settings::ProbeThresholds;

    use super::*;

    #[test]
    fn a_witness_is_recommended_if_it_helps() {
        let namespace = || Label::parse("signpost").unwrap();
        let text = |quorum: QuorumConfig, exports: &[ExportRule]| {
            let cluster = |(n, export): (usize, &ExportRule)| ClusterConfig {
                vote_namespace: Some(namespace()),
                export: *export,
                ..ClusterConfig::named(&format!("c{n}"))
            };
            let mut config = Config::with_clusters(exports.iter().enumerate().map(cluster).collect());
            let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
            config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum });
            diagnose_voters(&config).map(|finding| finding.text)
        };
        let all = ExportRule::All;
        let none = ExportRule::Nothing;
        for (exports, part) in [
            (
                &[all, all][..],
                "2 voting clusters cannot remove the addresses of a cluster that has disappeared: add a witness (a voting",
            ),
            (&[all, all, all], "if another voter is missing: add 2 witnesses"),
            (&[all, all, none], "if another voter is missing: add 2 witnesses"),
            (&[all, all, all, none], "if another voter is missing: add a witness"),
            (
                &[all, all, all, none, none],
                "5 voting clusters can remove an address that is down, even while one is missing",
            ),
        ] {
            let text = text(QuorumConfig::Majority, exports).expect("a majority decides");
            assert!(text.contains(part), "{exports:?}: {text}");
        }
        assert_eq!(text(QuorumConfig::Majority, &[none, none]), None, "there are no addresses");
        assert_eq!(text(QuorumConfig::Local, &[all, all]), None, "each instance decides alone");
    }
}
