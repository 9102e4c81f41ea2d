//! Operator directives: drain and force-up with the command line of Signpost and clusters of
//! manifests.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use signpost_testkit::fixtures::directives::{DirectiveTestBed, EFFECT_TIMEOUT};
use signpost_testkit::signpost::{ZONE, http_get, metric};
use signpost_testkit::{assert_holds, check_equal, wait_for};

#[test]
fn a_drained_cluster_is_omitted_until_the_directive_is_deleted() {
    let test_bed = DirectiveTestBed::new();
    test_bed.run_command(&["drain", "cluster-2/n/web", "--reason", "a new rack"]);
    assert_eq!(test_bed.answered_clusters("web"), Ok(BTreeSet::from([1, 3])), "the command waits for the answers");
    assert_eq!(
        test_bed.answered_clusters("shop"),
        Ok(BTreeSet::from([1, 2, 3])),
        "the directive affects only one service"
    );
    check_drain_on_status_page(&test_bed);
    check_drain_in_commands(&test_bed);
    let metrics = http_get(test_bed.signpost.ports.admin, "/metrics").expect("metrics");
    let name = "signpost_directives{action=\"drain\",cluster=\"cluster-2\",phase=\"active\"}";
    assert_eq!(metric(&metrics, name), Some(1.0), "{metrics}");
    test_bed.signpost.reload();
    assert_holds("the drain survives a reload", Duration::from_secs(2), || {
        check_equal(test_bed.answered_clusters("web")?, BTreeSet::from([1, 3]))
    });
    test_bed.run_command(&["undrain", "cluster-2/n/web"]);
    assert_eq!(test_bed.answered_clusters("web"), Ok(BTreeSet::from([1, 2, 3])), "the command waits for the answers");

    test_bed.run_command(&["drain", "cluster-1", "--until", "1d"]);
    assert_eq!(test_bed.answered_clusters("web"), Ok(BTreeSet::from([2, 3])));
    assert_eq!(test_bed.answered_clusters("shop"), Ok(BTreeSet::from([2, 3])));
    // If all clusters of a service are drained, its answers fail open and a warning appears.
    test_bed.run_command(&["drain", "cluster-2"]);
    let last = test_bed.signpost.run_command(&["drain", "cluster-3/n/web"]).expect("a successful drain");
    assert!(last.contains("(active, but no other cluster is ready, so answers still contain the addresses)"), "{last}");
    test_bed.expect_clusters("shop", &[3]);
    wait_for("all clusters with a short TTL", EFFECT_TIMEOUT, || {
        check_equal(test_bed.ttls("web")?, vec!["5".to_owned(); 3])
    });
    let warned = |log: String| if log.contains("all clusters drained, failing open") { Ok(()) } else { Err(log) };
    wait_for("the warning", EFFECT_TIMEOUT, || warned(test_bed.signpost.log()));
    for target in ["cluster-1", "cluster-2", "cluster-3/n/web"] {
        test_bed.run_command(&["undrain", target]);
    }
    test_bed.expect_clusters("web", &[1, 2, 3]);
    wait_for("the normal TTL", EFFECT_TIMEOUT, || check_equal(test_bed.ttls("web")?, vec!["180".to_owned(); 3]));
}

/// Checks that the data of the status page shows the drain of `cluster-2/n/web`.
fn check_drain_on_status_page(test_bed: &DirectiveTestBed) {
    let show = |path: &str| -> serde_json::Value {
        let text = http_get(test_bed.signpost.ports.admin, path).expect("the admin server answers");
        let body = text.split_once("\r\n\r\n").expect("the response has a header").1;
        serde_json::from_str(body).unwrap_or_else(|error| panic!("{path}: {error}: {text}"))
    };
    let drained = show("/services?state=drained");
    assert_eq!((&drained["total"], &drained["matching"], &drained["complete"]), (&2.into(), &1.into(), &true.into()));
    assert_eq!(drained["services"][0]["name"], "web");
    let backends = drained["services"][0]["clusters"].as_array().expect("a list of clusters").iter();
    assert_eq!(backends.map(|backend| backend["state"].clone()).collect::<Vec<_>>(), ["healthy", "drained", "healthy"]);
    assert_eq!(drained["services"][0]["clusters"][1]["addresses"], serde_json::json!(["104.16.2.1"]));
    for bad in ["/services?state=dwon", "/services?limit=0", "/services?limit=x"] {
        let response = http_get(test_bed.signpost.ports.admin, bad).expect("the admin server answers");
        assert!(response.starts_with("HTTP/1.1 400 "), "{bad}: {response}");
    }
}

/// Checks `explain`, `dump` and `status` during the drain of `cluster-2/n/web`.
fn check_drain_in_commands(test_bed: &DirectiveTestBed) {
    let explained = test_bed.explain("web").expect("an explanation");
    for part in
        ["\"action\": \"drain\"", "\"phase\": \"active\"", "\"reason\": \"a new rack\"", "\"service\": \"n/web\""]
    {
        assert!(explained.contains(part), "{part}: {explained}");
    }
    let table = test_bed.signpost.run_command(&["explain", &format!("web.n.{ZONE}")]).expect("an explanation");
    assert!(table.contains("directive  drain cluster-2/n/web: active from "), "{table}");
    // Directives in files also apply without a running server.
    let offline =
        test_bed.signpost.run_command(&["explain", &format!("web.n.{ZONE}"), "--offline"]).expect("an explanation");
    for part in ["directive  drain cluster-2/n/web: active from ", "omitted: drained"] {
        assert!(offline.contains(part), "{offline}");
    }
    let dumped = test_bed.signpost.run_command(&["dump", ZONE, "--offline"]).expect("a zone");
    assert!(dumped.contains("104.16.1.1") && dumped.contains("104.16.3.1"), "{dumped}");
    let status = test_bed.signpost.run_command(&["status"]).expect("a status");
    assert!(status.contains("directive  drain cluster-2/n/web: active from "), "{status}");
    let json = test_bed.signpost.run_command(&["status", "--output", "json"]).expect("a status");
    let json: serde_json::Value = serde_json::from_str(&json).expect("JSON");
    assert_eq!((&json["notReady"], &json["clusters"][1]["services"]), (&serde_json::json!([]), &serde_json::json!(2)));
    assert_eq!(json["directives"][0]["reason"], "a new rack");
}

#[test]
fn an_invalid_command_or_file_is_rejected_with_its_reason() {
    let test_bed = DirectiveTestBed::new();
    let service = |name: &str, kind: &str| {
        format!(
            "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: n}}, spec: {{type: {kind}, clusterIP: \
             10.2.0.9, ports: [{{port: 80}}]}}, status: {{loadBalancer: {{ingress: [{{ip: 104.16.2.9}}]}}}}}}\n"
        )
    };
    let more = service("rare", "LoadBalancer") + &service("inside", "ClusterIP");
    fs::write(test_bed.directory.path().join("cluster-2/more.yaml"), more).expect("the directory is writable");
    test_bed.expect_clusters("rare", &[2]);
    for (words, expected_error) in [
        (&["drain", "cluster-9"][..], "there is no cluster \"cluster-9\" in "),
        (&["drain", "cluster-9"], "only cluster-1, cluster-2, cluster-3"),
        (&["drain", "cluster-1/web"], "cluster-1/web: \"web\" is not NAMESPACE/SERVICE"),
        (&["drain", "cluster-1/n/We b"], "is not NAMESPACE/SERVICE"),
        (&["drain", "cluster-1", "--until", "soon"], "--until soon: is neither a time"),
        (&["drain", "cluster-1", "--until", "2020-01-01T00:00:00Z"], "--until 2020-01-01T00:00:00Z: is in the past"),
        (&["drain", "cluster-1", "--from", "2h", "--until", "1h"], "data.until"),
        (&["drain", "cluster-1", "--over", "2d"], "data.over: \"2d\" is not a duration from 1s to 24h"),
        (&["force-up", "cluster-1", "--over", "1m"], "unexpected argument '--over'"),
        (&["drain", "cluster-1/n/wbe"], "no cluster exports a Service n/wbe, only n/web, n/rare, n/shop"),
        (&["drain", "cluster-1/m/web"], "no cluster exports a Service in the namespace m, only in n"),
        (&["drain", "cluster-1/n/rare"], "cluster-1 exports no Service n/rare, only cluster-2"),
        (&["force-up", "cluster-2/n/inside"], "cluster-2 has the Service n/inside, but does not export it: its type"),
        (&["undrain", "cluster-1/n/web"], "there is no directive to delete"),
    ] {
        let error = test_bed.signpost.run_command(words).expect_err("the command is invalid");
        assert!(error.contains(expected_error), "{words:?}: {error}");
    }
    assert_eq!(test_bed.answered_clusters("web"), Ok(BTreeSet::from([1, 2, 3])));
    let file = test_bed.directory.path().join("cluster-2/signpost.directive.n.web.json");
    assert!(!file.exists(), "no invalid command wrote a directive");
    // A file with an unknown key causes a warning that names both. The previous directive stays in effect.
    test_bed.run_command(&["drain", "cluster-2/n/web"]);
    test_bed.expect_clusters("web", &[1, 3]);
    let missing = test_bed.signpost.run_command(&["undrain", "cluster-2"]).expect_err("another directive exists");
    assert!(missing.contains("there is no directive to delete, only for cluster-2/n/web"), "{missing}");
    let good = fs::read_to_string(&file).expect("the command wrote it");
    fs::write(&file, good.replace("\"started\"", "\"form\"")).expect("the directory is writable");
    wait_for("the warning", EFFECT_TIMEOUT, || match test_bed.signpost.log() {
        log if log.contains("signpost.directive.n.web.json") && log.contains("data.form") => Ok(()),
        log => Err(log),
    });
    assert_holds("the service remains drained", Duration::from_secs(2), || {
        check_equal(test_bed.answered_clusters("web")?, BTreeSet::from([1, 3]))
    });
}

#[test]
fn a_directive_without_a_server_needs_an_option() {
    let test_bed = DirectiveTestBed::new();
    let config = test_bed.signpost.config();
    let text = fs::read_to_string(&config).expect("the configuration is readable");
    // No server answers at the admin address of the configuration.
    let address = test_bed.signpost.ports.admin.to_string();
    fs::write(&config, text.replace(&address, "127.0.0.1:1")).expect("the configuration is writable");
    let error = test_bed.signpost.run_command(&["drain", "cluster-2"]).expect_err("nothing confirms the drain");
    assert!(
        error.contains("no server answers at the admin address 127.0.0.1:1") && error.contains("--no-wait"),
        "{error}"
    );
    assert_eq!(test_bed.answered_clusters("web"), Ok(BTreeSet::from([1, 2, 3])));
    let written = test_bed.signpost.run_command(&["drain", "cluster-2", "--no-wait"]).expect("a written directive");
    assert!(written.contains("(not confirmed)"), "{written}");
    test_bed.expect_clusters("web", &[1, 3]);
    // The manifests of this configuration are not those that the server reads.
    let elsewhere = test_bed.directory.path().join("elsewhere");
    fs::create_dir(&elsewhere).expect("the directory is writable");
    fs::write(&config, text.replace("cluster-3'", "elsewhere'")).expect("the configuration is writable");
    let words = ["drain", "cluster-3", "--timeout", "1s"];
    let error = test_bed.signpost.run_command(&words).expect_err("the server does not read the directive");
    assert!(error.contains("has not confirmed it within 1s: it has not read the change yet"), "{error}");
}

#[test]
fn only_a_scheduled_directive_waits_for_the_clock() {
    let test_bed = DirectiveTestBed::new();
    // Writes a drain of cluster-N as a command does whose clock is a thousand years ahead.
    let drain_ahead = |n: u8, options: &[&str]| {
        test_bed.run_command(&[&["drain", &format!("cluster-{n}")], options].concat());
        let file = test_bed.directory.path().join(format!("cluster-{n}/signpost.directive.json"));
        let written = fs::read_to_string(&file).expect("the command wrote it");
        test_bed.run_command(&["undrain", &format!("cluster-{n}")]);
        fs::write(&file, written.replace(":\"20", ":\"30")).expect("the directory is writable");
    };
    drain_ahead(1, &["--from", "0s"]);
    drain_ahead(2, &[]);
    drain_ahead(3, &["--over", "1s"]);
    test_bed.expect_clusters("web", &[1]);
    let status = test_bed.signpost.run_command(&["status"]).expect("a status");
    assert!(
        status.contains("cluster-1: scheduled from 30") && status.contains("cluster-3: active from 30"),
        "{status}"
    );
}

#[test]
fn a_cluster_without_services_cannot_be_drained() {
    let test_bed = DirectiveTestBed::with_setup(|setup| {
        setup.clusters[1].export = "none";
    });
    let error = test_bed.signpost.run_command(&["drain", "cluster-2"]).expect_err("there is nothing to drain");
    assert!(error.contains("is configured with `export: none`"), "{error}");
}
