//! Loss and return of a member, with the default settings.

use std::net::TcpListener;

use super::*;

const WEB: &str = "deployment/web";

/// Most of the five minutes are waits, so the test has its own clusters and runs beside the others.
#[test]
fn namespaces_without_state_leave_a_lost_member_and_return() {
    let federation = Federation::start(&["cluster-1", "cluster-2"]);
    define(&federation, "Certificate", "cert-manager.io");
    let federate = Federate::start(&federation.api, &federation.members, "");
    let balancer = TcpListener::bind("127.73.1.1:0").expect("a free port");
    let install = |namespace, more: &[Value]| {
        let case = Case::new(&federation, namespace);
        case.api.install("", &[&[service_for("cache"), deployment("cache", 1)], more].concat());
        case.first.wait("deployment/cache", READY, "1");
        case
    };
    let ports = json!([{"port": balancer.local_addr().expect("it is bound").port()}]);
    let public = with(with(service_for("web"), "spec type", json!("LoadBalancer")), "spec ports", ports);
    let schedule = json!({"schedule": "* * * * *", "jobTemplate": {"spec": job("v1")["spec"]}});
    let site = install(
        "site",
        &[public, deployment("web", 1), autoscaler(2), object("batch/v1", "CronJob", "bill", schedule)],
    );
    site.first.set_status("service/web", json!({"loadBalancer": {"ingress": [{"ip": "127.73.1.1"}]}}));
    let stateful = install("stateful", &[claim("1Gi")]);
    let keys = install("keys", &[with_volume(deployment("web", 1), json!({"secret": {"secretName": "made-by-job"}}))]);
    let operated = install("operated", &[object("cert-manager.io/v1", "Certificate", "web", json!({}))]);
    operated.first.set_status("certificate/web", json!({"revision": 1}));
    operated.api.wait("certificate/web", ".status.revision", "1");
    site.wait_for_condition("so that they cannot run twice: CronJob bill");
    stateful.wait_for_condition("PersistentVolumeClaim data has data");
    keys.wait_for_condition("Deployment web needs Secret made-by-job");
    let metrics = federate.get("/metrics").unwrap();
    for labels in [r#""site",survives="after a move""#, r#""stateful",survives="no""#] {
        assert!(metrics.contains(&format!("namespace_survival{{federated_namespace={labels}}} 1")), "{metrics}");
    }
    site.first.wait(WEB, READY, "2");

    site.first.cluster.pause();
    assert_holds("a member that serves its clients is not dead", Duration::from_secs(40), || {
        check_equal(&federate.try_status()?["clusters"][0]["isDead"], &json!(false))
    });
    drop(balancer);
    site.second.wait(WEB, READY, "2");
    site.second.autoscale(3);
    site.wait_for_condition("uses cluster-2; its home is cluster-1, which is lost");
    operated.api.wait_for_condition("deployment/cache", "the move waits for a status of Certificate operated/web");
    wait_for_event(&federation, "NoOperator web: cluster-2");
    for case in [stateful, keys, operated] {
        assert!(!case.second.has("deployment/cache"), "{}", case.api.namespace);
    }
    assert!(!site.second.has("cronjob/bill"));
    operated.second.set_status("certificate/web", json!({"revision": 1}));
    operated.second.wait("deployment/cache", READY, "1");

    let generation = ".metadata.generation";
    site.first.cluster.resume();
    let before = site.first.get(WEB, generation);
    for workload in [WEB, "deployment/cache"] {
        site.second.wait(workload, REPLICAS, "0");
    }
    assert_eq!(site.first.get(WEB, generation), before, "the home has kept its pods");
    site.annotate("cluster-order=cluster-2");
    site.second.wait(WEB, REPLICAS, "2");
}
