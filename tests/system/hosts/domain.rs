//! Host names that reach Signpost through a CNAME record, with NSD, unbound and CoreDNS.

use std::fs;

use signpost_testkit::dig::{Dig, third_octets};
use signpost_testkit::fixtures::hosts::{
    HostFiles, assert_contains, expect_clusters, quoted, reconfigure, route, run, start_with_domain,
};
use signpost_testkit::resolvers::{DnsServer, DnsServerConfig};
use signpost_testkit::signpost::{START_TIMEOUT, ZONE};
use signpost_testkit::{check_equal, free_port, loopback, repository, wait_for};

#[test]
fn a_new_name_needs_only_its_route_and_one_record() {
    let files = HostFiles::new();
    let signpost = start_with_domain(&files, vec![route("shop", "forgotten", "forgotten.example.com")]);
    fs::write(files.path("cluster-2/new.yaml"), route("shop", "new", "new.example.com").to_string()).unwrap();
    expect_clusters(&signpost, &format!("new.hosts.{ZONE}"), &[2]);
    let records = ["shop.example.com", "new.example.com", "x.apps.example.com"]
        .map(|name| format!("{}\n", quoted(&run(&signpost, &["explain", name]), "through the record")));
    let text = format!("$TTL 60\n@ SOA ns host 1 3600 600 86400 60\n@ NS ns.invalid.\n{}", records.concat());
    let parent = DnsServer::start(&DnsServerConfig::Nsd { zone: "example.com", text: &text });
    let own = signpost.ports.external;
    let hosts = format!("hosts.{ZONE}");
    let stubs = [("example.com", parent.address), (ZONE, own), (&hosts, own)]
        .map(|(zone, server)| format!("stub-zone:\n  name: {zone}\n  stub-addr: 127.0.0.1@{}\n", server.port()));
    let resolver = DnsServer::start(&DnsServerConfig::Unbound { text: &stubs.concat() });
    let expect = |server, name: &str, clusters: &[u8]| {
        wait_for(name, START_TIMEOUT, || {
            check_equal(Vec::from_iter(third_octets(&Dig::at(server).addresses(name, "A")?)), clusters.to_vec())
        });
    };
    for (name, clusters) in
        [("shop.example.com", &[1, 2][..]), ("new.example.com", &[2]), ("a.b.apps.example.com", &[1, 2])]
    {
        expect(resolver.address, name, clusters);
        assert_contains(
            &Dig::at(resolver.address).query(name, "HTTPS").unwrap().data().concat(),
            &["1 . alpn=", "104.16.2.1"],
        );
    }

    let sections = format!("resolvers: ['{}']\n", resolver.address);
    reconfigure(&signpost, |text| text.replace("domain: ", "internalMode: nearest, domain: ") + &sections);
    let missing = format!("for 1 host name: add `forgotten.example.com. CNAME forgotten.{hosts}.`\n");
    assert_contains(&signpost.run_with_status(&["diagnose"]).1, &[&missing]);

    // With the documented line, pods get the answer for their own cluster.
    let page = fs::read_to_string(repository().join("docs/hosts.md")).unwrap();
    let rewrite = quoted(&page, "add the line").replace("fed.example.com", ZONE);
    let port = free_port();
    let upstream = resolver.address;
    let stub = signpost.ports.internal;
    let text = format!(
        ".:{port} {{\nbind 127.0.0.1\n{rewrite}\ncache 30\nforward example.com {upstream}\n}}\n\
         {ZONE}:{port} {{\nbind 127.0.0.1\nforward . {stub}\n}}\n"
    );
    let cluster_dns = DnsServer::start_on(&DnsServerConfig::Corefile { text: &text }, loopback(port));
    expect(cluster_dns.address, "shop.example.com", &[1]);
    signpost.stop();
}
