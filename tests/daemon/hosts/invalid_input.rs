//! Invalid input: `check`, the log, `explain` and the status name the object and the reason.

use std::fs;

use serde_json::json;
use signpost_core::index::ObjectKind;
use signpost_testkit::client::DnsClient;
use signpost_testkit::fixtures::hosts::{
    CLAIMS, HostFiles, assert_contains, clusters_with_ignored_claims, expect_clusters, get_json, listed, run, shop,
};
use signpost_testkit::scripted_api::ScriptedApi;
use signpost_testkit::signpost::{MemberSource, START_TIMEOUT, Signpost};
use signpost_testkit::wait_for;

/// Route whose host name is not served as it asks.
struct InvalidCase {
    /// Name for a query, with the RCODE of its answer.
    query: (&'static str, &'static str),
    object: &'static str,
    reason: &'static str,
}

/// Routes in [`clusters_with_ignored_claims`].
const CASES: [InvalidCase; 7] = [
    InvalidCase {
        query: ("login.example.com", "NXDOMAIN"),
        object: "HTTPRoute blog/login",
        reason: "may not claim the name; add a rule to `claims` of the zone example.com",
    },
    InvalidCase {
        query: ("x.users.example.com", "NXDOMAIN"),
        object: "HTTPRoute blog/users",
        reason: "may not claim the name; add a rule to `claims` of the zone example.com",
    },
    InvalidCase {
        query: ("shop.example.org", "REFUSED"),
        object: "HTTPRoute shop/elsewhere",
        reason: "the name is in no zone with the schema `hosts`",
    },
    InvalidCase {
        query: ("shared.example.com", "NOERROR"),
        object: "HTTPRoute blog/younger",
        reason: "the name belongs to the older HTTPRoute shop/older in cluster-1",
    },
    InvalidCase {
        query: ("lost.example.com", "NXDOMAIN"),
        object: "HTTPRoute shop/lost",
        reason: "Gateway infra/gone does not exist",
    },
    InvalidCase {
        query: ("any.example.com", "NXDOMAIN"),
        object: "HTTPRoute shop/unnamed",
        reason: "Gateway infra/gone does not exist",
    },
    InvalidCase {
        query: ("legacy.apps.example.com", "NOERROR"),
        object: "HTTPRoute shop/apps",
        reason: "the wildcard does not apply to names of the zone file: legacy.apps.example.com",
    },
];

#[test]
fn ignored_claims_are_reported_and_affect_no_other_name() {
    let files = HostFiles::new();
    let signpost = Signpost::start(&files.setup(&clusters_with_ignored_claims(), CLAIMS));
    expect_clusters(&signpost, "shop.example.com", &[1, 2]);
    expect_clusters(&signpost, "x.apps.example.com", &[1, 2]);
    expect_clusters(&signpost, "shared.example.com", &[1]);
    let list =
        ["", "state=notExported"].map(|filter| format!("{:#}", get_json(&signpost, &format!("/services?{filter}"))));
    let reports = [("check", run(&signpost, &["check"])), ("list", list.concat())];
    for InvalidCase { query: (name, rcode), object, reason } in CASES {
        assert_eq!(DnsClient::at(signpost.ports.external).query(name, "A").expect("an answer").status, rcode, "{name}");
        let explanations = [
            ("explain", run(&signpost, &["explain", name])),
            ("explain --offline", run(&signpost, &["explain", name, "--offline"])),
        ];
        for (source, text) in reports.iter().chain(&explanations) {
            assert!(
                text.lines().any(|line| line.contains(object) && line.contains(reason)),
                "{source}, {object}:\n{text}"
            );
        }
        // The log identifies a wildcard by its name alone.
        let subject = if object == "HTTPRoute shop/apps" { "*.apps.example.com" } else { object };
        wait_for(&format!("{subject} in the log"), START_TIMEOUT, || {
            let log = fs::read_to_string(signpost.log_file()).expect("the log is readable");
            if log.lines().any(|line| line.contains(subject) && line.contains(reason)) { Ok(()) } else { Err(log) }
        });
    }
    let status = get_json(&signpost, "/status");
    assert_eq!(status["clusters"][0]["problems"], json!([]), "a name outside of the zones is no problem");
    assert_eq!(
        status["clusters"][1]["problems"],
        json!(["*: HTTPRoute shop/unnamed: Gateway infra/gone does not exist (and 4 more)"])
    );
    let rejected =
        ["* rejected", "*.users.example.com rejected", "login.example.com rejected", "lost.example.com rejected"];
    assert_eq!(listed(&signpost, "state=rejected"), [&rejected[..], &["shared.example.com healthy"]].concat());
    assert!(!run(&signpost, &["explain", "shop.example.com"]).contains("omitted"));
    signpost.stop();
}

#[test]
fn missing_crds_are_a_note_and_missing_permissions_a_problem() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let files = HostFiles::new();
    let apis = [(); 2].map(|()| runtime.block_on(ScriptedApi::start()));
    let kinds = [
        ObjectKind::Gateway,
        ObjectKind::ListenerSet,
        ObjectKind::HttpRoute,
        ObjectKind::GrpcRoute,
        ObjectKind::TlsRoute,
    ];
    for kind in kinds {
        apis[0].set_installed(kind, false);
        apis[1].set_installed(kind, true);
    }
    apis[1].set_uid("uid-2");
    apis[1].set_forbidden(ObjectKind::HttpRoute, true);
    let source = |(number, api): (usize, &ScriptedApi)| {
        let file = files.path(&format!("kubeconfig-{number}"));
        fs::write(&file, api.kubeconfig("good")).expect("the directory is writable");
        MemberSource::Kubeconfig(file)
    };
    let mut sources: Vec<MemberSource> = apis.iter().enumerate().map(source).collect();
    sources.extend(files.setup(&[shop(3)], CLAIMS).clusters.into_iter().map(|cluster| cluster.source));
    let signpost = Signpost::start(&files.setup_with(sources, CLAIMS));
    expect_clusters(&signpost, "shop.example.com", &[3]);

    let missing = "cluster-1: the Gateway API CRDs for Gateways, ListenerSets, HTTPRoutes, GRPCRoutes, TLSRoutes are not installed\n";
    let forbidden = "cluster-2: host names may be missing, because HTTPRoutes cannot be read: grant the permissions";
    let status = run(&signpost, &["status"]);
    assert_contains(&status, &[&format!("note       {missing}"), &format!("problem    {forbidden}")]);
    assert!(!status.contains("problem    cluster-1") && !status.contains("note       cluster-2"), "{status}");
    assert_contains(&run(&signpost, &["explain", "blog.example.com"]), &["NXDOMAIN", missing, forbidden]);
    assert!(!run(&signpost, &["explain", "shop.example.com"]).contains("note "));
    let log = fs::read_to_string(signpost.log_file()).expect("the log is readable");
    let has_line = |level: &str, cluster: &str| {
        log.lines().any(|line| [level, cluster, "kind=httproutes"].iter().all(|part| line.contains(part)))
    };
    assert!(has_line("INFO", "cluster-1") && !has_line("WARN", "cluster-1") && has_line("WARN", "cluster-2"), "{log}");
    signpost.stop();
}
