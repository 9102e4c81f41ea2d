//! `signpost publish` with real API servers, ExternalDNS, and BIND as the provider.

mod provider;
mod takeover;

use std::process::Command;
use std::time::Duration;

use signpost_testkit::cluster::{Cluster, Controllers, User};
use signpost_testkit::signpost::{http_get, metric, program};
use signpost_testkit::{assert_holds, check_equal, free_port, loopback, wait_for};

pub use self::provider::{CRD_URL, documented_commands, install_crd, start_publish};
use self::provider::{DEADLINE, Instance, Provider, SHOP, slice};

const DUAL: &str = "dual.shop.fed.example.com";
const BOTH: &[&str] = &["104.16.1.1", "104.16.2.1"];
const BERLIN: &[&str] = &["104.16.1.1"];
const OREGON: &[&str] = &["104.16.2.1"];
/// Time in which an instance probes all addresses several times.
const SEVERAL_PROBES: Duration = Duration::from_secs(5);

/// The steps build on each other, because the start of the programs takes long.
#[test]
fn changes_reach_the_provider_and_failures_of_the_writer_lose_no_name() {
    let provider = Provider::start();
    let first = provider.start_instance(1);
    first.wait_for_metric("signpost_publish_leader", 1);
    provider.wait_for_shop(BOTH);
    provider.wait_for_answer("example.com", "A", BOTH);
    provider.wait_for_answer("any.apps.example.com", "A", BOTH);
    provider.wait_for_answer(DUAL, "AAAA", &["2606:4700::1", "2606:4700::2"]);
    provider.wait_for_answer("local.shop.fed.example.com", "A", &["104.16.2.3"]);
    let objects = provider.object_uids();
    assert_eq!(first.metric("signpost_publish_errors_total{reason=\"forbidden\"}"), Ok(0));
    let report = wait_for("equal names", DEADLINE, || first.run(&["diagnose"]));
    assert!(report.contains("passed  zone fed.example.com.: compared 3 names"), "{report}");
    assert!(["  listener", "  location", "name servers"].iter().all(|word| !report.contains(word)), "{report}");

    provider.direct(&first, "drain");
    provider.wait_for_shop(OREGON);
    provider.wait_for_answer("example.com", "A", OREGON);
    provider.wait_for_answer("any.apps.example.com", "A", OREGON);
    provider.wait_for_answer(DUAL, "AAAA", &["2606:4700::2"]);
    first.run(&["reload"]).expect("the configuration is valid");
    first.stop();
    let second = provider.start_instance(2);
    second.assert_leads_without_writes();
    provider.direct(&second, "undrain");
    provider.wait_for_shop(BOTH);

    provider.load_balancers[1].take();
    provider.wait_for_shop(BERLIN);
    let third = provider.start_instance(3);
    third.wait_for_metric("signpost_publish_paused", 0);
    assert_eq!(third.metric("signpost_publish_leader"), Ok(0));
    drop(second);
    // This instance has never reached the load balancer, and must not take it for healthy.
    third.assert_leads_without_writes();
    provider.start_load_balancer(1);
    provider.wait_for_shop(BOTH);

    let fourth = lose_all_clusters_and_start_without_one(&provider, &third);
    assert_eq!(provider.object_uids(), objects);
    drop(third);
    a_standby_with_old_data_writes_none_of_it(&provider, fourth);
}

/// A standby loses oregon, which then changes. The standby takes over, and later meets an instance that has all clusters.
fn a_standby_with_old_data_writes_none_of_it(provider: &Provider, leader: Instance<'_>) {
    let [berlin, oregon] = &provider.clusters;
    let standby = provider.start_instance(5);
    wait_for("the standby", DEADLINE, || check_equal(standby.get("/readyz")?.trim(), "ok"));
    standby.tunnels[1].proxy.pause();
    oregon.kubectl(&["-n", "shop", "delete", "service", "local"]);
    wait_for("the end of the name", DEADLINE, || {
        check_equal(provider.dig().query("local.shop.fed.example.com", "A")?.status.as_str(), "NXDOMAIN")
    });
    provider.wait_for_shop(BOTH);
    assert_eq!(leader.metric("signpost_publish_writes_total"), Ok(1));

    oregon.apply(&slice("web", false));
    oregon.set_ingress("shop", "dual", &["104.16.2.4", "2606:4700::2"]);
    provider.wait_for_shop(BERLIN);
    provider.wait_for_answer(DUAL, "A", &["104.16.1.2", "104.16.2.4"]);
    let before = provider.objects();
    leader.stop();
    standby.assert_leads_without_writes();
    berlin.set_ingress("shop", "dual", &["104.16.1.4", "2606:4700::1"]);
    provider.wait_for_answer(DUAL, "A", &["104.16.1.4", "104.16.2.4"]);
    assert_eq!(provider.objects(), before.replace("104.16.1.2", "104.16.1.4"));

    oregon.apply(&slice("web", true));
    let complete = provider.start_instance(6);
    complete.wait_for_metric("signpost_publish_leader", 1);
    provider.wait_for_shop(BOTH);
    assert_eq!(standby.metric("signpost_publish_leader"), Ok(0));
    assert_eq!(standby.metric("signpost_publish_writes_total"), Ok(1));
}

/// Cuts the writer off from all clusters, and starts an instance that cannot reach oregon. Both cases take a minute.
/// Returns the new instance, once it is synced.
fn lose_all_clusters_and_start_without_one<'p>(provider: &'p Provider, writer: &Instance<'_>) -> Instance<'p> {
    let writes = writer.metric("signpost_publish_writes_total");
    writer.tunnels.iter().for_each(|tunnel| tunnel.proxy.pause());
    let next = provider.start_instance_with(4, |tunnels| tunnels[1].proxy.pause());
    next.wait_for_metric("signpost_publish_paused", 1);
    wait_for("a reason for the pause", DEADLINE, || check_equal(next.get("/readyz")?.trim(), "oregon: not synced"));
    next.wait_for_metric("signpost_publish_leader", 1);
    assert!(writer.get("/readyz").is_ok_and(|reasons| reasons.contains("API servers")), "{:?}", writer.get("/readyz"));
    assert_eq!(writer.metric("signpost_publish_writes_total"), writes);
    next.wait_for_metric("signpost_publish_names_held{reason=\"unsynced\"}", 5);
    provider.wait_for_answer(SHOP, "A", BOTH);
    provider.wait_for_answer("local.shop.fed.example.com", "A", &["104.16.2.3"]);
    next.tunnels[1].proxy.resume();
    next.wait_for_metric("signpost_publish_names_held{reason=\"unsynced\"}", 0);
    assert_eq!(next.metric("signpost_publish_writes_total"), Ok(0));
    next
}

/// Objects that Signpost must not touch: one without its label, and one of another zone.
const OTHER_OBJECTS: &str = "
apiVersion: externaldns.k8s.io/v1alpha1
kind: DNSEndpoint
metadata: {name: foreign.example.com, namespace: signpost}
spec: {endpoints: [{dnsName: foreign.example.com, recordType: A, targets: [192.0.2.1]}]}
---
apiVersion: externaldns.k8s.io/v1alpha1
kind: DNSEndpoint
metadata: {name: www.example.net, namespace: signpost, labels: {signpost.dev/published: 'true'}}
spec: {endpoints: [{dnsName: www.example.net, recordType: A, targets: [192.0.2.1]}]}
";

#[test]
fn invalid_input_causes_an_error_and_a_metric_and_no_change() {
    let hub = Cluster::start_with("hub", Controllers::None);
    let directory = tempfile::tempdir().expect("a directory");
    let write =
        |file: &str, text: &str| std::fs::write(directory.path().join(file), text).expect("a writable directory");
    let publish_hosts = |hosts: &str| {
        let service = provider::service("web", &format!("signpost.dev/hostname: '{hosts}'"));
        write("berlin/web.yaml", &format!("{service}status: {{loadBalancer: {{ingress: [{{ip: 104.16.1.1}}]}}}}\n"));
    };
    let long = format!("{0}.{0}.{0}.{1}.example.com", "a".repeat(63), "b".repeat(40));
    let admin = loopback(free_port());
    std::fs::create_dir(directory.path().join("berlin")).expect("a writable directory");
    publish_hosts("www.example.com");
    let config = format!(
        "zones: [{{name: example.com, schema: hosts, claims: [{{suffix: example.com, namespaces: all}}]}}]\n\
         clusters: [{{name: berlin, manifests: berlin}}, {{name: hub, kubeconfig: {}, export: none, voter: false}}]\n\
         admin: {{address: '{admin}'}}\npublish: {{cluster: hub}}\n",
        hub.kubeconfig_for(User::Admin).display()
    );
    write("signpost.yaml", &config);
    let process = start_publish(directory.path(), None);
    let get = |path: &str| http_get(admin, path).map_err(|error| error.to_string());
    let value = |name: &str| metric(&get("/metrics")?, name).ok_or(format!("no metric {name}"));
    let contains = |text: String, part: &str| if text.contains(part) { Ok(()) } else { Err(text) };

    let advice = "the API server has no kind DNSEndpoint: install the CRD of ExternalDNS";
    wait_for("the error about the CRD", DEADLINE, || {
        contains(get("/readyz")?, advice).and(contains(process.log(), advice))
    });
    assert!(value("signpost_publish_errors_total{reason=\"not_found\"}").is_ok_and(|errors| errors > 0.0));
    assert_eq!((value("signpost_publish_paused"), value("signpost_publish_leader")), (Ok(1.0), Ok(0.0)));
    let report =
        Command::new(program()).arg("diagnose").current_dir(directory.path()).output().expect("the program starts");
    assert_eq!(contains(String::from_utf8_lossy(&report.stdout).into_owned(), advice), Ok(()));

    install_crd(&hub);
    hub.apply(OTHER_OBJECTS);
    let list =
        |fields: &str| hub.kubectl(&["-n", "signpost", "get", "dnsendpoints", "-o", &format!("jsonpath={fields}")]);
    wait_for("the first name", DEADLINE, || check_equal(value("signpost_publish_writes_total")?, 1.0));
    publish_hosts(&format!("www.example.com,foreign.example.com,{long}"));
    for (reason, text) in [("foreign", "that Signpost did not write"), ("too_long", "too long for the TXT record")] {
        let held = format!("signpost_publish_names_held{{reason=\"{reason}\"}}");
        wait_for(&held, DEADLINE, || check_equal(value(&held)?, 1.0).and(contains(process.log(), text)));
    }
    assert_holds("no write", Duration::from_secs(2), || check_equal(value("signpost_publish_writes_total")?, 1.0));
    assert_eq!(list("{.items[*].metadata.name}"), "foreign.example.com www.example.com www.example.net");

    // Signpost writes the status of its objects, which would delay ExternalDNS.
    wait_for("the status", DEADLINE, || check_equal(list("{.items[*].status.observedGeneration}").as_str(), "1"));

    // An own object that somebody changes is repaired.
    hub.kubectl(&[
        "-n",
        "signpost",
        "patch",
        "dnsendpoint",
        "www.example.com",
        "--type=merge",
        "-p",
        r#"{"spec":null}"#,
    ]);
    wait_for("the repair", DEADLINE, || {
        check_equal(list("{.items[*].spec.endpoints[*].targets[*]}").as_str(), "192.0.2.1 104.16.1.1 192.0.2.1")
    });
}
