//! Load shedding with loads from an annotation and from objects.

use std::fs;

use signpost_testkit::demo::{DEADLINE, Demo, DemoServer, EXTERNAL, INTERNAL, SERVICE};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::wait_for;

/// Number of queries for one check. At first, 10 % of the answers are shed: the probability of seeing none is
/// below one in a billion.
const QUERIES: usize = 200;

/// Reports whether some answers inside the own cluster list another cluster first.
fn sheds_clients(server: &DemoServer) -> Result<bool, String> {
    let own = sorted_addresses(&INTERNAL[..1])[0];
    for _ in 0..QUERIES {
        let seen = server.internal().addresses(SERVICE, "A")?;
        if seen.len() != INTERNAL.len() {
            return Err(format!("{seen:?}"));
        }
        if seen[0] != own {
            return Ok(true);
        }
    }
    Ok(false)
}

#[test]
fn a_cluster_with_full_load_sheds_some_of_its_clients() {
    let server = DemoServer::start(Demo::new(), &[]);
    assert_eq!(sheds_clients(&server), Ok(false));
    let path = server.demo.manifest(1, "my-service.yaml");
    let manifest = fs::read_to_string(&path).expect("the demo has this file");
    let annotated = |load: &str| {
        let text =
            manifest.replacen("metadata:", &format!("metadata:\n  annotations: {{signpost.dev/load: '{load}'}}"), 1);
        assert_ne!(text, manifest);
        fs::write(&path, text).expect("the test directory is writable");
    };
    // An invalid load causes a warning and has no effect.
    annotated("7");
    wait_for("a warning is logged", DEADLINE, || {
        server.find_log_line(&["signpost.dev/load", "\\\"7\\\"", "not a number from 0 to 1"])
    });
    assert_eq!(sheds_clients(&server), Ok(false));
    annotated("1.0");
    wait_for("some answers list another cluster first", DEADLINE, || match sheds_clients(&server) {
        Ok(true) => Ok(()),
        Ok(false) => Err("the own cluster is always first".to_owned()),
        Err(error) => Err(error),
    });
    assert_eq!(server.metric("signpost_backends_shedding"), 1.0);
    assert_eq!(server.metric("signpost_backends_overloaded"), 0.0);
    // External clients are not affected: for them, all clusters are in one band.
    let mut seen = server.external().address_set(SERVICE, "A").expect("an answer");
    seen.sort_unstable();
    let mut all = sorted_addresses(&EXTERNAL);
    all.sort_unstable();
    assert_eq!(seen, all);
}

#[test]
fn load_objects_shed_clients() {
    let server = DemoServer::start(Demo::new(), &[]);
    let path = server.demo.manifest(1, "load.yaml");
    let write = |text: &str| fs::write(&path, text).expect("the test directory is writable");
    let service = |spec: &str| {
        let name = "my-service";
        let namespace = "my-namespace";
        format!(
            "apiVersion: signpost.dev/v1alpha1\nkind: ServiceLoad\n\
             metadata: {{name: {name}, namespace: {namespace}}}\nspec: {spec}\n"
        )
    };
    write(&service("{load: 7}"));
    wait_for("a warning is logged", DEADLINE, || {
        server.find_log_line(&[
            "load.yaml:4",
            "ServiceLoad my-namespace/my-service",
            "spec.load: \\\"7\\\" is not a number",
        ])
    });
    assert_eq!(sheds_clients(&server), Ok(false));
    write(&service("{load: 1, validForSeconds: 5}"));
    let shedding = |want: f64| match server.metric("signpost_backends_shedding") {
        got if got == want => Ok(()),
        got => Err(format!("{got} backends shed clients")),
    };
    wait_for("one backend sheds clients", DEADLINE, || shedding(1.0));
    assert_eq!(sheds_clients(&server), Ok(true));
    let all = "apiVersion: signpost.dev/v1alpha1\nkind: ClusterLoad\nmetadata: {name: cluster}\nspec: {load: 0.9}\n";
    write(&format!("{}---\n{all}", service("{load: 0.1}")));
    wait_for("the whole cluster also sheds clients", DEADLINE, || shedding(2.0));
}
