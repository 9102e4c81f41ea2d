//! Connectivity and permission checks of one cluster for `signpost diagnose`, and a check of the voters.

use std::time::Duration;

use jiff::Timestamp;
use signpost_core::health::{Voters, WitnessAdvice, WitnessBenefit};
use signpost_core::index::{ObjectKind, Requirement};
use signpost_core::settings::{ClusterConfig, Config, ExportRule, QuorumConfig};

use super::client::{ApiClient, ApiError};
use super::resource::{collection_path, selector_parameter};
use crate::source::status::ErrorReason;

/// Timeout for the response headers of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Clock difference in seconds that causes a warning. Larger differences affect certificates and the times of
/// directives.
const MAX_CLOCK_DIFFERENCE: f64 = 5.0;

/// Outcome of a connectivity or permission check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FindingLevel {
    Passed,
    Warned,
    Failed,
}

/// Result of a check with an explanation, and the remedy if it did not pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub level: FindingLevel,
    pub text: String,
}

impl Finding {
    pub fn passed(text: impl Into<String>) -> Finding {
        Finding { level: FindingLevel::Passed, text: text.into() }
    }

    pub fn warned(text: impl Into<String>) -> Finding {
        Finding { level: FindingLevel::Warned, text: text.into() }
    }

    pub fn failed(text: impl Into<String>) -> Finding {
        Finding { level: FindingLevel::Failed, text: text.into() }
    }
}

/// Checks the API server of a cluster. If the server cannot be reached, no further checks follow.
pub async fn diagnose_cluster(cluster: &ClusterConfig) -> Vec<Finding> {
    let api = match ApiClient::open(cluster).await {
        Ok(api) => api,
        Err(error) => return vec![Finding::failed(describe_failure(&error))],
    };
    let mut findings = Vec::new();
    match api.server_time(REQUEST_TIMEOUT).await {
        Ok(date) => {
            findings.push(Finding::passed("its API server answers"));
            let difference = date.map(|date| Timestamp::now().duration_since(date).as_secs_f64());
            findings.extend(difference.filter(|seconds| seconds.abs() > MAX_CLOCK_DIFFERENCE).map(|seconds| {
                Finding::warned(format!(
                    "its clock and the local clock differ by {:.0} s: synchronise both, certificates and directives depend on them",
                    seconds.abs()
                ))
            }));
        }
        Err(error) => {
            findings.push(Finding::failed(describe_failure(&error)));
            return findings;
        }
    }
    findings.push(match api.cluster_uid().await {
        Ok(uid) => Finding::passed(format!("its UID is {uid}")),
        Err(error) => Finding::warned(format!(
            "the namespace kube-system may not be read ({error}): another cluster behind this name would not be detected; \
             apply config/rbac"
        )),
    });
    for kind in cluster.kinds() {
        findings.push(check_list_permission(&api, cluster, kind).await);
    }
    findings
}

/// Checks whether the voting clusters can remove an address that is down. Returns `None` if each instance
/// decides alone, or if no cluster has addresses.
pub fn diagnose_voters(config: &Config) -> Option<Finding> {
    let QuorumConfig::Majority(majority) = &config.health.as_ref()?.quorum else { return None };
    let has_services = |cluster: &&ClusterConfig| cluster.export != ExportRule::Nothing;
    config.clusters.iter().find(has_services)?;
    let voters = Voters {
        count: config.voters().len(),
        have_services: config.clusters.iter().filter(has_services).any(|cluster| cluster.vote_namespace.is_some()),
        allow_single_voter: majority.allow_single_voter,
    };
    let count = format!("{} voting cluster{}", voters.count, if voters.count == 1 { "" } else { "s" });
    let Some(WitnessAdvice { witnesses, benefit }) = voters.advice() else {
        return Some(Finding::passed(format!("{count} can remove an address that is down, even while one is missing")));
    };
    let problem = match benefit {
        WitnessBenefit::Removal => "cannot remove the addresses of a cluster that has disappeared",
        WitnessBenefit::RemovalWithoutOneVoter => "cannot remove the addresses of the others while one is missing",
    };
    let witnesses = if witnesses == 1 { "a witness".to_owned() } else { format!("{witnesses} witnesses") };
    Some(Finding::warned(format!("{count} {problem}: add {witnesses} (a voting cluster with `export: none`)")))
}

/// Describes why no request to the API server succeeds, with the remedy.
fn describe_failure(error: &ApiError) -> String {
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
    for version in spec.group.versions {
        let target = format!("{}?limit=1{}", collection_path(kind, version, namespace), selector_parameter(kind));
        match api.get(&target, "a list", REQUEST_TIMEOUT).await {
            Ok(_) => return Finding::passed(format!("{plural} may be listed{scope}")),
            // Only a version that the API server lacks is a reason to try the next one.
            Err(error) if error.reason() == ErrorReason::NotFound => last_error = Some(error),
            Err(error) => {
                last_error = Some(error);
                break;
            }
        }
    }
    let code = match &last_error {
        Some(ApiError::Status(status)) => status.code,
        _ => 0,
    };
    let reason = last_error.map(|error| error.to_string()).unwrap_or_default();
    match (spec.requirement, code) {
        (Requirement::Optional, 403 | 404) => Finding::passed(format!("{plural} are not available, which is optional")),
        (Requirement::Hosts, 404) => {
            Finding::passed(format!("{plural} are not installed, which is optional: they provide no host names"))
        }
        (Requirement::Hosts, 403) => Finding::warned(format!(
            "{plural}{scope} may not be listed ({reason}): their host names are missing; apply config/rbac"
        )),
        (Requirement::Configured { api }, 404) => Finding::warned(format!(
            "{plural} are not installed ({reason}), but the configuration needs them: install {api}"
        )),
        (Requirement::Directives, 403 | 404) => Finding::warned(format!(
            "{plural}{scope} may not be listed ({reason}): directives in this cluster have no effect; apply config/rbac"
        )),
        (Requirement::Votes, 403 | 404) => Finding::warned(format!(
            "{plural}{scope} may not be listed ({reason}): the cluster abstains from votes; apply config/rbac"
        )),
        (_, 403) => Finding::failed(format!(
            "{plural}{scope} may not be listed ({reason}): apply config/rbac and bind the account"
        )),
        _ => Finding::failed(format!("{plural}{scope} cannot be listed: {reason}")),
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU8;

    use signpost_core::health::ProbeThresholds;
    use signpost_core::model::Label;
    use signpost_core::settings::{HealthConfig, MajorityConfig};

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
        let majority = || {
            let majority =
                MajorityConfig { own_cluster: None, namespace: namespace(), replica: None, allow_single_voter: false };
            QuorumConfig::Majority(majority)
        };
        let (all, none) = (ExportRule::All, ExportRule::Nothing);
        for (exports, part) in [
            (
                &[all, all][..],
                "2 voting clusters cannot remove the addresses of a cluster that has disappeared: add a witness (a voting",
            ),
            (&[all, all, all], "the others while one is missing: add 2 witnesses"),
            (&[all, all, none], "the others while one is missing: add 2 witnesses"),
            (&[all, all, all, none], "the others while one is missing: add a witness"),
            (
                &[all, all, all, none, none],
                "5 voting clusters can remove an address that is down, even while one is missing",
            ),
        ] {
            let text = text(majority(), exports).expect("a majority decides");
            assert!(text.contains(part), "{exports:?}: {text}");
        }
        assert_eq!(text(majority(), &[none, none]), None, "there are no addresses");
        assert_eq!(text(QuorumConfig::Local, &[all, all]), None, "each instance decides alone");
    }
}
