//! Answers with `config/clusterset.yaml` as the README shows them, and the effect of changed manifests.

use std::fs;
use std::process::Command;

use signpost_testkit::client::DnsClient;
use signpost_testkit::demo::{DEADLINE, Demo, DemoServer};
use signpost_testkit::signpost::program;
use signpost_testkit::{check_equal, wait_for};

const CART: &str = "cart.shop.svc.clusterset.local";

fn data(client: &DnsClient, name: &str, kind: &str) -> Result<Vec<String>, String> {
    Ok(client.query(name, kind)?.data())
}

fn strings(list: &[&str]) -> Vec<String> {
    list.iter().map(ToString::to_string).collect()
}

fn signpost(arguments: &[&str]) -> String {
    let output = Command::new(program()).args(arguments).output().expect("signpost can be run");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("the output is valid UTF-8")
}

#[test]
fn clusterset_answers_match_the_readme_and_change_with_the_manifests() {
    let server = DemoServer::start(Demo::clusterset(), &[]);
    let berlin = server.external();
    let oregon = server.internal();
    let own = strings(&["10.10.0.80", "104.198.20.80"]);
    assert_eq!(data(&berlin, CART, "A"), Ok(own.clone()));
    assert_eq!(data(&oregon, CART, "A"), Ok(strings(&["10.20.200.80"])));
    for client in [&berlin, &oregon] {
        assert_eq!(data(client, &format!("_http._tcp.{CART}"), "SRV"), Ok(vec![format!("0 256 80 {CART}.")]));
        assert_eq!(data(client, "dns-version.clusterset.local", "TXT"), Ok(strings(&["\"1.0.0\""])));
    }
    let config = server.demo.config().display().to_string();
    let explained = signpost(&["explain", "--config", &config, "--cluster", "oregon", CART]);
    for part in [
        "zone       clusterset.local.",
        "10.20.200.80*                band 1: own cluster; addresses of the ServiceImport",
        "omitted: clients in this cluster get the ServiceImport",
    ] {
        let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words(&explained).contains(&words(part)), "{part:?} is not in\n{explained}");
    }
    let checked = signpost(&["check", "--config", &config]);
    for part in [
        "zone clusterset.local. serves 1 service:",
        CART,
        "oregon: ServiceImport 10.20.200.80, only for clients in the cluster",
    ] {
        assert!(checked.contains(part), "{part:?} is not in\n{checked}");
    }

    // An export is removed, and an import becomes invalid.
    let manifest = |file: &str| server.demo.path().join("config/clusterset").join(file);
    let cart = fs::read_to_string(manifest("oregon/cart.yaml")).expect("the demo has this file");
    fs::write(manifest("oregon/cart.yaml"), cart.split("---").next().expect("a first document"))
        .expect("the test directory is writable");
    wait_for("only berlin exports the service", DEADLINE, || {
        check_equal(data(&berlin, CART, "A")?, strings(&["10.10.0.80"]))
    });
    let import = fs::read_to_string(manifest("oregon/cart-import.yaml")).expect("the demo has this file");
    fs::write(manifest("oregon/cart-import.yaml"), import.replace("10.20.200.80", "10.20.200.800"))
        .expect("the test directory is writable");
    wait_for("a warning is logged", DEADLINE, || {
        let place =
            ["cart-import.yaml:10", "ServiceImport shop/cart", "spec.ips[0]: \\\"10.20.200.800\\\" is not an IP"];
        server.find_log_line(&place)
    });
    assert_eq!(data(&oregon, CART, "A"), Ok(strings(&["10.20.200.80"])), "the last valid import stays");
    fs::remove_file(manifest("oregon/cart-import.yaml")).expect("the demo has this file");
    wait_for("the exported address replaces the deleted import", DEADLINE, || {
        check_equal(data(&oregon, CART, "A")?, strings(&["104.198.10.80"]))
    });

    // The older export determines the port. An export without a date counts as the newest.
    let other = cart.replace("port: 80", "port: 8080").replace("name: cart\n  namespace: shop\n---", "---");
    fs::write(manifest("oregon/cart.yaml"), other).expect("the test directory is writable");
    let original = fs::read_to_string(manifest("berlin/cart.yaml")).expect("the demo has this file");
    let dated = original.replace(
        "kind: ServiceExport\nmetadata:",
        "kind: ServiceExport\nmetadata:\n  creationTimestamp: 2026-01-01T00:00:00Z",
    );
    assert_ne!(dated, original);
    fs::write(manifest("berlin/cart.yaml"), dated).expect("the test directory is writable");
    wait_for("both clusters export the service again", DEADLINE, || {
        check_equal(data(&berlin, CART, "A")?, own.clone())
    });
    wait_for("a warning about the conflict is logged", DEADLINE, || {
        server.find_log_line(&["oregon shop/cart: number of port \"http\" ignored"])
    });
    assert_eq!(data(&oregon, &format!("_http._tcp.{CART}"), "SRV"), Ok(vec![format!("0 256 80 {CART}.")]));
    assert_eq!(server.metric("signpost_names_omitted{reason=\"export_conflict\"}"), 1.0);
}
