//! Host names on the status page. `tests/page/hosts.mjs` drives the browser.

use std::path::Path;

use serde_json::json;
use signpost_testkit::fixtures::hosts::{CLAIMS, HostFiles, application, clusters_with_ignored_claims};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::command_in;
use signpost_testkit::signpost::{Ports, START_TIMEOUT, Signpost};
use signpost_testkit::{check_equal, repository, wait_for};

#[test]
fn the_status_page_shows_host_names_and_ignored_claims() {
    let files = HostFiles::new();
    let namespace = NetworkNamespace::new();
    let mut clusters = clusters_with_ignored_claims();
    clusters[1].splice(1..3, application("shop", false));
    let signpost = Signpost::spawn(&files.setup(&clusters, CLAIMS), Ports::fixed(), Some(&namespace));
    wait_for("a ready server", START_TIMEOUT, || {
        check_equal(signpost.http_get_in(&namespace, "/readyz")?.as_str(), "ok\n")
    });
    let options = json!({
        "url": format!("http://{}/", signpost.ports.admin),
        "modules": signpost_testkit::browser::modules(),
        "chromium": "/usr/bin/chromium",
        "pictures": std::env::var("PAGE_PICTURES").ok(),
    });
    let arguments = [repository().join("tests/page/hosts.mjs").display().to_string(), options.to_string()];
    let mut node = command_in(Some(&namespace), Path::new("node"), &arguments);
    // The browser writes to its home directory. Each step of the script has a time limit.
    let output = node.env("HOME", files.path("")).output().expect("node runs (package nodejs)");
    assert!(output.status.success(), "tests/page/hosts.mjs: {}", String::from_utf8_lossy(&output.stderr));
    signpost.stop();
}
