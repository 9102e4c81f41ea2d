//! Explanations, lists and directives for valid host names.

use serde_json::json;
use signpost_testkit::client::DnsClient;
use signpost_testkit::fixtures::hosts::{
    CLAIMS, HostFiles, application, assert_contains, expect_clusters, gateway, get_json, listed, reconfigure, route,
    run, shop,
};
use signpost_testkit::signpost::{START_TIMEOUT, Signpost};
use signpost_testkit::{check_equal, wait_for};

/// Starts three clusters. The Gateway of the second is not programmed, and the third has no ready pod.
fn start_degraded(files: &HostFiles) -> Signpost {
    let mut clusters = [1, 2, 3].map(shop);
    clusters[0].push(json!({
        "apiVersion": "signpost.dev/v1alpha1", "kind": "ServiceLoad",
        "metadata": {"namespace": "shop", "name": "web"}, "spec": {"load": 0.25, "validForSeconds": 3600}
    }));
    clusters[1][0]["status"]["conditions"] = json!([{"type": "Programmed", "status": "False", "reason": "Pending"}]);
    clusters[2].splice(1..3, application("shop", false));
    let mut private = gateway(1);
    private["metadata"]["name"] = json!("private");
    private["status"]["addresses"][0]["value"] = json!("10.9.0.1");
    let mut wiki = route("shop", "wiki", "wiki.example.com");
    wiki["spec"]["parentRefs"][0]["name"] = json!("private");
    clusters[0].extend([private, wiki]);
    Signpost::start(&files.setup(&clusters, CLAIMS))
}

const NOT_PROGRAMMED: &str = "Gateway infra/public is not programmed (reason: Pending)";
const NO_ENDPOINT: &str = "HTTPRoute shop/web has no ready endpoint in the Service shop/web";

#[test]
fn explanations_name_the_objects_and_why_they_are_not_ready() {
    let files = HostFiles::new();
    let signpost = start_degraded(&files);
    expect_clusters(&signpost, "shop.example.com", &[1]);
    for mode in [&[][..], &["--offline"]] {
        let explain = |words: &[&str]| run(&signpost, &[&["explain"], words, mode].concat());
        assert_contains(
            &explain(&["Shop.example.com"]),
            &[
                "host       shop.example.com, IPv4",
                &format!("omitted: {NOT_PROGRAMMED}; degraded\n"),
                &format!("omitted: {NO_ENDPOINT}; failing\n"),
                "objects    cluster-1: HTTPRoute shop/web, Gateway infra/public, Service shop/web\n",
                "load       cluster-1: 0.35 for shop/web, published as 0.25 by a ServiceLoad, expires in ",
            ],
        );
        assert_contains(
            &explain(&["shop.example.com", "-t", "HTTPS"]),
            &["104.16.1.1*", "IN HTTPS 1 . alpn=h2 ipv4hint=104.16.1.1\n"],
        );
        assert_contains(
            &explain(&["a.b.apps.example.com"]),
            &["host       *.apps.example.com", "cluster-1: HTTPRoute shop/apps"],
        );
        assert_contains(
            &explain(&["_443._https.shop.example.com", "-t", "HTTPS"]),
            &["host       shop.example.com", NO_ENDPOINT, "for port 443 are at the name itself"],
        );
        assert_contains(&explain(&["wiki.example.com"]), &["omitted: Gateway infra/private: 10.9.0.1 is withheld"]);
    }
    let explained = get_json(&signpost, "/explain?name=shop.example.com");
    assert_eq!(
        explained["service"]["candidates"][1]["origin"],
        json!({
            "routes": ["HTTPRoute shop/web"], "gateways": ["Gateway infra/public"], "services": ["shop/web"],
            "unready": NOT_PROGRAMMED
        })
    );
    signpost.stop();
}

#[test]
fn lists_have_host_names_but_not_their_backend_services() {
    let files = HostFiles::new();
    let signpost = start_degraded(&files);
    let objects = "      HTTPRoute shop/web, Gateway infra/public, Service shop/web\n";
    assert_contains(
        &run(&signpost, &["check"]),
        &[
            "zone my-federation.my-domain.com. serves no services\nzone example.com. serves 3 host names:\n",
            &format!("  shop.example.com.\n    cluster-1: external 104.16.1.1, ready\n{objects}"),
            &format!("    cluster-2: external 104.16.2.1, not ready: {NOT_PROGRAMMED}\n{objects}"),
        ],
    );
    let hosts = ["wiki.example.com withheld", "*.apps.example.com notReady", "shop.example.com notReady"];
    assert_eq!(listed(&signpost, ""), hosts);
    assert_eq!(listed(&signpost, "search=web"), ["web notExported"]);
    let clusters = &get_json(&signpost, "/services?search=shop.ex")["services"][0]["clusters"];
    assert_eq!((&clusters[0]["load"], &clusters[2]["reason"]), (&json!(0.35), &json!(NO_ENDPOINT)));
    assert!(!run(&signpost, &["status"]).contains("problem"));

    reconfigure(&signpost, |text| format!("zones:\n{}", &text[text.find("- {name: example.com").expect("the zone")..]));
    wait_for("a list without Services", START_TIMEOUT, || check_equal(listed(&signpost, "search=web").len(), 0));
    assert_eq!(listed(&signpost, ""), hosts);
    signpost.stop();
}

#[test]
fn a_drain_removes_one_host_name_from_one_cluster() {
    let files = HostFiles::new();
    let mut clusters = [1, 2].map(shop);
    clusters[0].extend([route("shop", "only", "only.example.com"), route("blog", "login", "login.example.com")]);
    let signpost = Signpost::start(&files.setup(&clusters, CLAIMS));
    let expect = |shop: &[u8], apps: &[u8]| {
        expect_clusters(&signpost, "shop.example.com", shop);
        expect_clusters(&signpost, "x.apps.example.com", apps);
    };
    expect(&[1, 2], &[1, 2]);
    for (target, shop, apps, undo) in [
        ("cluster-2/shop.example.com", &[1][..], &[1, 2][..], "cluster-2/shop.example.com"),
        ("cluster-1/*.apps.example.com", &[1, 2], &[2], "'cluster-1/*.apps.example.com'"),
        // The Service is not exported, but it is the only backend of both names.
        ("cluster-1/shop/web", &[2], &[2], "cluster-1/shop/web"),
    ] {
        assert_contains(
            &run(&signpost, &["drain", target]),
            &[&format!("(active); to undo: signpost undrain {undo} --config {}\n", signpost.config().display())],
        );
        expect(shop, apps);
        let name = if shop.len() == 1 { "shop.example.com" } else { "x.apps.example.com" };
        assert_contains(
            &run(&signpost, &["explain", name]),
            &["omitted: drained", &format!("directive  drain {target}: active")],
        );
        assert!(listed(&signpost, "state=drained").contains(&format!("{} drained", name.replace("x.apps", "*.apps"))));
        run(&signpost, &["undrain", target]);
        expect(&[1, 2], &[1, 2]);
    }
    for (target, error) in [
        ("cluster-1/shpo.example.com", "no cluster serves shpo.example.com, only shop.example.com, "),
        ("cluster-2/only.example.com", "cluster-2 does not serve only.example.com, only cluster-1"),
        ("cluster-1/x.apps.example.com", "use 'cluster-1/*.apps.example.com' for all its names"),
        ("cluster-1/login.example.com", "HTTPRoute blog/login: this namespace of this cluster may not claim the name"),
        (
            "cluster-1/web.example.org",
            "is in no zone with the schema `hosts`; for a service, use cluster-1/NAMESPACE/SERVICE",
        ),
        ("cluster-1/shop", "\"shop\" is not NAMESPACE/SERVICE or a host name with a domain"),
    ] {
        assert_contains(&signpost.run_command(&["drain", target]).expect_err(target), &[error]);
    }
    signpost.stop();
}

#[test]
fn a_reload_applies_new_claims() {
    let files = HostFiles::new();
    let objects = [shop(1), application("blog", true), vec![route("blog", "web", "blog.example.com")]].concat();
    let signpost = Signpost::start(&files.setup(&[objects], CLAIMS));
    let expect = |served: &str, rejected: &str| {
        expect_clusters(&signpost, &format!("{served}.example.com"), &[1]);
        wait_for("no address", START_TIMEOUT, || {
            let reply = DnsClient::at(signpost.ports.external).query(&format!("{rejected}.example.com"), "A")?;
            check_equal(reply.answer, Vec::new())
        });
        let status = run(&signpost, &["status"]);
        assert_contains(
            &status,
            &[&format!("problem    cluster-1: {rejected}.example.com: HTTPRoute {rejected}/web: ")],
        );
        assert!(!status.contains("more)"), "{status}");
    };
    expect("shop", "blog");
    let claims =
        "claims: [{suffix: blog.example.com, namespaces: [blog]}, {suffix: apps.example.com, namespaces: all}]";
    reconfigure(&signpost, |text| text.replace(CLAIMS, claims));
    expect("blog", "shop");
    expect_clusters(&signpost, "x.apps.example.com", &[1]);
    signpost.stop();
}
