//! Tests of `signpost check`.

use std::fs;

use signpost_testkit::demo::{Demo, run};

use super::invalid_manifests;

fn check(demo: &Demo) -> (Option<i32>, String) {
    let output = run(demo.path(), &[], &["check", "--config", "config/demo.yaml"]);
    assert_eq!(String::from_utf8(output.stderr).expect("text"), "");
    (output.status.code(), String::from_utf8(output.stdout).expect("text"))
}

const DEMO: &str = "\
zone my-federation.my-domain.com. serves 1 service:
  my-service.my-namespace.my-federation.my-domain.com.
    cluster-1: external 104.197.117.10, clusterIP 10.0.153.185, ready
    cluster-2: external 104.197.74.77, clusterIP 10.8.14.62, ready
    cluster-3: external 104.197.38.157, clusterIP 10.16.201.4, ready
config/demo.yaml is valid
";

#[test]
fn the_demo_has_no_problems() {
    assert_eq!(check(&Demo::new()), (Some(0), DEMO.to_owned()));
}

#[test]
fn unknown_locations_are_warnings() {
    let demo = Demo::new();
    demo.edit_config("location: {places: []}", "");
    let clients = "warning: clients outside of the clusters do not get the nearest one first, because their locations are \
                   unknown: set location.databases or location.places, or `location: {places: []}` if this is intended\n";
    assert_eq!(check(&demo), (Some(0), format!("{clients}{DEMO}")));
    demo.edit_config("europe-west1", "europe-wset1");
    let cluster = "warning: the distance to cluster-3 is unknown, because the region \"europe-wset1\" has no coordinates: add \
                   them to location.regions; did you mean `europe-west1`?\n";
    assert_eq!(check(&demo), (Some(0), format!("{clients}{cluster}{DEMO}")));
}

#[test]
fn every_problem_is_listed() {
    let demo = Demo::new();
    let all = invalid_manifests::all();
    for (n, bad) in all.iter().enumerate() {
        // Each object needs its own name, because duplicates would be another problem.
        let text = bad.text.replace("victim", &format!("victim-{n}"));
        fs::write(demo.manifest(2, &format!("bad-{n:02}.yaml")), text).expect("the test directory is writable");
    }
    let (code, text) = check(&demo);
    assert_eq!(code, Some(1), "{text}");
    // An object of an unknown kind is only a warning, because most manifest directories contain some.
    let is_reported = |line: &&str| {
        let prefix = line.split_once(": cluster-2: config/");
        prefix.map(|(severity, _)| ["problem", "warning"].contains(&severity)) == Some(true)
    };
    let problems: Vec<&str> = text.lines().filter(is_reported).collect();
    for (n, bad) in all.iter().enumerate() {
        let start = format!(": cluster-2: config/demo/cluster-2/bad-{n:02}.yaml");
        let count = problems.iter().filter(|line| line.contains(&start)).count();
        assert_eq!(count, 1, "{}: {text}", bad.description);
    }
    assert_eq!(problems.len(), all.len(), "{text}");
    assert!(DEMO.lines().skip(1).take(4).all(|line| text.contains(line)), "valid services are still listed: {text}");
}

#[test]
fn errors_in_the_configuration_are_problems() {
    let demo = Demo::new();
    demo.edit_config("ttl: 180", "ttl: 1\n    tll: 2\n    negativeTtl: 0");
    let (code, text) = check(&demo);
    assert_eq!(code, Some(1));
    assert!(text.starts_with("problem: config/demo.yaml:") && text.contains("tll"), "{text}");
    demo.edit_config("\n    tll: 2", "");
    let (code, text) = check(&demo);
    assert_eq!(code, Some(1));
    assert!(text.ends_with("\nconfig/demo.yaml has 2 problems\n"), "every value out of range is reported: {text}");
    assert!(text.contains("zones[0].ttl") && text.contains("zones[0].negativeTtl"), "{text}");
    let demo = Demo::new();
    demo.edit_config("manifests: demo/cluster-2", "kubeconfig: {file: example.kubeconfig, context: other}");
    let (code, text) = check(&demo);
    assert_eq!(code, Some(1));
    assert!(text.contains("problem: cluster cluster-2: kubeconfig config/example.kubeconfig has no context"), "{text}");
}

/// One run reports problems of zone files, delegations, manifests and kubeconfigs.
#[test]
fn problems_of_all_files_are_reported_together() {
    let demo = Demo::new();
    let soa = "$TTL 60\n@ SOA ns1 hostmaster 1 60 60 60 60\n@ NS ns1\nns1 A 127.0.0.1\n";
    // Two zones without delegation, two with errors, one whose parent has an error, and one with delegation.
    let zones = [
        ("example.com", format!("{soa}d NS ns1\nb NS ns1\n")),
        ("a.example.com", soa.to_owned()),
        ("b.example.com", format!("{soa}www A 127.0.0\n")),
        ("x.b.example.com", soa.to_owned()),
        ("c.example.com", format!("{soa}www A 127.0.1\n")),
        ("d.example.com", soa.to_owned()),
    ];
    let mut lines = String::new();
    for (name, text) in &zones {
        fs::write(demo.path().join(format!("zones/{name}.zone")), text).expect("the test directory is writable");
        lines += &format!("  - {{name: {name}, schema: static, file: ../zones/{name}.zone}}\n");
    }
    demo.edit_config("\nclusters:", &format!("{lines}\nclusters:"));
    demo.edit_config("manifests: demo/cluster-3", "kubeconfig: {file: example.kubeconfig, context: other}");
    fs::write(demo.manifest(2, "my-service.yaml"), "metadata: [\n").expect("the test directory is writable");
    let (code, text) = check(&demo);
    assert_eq!(code, Some(1), "{text}");
    let problems: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("problem: ")).collect();
    let undelegated = |child: &str| {
        format!(
            "the zone {child}. is inside the zone example.com., whose file doesn't delegate it; add NS records for \
             {child}. there"
        )
    };
    let expected = [
        "config/../zones/b.example.com.zone:5: the address \"127.0.0\" is wrong".to_owned(),
        "config/../zones/c.example.com.zone:5: the address \"127.0.1\" is wrong".to_owned(),
        undelegated("a.example.com"),
        undelegated("c.example.com"),
        "cluster-2: config/demo/cluster-2/my-service.yaml".to_owned(),
        "cluster cluster-3: kubeconfig config/example.kubeconfig has no context".to_owned(),
    ];
    assert_eq!(problems.len(), expected.len(), "{text}");
    for (problem, expected) in problems.iter().zip(&expected) {
        assert!(problem.starts_with(expected), "{expected}: {text}");
    }
    assert!(!text.contains("serves"), "the services of invalid zones are unknown: {text}");

    // Once the zone files are valid, the delegations between them are checked.
    for name in ["b.example.com", "c.example.com"] {
        fs::write(demo.path().join(format!("zones/{name}.zone")), soa).expect("the test directory is writable");
    }
    let (code, text) = check(&demo);
    assert_eq!(code, Some(1), "{text}");
    for child in ["a.example.com", "c.example.com"] {
        assert!(text.contains(&format!("problem: {}\n", undelegated(child))), "{text}");
    }
    let x = "problem: the zone x.b.example.com. is inside the zone b.example.com.,";
    assert!(text.contains(x) && text.contains(" serves 1 service"), "{text}");
}

#[test]
fn a_static_record_that_hides_a_service_is_a_warning() {
    let demo = Demo::new();
    let zone = demo.path().join("zones/my-federation.my-domain.com.zone");
    let text = fs::read_to_string(&zone).expect("the demo has this file");
    fs::write(&zone, format!("{text}\nmy-service.my-namespace IN A 192.0.2.9\n"))
        .expect("the test directory is writable");
    let (code, text) = check(&demo);
    assert_eq!(code, Some(0), "a warning does not change the exit code: {text}");
    let warnings: Vec<&str> = text.lines().filter(|line| line.starts_with("warning: ")).collect();
    assert_eq!(warnings.len(), 1, "{text}");
    assert!(warnings[0].contains("my-service") && warnings[0].contains("my-namespace"), "{text}");
}
