//! Invalid manifests: each causes one warning that names the file and the object, and increments one counter.
//! The last valid state stays, and other objects are not affected.

use std::fs;

use signpost_testkit::demo::{DEADLINE, DemoServer, EXTERNAL, SERVICE, service};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::signpost::ZONE;
use signpost_testkit::{check_equal, wait_for};

pub struct InvalidManifest {
    pub description: &'static str,
    pub text: String,
    /// Value of the label `reason`.
    pub reason: &'static str,
    /// Words that the warning contains.
    pub warning_words: &'static [&'static str],
}

const VALID_ADDRESS: &str = "104.198.7.7";

fn invalid(
    description: &'static str,
    reason: &'static str,
    warning_words: &'static [&'static str],
    text: String,
) -> InvalidManifest {
    InvalidManifest { description, text, reason, warning_words }
}

/// Returns manifests that define the Service `victim` in `my-namespace` with one error each.
pub fn all() -> Vec<InvalidManifest> {
    let valid = || service("victim", "my-namespace", VALID_ADDRESS);
    let warning_words: &[&str] = &["victim.yaml:4", "Service my-namespace/victim"];
    let status: &[&str] = &["victim.yaml:5", "Service my-namespace/victim"];
    let slice: &[&str] = &["victim.yaml:11", "EndpointSlice my-namespace/victim-1"];
    vec![
        invalid(
            "broken YAML",
            "syntax",
            &["victim.yaml:", "cannot be parsed"],
            valid().replace("spec: {", "spec: {{["),
        ),
        invalid("an empty file", "syntax", &["empty"], String::new()),
        invalid("port 0", "port", warning_words, valid().replacen("port: 80,", "port: 0,", 1)),
        invalid("port 70000", "port", warning_words, valid().replacen("port: 80,", "port: 70000,", 1)),
        invalid("an invalid ingress address", "address", status, valid().replace(VALID_ADDRESS, "999.1.1.1")),
        invalid(
            "no ports",
            "list",
            warning_words,
            valid().replacen("ports: [{name: http, port: 80, protocol: TCP}]", "ports: null", 1),
        ),
        invalid(
            "a string instead of a list",
            "type",
            warning_words,
            valid().replacen("ports: [{name: http, port: 80, protocol: TCP}]", "ports: x", 1),
        ),
        invalid("an unknown type", "word", warning_words, valid().replace("type: LoadBalancer", "type: Balancer")),
        invalid("an unknown protocol", "word", warning_words, valid().replacen("protocol: TCP", "protocol: QUIC", 1)),
        invalid(
            "a name that is not a DNS label",
            "name",
            &["victim.yaml:3"],
            valid().replacen("name: victim,", "name: Vic_tim,", 1),
        ),
        invalid("an unknown kind", "unknown_kind", &["Servise"], valid().replacen("kind: Service", "kind: Servise", 1)),
        invalid("an address of another family", "address", slice, valid().replace("10.244.77.1", "2001:db8::1")),
        invalid("a null list of objects", "list", &["items"], "apiVersion: v1\nkind: List\nitems: null\n".to_owned()),
    ]
}

#[test]
fn an_invalid_manifest_is_logged_and_counted_and_keeps_its_last_valid_state() {
    let server = DemoServer::demo();
    let file = server.demo.manifest(2, "victim.yaml");
    let victim = format!("victim.my-namespace.{ZONE}");
    let wait_for_addresses = |name: &str, want: &[&str]| {
        wait_for(&format!("{name} has the addresses {want:?}"), DEADLINE, || {
            check_equal(server.external().address_set(name, "A")?, sorted_addresses(want))
        });
    };
    for InvalidManifest { description, text, reason, warning_words } in all() {
        fs::write(&file, service("victim", "my-namespace", VALID_ADDRESS)).expect("the test directory is writable");
        wait_for_addresses(&victim, &[VALID_ADDRESS]);
        let valid = service("victim", "my-namespace", VALID_ADDRESS);
        assert_ne!(text, valid, "{description}: the case does not change the text");
        let skipped = || -> Vec<(String, f64)> {
            let all = server.metrics().into_iter();
            all.filter(|(name, _)| name.starts_with("signpost_objects_skipped_total")).collect()
        };
        let mut want = skipped();
        let counter = format!(r#"signpost_objects_skipped_total{{cluster="cluster-2",reason="{reason}"}}"#);
        let sample = want.iter_mut().find(|(name, _)| *name == counter);
        sample.unwrap_or_else(|| panic!("{description}: no counter {counter}")).1 += 1.0;
        let lines = server.log().len();
        // The file is renamed into place, so that it is never read half written.
        let temporary = server.demo.manifest(2, ".victim");
        fs::write(&temporary, &text).expect("the test directory is writable");
        fs::rename(&temporary, &file).expect("the test directory is writable");
        wait_for(&format!("{description} is counted once, with one reason"), DEADLINE, || {
            check_equal(skipped(), want.clone())
        });
        // The warning follows after the object is counted.
        let log = wait_for("a warning is logged", DEADLINE, || {
            let log = server.log().split_off(lines);
            let warned = log.iter().any(|line| line.contains("WARN"));
            if warned { Ok(log) } else { Err(format!("{log:?}")) }
        });
        let warnings: Vec<&String> = log.iter().filter(|line| !line.contains("INFO")).collect();
        assert_eq!(warnings.len(), 1, "{description}: {warnings:?}");
        for word in warning_words.iter().chain(&["WARN", "cluster-2", "victim.yaml"]) {
            assert!(warnings[0].contains(word), "{description}: {word:?} is not in {}", warnings[0]);
        }
        if reason == "name" {
            // The manifest contains the object under another name, so the old one is deleted.
            wait_for_removal(&server, &victim);
        } else {
            let answer = server.external().address_set(&victim, "A");
            assert_eq!(answer, Ok(sorted_addresses(&[VALID_ADDRESS])), "{description}: the last valid state stays");
        }
        assert_eq!(server.external().address_set(SERVICE, "A"), Ok(sorted_addresses(&EXTERNAL)), "{description}");
    }
    // Deleting the invalid file removes the object.
    fs::remove_file(&file).expect("the test directory is writable");
    wait_for_removal(&server, &victim);
    assert!(server.process.terminate(DEADLINE).success());
}

fn wait_for_removal(server: &DemoServer, name: &str) {
    wait_for(&format!("{name} is removed"), DEADLINE, || {
        check_equal(server.external().query(name, "A")?.status, "NXDOMAIN".to_owned())
    });
}

/// Other kinds in a directory of manifests cause one warning and have no effect.
#[test]
fn objects_of_other_kinds_are_skipped() {
    let server = DemoServer::demo();
    let text = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d, namespace: my-namespace}\n";
    let both = format!("{text}---\n{}", service("valid", "my-namespace", VALID_ADDRESS));
    fs::write(server.demo.manifest(2, "deployment.yaml"), both).expect("the test directory is writable");
    let name = format!("valid.my-namespace.{ZONE}");
    wait_for("the valid Service in the same file is served", DEADLINE, || {
        check_equal(server.external().address_set(&name, "A")?, sorted_addresses(&[VALID_ADDRESS]))
    });
    let counter = r#"signpost_objects_skipped_total{cluster="cluster-2",reason="unknown_kind"}"#;
    assert_eq!(server.metric(counter), 1.0);
    server.find_log_line(&["WARN", "deployment.yaml:1", "Deployment"]).expect("one log line");
}
