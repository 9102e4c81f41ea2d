//! Tests of the workflow that publishes a release.

use std::process::Command;

use signpost_testkit::cluster::testbed_directory;
use signpost_testkit::repository;

#[test]
fn actionlint_accepts_the_workflow() {
    let mut command = Command::new(testbed_directory().join("actionlint"));
    let output =
        command.arg(".github/workflows/release.yml").current_dir(repository()).output().expect("run `make testbed`");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
