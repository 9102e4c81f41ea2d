//! Location files and databases, and their changes while the server runs.

use std::fs;
use std::io::Read;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use ipnet::IpNet;
use signpost_core::location::mmdb_writer as mmdb;
use signpost_testkit::demo::{APPLIED, DEADLINE, Demo, DemoServer, EXTERNAL, SERVICE, reload, run};
use signpost_testkit::dig::sorted_addresses;
use signpost_testkit::scripted_api::{ApiRequest, ObjectKind, ScriptedApi, ScriptedFault};
use signpost_testkit::{check_equal, free_port, loopback, wait_for, web};

/// Clients in Iowa, near the first two clusters, and in Belgium, near the third one.
const IOWA: &str = "192.0.2.0/24";
const BELGIUM: &str = "198.51.100.0/24";

const UNUSABLE_FILES: &str = "signpost_location_unreadable_files";
const FAILED_DOWNLOADS: &str = r#"signpost_location_downloads_total{result="rejected"}"#;

fn database(iowa: &str, belgium: &str) -> Vec<u8> {
    let values = [mmdb::city(41.3, -95.9, "US", "NA"), mmdb::city(50.5, 3.8, "BE", "EU")];
    let networks: Vec<(IpNet, usize)> =
        [(iowa, 0), (belgium, 1)].iter().map(|(net, value)| (net.parse().expect("a prefix"), *value)).collect();
    mmdb::write(&values, &networks)
}

fn demo() -> Demo {
    let demo = Demo::new();
    fs::write(demo.path().join("config/cities.mmdb"), database(IOWA, BELGIUM)).expect("the test directory is writable");
    fs::write(demo.path().join("config/offices"), "# none yet\n").expect("the test directory is writable");
    demo.edit_config("{places: []}", "{places: [{file: offices}], databases: [{file: cities.mmdb}]}");
    demo
}

fn american_clusters() -> Vec<IpAddr> {
    let mut all = sorted_addresses(&EXTERNAL[..2]);
    all.sort_unstable();
    all
}

/// Waits until a client in `subnet` gets exactly these addresses.
fn wait_for_answer(server: &DemoServer, subnet: &str, expected: &[IpAddr]) {
    wait_for(&format!("clients in {subnet} get {expected:?}"), DEADLINE, || {
        let seen = server.external().with_subnet(subnet).address_set(SERVICE, "A")?;
        if seen == expected { Ok(()) } else { Err(format!("{seen:?}, not {expected:?}")) }
    });
}

fn status_contains(server: &DemoServer, text: &str) -> bool {
    server.admin("/status").expect("a status").1.contains(text)
}

fn wait_for_failed_downloads(server: &DemoServer, count: f64) {
    wait_for("downloads fail", DEADLINE, || check_equal(server.metric(FAILED_DOWNLOADS) >= count, true));
}

#[test]
fn a_reload_reads_a_database_again_only_if_a_location_changes() {
    let server = DemoServer::start(demo(), &[]);
    server.demo.edit_config("ttl: 180", "ttl: 60");
    reload(&server, APPLIED);
    wait_for_answer(&server, BELGIUM, &sorted_addresses(&EXTERNAL[2..]));
    server.demo.edit_config("region: europe-west1", "region: australia-southeast1");
    reload(&server, APPLIED);
    wait_for_answer(&server, BELGIUM, &american_clusters());

    let count = |text| server.log().iter().filter(|line| line.contains(text)).count();
    let texts = ["configuration reloaded", "location database read"];
    wait_for("one read at the start, and one for the new region", DEADLINE, || check_equal(texts.map(count), [2, 2]));
}

#[test]
fn the_first_answer_has_the_region_from_the_nodes_or_from_the_snapshot() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let api = runtime.block_on(ScriptedApi::start());
    let demo = demo();
    let manifest = |name| -> serde_json::Value {
        let text = fs::read_to_string(demo.manifest(3, name)).expect("the demo has this file");
        serde_saphyr::from_str(&text).expect("a manifest")
    };
    api.put(ObjectKind::Service, manifest("my-service.yaml"));
    api.put(ObjectKind::EndpointSlice, manifest("my-service-endpointslices.yaml")["items"][0].clone());
    api.set_nodes(&[("europe-west1", "europe-west1-d")]);
    // The nodes arrive after the other objects.
    api.add_fault(ApiRequest::Nodes, ScriptedFault::SlowBody(Duration::from_millis(2)));
    fs::write(demo.path().join("config/kubeconfig"), api.kubeconfig("good")).expect("the test directory is writable");
    demo.edit_config(
        "manifests: demo/cluster-3\n    region: europe-west1\n    availabilityZones: [europe-west1-d]",
        "kubeconfig: {file: kubeconfig}",
    );
    let config = demo.read_config() + "state: {directory: state}\n";
    let start = |demo: Demo| {
        demo.write_config(&config);
        let server = DemoServer::start(demo, &[]);
        let answer = server.external().with_subnet(BELGIUM).address_set(SERVICE, "A");
        assert_eq!(answer, Ok(sorted_addresses(&EXTERNAL[2..])));
        assert_eq!(server.process.terminate(DEADLINE).code(), Some(0));
        server.demo
    };
    let demo = start(demo);
    api.set_running(false);
    start(demo);
}

#[test]
fn readiness_waits_while_a_failed_download_is_repeated() {
    let is_up = Arc::new(AtomicBool::new(false));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/cities", listener.local_addr().expect("an address"));
    let site_is_up = is_up.clone();
    web::serve(listener, move |_| site_is_up.load(Ordering::Relaxed).then(|| database(IOWA, BELGIUM)));
    let demo = Demo::new();
    let location = format!("{{databases: [{{url: '{url}', file: cities.mmdb}}]}}\nlimits: {{syncWait: 600s}}");
    demo.edit_config("{places: []}", &location);

    let server = DemoServer::spawn(demo, &[]);
    wait_for_failed_downloads(&server, 2.0);
    let reason = format!("{}: not downloaded", server.demo.path().join("config/cities.mmdb").display());
    wait_for("only the database is missing", DEADLINE, || server.readyz_is("503", &reason));
    is_up.store(true, Ordering::Relaxed);
    wait_for("the server is ready", DEADLINE, || server.readyz_is("200", "ok"));
    assert_eq!(server.external().with_subnet(IOWA).address_set(SERVICE, "A"), Ok(american_clusters()));
}

#[test]
fn measured_times_take_precedence_over_locations_and_are_reloaded() {
    let demo = demo();
    let file = demo.path().join("config/times");
    let write = |text: &str| fs::write(&file, text).expect("the test directory is writable");
    write("192.0.2.0/23 cluster-1 90\n192.0.2.0/23 cluster-3 12.5\n");
    demo.edit_config("databases:", "latency: {file: times}, databases:");
    let server = DemoServer::start(demo, &[]);
    let first =
        |subnet: &str| Ok::<_, String>(server.external().with_subnet(subnet).addresses(SERVICE, "A")?[0].to_string());
    assert_eq!(first(IOWA), Ok(EXTERNAL[2].to_owned()));
    wait_for_answer(&server, BELGIUM, &sorted_addresses(&EXTERNAL[2..]));
    let output = run(server.demo.path(), &[], &["explain", "--config", "config/demo.yaml", "--subnet", IOWA, SERVICE]);
    let explained = String::from_utf8(output.stdout).expect("text");
    let rows = Vec::from_iter(explained.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")));
    for expected in
        ["location measured (client subnet 192.0.2.0 is in 192.0.2.0/23", "1 cluster-3 12.5 ms", "3 cluster-2 - "]
    {
        assert!(rows.iter().any(|row| row.starts_with(expected)), "{expected}: {explained}");
    }

    // The first two clusters are within the tolerance, so they share the first band.
    write(&format!("{BELGIUM} cluster-1 100\n{BELGIUM} cluster-2 110\n{BELGIUM} cluster-3 111\n{BELGIUM} gone 1\n"));
    wait_for_answer(&server, BELGIUM, &american_clusters());
    wait_for("the slower cluster comes first", DEADLINE, || check_equal(first(BELGIUM)?.as_str(), EXTERNAL[1]));
    wait_for_answer(&server, IOWA, &american_clusters());
    server.find_log_line(&["times:4", "no cluster has the name", "the line is ignored"]).expect("one log line");
}

#[test]
fn location_files_are_reloaded_and_a_broken_one_blocks_no_other_change() {
    let server = DemoServer::start(demo(), &[]);
    let european_clusters = sorted_addresses(&EXTERNAL[2..]);
    let write = |name: &str, octets: &[u8]| {
        fs::write(server.demo.path().join("config").join(name), octets).expect("the test directory is writable");
    };
    let reloads = |result: &str| server.metric(&format!("signpost_location_reloads_total{{result=\"{result}\"}}"));
    let wait_for_reloads = |result: &str, count: f64| {
        wait_for(&format!("{count} reloads are {result}"), DEADLINE, || {
            if reloads(result) == count { Ok(()) } else { Err(format!("{}", reloads(result))) }
        });
    };
    wait_for_answer(&server, IOWA, &american_clusters());
    wait_for_answer(&server, BELGIUM, &european_clusters);

    // Place files take precedence over databases. An invalid line does not affect the others.
    write("offices", format!("{IOWA} europe-west1\n{BELGIUM} the-moon\n192.0.2.1/8 europe-west1\n").as_bytes());
    wait_for_answer(&server, IOWA, &european_clusters);
    wait_for_answer(&server, BELGIUM, &european_clusters);
    wait_for_reloads("applied", 1.0);
    assert_eq!(server.metric("signpost_location_entries_rejected"), 2.0);
    server.find_log_line(&["offices:2", "the-moon", "the line is ignored"]).expect("one log line");
    server.find_log_line(&["offices:3", "192.0.2.1/8", "bits set"]).expect("one log line");

    // A truncated database is rejected, and its previous content stays.
    let whole = database(BELGIUM, IOWA);
    write("cities.mmdb", &whole[..whole.len() / 2]);
    wait_for_reloads("rejected", 1.0);
    server.find_log_line(&["cities.mmdb", "damaged"]).expect("one log line");
    wait_for_answer(&server, IOWA, &european_clusters);
    wait_for_answer(&server, BELGIUM, &european_clusters);
    assert_eq!(server.metric(UNUSABLE_FILES), 1.0);
    assert!(status_contains(&server, "its previous content stays in use"));
    reload(&server, APPLIED);
    wait_for_answer(&server, BELGIUM, &european_clusters);
    write("offices", b"");
    wait_for_answer(&server, IOWA, &american_clusters());
    wait_for_answer(&server, BELGIUM, &european_clusters);

    // A broken file must not take the place of another one.
    write("other.mmdb", b"no database");
    server.demo.edit_config("cities.mmdb", "other.mmdb");
    reload(&server, r#"signpost_config_reloads_total{result="rejected"}"#);
    server.demo.edit_config("other.mmdb", "cities.mmdb");

    write("cities.mmdb", &whole);
    wait_for_reloads("applied", 3.0);
    assert_eq!(server.metric(UNUSABLE_FILES), 0.0);
    wait_for_answer(&server, IOWA, &european_clusters);
    wait_for_answer(&server, BELGIUM, &american_clusters());

    // Changes of the files still have an effect after a reload of the configuration.
    server.demo.edit_config("ttl: 180", "ttl: 60");
    reload(&server, APPLIED);
    wait_for_answer(&server, BELGIUM, &american_clusters());
    write("offices", format!("{BELGIUM} europe-west1\n").as_bytes());
    wait_for_answer(&server, BELGIUM, &european_clusters);
    assert_eq!(server.process.terminate(DEADLINE).code(), Some(0));
}

#[test]
fn an_unusable_location_file_does_not_prevent_the_start() {
    let demo = demo();
    fs::write(demo.path().join("config/cities.mmdb"), "this is no database").expect("the test directory is writable");
    fs::write(demo.path().join("config/offices"), format!("{BELGIUM} europe-west1\n10.0.0.0\n"))
        .expect("the test directory is writable");
    let output = run(demo.path(), &[], &["check", "--config", "config/demo.yaml"]);
    let text = String::from_utf8(output.stdout).expect("text");
    assert_eq!(output.status.code(), Some(1), "{text}");
    for words in [&["problem: ", "config/cities.mmdb: ", "not a MaxMind DB"][..], &["problem: ", "config/offices:2: "]]
    {
        let is_reported = text.lines().any(|line| words.iter().all(|word| line.contains(word)));
        assert!(is_reported, "{words:?} in {text}");
    }

    let server = DemoServer::start(demo, &[]);
    wait_for_answer(&server, BELGIUM, &sorted_addresses(&EXTERNAL[2..]));
    assert_eq!(server.metric(UNUSABLE_FILES), 1.0);
    fs::write(server.demo.path().join("config/cities.mmdb"), database(IOWA, BELGIUM))
        .expect("the test directory is writable");
    wait_for_answer(&server, IOWA, &american_clusters());
}

/// Databases with the layout of IPinfo Lite have countries, but no coordinates.
#[test]
fn a_database_without_effect_causes_a_warning() {
    let demo = demo();
    let record = |country, number| {
        let fields = [("asn", number), ("continent", "Europe"), ("country_code", country)];
        mmdb::Value::Map(fields.map(|(key, text)| (key, mmdb::Value::Text(text))).into())
    };
    let networks = [IOWA, BELGIUM].map(|net| net.parse().expect("a prefix"));
    let database =
        mmdb::write(&[record("US", "AS64500"), record("BE", "AS64501")], &[(networks[0], 0), (networks[1], 1)]);
    fs::write(demo.path().join("config/cities.mmdb"), database).expect("the test directory is writable");
    let check = || {
        let output = run(demo.path(), &[], &["check", "--config", "config/demo.yaml"]);
        (output.status.code(), String::from_utf8(output.stdout).expect("text"))
    };
    let (code, text) = check();
    let expected = "config/cities.mmdb: no client gets a location from this database: its records have the keys `asn`, \
                    `continent`, `country_code`, but no coordinates; assign countries, continents or autonomous systems to \
                    regions with `countries`, `continents` or `autonomousSystems`\n";
    assert!(code == Some(0) && text.starts_with("warning: ") && text.contains(expected), "{text}");

    demo.edit_config(
        "cities.mmdb",
        "cities.mmdb, countries: {US: us-central1}, autonomousSystems: {\"64501\": europe-west1}",
    );
    let (code, text) = check();
    assert!(code == Some(0) && !text.contains("warning"), "{text}");
    let server = DemoServer::start(demo, &[]);
    wait_for_answer(&server, IOWA, &american_clusters());
    wait_for_answer(&server, BELGIUM, &sorted_addresses(&EXTERNAL[2..]));
}

/// A database that divides a /24 between Belgium and Iowa.
#[test]
fn client_subnets_in_a_divided_network_get_the_order_of_most_addresses() {
    let demo = demo();
    fs::write(demo.path().join("config/cities.mmdb"), database("192.0.2.64/26", "192.0.2.0/26"))
        .expect("the test directory is writable");
    fs::write(demo.path().join("config/offices"), "192.0.2.128/32 us-central1\n")
        .expect("the test directory is writable");
    let server = DemoServer::start(demo, &[]);
    wait_for_answer(&server, "192.0.2.0/24", &american_clusters());
    let config = server.demo.path().join("config/demo.yaml").display().to_string();
    let output = run(server.demo.path(), &[], &["explain", "--config", &config, SERVICE, "--subnet", "192.0.2.0/26"]);
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(text.contains(", scope /24, clusters ordered as for most of the /24\n"), "{text}");
}

/// The resolver is in Belgium, and sends the private addresses of its clients, as unbound does.
#[test]
fn a_private_subnet_without_a_place_stands_for_the_resolver() {
    let demo = demo();
    fs::write(demo.path().join("config/cities.mmdb"), database(IOWA, "127.0.0.0/8"))
        .expect("the test directory is writable");
    fs::write(demo.path().join("config/offices"), "10.9.0.0/16 us-central1\n").expect("the test directory is writable");
    let server = DemoServer::start(demo, &[]);
    for subnet in [IOWA, "10.9.1.0/24"] {
        wait_for_answer(&server, subnet, &american_clusters());
    }
    for subnet in ["192.168.1.0/24", "10.1.2.0/24"] {
        wait_for_answer(&server, subnet, &sorted_addresses(&EXTERNAL[2..]));
    }
    let config = server.demo.path().join("config/demo.yaml").display().to_string();
    let output = run(server.demo.path(), &[], &["explain", "--config", &config, SERVICE, "--subnet", "10.1.2.0/24"]);
    let text = String::from_utf8(output.stdout).expect("text");
    assert!(text.contains("(client address 127.0.0.1 is in 127.0.0.0/8, from "), "{text}");
    assert!(text.contains("), in place of the private client subnet 10.1.2.0, scope /13\n"), "{text}");
}

#[test]
fn an_explanation_names_the_prefix_and_the_source_of_a_location() {
    let demo = demo();
    let location = "location: {regions: [{name: lab, latitude: 1.5, longitude: -2}], \
                    places: [{region: lab, cidrs: [203.0.113.0/25]}, {file: offices}], databases: [{file: cities.mmdb}]}\n";
    let config = demo.read_config();
    demo.write_config(&format!("{}{location}", config.split("location:").next().expect("the start")));
    let offices = "203.0.113.0/24 europe-west1\n203.0.113.0/26 europe-west1\n198.51.100.77/32 us-central1\n";
    fs::write(demo.path().join("config/offices"), offices).expect("the test directory is writable");
    let server = DemoServer::start(demo, &[]);
    let file = |name: &str| server.demo.path().join("config").join(name).display().to_string();
    let config = file("demo.yaml");
    let offices = file("offices");
    let cities = file("cities.mmdb");
    let matched = |subnet: &str, offline: bool| {
        let mut words = vec!["explain", "--config", &config, SERVICE, "--output", "json", "--subnet", subnet];
        words.extend(offline.then_some("--offline"));
        let output = run(server.demo.path(), &[], &words);
        let text = String::from_utf8(output.stdout).expect("text");
        let explanation: serde_json::Value =
            serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
        explanation["location"]["matched"].clone()
    };
    let location = |prefix: &str, region: serde_json::Value, by: &str, at: [f64; 2]| {
        let mut location =
            serde_json::json!({"prefix": prefix, "region": region, "latitude": at[0], "longitude": at[1]});
        location["source"] = by.into();
        location
    };
    for offline in [false, true] {
        // The longest prefix of all configured places wins, whether it is in a file or inline.
        let seen = matched("203.0.113.64/26", offline);
        assert_eq!(seen, location("203.0.113.0/25", "lab".into(), "location.places", [1.5, -2.0]));
        for (subnet, prefix) in [("203.0.113.0/26", "203.0.113.0/26"), ("203.0.113.128/25", "203.0.113.0/24")] {
            let seen = matched(subnet, offline);
            assert_eq!((seen["prefix"].as_str(), seen["source"].as_str()), (Some(prefix), Some(&*offices)), "{seen}");
            assert_eq!(seen["region"], "europe-west1");
        }
        // A database provides coordinates instead of a region.
        let seen = matched(IOWA, offline);
        assert_eq!(seen, location(IOWA, serde_json::Value::Null, &cities, [41.3, -95.9]));
        for unknown in ["2001:db8::/48", "10.0.0.0/8"] {
            assert!(matched(unknown, offline).is_null(), "{unknown}");
        }
    }
    // The cached result is not used after a file has changed.
    fs::write(server.demo.path().join("config/offices"), "203.0.113.0/24 lab\n")
        .expect("the test directory is writable");
    let seen = matched("203.0.113.0/26", false);
    assert_eq!((seen["prefix"].as_str(), seen["source"].as_str()), (Some("203.0.113.0/25"), Some("location.places")));
}

#[test]
fn the_status_reports_a_database_until_it_is_downloaded() {
    let demo = Demo::new();
    let url = format!("http://{}/cities", loopback(free_port()));
    let location = format!("{{databases: [{{url: '{url}', file: cities.mmdb}}]}}\nlimits: {{syncWait: 1s}}");
    demo.edit_config("{places: []}", &location);
    let server = DemoServer::start(demo, &[]);
    let reports = || (status_contains(&server, "cities.mmdb is not downloaded"), server.metric(UNUSABLE_FILES));
    assert_eq!(reports(), (true, 1.0));
    fs::write(server.demo.path().join("config/cities.mmdb"), database(IOWA, BELGIUM))
        .expect("the test directory is writable");
    wait_for("the problem ends", DEADLINE, || check_equal(reports(), (false, 0.0)));
}

#[test]
fn a_database_is_downloaded_and_refreshed_and_survives_failed_downloads() {
    let first = database(IOWA, BELGIUM);
    let second = database(BELGIUM, IOWA);
    let mut packed = Vec::new();
    flate2::read::GzEncoder::new(&first[..], flate2::Compression::fast()).read_to_end(&mut packed).expect("gzip");
    let cut = |file: &[u8]| Some(file[..file.len() - 4].to_vec());
    // The current month has no file yet.
    let good = [None, Some(packed.clone()), Some(second.clone())];
    let mut responses = good.into_iter().chain([cut(&packed), cut(&first), Some(b"<html>".to_vec()), None]);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/secret-{{month}}", listener.local_addr().expect("an address"));
    web::serve(listener, move |_| responses.next().flatten());

    let demo = Demo::new();
    demo.edit_config("{places: []}", &format!("{{databases: [{{url: '{url}', file: cache/cities.mmdb}}]}}"));
    let file = demo.path().join("config/cache/cities.mmdb");
    let server = DemoServer::start(demo, &["--watch"]);
    let answer = || server.external().with_subnet(IOWA).address_set(SERVICE, "A");
    assert_eq!(answer(), Ok(american_clusters()), "the first answer has locations");

    fs::File::open(&file).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("the file exists");
    wait_for_answer(&server, BELGIUM, &american_clusters());
    // A new URL starts a download, whose repetitions get the other responses.
    server.demo.edit_config("secret-", "secret--");
    wait_for_failed_downloads(&server, 4.0);
    assert_eq!(fs::read(&file).ok(), Some(second));
    wait_for_answer(&server, BELGIUM, &american_clusters());
    let count = |text| server.log().iter().filter(|line| line.contains(text)).count();
    wait_for("warnings", DEADLINE, || check_equal(count("not downloaded") >= 4, true));
    assert_eq!(count("secret-"), 0, "the log omits the URL");
}
