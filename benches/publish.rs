//! Time from a changed verdict to the written DNSEndpoint, and the writes of a restart.
//!
//! Run `cargo bench --bench publish`; add `-- --help` for the options. It needs the programs of `make testbed`.
//!
//! This program plays the load balancers, in a network namespace. One probe decides a verdict. The time runs from the
//! response to that probe until a watch delivers the changed object. A plain PATCH is measured up to the same point.

use std::error::Error;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use serde_json::json;
use signpost::publish::DNS_ENDPOINTS;
use signpost::source::access;
use signpost_core::settings::ClusterSource;
use signpost_kube::{ApiClient, EventKind, Timing, next_event};
use signpost_testkit::bench::{options, usage};
use signpost_testkit::cluster::{self, Cluster, Controllers, User, testbed_directory};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::signpost::{http_get, metric, program};
use signpost_testkit::{check_equal, free_port, loopback, wait_for};

const HELP: &str = "\
  --quick    200 names
  --names N  number of names; default 10000";
/// Number of verdicts. Each concerns another name, with load balancers of its own. The other names share one per cluster.
const ROUNDS: u8 = 21;
const DEADLINE: Duration = Duration::from_secs(900);
/// Time for which a restarted instance is watched, after it has become the leader.
const OBSERVATION: Duration = Duration::from_secs(10);

/// Load balancers that fail, each with the time of its first failed probe.
type Failures = Arc<Mutex<Vec<(IpAddr, Option<Instant>)>>>;

fn main() -> ExitCode {
    signpost_testkit::disable_backoff();
    options::run("publish", HELP, || {
        let mut quick = false;
        let mut is_inside = false;
        let mut names = 10_000;
        let mut words = env::args().skip(1);
        while let Some(word) = words.next() {
            match word.as_str() {
                "--bench" => {}
                "--inside" => is_inside = true,
                "--quick" => (quick, names) = (true, 200),
                "--names" => names = options::number(&word, words.next(), 100, 100_000)?,
                _ => return Err(format!("unknown option {word}\n{HELP}").into()),
            }
        }
        if is_inside {
            return bench(names);
        }
        if !cluster::can_start("publish", quick)? {
            return Ok(());
        }
        let namespace = NetworkNamespace::new();
        namespace.run("ip route add local 104.16.0.0/16 dev lo");
        // The API server does not start without a default route.
        let _peer = namespace.create_peer(1);
        namespace.run("ip route add default via 10.0.1.2");
        let arguments = ["--inside", "--names", &names.to_string()];
        let status = command_in(Some(&namespace), &env::current_exe()?, &arguments).status()?;
        if status.success() { Ok(()) } else { Err(status.to_string().into()) }
    })
}

fn bench(names: u32) -> Result<(), Box<dyn Error>> {
    let hub = Cluster::start_with("hub", Controllers::None);
    let directory = tempfile::tempdir()?;
    let admin = loopback(free_port());
    hub.kubectl(&[
        "apply",
        "--server-side",
        "-f",
        &testbed_directory().join("external-dns-crds").display().to_string(),
    ]);
    hub.wait_for_watch_cache("externaldns.k8s.io/v1alpha1/dnsendpoints");
    write_files(directory.path(), names, &hub, admin)?;
    let failures = start_load_balancers()?;
    let value = |name: &str| {
        metric(&http_get(admin, "/metrics").map_err(|error| error.to_string())?, name).ok_or(format!("no {name}"))
    };
    let start_until = |name: &str, expected: u32| {
        let start = Instant::now();
        let program = Path::new(program());
        let arguments = vec!["publish".to_owned()];
        let process = Process::start(ProcessOptions {
            name: "publish",
            program,
            arguments,
            directory: directory.path(),
            namespace: None,
        });
        wait_for(name, DEADLINE, || {
            thread::sleep(Duration::from_millis(250));
            process.check_running().unwrap_or_else(|ended| panic!("{ended}"));
            check_equal(value(name)?, f64::from(expected))
        });
        (process, start.elapsed().as_secs_f64())
    };
    let (process, seconds) = start_until("signpost_publish_names", names);
    println!("{}\nfirst start: {names} objects written after {seconds:.1} s", usage::machine());

    let source = ClusterSource::Kubeconfig { file: Some(hub.kubeconfig_for(User::Admin)), context: None };
    let [mut verdicts, mut patches] =
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let api = access::open("hub", &source, Timing::default()).await?;
            let mut times = [Vec::new(), Vec::new()];
            for round in 1..=ROUNDS {
                let [verdict, patch] = measure(&api, &failures, round).await?;
                times[0].push(verdict);
                times[1].push(patch);
            }
            Ok::<_, Box<dyn Error>>(times)
        })?;
    for (subject, times) in [("verdict to object (target: 100 ms)", &mut verdicts), ("plain PATCH", &mut patches)] {
        times.sort();
        let [min, median, max] = [0, times.len() / 2, times.len() - 1].map(|n| times[n].as_secs_f64() * 1000.0);
        println!("{subject}: median {median:.1} ms ({min:.1} to {max:.1}), {ROUNDS} rounds");
    }

    process.terminate(DEADLINE);
    let (_process, seconds) = start_until("signpost_publish_leader", 1);
    thread::sleep(OBSERVATION);
    let writes = value("signpost_publish_writes_total")?;
    println!("restart with {ROUNDS} dead load balancers: leads after {seconds:.1} s, {writes} writes (target: 0)");
    Ok(())
}

/// Lets a load balancer fail, and then patches its object. Returns both times.
async fn measure(api: &ApiClient, failures: &Failures, round: u8) -> Result<[Duration; 2], Box<dyn Error>> {
    let collection = DNS_ENDPOINTS.in_namespace("signpost");
    let name = format!("web-{round}.shop.fed.example.com");
    let mut watch = api.watch(collection, &api.latest_version(collection).await?).await?;
    let mut next_change = async || loop {
        match next_event(&mut watch).await?.ok_or("the watch has ended")? {
            (EventKind::Stored, object) if object.name().is_some_and(|object| object.name == name) => {
                return Ok::<_, Box<dyn Error>>(Instant::now());
            }
            (EventKind::Bookmark, _) => {}
            _ => return Err("another object has changed".into()),
        }
    };
    failures.lock().expect("no thread panics").push((Ipv4Addr::new(104, 16, 2, round).into(), None));
    let written = next_change().await?;
    let failed =
        failures.lock().expect("no thread panics").last().and_then(|(_, time)| *time).ok_or("no probe has failed")?;
    let mut patch_time = Duration::ZERO;
    // The first request opens a connection.
    for value in ["first", "second"] {
        let start = Instant::now();
        api.patch(collection, &name, &json!({"metadata": {"annotations": {"patch": value}}})).await?;
        patch_time = next_change().await? - start;
    }
    Ok([written - failed, patch_time])
}

/// Answers the HTTP probes of all addresses.
fn start_load_balancers() -> std::io::Result<Failures> {
    let listener = TcpListener::bind("0.0.0.0:8080")?;
    let failures = Failures::default();
    let shared = failures.clone();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (Ok(1..), Ok(local)) = (stream.read(&mut [0; 4096]), stream.local_addr()) else { continue };
            let mut failures = shared.lock().expect("no thread panics");
            let failure = failures.iter_mut().find(|(address, _)| *address == local.ip());
            let status = failure.map(|(_, time)| time.get_or_insert_with(Instant::now)).map_or(200, |_| 503);
            let _ = stream.write_all(format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\n\r\n").as_bytes());
        }
    });
    Ok(failures)
}

/// Writes the configuration, and the manifests of two clusters.
fn write_files(directory: &Path, names: u32, hub: &Cluster, admin: SocketAddr) -> std::io::Result<()> {
    for cluster in [1, 2] {
        let service = |number: u32| {
            let (probe, host) = if number <= u32::from(ROUNDS) { ("http", number) } else { ("tcp", 250) };
            format!(
                "---\napiVersion: v1\nkind: Service\n\
                 metadata: {{name: web-{number}, namespace: shop, annotations: {{signpost.dev/probe: {probe}}}}}\n\
                 spec: {{type: LoadBalancer, ports: [{{port: 8080}}]}}\n\
                 status: {{loadBalancer: {{ingress: [{{ip: 104.16.{cluster}.{host}}}]}}}}\n"
            )
        };
        let manifests = directory.join(format!("c{cluster}"));
        fs::create_dir(&manifests)?;
        for first in (1..=names).step_by(500) {
            fs::write(
                manifests.join(format!("{first}.yaml")),
                String::from_iter((first..=names).take(500).map(service)),
            )?;
        }
    }
    let config = format!(
        "zones: [{{name: fed.example.com}}]\nclusters: [{{name: c1, manifests: c1}}, {{name: c2, manifests: c2}}, \
         {{name: hub, kubeconfig: {:?}, export: none, voter: false}}]\n\
         health: {{quorum: local, fall: 1}}\nadmin: {{address: '{admin}'}}\nlimits: {{syncWait: 5m}}\npublish: {{cluster: hub}}\n",
        hub.kubeconfig_for(User::Admin)
    );
    fs::write(directory.join("signpost.yaml"), config)
}
