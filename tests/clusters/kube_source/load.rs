//! Autoscalers, ServiceLoads, ClusterLoads, and the script that publishes them.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::thread;

use signpost_testkit::cluster::Cluster;
use signpost_testkit::dig::Dig;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE, http_get};
use signpost_testkit::wait_for;

use super::{DEADLINE, INGRESS, NEW_KIND_DEADLINE, direct, federation, publish};

/// Checks that one of 20 answers for clients in the first cluster lists the second cluster first.
fn moves_clients(signpost: &Signpost, service: &str) -> Result<(), String> {
    for _ in 0..20 {
        let addresses = Dig::at(signpost.ports.internal).addresses(&format!("{service}.load.{ZONE}"), "A")?;
        if addresses.first().is_some_and(|first| first.to_string() == INGRESS[1]) {
            return Ok(());
        }
    }
    Err("the own cluster is always first".to_owned())
}

/// Tests that the status of autoscalers moves answers. The first cluster is read with the role of config/rbac.
fn test_autoscalers(clusters: &[Cluster]) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let kubeconfig = directory.path().join("kubeconfig");
    clusters[0].apply(include_str!("../../../config/rbac/rbac.yaml"));
    clusters[0].write_account_kubeconfig(&kubeconfig, &[]);
    let signpost = Signpost::start(&Setup::new(vec![MemberSource::Kubeconfig(kubeconfig), direct(&clusters[1])]));
    // Autoscalers only count once a status has changed.
    for cluster in [0, 1, 1] {
        clusters[cluster].report_cpu("load", "cart", 20);
    }
    assert!(moves_clients(&signpost, "cart").is_err());
    clusters[0].report_cpu("load", "cart", 100);
    wait_for("moved answers", DEADLINE, || moves_clients(&signpost, "cart"));
    signpost.stop();
    for cluster in &clusters[..2] {
        cluster.kubectl(&["delete", "hpa", "cart", "-n", "load"]);
    }
}

#[test]
fn loads_are_read_from_objects() {
    let clusters = federation();
    let cluster = &clusters[0];
    let kinds = ["config/crds/serviceloads.yaml", "config/crds/clusterloads.yaml"];
    let crds = [
        include_str!("../../../config/crds/serviceloads.yaml"),
        include_str!("../../../config/crds/clusterloads.yaml"),
    ];
    for crd in kinds {
        // Another test may have left them behind.
        let _ = cluster.try_kubectl(&["delete", "--ignore-not-found", "-f", crd]);
    }
    for service in ["cart", "basket"] {
        publish(cluster, "load", service, INGRESS[0]);
        publish(&clusters[1], "load", service, INGRESS[1]);
    }
    test_autoscalers(&clusters);

    let load = |part: &str| {
        format!(
            "apiVersion: signpost.dev/v1alpha1\nkind: ServiceLoad\nmetadata: {{name: cart, namespace: load}}\n\
             spec: {{load: {part}, validForSeconds: 600}}\n"
        )
    };
    let all = "apiVersion: signpost.dev/v1alpha1\nkind: ClusterLoad\nmetadata: {name: cluster}\n\
               spec: {load: 1, validForSeconds: 600}\n";
    // The second cluster has room.
    for (crd, kind) in crds.into_iter().zip(["serviceloads", "clusterloads"]) {
        clusters[1].apply(crd);
        clusters[1].wait_for_watch_cache(&format!("signpost.dev/v1alpha1/{kind}"));
    }
    clusters[1].apply(&load("0.1"));
    clusters[1].apply(&all.replace("load: 1", "load: 0.1"));
    let setup = Setup::new(vec![direct(cluster), direct(&clusters[1])]);
    let signpost = Signpost::start(&setup);
    let metric = |line: &str| {
        let page = http_get(signpost.ports.admin, "/metrics").map_err(|error| error.to_string())?;
        if page.lines().any(|found| found == line) { Ok(()) } else { Err(format!("{line} is not in {page}")) }
    };
    let missing =
        |n: u8| metric(&format!("signpost_cluster_kind_missing{{cluster=\"cluster-1\",kind=\"serviceload\"}} {n}"));
    wait_for("the kind is missing", DEADLINE, || missing(1));
    for crd in crds {
        cluster.apply(crd);
    }
    wait_for("the installed kind", DEADLINE, || cluster.try_kubectl(&["get", "serviceloads", "-A"]).map(drop));
    cluster.apply(&load("0.95"));
    wait_for("the discovery of the kind", NEW_KIND_DEADLINE, || missing(0));
    wait_for("moved answers", DEADLINE, || moves_clients(&signpost, "cart"));
    let shown = cluster.kubectl(&["get", "svcload", "-n", "load"]);
    let lines: Vec<Vec<&str>> = shown.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0], ["NAME", "LOAD", "VALID", "MEASURED", "AGE"], "{shown}");
    assert_eq!(lines[1][..3], ["cart", "0.95", "600"], "{shown}");

    // This object arrives by a watch.
    cluster.apply(all);
    wait_for("moved answers for the other Service", NEW_KIND_DEADLINE, || moves_clients(&signpost, "basket"));
    for (bad, field) in [(load("7"), "spec.load"), (load("0.5").replace("600", "1"), "validForSeconds")] {
        let refused = cluster.try_apply(&bad).expect_err("the schema forbids it");
        assert!(refused.contains(field), "{refused}");
    }
    let refused = cluster.try_apply(&all.replace("cluster}", "other}")).expect_err("another name is invalid");
    assert!(refused.contains("the only ClusterLoad is named cluster"), "{refused}");
    test_publish_load_script(cluster);
    // An idle API server sometimes ends a watch without a bookmark. This warning does not matter here.
    let log = signpost.log_without_failovers();
    let warning =
        log.lines().find(|line| line.contains("WARN") && !line.contains("silent") && !line.contains("overloaded"));
    assert_eq!(warning, None, "{log}");
    signpost.stop();
    // The published loads must not influence later tests.
    for crd in kinds {
        cluster.kubectl(&["delete", "-f", crd]);
        clusters[1].kubectl(&["delete", "-f", crd]);
    }
}

/// Tests `config/publish-load.sh` with Prometheus.
fn test_publish_load_script(cluster: &Cluster) {
    let publish = |rest: &[&str]| {
        let arguments = [&[cluster.name.as_str(), "load", "cart"], rest].concat();
        cluster.run_script("config/publish-load.sh", &arguments)
    };
    let load = || cluster.kubectl(&["get", "serviceload", "cart", "-n", "load", "-o", "jsonpath={.spec.load}"]);
    for (body, expected) in [
        (
            r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{"a":"b"},"value":[1435.7,"0.425"]}]}}"#,
            Some("0.425"),
        ),
        (
            r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1435,"1.7"]}]}}"#,
            Some("1"),
        ),
        (r#"{"status":"success","data":{"resultType":"vector","result":[]}}"#, None),
        (r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{},"value":[1435,"NaN"]}]}}"#, None),
    ] {
        let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", server.local_addr().expect("the socket is bound"));
        let prometheus = thread::spawn(move || {
            let (mut stream, _) = server.accept().expect("the script connects");
            let mut head = [0; 4096];
            let length = stream.read(&mut head).expect("a request");
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).expect("the script reads it");
            String::from_utf8_lossy(&head[..length]).into_owned()
        });
        let output = publish(&["prometheus", &url, "max(rate(x[1m])) / 100"]);
        let request = prometheus.join().expect("the server answers");
        assert!(request.starts_with("GET /api/v1/query?query=max%28rate%28x%5b1m%5d%29%29"), "{request}");
        match expected {
            Some(expected) => {
                output.expect(body);
                assert_eq!(load(), expected, "{body}");
            }
            None => assert!(output.expect_err(body).contains("no single number"), "{body}"),
        }
    }
    let measured = cluster.kubectl(&["get", "serviceload", "cart", "-n", "load", "-o", "jsonpath={.spec.measuredAt}"]);
    assert!(measured.ends_with('Z'), "{measured}");
}
