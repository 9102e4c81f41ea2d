//! Answers by their first cluster, in the metrics and for the status page.

use std::fs;

use signpost_testkit::client::DnsClient;
use signpost_testkit::dig::third_octets;
use signpost_testkit::fixtures::hosts::{CLAIMS, HostFiles, ZONE_FILE, application, get_json, route, shop};
use signpost_testkit::signpost::{START_TIMEOUT, Signpost, http_get, metric};
use signpost_testkit::{check_equal, wait_for};

#[test]
fn answers_are_counted_for_the_cluster_of_their_first_address() {
    let files = HostFiles::new();
    fs::write(files.path("example.com.zone"), format!("{ZONE_FILE}www CNAME shop\n")).expect("the file is writable");
    let mut clusters = [1, 2, 3].map(shop);
    clusters[1].push(route("shop", "second", "second.example.com"));
    clusters[2].splice(1..3, application("shop", false));
    let signpost = Signpost::start(&files.setup(&clusters, CLAIMS));
    let mut expected = [0_u32; 3];
    // So few answers are all sampled.
    let udp = DnsClient::at(signpost.ports.external);
    for client in [udp, udp.over_tcp()] {
        let query = |name, rtype| client.query(&format!("{name}.example.com"), rtype).expect("an answer");
        for (uncounted, rtype) in [("legacy.apps", "A"), ("missing", "A"), ("shop", "CAA"), ("shop", "AAAA")] {
            query(uncounted, rtype);
        }
        for name in ["shop", "ShOp", "www", "a.b.apps", "second"].repeat(2) {
            for cluster in third_octets(&query(name, "A").addresses()[..1]) {
                expected[usize::from(cluster) - 1] += 1;
            }
        }
        query("second", "HTTPS");
        expected[1] += 1;
    }
    wait_for("the counts", START_TIMEOUT, || {
        let metrics = http_get(signpost.ports.admin, "/metrics").expect("metrics");
        let count = |n| metric(&metrics, &format!("signpost_cluster_answers_total{{cluster=\"cluster-{n}\"}}"));
        check_equal([1, 2, 3].map(count), expected.map(|count| Some(f64::from(count))))
    });
    let traffic = get_json(&signpost, "/traffic");
    let steps = traffic["steps"].as_object().expect("steps").values();
    assert_eq!(steps.filter_map(|step| step["cluster-2"].as_u64()).sum::<u64>(), u64::from(expected[1]));
    signpost.stop();
}
