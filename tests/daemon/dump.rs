//! Errors of `signpost dump`. tests/system/dump.rs loads dumps into other name servers.

use signpost_testkit::repository;
use signpost_testkit::signpost::{MemberSource, Setup, Signpost, ZONE};

#[test]
fn invalid_requests_are_rejected() {
    let sources = [1, 2, 3].map(|n| MemberSource::Manifests(repository().join(format!("config/demo/cluster-{n}"))));
    let signpost = Signpost::start(&Setup::new(sources.into()));
    let error = |words: &[&str]| signpost.run_command(words).expect_err("the request is invalid").trim().to_owned();
    assert_eq!(
        error(&["dump", "my-domain.com"]),
        format!("signpost: there is no zone \"my-domain.com\": the configured zones are {ZONE}.")
    );
    assert_eq!(
        error(&["dump", ZONE, "--cluster", "cluster-9"]),
        "signpost: there is no cluster \"cluster-9\": the clusters are cluster-1, cluster-2, cluster-3"
    );
    let no_view =
        "signpost: no listener serves the internal view of \"cluster-2\": add one with `view: {internal: cluster-2}`";
    assert_eq!(error(&["dump", ZONE, "--cluster", "cluster-2"]), no_view);
    signpost.stop();
}
