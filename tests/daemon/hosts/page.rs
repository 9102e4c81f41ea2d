//! Host names on the status page. `tests/page/hosts.mjs` drives the browser.

use std::path::Path;

use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::command_in;
use signpost_testkit::repository;
use signpost_testkit::signpost::Ports;

use super::*;

#[test]
#[ignore = "needs a network namespace and Chromium: run `make test`"]
fn the_status_page_shows_host_names_and_ignored_claims() {
    let (files, namespace) = (HostFiles::new(), NetworkNamespace::new());
    let mut clusters = invalid_input::clusters();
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
    let output = node.env("HOME", files.0.path()).output().expect("node runs (package nodejs)");
    assert!(output.status.success(), "tests/page/hosts.mjs: {}", String::from_utf8_lossy(&output.stderr));
    signpost.stop();
}
