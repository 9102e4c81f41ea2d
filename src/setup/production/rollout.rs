//! Observation of a cluster while Helm waits for its pods. Helm itself is silent until its timeout of five minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use serde_json::Value;
use signpost_core::text::clip;

use crate::setup::cluster::Cluster;
use crate::setup::error::Error;
use crate::setup::object::KubeObject;
use crate::setup::text::items;

/// Labels of the chart's pods and Services.
pub const SELECTOR: &str = "app.kubernetes.io/name=signpost,app.kubernetes.io/component=serve";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Duration of a wait after which it is reported.
const REPORT_DELAY: Duration = Duration::from_secs(5);
/// Duration of an ordinary wait after which it is reported in a log. The first pods wait 30 s for the other clusters.
const LOG_DELAY: Duration = Duration::from_secs(60);
/// Time for which a pod may fail. The kubelet tries again after 10 s, so a single failure does not end the upgrade.
const MAX_FAILURE: Duration = Duration::from_secs(20);

/// Limit for the words of Kubernetes in a report. The message of a failed pull repeats the image, and ends with the cause.
const MAX_EXPLANATION_BYTES: usize = 600;

/// Waits that one upgrade has had so far.
pub struct Rollout {
    /// Pods from before the upgrade. They may be about to be replaced, or to recover with the new configuration, so their
    /// failures are only reported.
    earlier_pods: BTreeSet<String>,
    /// Result of [`ordinary_delay`].
    ordinary_delay: Duration,
    /// Start of each wait, by object and reason. A wait continues after a pause, because a crashing pod runs in between.
    starts: BTreeMap<(String, &'static str), Instant>,
    /// Reasons that have been reported, for any object.
    reported: BTreeSet<&'static str>,
}

/// Reason why an object is not ready.
struct Wait {
    /// Phrase such as "the pod signpost-5d9c-x7k2p".
    object: String,
    /// Phrase such as "cannot pull its image".
    reason: &'static str,
    /// Words of Kubernetes, or nothing.
    detail: String,
    outlook: Outlook,
}

#[derive(Clone, Copy)]
enum Outlook {
    /// Part of every start.
    Ordinary,
    /// Obstacle that another controller may remove, such as an autoscaler of nodes.
    Blocked,
    /// Failure that the kubelet's next attempt may not have.
    Failing,
    /// Failure that no further attempt can change.
    Final,
}

/// Result of one look at the cluster.
#[derive(Default)]
struct Findings {
    /// Sentences about waits that have not been reported yet.
    reports: Vec<String>,
    /// Sentence about a pod that ends the upgrade.
    failure: Option<String>,
}

/// Returns the time after which a wait is reported that every installation has. A log gets only the unusually long ones.
pub fn ordinary_delay() -> Duration {
    if io::stderr().is_terminal() { REPORT_DELAY } else { LOG_DELAY }
}

impl Rollout {
    /// Notes the pods that a cluster has before the upgrade.
    pub async fn begin(cluster: &Cluster) -> Result<Rollout, Error> {
        Ok(Rollout::new(&cluster.list("Pod", SELECTOR).await?, ordinary_delay()))
    }

    fn new(pods: &[KubeObject], ordinary_delay: Duration) -> Rollout {
        let earlier_pods = pods.iter().map(pod_phrase).collect();
        Rollout { earlier_pods, ordinary_delay, starts: BTreeMap::new(), reported: BTreeSet::new() }
    }

    /// Prints the reasons of long waits. Returns only if a new pod cannot start, with a sentence about that pod.
    pub async fn watch(mut self, cluster: &Cluster) -> String {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let waits = read_waits(cluster).await.unwrap_or_else(|error| {
                vec![Wait::new("the state of the pods".to_owned(), "is unknown", &error.to_string(), Outlook::Blocked)]
            });
            let findings = self.observe(Instant::now(), &waits);
            if let Some(failure) = findings.failure {
                return failure;
            }
            for report in findings.reports {
                eprintln!("{}: {report}", cluster.name());
            }
        }
    }

    fn observe(&mut self, now: Instant, waits: &[Wait]) -> Findings {
        let mut findings = Findings::default();
        for wait in waits {
            let duration = now - *self.starts.entry((wait.object.clone(), wait.reason)).or_insert(now);
            let is_new = !self.earlier_pods.contains(&wait.object);
            let (report_after, stop_after) = match wait.outlook {
                Outlook::Ordinary => (self.ordinary_delay, None),
                Outlook::Failing if is_new => (Duration::ZERO, Some(MAX_FAILURE)),
                Outlook::Final if is_new => (Duration::ZERO, Some(Duration::ZERO)),
                Outlook::Blocked | Outlook::Failing | Outlook::Final => (REPORT_DELAY, None),
            };
            if stop_after.is_some_and(|limit| duration >= limit) {
                findings.failure = Some(wait.sentence());
            } else if duration >= report_after && self.reported.insert(wait.reason) {
                findings.reports.push(wait.sentence());
            }
        }
        findings
    }
}

impl Wait {
    fn new(object: String, reason: &'static str, detail: &str, outlook: Outlook) -> Wait {
        Wait { object, reason, detail: detail.to_owned(), outlook }
    }

    fn of_pod(pod: &KubeObject) -> Option<Wait> {
        let status = &pod.json["status"];
        // Kubernetes replaces a pod that has ended, as after an eviction.
        if pod.is_being_deleted() || status["phase"] == "Failed" || status["phase"] == "Succeeded" {
            return None;
        }
        let object = pod_phrase(pod);
        if let Some(condition) = find_condition(pod, "PodScheduled", "False") {
            return Some(Wait::new(object, "has no node", &explanation(condition), Outlook::Blocked));
        }
        let mut containers = items(&status["initContainerStatuses"]).iter().chain(items(&status["containerStatuses"]));
        if let Some(wait) = containers.find_map(|container| Wait::of_failed_container(&object, container)) {
            return Some(wait);
        }
        if find_condition(pod, "Ready", "True").is_some() {
            None
        } else if status["phase"] == "Running" {
            Some(Wait::new(object, "runs, and waits for its locations or clusters", "", Outlook::Ordinary))
        } else {
            Some(Wait::new(object, "waits for its image, volumes or init containers", "", Outlook::Ordinary))
        }
    }

    fn of_failed_container(pod: &str, container: &Value) -> Option<Wait> {
        let waiting = &container["state"]["waiting"];
        let is_in_backoff = waiting["reason"] == "CrashLoopBackOff";
        let end = &container[if is_in_backoff { "lastState" } else { "state" }]["terminated"];
        if is_in_backoff || end["exitCode"].as_i64().is_some_and(|code| code != 0) {
            let detail = format!("{}, exit code {}", explanation(end), end["exitCode"]);
            return Some(Wait::new(pod.to_owned(), "crashes", &detail, Outlook::Failing));
        }
        let (reason, outlook) = match waiting["reason"].as_str()? {
            "ContainerCreating" | "PodInitializing" => return None,
            "InvalidImageName" | "ErrImageNeverPull" => ("cannot get its image", Outlook::Final),
            "ErrImagePull" | "ImagePullBackOff" => ("cannot pull its image", Outlook::Failing),
            "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
                ("cannot start a container", Outlook::Failing)
            }
            _ => ("waits", Outlook::Blocked),
        };
        Some(Wait::new(pod.to_owned(), reason, &explanation(waiting), outlook))
    }

    /// Returns the wait of a Deployment whose pods are refused, as by a quota or an admission policy.
    fn of_deployment(deployment: &KubeObject) -> Option<Wait> {
        let condition = find_condition(deployment, "ReplicaFailure", "True")?;
        Some(Wait::new("the Deployment".to_owned(), "cannot create a pod", &explanation(condition), Outlook::Blocked))
    }

    fn of_service(service: &KubeObject) -> Option<Wait> {
        let has_address = !items(&service.json["status"]["loadBalancer"]["ingress"]).is_empty();
        if has_address || service.json["spec"]["type"] != "LoadBalancer" {
            return None;
        }
        Some(Wait::new(format!("the Service {}", service.name()), "waits for an address", "", Outlook::Ordinary))
    }

    fn sentence(&self) -> String {
        let Wait { object, reason, detail, .. } = self;
        if detail.is_empty() { format!("{object} {reason}") } else { format!("{object} {reason} ({detail})") }
    }
}

async fn read_waits(cluster: &Cluster) -> Result<Vec<Wait>, Error> {
    let mut waits: Vec<Wait> = cluster.list("Pod", SELECTOR).await?.iter().filter_map(Wait::of_pod).collect();
    waits.extend(cluster.get("apps/v1", "Deployment", "signpost").await?.as_ref().and_then(Wait::of_deployment));
    waits.extend(cluster.list("Service", SELECTOR).await?.iter().filter_map(Wait::of_service));
    Ok(waits)
}

fn pod_phrase(pod: &KubeObject) -> String {
    format!("the pod {}", pod.name())
}

fn find_condition<'a>(object: &'a KubeObject, kind: &str, status: &str) -> Option<&'a Value> {
    let conditions = items(&object.json["status"]["conditions"]);
    conditions.iter().find(|condition| condition["type"] == kind && condition["status"] == status)
}

/// Returns the `reason` and the `message` of a condition, or of the state of a container.
fn explanation(state: &Value) -> String {
    let parts: Vec<&str> = ["reason", "message"].iter().filter_map(|key| state[*key].as_str()).collect();
    clip(&parts.join(": ").replace(char::is_control, " "), MAX_EXPLANATION_BYTES)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str, status: &Value) -> KubeObject {
        KubeObject::new(json!({"metadata": {"name": name}, "status": status}))
    }

    fn waiting(reason: &str) -> Value {
        json!({"phase": "Pending", "containerStatuses": [{"state": {"waiting": {"reason": reason}}}]})
    }

    fn unschedulable() -> Value {
        let condition =
            json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "full"});
        json!({"conditions": [condition]})
    }

    /// Shows `rollout` the pods `a` and `b` in one state, once in each second from 0 on. Returns all findings with their times.
    fn observe(mut rollout: Rollout, states: &[Value]) -> Vec<String> {
        let start = Instant::now();
        let mut events = Vec::new();
        for (second, status) in (0..).zip(states) {
            let waits: Vec<Wait> = ["b", "a"].iter().filter_map(|name| Wait::of_pod(&pod(name, status))).collect();
            let findings = rollout.observe(start + Duration::from_secs(second), &waits);
            if let Some(failure) = findings.failure {
                events.push(format!("{second} stop: {failure}"));
                break;
            }
            events.extend(findings.reports.iter().map(|report| format!("{second} {report}")));
        }
        events
    }

    fn observe_new_pods(states: &[Value]) -> Vec<String> {
        observe(Rollout::new(&[], LOG_DELAY), states)
    }

    #[test]
    fn a_wrong_image_is_named_at_once_and_ends_the_upgrade() {
        let states = [vec![waiting("ErrImagePull")], vec![waiting("ImagePullBackOff"); 300]].concat();
        let expected = [
            "0 the pod b cannot pull its image (ErrImagePull)",
            "20 stop: the pod a cannot pull its image (ImagePullBackOff)",
        ];
        assert_eq!(observe_new_pods(&states), expected);
        let expected = ["0 stop: the pod a cannot get its image (InvalidImageName)"];
        assert_eq!(observe_new_pods(&[waiting("InvalidImageName")]), expected);
    }

    #[test]
    fn a_crashing_pod_ends_the_upgrade_although_it_runs_in_between() {
        let end = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
        let crashed = json!({"containerStatuses": [{"state": end}]});
        let mut in_backoff = waiting("CrashLoopBackOff");
        in_backoff["containerStatuses"][0]["lastState"] = end;
        let states = [vec![crashed], vec![json!({"phase": "Running"}); 24], vec![in_backoff]].concat();
        let expected =
            ["0 the pod b crashes (OOMKilled, exit code 137)", "25 stop: the pod a crashes (OOMKilled, exit code 137)"];
        assert_eq!(observe_new_pods(&states), expected);
    }

    #[test]
    fn waits_that_can_end_are_only_reported() {
        assert_eq!(observe_new_pods(&vec![unschedulable(); 300]), ["5 the pod b has no node (Unschedulable: full)"]);

        let states = [vec![waiting("ErrImagePull"); 15], vec![waiting("ContainerCreating"); 61]].concat();
        let expected = [
            "0 the pod b cannot pull its image (ErrImagePull)",
            "75 the pod b waits for its image, volumes or init containers",
        ];
        assert_eq!(observe_new_pods(&states), expected);
    }

    #[test]
    fn pods_of_an_earlier_attempt_do_not_end_the_upgrade() {
        let status = waiting("InvalidImageName");
        let rollout = Rollout::new(&[pod("a", &status), pod("b", &status)], LOG_DELAY);
        assert_eq!(observe(rollout, &vec![status; 300]), ["5 the pod b cannot get its image (InvalidImageName)"]);
    }

    #[test]
    fn an_ordinary_start_is_reported_only_on_a_terminal() {
        let finished = json!([{"state": {"terminated": {"reason": "Completed", "exitCode": 0}}}]);
        let running = json!({"phase": "Running", "initContainerStatuses": finished});
        let ready = json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
        let states = [vec![waiting("ContainerCreating"); 3], vec![running; 35], vec![ready; 100]].concat();
        assert!(observe_new_pods(&states).is_empty());
        let expected = ["8 the pod b runs, and waits for its locations or clusters"];
        assert_eq!(observe(Rollout::new(&[], REPORT_DELAY), &states), expected);
    }

    #[test]
    fn a_refused_pod_and_a_missing_address_are_named() {
        let condition = json!({"type": "ReplicaFailure", "status": "True", "message": "exceeded quota"});
        let deployment = KubeObject::new(json!({"status": {"conditions": [condition]}}));
        let sentence = Wait::of_deployment(&deployment).unwrap().sentence();
        assert_eq!(sentence, "the Deployment cannot create a pod (exceeded quota)");

        let mut service = KubeObject::new(json!({"metadata": {"name": "a"}, "spec": {"type": "LoadBalancer"}}));
        assert_eq!(Wait::of_service(&service).unwrap().sentence(), "the Service a waits for an address");
        service.json["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
        assert!(Wait::of_service(&service).is_none());
    }
}
