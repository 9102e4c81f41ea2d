//! Load balancers with hostnames instead of addresses, as some clouds provide them. A second instance with a
//! static zone is the resolver.

use std::collections::BTreeSet;
use std::fs;

use rustix::process::Signal;
use signpost_testkit::demo::{DEADLINE, Demo, DemoServer, EXTERNAL, RESOLVER_ZONE, SERVICE, start_resolver};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::{loopback, wait_for};

/// Returns the demo with `resolver` as its resolver.
fn demo_with_resolver(resolver: &DemoServer) -> Demo {
    let demo = Demo::new();
    let resolvers = format!("resolvers: [\"{}\"]\n", loopback(resolver.ports.external));
    demo.write_config(&format!("{}{resolvers}", demo.read_config()));
    demo
}

#[test]
fn answers_contain_hostnames_in_cname_mode() {
    let resolver = start_resolver("lb A 104.197.74.78\n");
    let demo = demo_with_resolver(&resolver);
    demo.edit_config("    ttl: 180\n", "    ttl: 180\n    loadBalancerNames: cname\n    externalMode: ordered\n");
    for (number, address) in (1..).zip(EXTERNAL) {
        let path = demo.manifest(number, "my-service.yaml");
        let manifest = fs::read_to_string(&path).expect("the demo has this file");
        let ingress = if number == 2 { "- hostname: LB.elb.test.\n    - hostname: lb-2.elb.test\n" } else { "" };
        let text = manifest.replace(&format!("- ip: {address}\n"), ingress).replace("      ipMode: VIP\n", "");
        let text = if ingress.is_empty() { text.replace("ingress:", "ingress: []") } else { text };
        fs::write(&path, text).expect("the test directory is writable");
    }
    let server = DemoServer::start(demo, &[]);
    let client = server.external();
    let mut hostnames = BTreeSet::new();
    wait_for("answers contain both names", DEADLINE, || {
        let reply = client.query(SERVICE, "A")?;
        let [record] = &reply.answer[..] else { return Err(format!("{reply:?}")) };
        let words: Vec<&str> = record.split_whitespace().collect();
        assert_eq!(words[1..4], ["180", "IN", "CNAME"], "{record}");
        hostnames.insert(words[4].to_owned());
        let both = ["lb-2.elb.test.", "lb.elb.test."].map(str::to_owned).into();
        if hostnames == both { Ok(()) } else { Err(format!("{hostnames:?}")) }
    });
}

#[test]
fn hostnames_are_resolved_to_addresses() {
    let resolver = start_resolver("lb CNAME lb-1\nlb-1 A 104.197.74.78\nlb-1 A 104.197.74.79\ninside A 10.1.2.3\n");
    let demo = demo_with_resolver(&resolver);
    let path = demo.manifest(2, "my-service.yaml");
    let manifest = fs::read_to_string(&path).expect("the demo has this file");
    let write_ingress = |entries: &str| {
        let text = manifest.replace(&format!("- ip: {}\n", EXTERNAL[1]), entries);
        let text = text.replace("      ipMode: VIP\n", "");
        assert!(!text.contains(EXTERNAL[1]), "{text}");
        fs::write(&path, text).expect("the test directory is writable");
    };
    write_ingress("- hostname: LB.elb.test.\n");
    let server = DemoServer::start(demo, &[]);
    let wait_for_addresses = |list: &[&str]| {
        let mut expected = sorted_addresses(list);
        expected.sort_unstable();
        wait_for(&format!("the addresses are {list:?}"), DEADLINE, || {
            let seen = server.external().address_set(SERVICE, "A")?;
            if seen == expected { Ok(()) } else { Err(format!("{seen:?}")) }
        });
    };
    let [one, _, three] = EXTERNAL;
    wait_for_addresses(&[one, "104.197.74.78", "104.197.74.79", three]);
    // The TTL is that of the resolved records.
    let reply = server.external().query(SERVICE, "A").expect("an answer");
    assert!(reply.answer.iter().all(|record| record.contains(" 7 IN ") || record.contains("\t7\tIN")), "{reply:?}");

    // The records change.
    let zone = resolver.demo.path().join("zones/elb.test.zone");
    fs::write(&zone, format!("{RESOLVER_ZONE}lb A 104.197.74.80\n")).expect("the test directory is writable");
    resolver.process.signal(Signal::HUP);
    wait_for_addresses(&[one, "104.197.74.80", three]);
    // The last address of a hostname stays when the name disappears.
    fs::write(&zone, RESOLVER_ZONE).expect("the test directory is writable");
    resolver.process.signal(Signal::HUP);
    wait_for("a warning is logged", DEADLINE, || {
        server.find_log_line(&["lb.elb.test", "cannot be resolved", "ipv4", "previous_addresses=1"])
    });
    wait_for_addresses(&[one, "104.197.74.80", three]);
    wait_for("the unresolved hostname is counted", DEADLINE, || match server.metric("signpost_hostnames_unresolved") {
        1.0 => Ok(()),
        count => Err(format!("{count}")),
    });

    // The rules for external addresses also apply to resolved ones. A load balancer can have hostnames and
    // addresses.
    fs::write(&zone, format!("{RESOLVER_ZONE}inside A 10.1.2.3\nmixed A 104.197.74.81\n"))
        .expect("the test directory is writable");
    resolver.process.signal(Signal::HUP);
    write_ingress("- hostname: inside.elb.test\n    - hostname: mixed.elb.test\n    - ip: 104.197.74.90\n");
    wait_for_addresses(&[one, "104.197.74.90", "104.197.74.81", three]);
    wait_for("a warning is logged", DEADLINE, || server.find_log_line(&["10.1.2.3", "special-purpose"]));
    // Hostnames in zones of this server are not looked up, and a loop has no address.
    write_ingress(&format!("- hostname: {SERVICE}\n    - ip: 104.197.74.90\n"));
    wait_for_addresses(&[one, "104.197.74.90", three]);
    write_ingress(&format!("- hostname: {SERVICE}\n"));
    wait_for("a warning is logged", DEADLINE, || server.find_log_line(&[SERVICE, "zone of this server"]));
    wait_for_addresses(&[one, three]);
}
