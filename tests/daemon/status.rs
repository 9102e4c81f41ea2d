//! Names that need attention in `signpost status`.

use std::fs;

use signpost_testkit::fixtures::directives::{DirectiveTestBed, EFFECT_TIMEOUT};
use signpost_testkit::{check_equal, wait_for};

/// Writes the Service `n/NAME` without pods into cluster-2, which is outside of the fence.
fn add_service_without_pods(test_bed: &DirectiveTestBed, name: &str) {
    let text = format!(
        "
apiVersion: v1
kind: Service
metadata: {{name: {name}, namespace: n}}
spec: {{type: LoadBalancer, selector: {{app: {name}}}, ports: [{{port: 80}}]}}
status: {{loadBalancer: {{ingress: [{{ip: 104.16.2.9}}]}}}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, namespace: n, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
endpoints: []
"
    );
    let draft = test_bed.directory.path().join("draft");
    let file = test_bed.directory.path().join(format!("cluster-2/{name}.yaml"));
    fs::write(&draft, text).and_then(|()| fs::rename(draft, file)).expect("a written file");
}

/// Waits for the lines before the version. The command must succeed, and show no problem.
fn expect_first_lines(test_bed: &DirectiveTestBed, expected: &[&str]) {
    wait_for("the names in the status", EFFECT_TIMEOUT, || {
        let status = test_bed.signpost.run_command(&["status"]).expect("the exit status 0");
        assert!(!status.contains("\nproblem "), "{status}");
        check_equal(&Vec::from_iter(status.lines().take_while(|line| !line.starts_with("signpost ")))[..], expected)
    });
}

#[test]
fn the_status_begins_with_the_names_that_need_attention() {
    let test_bed = DirectiveTestBed::with_setup(|setup| {
        setup.zone_settings = "  clients: [{cidrs: [192.0.2.0/24], order: [cluster-1, cluster-3]}]\n".to_owned();
    });
    expect_first_lines(&test_bed, &[]);

    add_service_without_pods(&test_bed, "preview");
    expect_first_lines(
        &test_bed,
        &[
            "down       1 name without a working cluster: n/preview",
            "note       1 name without any cluster in one of the orders: n/preview",
        ],
    );

    add_service_without_pods(&test_bed, "search");
    test_bed.run_command(&["drain", "cluster-1/n/web"]);
    expect_first_lines(
        &test_bed,
        &[
            "down       2 names without a working cluster: n/search, n/preview",
            "failover   1 name moved to another cluster: n/web",
            "note       2 names without any cluster in one of the orders: n/preview, n/search",
        ],
    );
}
