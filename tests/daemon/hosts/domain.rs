//! Zones with a `domain`: host names that reach Signpost through a CNAME record in a zone on other name servers.

use std::fs;

use hickory_proto::rr::RecordType;
use serde_json::json;
use signpost::daemon::Offline;
use signpost_core::dns::names::Name;
use signpost_core::model::View;
use signpost_core::table::Publisher;
use signpost_core::test_support::{TestServer, key, load_balancer};
use signpost_testkit::fixtures::hosts::{
    HostFiles, application, assert_contains, expect_clusters, quoted, reconfigure, route, run, shop, start_with_domain,
};
use signpost_testkit::signpost::ZONE;

#[test]
fn the_fixes_in_the_status_make_names_work() {
    let files = HostFiles::new();
    let mut silent = route("shop", "silent", "silent.example.org");
    silent["metadata"]["annotations"] = json!({"signpost.dev/exclude": "true"});
    let routes = vec![
        route("shop", "org", "a.example.org"),
        route("shop", "net", "example.net"),
        route("blog", "web", "blog.example.com"),
        silent,
    ];
    let signpost = start_with_domain(&files, [routes, application("blog", true)].concat());
    let status = run(&signpost, &["status"]);
    assert_contains(&status, &["note       cluster-1: no zone serves a.example.org, example.net, which is normal"]);
    let (zone, rule) = (quoted(&status, "add the zone"), quoted(&status, "of the zone"));
    assert_contains(&run(&signpost, &["explain", "a.example.org"]), &["REFUSED", "HTTPRoute shop/org", zone]);
    assert_contains(&run(&signpost, &["explain", "blog.example.com"]), &["NXDOMAIN", rule]);
    let file = signpost.config().with_file_name("federation.zone");
    assert_contains(&status, &[&format!("with NS records in {}", file.display())]);
    fs::write(&file, fs::read_to_string(&file).unwrap() + "example-org NS ns1\n").unwrap();
    let of_apex = run(&signpost, &["explain", "example.net"]);
    let zones = format!("- {zone}\n- {}\nlisteners:", quoted(&of_apex, "add the zone"));
    reconfigure(&signpost, |text| {
        text.replace("claims: [", &format!("claims: [{rule}, ")).replace("listeners:", &zones)
    });
    let target = quoted(&status, "and the record").strip_prefix("a.example.org. CNAME ").unwrap();
    for name in [target, "example.net", &format!("blog.hosts.{ZONE}")] {
        expect_clusters(&signpost, name, &[1]);
    }
    let status = run(&signpost, &["status"]);
    assert!(!status.contains("no zone serves") && !status.contains("problem "), "{status}");
    signpost.stop();
}

#[test]
fn all_commands_accept_all_forms_of_a_name() {
    let files = HostFiles::new();
    let signpost = start_with_domain(&files, Vec::new());
    let service = format!("web.shop.{ZONE}");
    let owner = format!("shop.hosts.{ZONE}");
    for forms in [&["shop/web", "web.shop", &service][..], &["shop.example.com", "Shop.Example.com.", &owner]] {
        for &name in forms {
            run(&signpost, &["drain", &format!("cluster-1/{name}")]);
            expect_clusters(&signpost, &owner, &[2]);
            let explanation = run(&signpost, &["explain", name, "--cluster", "cluster-1"]);
            assert_contains(&explanation, &[forms[2], &format!("drain cluster-1/{}: active", forms[0])]);
            run(&signpost, &["history", name]);
            run(&signpost, &["undrain", &format!("cluster-1/{}", forms[0])]);
            expect_clusters(&signpost, &owner, &[1, 2]);
        }
    }
    assert_contains(&run(&signpost, &["dump", &format!("hosts.{ZONE}")]), &[&format!("\n{owner}. 30 IN A 104.16.1.1")]);
    assert_contains(&run(&signpost, &["check"]), &[&format!("  {owner}.\n")]);
    assert_contains(&run(&signpost, &["publish", "--dry-run"]), &[&owner]);
    signpost.stop();
}

#[test]
fn a_nested_zone_leaves_services_on_the_fast_path() {
    let files = HostFiles::new();
    let path = files.path("signpost.yaml");
    let apex = Name::parse("fed.example.com").unwrap();
    files.setup(&[shop(1)], "");
    // `b.shop` would exist because of a zone below it, which only the full path finds out.
    for (nested, expected) in [("hosts", true), ("a.b.shop", false)] {
        let zones = format!("[{{name: {apex}}}, {{name: {nested}.{apex}, schema: hosts, domain: example.com}}]");
        fs::write(&path, format!("zones: {zones}\nclusters: [{{name: a, manifests: cluster-1}}]")).unwrap();
        let Offline { config, zones, .. } = Offline::read(&path).unwrap();
        let (publisher, reader) = Publisher::new(config.clone(), &zones, 1);
        let mut server = TestServer::with_table(config, publisher, reader.clone()).synced();
        server.publish(key("shop", "cart"), vec![load_balancer(0, "10.0.0.2", &["104.2.0.1"])]);
        // Each query compares both paths.
        for name in ["cart.shop", "_client._tcp.cart.shop", "b.shop", "cart.hosts", "_client._tcp.cart.hosts", "hosts"]
        {
            for rtype in [RecordType::A, RecordType::SRV, RecordType::NS, RecordType::DS] {
                server.query(View::External, &format!("{name}.fed.example.com"), rtype);
            }
        }
        assert_eq!(
            reader.with(|table| table.find_apex(apex.as_wire(), false).unwrap().0.1.allows_fast_path()),
            expected
        );
    }
}

#[test]
fn a_domain_must_be_on_other_name_servers() {
    let files = HostFiles::new();
    files.setup(&[shop(1)], "");
    for (keys, error) in [
        ("domain: example.org", "zones[1].domain: `domain` needs the schema `hosts`"),
        ("schema: hosts, domain: example.com", "zones[1].domain: the domain example.com. is listed twice"),
        ("schema: hosts, domain: x.a.example", "zones[1].domain: x.a.example. is in the zone a.example."),
        ("schema: hosts, domain: example.org, services: [{host: x.b.example}]", "x.b.example. is outside"),
    ] {
        let zones = format!("[{{name: a.example, schema: hosts, domain: example.com}}, {{name: b.example, {keys}}}]");
        fs::write(files.path("bad.yaml"), format!("zones: {zones}\nclusters: [{{name: a, manifests: cluster-1}}]"))
            .unwrap();
        assert_contains(&signpost::config::load(&files.path("bad.yaml")).unwrap_err().to_string(), &[error]);
    }
}
