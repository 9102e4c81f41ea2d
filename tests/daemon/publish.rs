//! Content of the DNSEndpoint objects, as `signpost publish --dry-run` prints them.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use signpost_testkit::demo::{DEADLINE, service_load, start_resolver};
use signpost_testkit::signpost::program;
use signpost_testkit::{check_equal, loopback, repository, wait_for};

/// Runs `signpost publish`. Returns its standard output, or its standard error if it fails.
fn publish(config: &Path, options: &[&str]) -> Result<String, String> {
    let output = Command::new(program())
        .arg("publish")
        .args(options)
        .arg("--config")
        .arg(config)
        .output()
        .expect("the program starts");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Returns one line for each record set and each comment.
fn summarize(printed: &str) -> Vec<String> {
    let items = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let objects: Vec<Value> = serde_saphyr::from_multiple(printed).expect("YAML");
    let line = |set: Value| {
        let fields = ["dnsName", "recordTTL", "recordType", "setIdentifier"].map(|key| set[key].clone());
        let properties =
            items(&set["providerSpecific"]).into_iter().flat_map(|p| [p["name"].clone(), p["value"].clone()]);
        let words = fields.into_iter().chain(properties).chain(items(&set["targets"])).filter(|word| !word.is_null());
        Vec::from_iter(words.map(|word| word.to_string().replace('"', ""))).join(" ")
    };
    let sets = objects.iter().flat_map(|object| items(&object["spec"]["endpoints"])).map(line);
    sets.chain(printed.lines().filter(|line| line.starts_with('#')).map(str::to_owned)).collect()
}

/// Cluster with the Service web.shop: further keys of the cluster, annotations of the Service, and its load balancers.
type Member<'a> = (&'a str, &'a str, &'a str);

/// Returns the summary for the zone `z` and the clusters c1, c2 and so on. `zone` and `sections` are further settings.
fn dry_run(zone: &str, sections: &str, members: &[Member<'_>]) -> Vec<String> {
    dry_run_with_loads(zone, sections, members, &[])
}

/// Returns the summary like [`dry_run`]. The first clusters have ServiceLoads with these `loads`.
fn dry_run_with_loads(zone: &str, sections: &str, members: &[Member<'_>], loads: &[f64]) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let write = |file: &str, text: &str| fs::write(directory.path().join(file), text).expect("a writable directory");
    let mut config = format!("zones: [{{name: z, {zone}}}]\n{sections}\nclusters:\n");
    for (number, (keys, annotations, ingress)) in (1..).zip(members) {
        config += &format!("- {{name: c{number}, manifests: c{number}, {keys}}}\n");
        fs::create_dir(directory.path().join(format!("c{number}"))).expect("a writable directory");
        let service = format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: web, namespace: shop, annotations: {{{annotations}}}}}\n\
             spec: {{type: LoadBalancer, ports: [{{port: 80}}]}}\nstatus: {{loadBalancer: {{ingress: [{ingress}]}}}}\n"
        );
        write(&format!("c{number}/web.yaml"), &service);
    }
    for (number, load) in (1..).zip(loads) {
        write(&format!("c{number}/load.yaml"), &service_load("web", "shop", *load));
    }
    write(
        "override.zone",
        "$TTL 60\n@ SOA ns host 1 3600 600 86400 5\n@ NS ns\nns A 192.0.2.1\nweb.shop A 192.0.2.2\n",
    );
    // A dry run sends no request to the hub.
    config += "- {name: hub, kubeconfig: hub, export: none, voter: false}\n";
    let kubeconfig = "{clusters: [{name: a, cluster: {server: 'http://127.0.0.1:1'}}], users: [{name: a, user: {}}], \
                      contexts: [{name: a, context: {cluster: a, user: a}}], current-context: a}";
    write("hub", kubeconfig);
    write("signpost.yaml", &config);
    summarize(
        &publish(&directory.path().join("signpost.yaml"), &["--dry-run"]).unwrap_or_else(|error| panic!("{error}")),
    )
}

fn with_routing(routing: &str, members: &[Member<'_>]) -> Vec<String> {
    dry_run("", &format!("publish: {{cluster: hub, routing: {routing}}}"), members)
}

const IP: [&str; 3] = ["ip: 104.16.1.1", "ip: 104.16.2.1", "ip: 104.16.3.1"];

#[test]
fn the_example_has_the_same_objects_in_each_run() {
    let config = repository().join("config/hosts.yaml");
    let printed = publish(&config, &["--dry-run"]).expect("a valid example");
    let expected = [
        "*.preview.example.com 30 A 104.16.1.1",
        "blog.example.com 30 A 104.16.2.20",
        "mqtt.example.com 30 A 104.16.3.30",
        "shop.example.com 30 A 104.16.1.1 104.16.2.1",
    ];
    assert_eq!(summarize(&printed), expected);
    assert!(printed.contains("name: preview.example.com.wildcard\n"), "{printed}");
    (0..3).for_each(|_| assert_eq!(publish(&config, &["--dry-run"]).as_ref(), Ok(&printed)));
    let error = publish(&config, &[]).expect_err("the example has no destination");
    assert!(error.contains("`signpost publish` needs this section"), "{error}");
}

#[test]
fn plain_records_have_all_addresses_in_any_answer_mode() {
    let members = [("", "", "ip: 104.16.9.1, ip: '2606:4700::9'"), ("", "", "ip: 104.16.10.1, ip: '2606:4700::10'")];
    let expected = ["web.shop.z 30 A 104.16.9.1 104.16.10.1", "web.shop.z 30 AAAA 2606:4700::9 2606:4700::10"];
    assert_eq!(dry_run("externalMode: single, maxAnswers: 1", "", &members), expected);
}

#[test]
fn weight_0_omits_a_cluster_unless_it_is_the_last_one() {
    let members = [("weight: 0", "", IP[0]), ("", "signpost.dev/weight: '0'", IP[1]), ("weight: 1", "", IP[2])];
    assert_eq!(with_routing("plain", &members), ["web.shop.z 30 A 104.16.3.1"]);
    assert_eq!(with_routing("route53-weighted", &members), ["web.shop.z 30 A c3 aws/weight 1 104.16.3.1"]);
    assert_eq!(with_routing("plain", &members[..2]), ["web.shop.z 30 A 104.16.1.1 104.16.2.1"]);
}

#[test]
fn names_without_addresses_and_those_of_the_zone_file_are_not_published() {
    assert_eq!(dry_run("", "", &[("", "", "")]), [""; 0]);
    assert_eq!(dry_run("", "", &[("", "", "ip: 10.0.0.1")]), [""; 0]);
    assert_eq!(dry_run("file: override.zone", "", &[("", "", IP[0])]), [""; 0]);
}

#[test]
fn weights_are_scaled_to_255() {
    let members = [("weight: 1000", "", IP[0]), ("weight: 500", "", IP[1]), ("weight: 1", "", IP[2])];
    let expected = [
        "web.shop.z 30 A c1 aws/weight 255 104.16.1.1",
        "web.shop.z 30 A c2 aws/weight 128 104.16.2.1",
        "web.shop.z 30 A c3 aws/weight 1 104.16.3.1",
    ];
    assert_eq!(with_routing("route53-weighted", &members), expected);
}

#[test]
fn a_published_load_lowers_the_weight_only_if_another_cluster_has_room() {
    let sections = "publish: {cluster: hub, routing: route53-weighted}";
    let members = [("", "", IP[0]), ("", "", IP[1])];
    let unloaded = dry_run("", sections, &members);
    assert_eq!(dry_run_with_loads("", sections, &members, &[1.0]), unloaded);
    assert_eq!(dry_run_with_loads("", sections, &members, &[1.0, 0.8]), unloaded);

    // The load 0.75 becomes 1.10, so the second cluster takes 40 % of the offers. A dry run can end before the first step.
    wait_for("a lower weight", DEADLINE, || {
        let loaded = dry_run_with_loads("", sections, &members, &[1.0, 0.75]);
        let expected = ["web.shop.z 5 A c1 aws/weight 97 104.16.1.1", "web.shop.z 5 A c2 aws/weight 100 104.16.2.1"];
        check_equal(loaded, expected.map(str::to_owned).to_vec())
    });
}

#[test]
fn latency_records_have_one_set_per_aws_region() {
    let members =
        [("region: us-east-1", "", IP[0]), ("region: us-east4", "", IP[1]), ("region: europe-west3", "", IP[2])];
    let expected = [
        "web.shop.z 30 A eu-central-1 aws/region eu-central-1 104.16.3.1",
        "web.shop.z 30 A us-east-1 aws/region us-east-1 104.16.1.1 104.16.2.1",
    ];
    assert_eq!(with_routing("route53-latency", &members), expected);
    let held = with_routing("route53-latency", &[members[0], ("", "", IP[1])]);
    assert!(
        matches!(&held[..], [line] if line.starts_with("# web.shop.z is not written: the cluster c2 has no region")),
        "{held:?}"
    );
}

#[test]
fn host_names_of_load_balancers_become_addresses() {
    let resolver = start_resolver("lb A 104.16.7.2\nlb A 104.16.7.1\n");
    let sections = format!("resolvers: ['{}']", loopback(resolver.ports.external));
    for zone in ["", "loadBalancerNames: cname", "services: [{name: web, namespace: shop, loadBalancerNames: cname}]"] {
        let sets = dry_run(zone, &sections, &[("", "", IP[0]), ("", "", "hostname: lb.elb.test")]);
        assert_eq!(sets, ["web.shop.z 30 A 104.16.1.1 104.16.7.1 104.16.7.2"], "{zone}");
    }
    let held = "# web.shop.z is not written: the host name missing.elb.test of its load balancer cannot be resolved";
    assert_eq!(dry_run("", &sections, &[("", "", "hostname: missing.elb.test")]), [held]);
}
