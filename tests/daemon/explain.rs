//! Tests of `signpost explain` and the admin server's `/explain`.

use std::collections::BTreeSet;
use std::fs;

use signpost_testkit::demo::{DEADLINE, Demo, DemoServer, EXTERNAL, INTERNAL, SERVICE, run, service, service_load};
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{application, check_equal, wait_for};

/// Returns the exit code, the standard output and the standard error.
fn explain(server: &DemoServer, arguments: &[&str]) -> (Option<i32>, String, String) {
    let config = server.demo.config().display().to_string();
    let output = run(server.demo.path(), &[], &[&["explain", "--config", &config], arguments].concat());
    let text = |octets| String::from_utf8(octets).expect("text");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn explain_works_with_and_without_a_running_server() {
    let server = DemoServer::demo();
    // The explanation marks exactly the addresses that `dig` shows.
    let (code, text, errors) = explain(&server, &[SERVICE]);
    assert_eq!((code, errors.as_str()), (Some(0), ""), "{text}");
    assert!(text.contains("view       external (set by the listener)"), "{text}");
    let answered: BTreeSet<&str> = text.split_whitespace().filter_map(|word| word.strip_suffix('*')).collect();
    assert_eq!(answered, BTreeSet::from_iter(EXTERNAL.into_iter().chain([""])), "{text}");

    let (code, text, _) = explain(&server, &[SERVICE, "--cluster", "cluster-1", "--output", "json"]);
    assert_eq!(code, Some(0), "{text}");
    let json: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(json["view"], "internal to cluster-1");
    let candidates = json["service"]["candidates"].as_array().expect("a list");
    let seen: Vec<(u64, &str)> = candidates
        .iter()
        .map(|c| (c["band"].as_u64().expect("a number"), c["returned"][0].as_str().expect("an address")))
        .collect();
    assert_eq!(seen, [(1, INTERNAL[0]), (2, INTERNAL[1]), (3, INTERNAL[2])]);
    let reasons: Vec<&str> = candidates.iter().filter_map(|c| c["reason"].as_str()).collect();
    assert_eq!(reasons, ["band 1: own cluster", "band 2: same region", "band 3: another region"]);

    // Without a server, the result from the files is the same.
    let (_, offline, _) = explain(&server, &[SERVICE, "--cluster", "cluster-1", "--output", "json", "--offline"]);
    assert_eq!(serde_json::from_str::<serde_json::Value>(&offline).expect("JSON"), json);
    assert_eq!(explain(&server, &["nowhere.example"]).0, Some(0));

    for (arguments, complaint) in [
        (&["a..b"][..], "is not a valid domain name"),
        (&[SERVICE, "--type", "AAAAA"], "is not a record type"),
        (&[SERVICE, "--cluster", "mars"], "there is no cluster \"mars\""),
        (&[SERVICE, "--cluster", "cluster-2"], "no listener serves the internal view of \"cluster-2\""),
    ] {
        for offline in [&[][..], &["--offline"]] {
            let (code, text, errors) = explain(&server, &[arguments, offline].concat());
            assert_eq!((code, text.as_str()), (Some(1), ""), "{arguments:?}");
            assert!(errors.starts_with("signpost: ") && errors.contains(complaint), "{arguments:?}: {errors}");
        }
    }
    for path in ["/explain", "/explain?name=a&client=b", "/explain?name=a&subnet=1.2.3.4/99"] {
        let (status, body) = server.admin(path).expect("the admin server answers");
        assert_eq!(status, "400", "{path}: {body}");
    }

    let DemoServer { process, demo, ports } = server;
    process.terminate(DEADLINE);
    let config = demo.config().display().to_string();
    let output = run(demo.path(), &[], &["explain", "--config", &config, SERVICE]);
    let errors = String::from_utf8(output.stderr).expect("text");
    assert_eq!(output.status.code(), Some(1));
    assert!(errors.contains(&format!("127.0.0.1:{}", ports.admin)) && errors.contains("--offline"), "{errors}");
}

/// An explanation contains the source and the expiry of each published load, and its effect.
#[test]
fn explain_shows_published_loads_with_their_sources() {
    let demo = Demo::new();
    let write = |cluster, text: &str| {
        fs::write(demo.manifest(cluster, "load.yaml"), text).expect("the test directory is writable")
    };
    write(1, &["my-service", "another"].map(|name| service_load(name, "my-namespace", 1.0)).concat());
    write(2, &service_load("my-service", "my-namespace", 0.5));
    write(3, "apiVersion: signpost.dev/v1alpha1\nkind: ClusterLoad\nmetadata: {name: cluster}\nspec: {load: 0.5}\n");
    let server = DemoServer::start(demo, &[]);
    let expected = [
        "cluster-1: 1.45 for my-namespace/my-service, published as 1 by a ServiceLoad",
        "cluster-2: 0.70 for my-namespace/my-service, published as 0.5 by a ServiceLoad",
        "cluster-3: 0.70 for the whole cluster, published as 0.5 by a ClusterLoad",
    ];
    wait_for("all published loads are explained", DEADLINE, || {
        let (_, text, _) = explain(&server, &[SERVICE, "--cluster", "cluster-1"]);
        let lines = text.lines().filter_map(|line| line.strip_prefix("load       ")?.split_once(", expires in "));
        check_equal(Vec::from_iter(lines.map(|(load, _)| load)), expected.to_vec())
    });

    // Offline, the loads have their full effect. A ClusterLoad shows no room for a single Service.
    let (_, text, _) = explain(&server, &[SERVICE, "--cluster", "cluster-1", "--output", "json", "--offline"]);
    let offline: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let candidates = offline["service"]["candidates"].as_array().expect("candidates");
    let seen = Vec::from_iter(candidates.iter().map(|c| (c["passesPercent"].as_u64(), c["overloaded"].as_bool())));
    assert_eq!(seen, [(Some(100), Some(true)), (Some(0), Some(false)), (Some(0), Some(false))]);
    assert_eq!(candidates[0]["receivers"], serde_json::json!(["cluster-2"]));
    let expiry = offline["service"]["loads"][0]["expiresSeconds"].as_f64();
    assert!(expiry.is_some_and(|seconds| seconds > 3_500.0 && seconds <= 3_600.0), "{text}");
}

/// Manifests in the namespace `apps`. None of the services has an external address, each for another reason.
const MISSING: &str = "
{apiVersion: v1, kind: Service, metadata: {name: pending, namespace: apps}, spec: {type: LoadBalancer, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: unresolved, namespace: apps}, spec: {type: LoadBalancer, ports: [{port: 80}]},
  status: {loadBalancer: {ingress: [{hostname: lb.example.invalid}]}}}
---
{apiVersion: v1, kind: Service, metadata: {name: private, namespace: apps}, spec: {type: LoadBalancer, ports: [{port: 80}]},
  status: {loadBalancer: {ingress: [{ip: 10.9.9.9}]}}}
---
{apiVersion: v1, kind: Service, metadata: {name: internal, namespace: apps}, spec: {clusterIP: 10.0.7.7, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: alias, namespace: apps}, spec: {type: ExternalName, externalName: example.com}}
---
{apiVersion: v1, kind: Service, metadata: {name: invalid, namespace: apps}, spec: {type: LoadBalancer, ports: [{port: 0}]}}
";

#[test]
fn the_reason_for_a_missing_address_is_shown() {
    let demo = Demo::new();
    demo.write_config(&format!("{}resolvers: [\"127.0.0.1:1\"]\n", demo.read_config()));
    let restricted = "manifests: demo/cluster-3\n    namespaces: [my-namespace]";
    demo.edit_config("manifests: demo/cluster-3", restricted);
    let file = demo.manifest(1, "apps.yaml");
    fs::write(&file, MISSING).expect("the test directory is writable");
    let server = DemoServer::start(demo, &[]);
    for (name, state, reason) in [
        ("pending", "notReady", "the load balancer has no address yet"),
        ("unresolved", "notReady", "the load balancer's host name lb.example.invalid is not resolved"),
        ("private", "withheld", "10.9.9.9 is withheld, because it is special-purpose (RFC 6890)"),
        ("internal", "notExported", "the Service is not of type LoadBalancer"),
        ("alias", "notExported", "the Service is of type ExternalName"),
        ("invalid", "notExported", "the Service is invalid: spec.ports[0].port"),
    ] {
        let is_exported = state != "notExported";
        let prefix = if is_exported { "omitted: " } else { "unexported cluster-1: " };
        for offline in [&[][..], &["--offline"]] {
            let question = format!("{name}.apps.{ZONE}");
            let (_, text, errors) = explain(&server, &[&[question.as_str()], offline].concat());
            assert!(text.contains(&format!("{prefix}{reason}")), "{name}, {offline:?}: {text}{errors}");
            // The configuration shows that cluster-3 cannot have the service.
            assert_eq!(text.contains("unexported cluster-3: this namespace is not listed"), !is_exported, "{text}");
        }
        let (_, text) = server.admin(&format!("/services?search={name}.apps")).expect("the admin server answers");
        let json: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        let backend = &json["services"][0]["clusters"][0];
        assert_eq!((&backend["cluster"], &backend["state"]), (&"cluster-1".into(), &state.into()), "{text}");
        assert!(backend["reason"].as_str().is_some_and(|text| text.contains(reason)), "{text}");
    }
    let count = |path: &str| -> (serde_json::Value, serde_json::Value) {
        let (_, text) = server.admin(path).expect("the admin server answers");
        let json: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        (json["total"].clone(), json["matching"].clone())
    };
    assert_eq!(count("/services"), (4.into(), 4.into()), "the list without a search has only exported services");
    assert_eq!(count("/services?state=notExported"), (7.into(), 3.into()));

    // The status shows the invalid Service until it is corrected. Kinds that are missing are no problem.
    let config = server.demo.config().display().to_string();
    let status = || {
        let output = run(server.demo.path(), &[], &["status", "--config", &config]);
        String::from_utf8(output.stdout).expect("text")
    };
    let problem = "problem    cluster-1: Service apps/invalid is invalid: spec.ports[0].port: ";
    assert!(status().contains(problem), "{}", status());
    fs::write(&file, MISSING.replace("port: 0", "port: 80")).expect("the test directory is writable");
    wait_for("the problem disappears", DEADLINE, || {
        let text = status();
        if text.contains("cluster-1: ") { Err(text) } else { Ok(()) }
    });
}

/// Load balancers that list all nodes have more addresses than the limit as soon as there are 101 nodes.
#[test]
fn a_load_balancer_with_too_many_addresses_keeps_changing() {
    let server = DemoServer::demo();
    let write = |count: usize| {
        let entries: Vec<String> = (0..count).map(|n| format!("{{ip: 104.16.{count}.{n}}}")).collect();
        let text = service("nodes", "apps", "104.16.0.0").replace("{ip: 104.16.0.0}", &entries.join(", "));
        fs::write(server.demo.manifest(1, "nodes.yaml"), text).expect("the test directory is writable");
        wait_for(&format!("the new addresses of {count} are in use"), DEADLINE, || {
            let (_, text, _) = explain(&server, &[&format!("nodes.apps.{ZONE}")]);
            let is_used = |n: usize| text.contains(&format!("104.16.{count}.{n}"));
            if is_used(0) && is_used(99) && !text.contains(&format!("104.16.{count}.100")) { Ok(()) } else { Err(text) }
        });
    };
    [100, 101, 102].into_iter().for_each(write);
    let warning = ["WARN", "Service apps/nodes", "status.loadBalancer.ingress", "more than 100 entries", "first 100"];
    server.find_log_line(&warning).expect("one warning for both changes");
}

#[test]
fn addresses_that_would_draw_a_client_out_of_its_cluster_are_explained() {
    let demo = Demo::new();
    let six = service("six", "apps", "'2600:1::1'").replace("10.0.77.1", "'fd00::1'");
    fs::write(demo.manifest(1, "six.yaml"), six).expect("the test directory is writable");
    let dual = service("six", "apps", "'2600:2::1'}, {ip: 104.16.2.1");
    fs::write(demo.manifest(2, "six.yaml"), dual).expect("the test directory is writable");
    let server = DemoServer::start(demo, &[]);
    for rtype in ["A", "AAAA"] {
        let (_, text, errors) = explain(&server, &["--cluster", "cluster-1", "six.apps", "--type", rtype]);
        let row = text.lines().find(|line| line.contains("104.16.2.1")).unwrap_or_else(|| panic!("{text}{errors}"));
        assert!(row.contains("not returned: the client might prefer it to its own cluster"), "{text}");
    }
}

const ADDRESS_CONFIG: &str = "
zones:
  - {name: fed.test, services: [{name: web, namespace: configured, addresses: [104.16.8.1]}]}
  - {name: example.com, schema: hosts, services: [{host: configured.example.com, addresses: [104.16.8.1]}]}
  - {name: clusterset.local, schema: mcs}
clusters:
  - {name: a, manifests: a, export: all, allowedPublicCidrs: [104.16.0.0/16], insideIngressCidrs: [10.20.0.0/16]}
  - {name: b, manifests: b}
admin: off
";

/// Applications by cluster, each with the names that it has and a part of their explanations.
const IGNORED_ADDRESSES: &str = r#"
- name: invalid
  a: {service: {metadata: {annotations: {signpost.dev/address: "https://lb", signpost.dev/internal: x, signpost.dev/a: x}}}}
  service: &invalid 'Service invalid/web: metadata.annotations[signpost.dev/address]: "https://lb" is not a comma-separated'
  host: *invalid
- name: headless
  a: {service: {metadata: &address {annotations: {signpost.dev/address: 104.16.9.1}}, spec: {clusterIP: None}}}
  service: does not apply to headless Services
- name: alias
  a: {service: {metadata: *address, spec: {type: ExternalName, externalName: example.org}}}
  service: and to those of type ExternalName
- name: unexported
  a: {service: {metadata: *address}}
  b: {service: {metadata: *address}}
  service: "unexported b: the Service is not of type LoadBalancer"
- name: export
  a: {other: {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceExport, metadata: *address}}
  service: 'ServiceExport export/web: metadata.annotations[signpost.dev/address]: "104.16.9.1" does not apply'
- name: import
  a: {other: {apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceImport, metadata: *address}}
  service: 'ServiceImport import/web: metadata.annotations[signpost.dev/address]: "104.16.9.1" does not apply'
- name: ranges
  a:
    service: &ranges {metadata: {annotations: {signpost.dev/address: "104.16.9.1, 9.9.9.9"}}}
    route: *ranges
  service: &range "9.9.9.9 is not published: it is not in the cluster's allowedPublicCidrs"
  host: *range
- name: unresolved
  a: {service: {metadata: {annotations: {signpost.dev/address: lb.example.invalid}}}}
  service: host name lb.example.invalid is not resolved
- name: loop
  a: {service: {metadata: {annotations: {signpost.dev/address: web.loop.fed.test}}}}
  service: web.loop.fed.test is in a zone of this server, and has no address there
- name: configured
  a: {service: {metadata: *address}, route: {metadata: *address}}
  service: &configured "`addresses` in the zone's `services` replaces"
  host: *configured
- name: backend
  a: {service: {metadata: *address}}
  host: "Service backend/web: signpost.dev/address does not apply to the names of HTTPRoute backend/web"
- name: proxy
  a:
    ingress: {status: &status {loadBalancer: {ingress: {ip: 104.16.1.2}}}}
    loadBalancer/proxy: {metadata: *address, status: *status}
  host: "Service proxy/proxy: signpost.dev/address does not apply to the names of Ingress proxy/web"
- name: both
  a: {gateway: {metadata: *address}, route: {metadata: {annotations: {signpost.dev/address: 104.16.9.2}}}}
  host: "Gateway both/web: its annotated address is ignored, because that of HTTPRoute both/web takes precedence"
- name: private
  a:
    gateway/private: {status: {addresses: {value: 10.20.0.1}}}
    route: {metadata: *address, spec: {parentRefs: [{name: web}, {name: private}]}}
  host: "HTTPRoute private/web: its annotated address is ignored for the private Gateway private/private"
- name: route
  a: {route: &loopback {metadata: {annotations: {signpost.dev/address: 127.0.0.1}}}}
  host: 'HTTPRoute route/web: metadata.annotations[signpost.dev/address]: "127.0.0.1" is not'
- name: gateway
  a: {gateway: *loopback}
  host: 'Gateway gateway/web: metadata.annotations[signpost.dev/address]: "127.0.0.1" is not'
- name: ingress
  a: {ingress: *loopback}
  host: 'Ingress ingress/web: metadata.annotations[signpost.dev/address]: "127.0.0.1" is not'
- name: set
  a:
    gateway/set: {kind: ListenerSet, metadata: *address, spec: {parentRef: {name: web}}}
    route: {spec: {parentRefs: [{name: web}, {kind: ListenerSet, name: set}]}}
  host: 'ListenerSet set/set: metadata.annotations[signpost.dev/address]: "104.16.9.1" does not apply'
- name: same
  a: {service: {metadata: *address}, route: {metadata: *address}, gateway: {metadata: *address}}
  service: 104.16.9.1*
  host: 104.16.9.1*
"#;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct IgnoredAddress {
    name: String,
    a: application::Changes,
    b: Option<application::Changes>,
    service: Option<String>,
    host: Option<String>,
}

/// docs/traffic.md, "Where the annotation is ignored".
#[test]
fn the_reason_for_an_ignored_address_annotation_is_shown() {
    let cases: Vec<IgnoredAddress> = serde_saphyr::from_str(IGNORED_ADDRESSES).expect("valid YAML");
    let demo = Demo::new();
    demo.write_config(ADDRESS_CONFIG);
    for cluster in ["a", "b"] {
        let objects = cases.iter().filter_map(|case| {
            let changes = if cluster == "a" { &case.a } else { case.b.as_ref()? };
            Some(application::objects(&case.name, "104.16.1.1", changes))
        });
        let directory = demo.config().with_file_name(cluster);
        fs::create_dir(&directory).expect("the test directory is writable");
        fs::write(directory.join("all.yaml"), application::manifests(objects.flatten())).expect("a writable directory");
    }
    let config = demo.config().display().to_string();
    for IgnoredAddress { name, service, host, .. } in &cases {
        for (question, expected) in [(format!("web.{name}.fed.test"), service), (format!("{name}.example.com"), host)] {
            let Some(expected) = expected else { continue };
            let output = run(demo.path(), &[], &["explain", "--offline", "--config", &config, &question]);
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.contains(expected), "{question}: {text}{}", String::from_utf8_lossy(&output.stderr));
            assert!(name != "same" || !text.contains("omitted"), "an address that is used needs no note: {text}");
        }
    }
}
