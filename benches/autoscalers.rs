//! CPU time that Signpost needs for idle HorizontalPodAutoscalers in a real API server. Each one gets a new status every 15 s,
//! as from their controller.
//!
//! Run `cargo bench --bench autoscalers`; add `-- --help` for the options. It needs the programs of `make testbed`.

use std::error::Error;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use signpost_core::load::STEP_INTERVAL;
use signpost_testkit::bench::{options, usage};
use signpost_testkit::bulk::{self, Entry};
use signpost_testkit::cluster::{self, Cluster, Controllers};
use signpost_testkit::signpost::{MemberSource, Setup, Signpost};
use signpost_testkit::try_wait_for;

const NAME: &str = "autoscalers";
const HELP: &str = "  --quick   1000 autoscalers and one round, instead of 10000 and four";
/// Number of parts in which the statuses of one round are written.
const BATCHES: u32 = 250;
/// Longest time until Signpost has received all statuses.
const DEADLINE: Duration = Duration::from_secs(120);

fn main() -> ExitCode {
    options::run(NAME, HELP, || {
        let is_quick = std::env::args().any(|word| word == "--quick");
        if !cluster::can_start(NAME, is_quick)? {
            return Ok(());
        }
        if is_quick { bench(1_000, 1) } else { bench(10_000, 4) }
    })
}

fn bench(count: u32, rounds: u32) -> Result<(), Box<dyn Error>> {
    println!("{}", usage::machine());
    let cluster = Cluster::start_with("cluster-1", Controllers::None);
    bulk::create_services(&cluster, count)?;
    let numbers = Vec::from_iter(0..count);
    bulk::put(&cluster, &numbers, &|number| autoscaler(number, 10))?;
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(cluster.kubeconfig())]));

    let before = usage::cpu(signpost.id())?;
    let start = Instant::now();
    for round in 0..rounds {
        for (batch, numbers) in (1..).zip(numbers.chunks((count / BATCHES) as usize)) {
            bulk::put(&cluster, numbers, &|number| autoscaler(number, 11 + round))?;
            let due = STEP_INTERVAL * round + STEP_INTERVAL * batch / BATCHES;
            thread::sleep(due.saturating_sub(start.elapsed()));
        }
    }
    // A watch keeps the order of the changes, so this overload proves that Signpost has read all others.
    bulk::put(&cluster, &[0], &|number| autoscaler(number, 120))?;
    try_wait_for(DEADLINE, || {
        signpost.log().contains("is overloaded").then_some(()).ok_or_else(|| "no overload in the log".to_owned())
    })?;
    let cpu = usage::cpu(signpost.id())? - before;

    // The share refers to the planned time, so a slow API server does not lower it.
    let percent = 100.0 * cpu.as_secs_f64() / (STEP_INTERVAL * rounds).as_secs_f64();
    println!("{} statuses of {count} autoscalers in {:.0?}: {cpu:.2?} of CPU time", count * rounds, start.elapsed());
    println!("Share of one core: {percent:.1} % (target for 10000 autoscalers: at most 5 %)");
    signpost.stop();
    Ok(())
}

/// Returns an autoscaler with a CPU target of 60 %, with the fields that kube-controller-manager writes.
fn autoscaler(number: u32, utilization: u32) -> Entry {
    const TIME: &str = "2026-01-01T00:00:00Z";
    let name = bulk::name(number);
    let namespace = bulk::namespace(number);
    let mut conditions = Vec::new();
    let mut condition_fields = json!({".": {}});
    for (kind, status, reason) in [
        ("AbleToScale", "True", "ReadyForNewScale"),
        ("ScalingActive", "True", "ValidMetricFound"),
        ("ScalingLimited", "False", "DesiredWithinRange"),
    ] {
        let message = "This sentence is about as long as the average message of the real controller.";
        conditions.push(
            json!({"type": kind, "status": status, "lastTransitionTime": TIME, "reason": reason, "message": message}),
        );
        condition_fields[format!(r#"k:{{"type":"{kind}"}}"#)] =
            json!({".": {}, "f:lastTransitionTime": {}, "f:message": {}, "f:reason": {}, "f:status": {}, "f:type": {}});
    }
    let spec_fields = json!({"f:maxReplicas": {}, "f:metrics": {}, "f:minReplicas": {}, "f:scaleTargetRef": {}});
    let status_fields = json!({"f:conditions": condition_fields, "f:currentMetrics": {}, "f:currentReplicas": {}, "f:desiredReplicas": {}});
    let managers =
        [("helm", json!({"f:spec": spec_fields})), ("kube-controller-manager", json!({"f:status": status_fields}))];
    let managed_fields = managers.map(|(manager, fields)| {
        json!({"manager": manager, "operation": "Update", "apiVersion": "autoscaling/v2", "time": TIME,
               "fieldsType": "FieldsV1", "fieldsV1": fields})
    });

    let current = json!({"averageValue": format!("{}m", 10 * utilization), "averageUtilization": utilization});
    let object = json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": name, "namespace": namespace, "uid": format!("00000000-0000-4000-8000-{number:012}"),
                     "creationTimestamp": TIME, "managedFields": managed_fields},
        "spec": {
            "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name},
            "minReplicas": 3,
            "maxReplicas": 10,
            "metrics": [{"type": "Resource",
                         "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}}}],
        },
        "status": {
            "currentReplicas": 3,
            "desiredReplicas": 3,
            "currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": current}}],
            "conditions": conditions,
        },
    });
    (format!("/registry/horizontalpodautoscalers/{namespace}/{name}"), object.to_string().into_bytes())
}
