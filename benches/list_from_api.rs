//! Time from the start of Signpost to the first complete answer, with many Services in a real API server, and
//! its memory.
//!
//! Run `cargo bench --bench list_from_api`; add `-- --help` for the options. It needs the programs of
//! `make testbed`.
//!
//! The column `ratio` compares this time with a client that reads the same lists and discards them. A ratio
//! of 1.1 means that Signpost adds 10 % to the time of the API server. The memory is compared with that of
//! CoreDNS.

use std::error::Error;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use hickory_proto::op::Message;
use hickory_proto::rr::{RData, Record};
use http_body_util::BodyExt;
use kube::Client;
use kube::client::Body;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use prost::decode_length_delimiter;
use signpost::source::kube::{collection, page_size};
use signpost_core::index::ObjectKind;
use signpost_kube::Timing;
use signpost_testkit::bench::options;
use signpost_testkit::bench::usage;
use signpost_testkit::bulk;
use signpost_testkit::cluster::{self, Cluster, Controllers, User, testbed_directory};
use signpost_testkit::process::{Process, ProcessOptions};
use signpost_testkit::signpost::{MemberSource, Ports, Setup, Signpost, ZONE};
use signpost_testkit::{free_port, loopback};
use tempfile::TempDir;

/// Default number of services.
const SERVICES: u32 = 100_000;
/// Number of services with `--quick`.
const QUICK: u32 = 5_000;
const ROUNDS: usize = 3;
/// Interval between two checks for complete answers, which is the resolution of the times.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Longest wait for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(100);
/// Longest time until answers are complete. An API server needs about 30 s to list 100,000 Services and their
/// EndpointSlices.
const DEADLINE: Duration = Duration::from_secs(300);
/// Time from the first complete answer to the measurement of the memory.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// [`SETTLE_TIME`] for CoreDNS. The Go runtime returns the memory of the start within minutes.
const COREDNS_SETTLE_TIME: Duration = Duration::from_secs(60);
/// Number of services that must have answers. They are distributed over the whole list.
const SAMPLED_SERVICES: u32 = 1_000;
/// CoreDNS's zone.
const CLUSTER_ZONE: &str = "cluster.local";

const HELP: &str = "\
  --quick        5000 services, one round, and shorter waits
  --services N   number of services with three endpoints each, at most 524288; default 100000
  --rounds N     number of rounds; default 3
  --no-coredns   does not measure CoreDNS";

struct Options {
    services: u32,
    rounds: usize,
    quick: bool,
    coredns: bool,
}

impl Options {
    fn read(mut words: impl Iterator<Item = String>) -> Result<Options, String> {
        let mut options = Options { services: SERVICES, rounds: ROUNDS, quick: false, coredns: true };
        while let Some(word) = words.next() {
            let mut number = |most| options::number(&word, words.next(), 1, most);
            match word.as_str() {
                // cargo passes this option to every benchmark.
                "--bench" => {}
                "--quick" => (options.services, options.rounds, options.quick) = (QUICK, 1, true),
                "--services" => options.services = number(bulk::MAX_SERVICES)?,
                "--rounds" => options.rounds = number(1_000)? as usize,
                "--no-coredns" => options.coredns = false,
                other => return Err(format!("unknown option {other}; the options are:\n{HELP}")),
            }
        }
        Ok(options)
    }

    /// Shortens a wait with `--quick`.
    fn settle(&self, time: Duration) -> Duration {
        if self.quick { time / 10 } else { time }
    }
}

fn main() -> ExitCode {
    const NAME: &str = "list_from_api";
    options::run(NAME, HELP, || {
        let options = Options::read(std::env::args().skip(1))?;
        match cluster::can_start(NAME, options.quick)? {
            true => bench(&options),
            false => Ok(()),
        }
    })
}

fn bench(options: &Options) -> Result<(), Box<dyn Error>> {
    println!("{}", usage::machine());
    // This panics with instructions if the test bed is missing.
    let cluster = Cluster::start_with("cluster-1", Controllers::None);
    let start = Instant::now();
    bulk::create_services(&cluster, options.services)?;
    println!(
        "Created {} Services with EndpointSlices in {:.1} s. The API server and etcd share the cores with the measured \
         programs.",
        options.services,
        start.elapsed().as_secs_f64(),
    );
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    // The first list may be slow because the API server is still starting.
    runtime.block_on(read_and_discard(&cluster))?;

    println!("{:>5} {:>12} {:>9} {:>11} {:>7}", "round", "discarded MB", "client s", "signpost s", "ratio");
    let mut ratios = Vec::new();
    let mut steady = Vec::new();
    let mut peaks = Vec::new();
    for round in 1..=options.rounds {
        let start = Instant::now();
        let read = runtime.block_on(read_and_discard(&cluster))?;
        let client = start.elapsed();
        // The API server has one more Service of its own.
        if read.pages != (options.services + 1).div_ceil(page_size(&Timing::default(), ObjectKind::Service)) {
            return Err(format!("unexpected number of pages for {} Services: {}", options.services, read.pages).into());
        }
        let (startup, memory) = start_signpost(&cluster, options)?;
        let ratio = startup.as_secs_f64() / client.as_secs_f64();
        println!(
            "{round:5} {:12.1} {:9.2} {:11.2} {ratio:7.2}",
            read.bytes as f64 / 1e6,
            client.as_secs_f64(),
            startup.as_secs_f64(),
        );
        ratios.push(ratio);
        steady.push(memory.now);
        peaks.push(memory.peak);
    }
    let mebibytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let ratio = median(&mut ratios);
    let steady = median(&mut steady);
    let peak = median(&mut peaks);
    println!("Signpost / discarding client: {ratio:.2} (median; target: at most 1.2)");
    println!(
        "Resident memory of Signpost: {:.1} MiB after {:?}, peak {:.1} MiB, ratio {:.2} (target: at most 2)",
        mebibytes(steady),
        options.settle(SETTLE_TIME),
        mebibytes(peak),
        peak as f64 / steady as f64,
    );
    if options.coredns {
        match start_coredns(&cluster, options)? {
            Err(reason) => println!("CoreDNS was not measured: {reason}"),
            Ok((time, memory)) => println!(
                "CoreDNS with kubernetes: first complete answer after {:.1} s; {:.1} MiB after {:?}, peak {:.1} MiB. \
                 Memory of Signpost / CoreDNS: {:.3} (target: at most 0.1)",
                time.as_secs_f64(),
                mebibytes(memory.now),
                options.settle(COREDNS_SETTLE_TIME),
                mebibytes(memory.peak),
                steady as f64 / memory.now as f64,
            ),
        }
    }
    Ok(())
}

fn median<T: PartialOrd + Copy>(values: &mut [T]) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).expect("no value is NaN"));
    values[values.len() / 2]
}

/// Size of discarded lists.
struct Discarded {
    bytes: u64,
    /// Number of pages. For both lists together, only the pages of Services.
    pages: u32,
}

/// Reads the same lists as Signpost with a new client: the same pages, and both kinds at the same time.
async fn read_and_discard(cluster: &Cluster) -> Result<Discarded, Box<dyn Error>> {
    let file = Kubeconfig::read_from(cluster.kubeconfig_for(User::Reader))?;
    let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    let client = Client::try_from(config)?;
    let slices = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=kubernetes.io%2Fservice-name";
    let (services, slices) = futures::future::try_join(
        discard_pages(&client, ObjectKind::Service, "/api/v1/services?"),
        discard_pages(&client, ObjectKind::EndpointSlice, slices),
    )
    .await?;
    Ok(Discarded { bytes: services.bytes + slices.bytes, pages: services.pages })
}

async fn discard_pages(client: &Client, kind: ObjectKind, path: &str) -> Result<Discarded, Box<dyn Error>> {
    /// Bytes of a page that contain the list's metadata, which precede its objects.
    const HEAD: usize = 4096;
    let limit = page_size(&Timing::default(), kind);
    let mut all = Discarded { bytes: 0, pages: 0 };
    let mut from = String::new();
    loop {
        let request = http::Request::get(format!("{path}&limit={limit}{from}"))
            .header(http::header::ACCEPT, collection(kind).accept)
            .body(Body::empty())?;
        let response = client.send(request).await?;
        if response.status() != http::StatusCode::OK {
            return Err(format!("{path}: {}", response.status()).into());
        }
        let mut body = response.into_body();
        let mut head = Vec::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            all.bytes += data.len() as u64;
            let missing = HEAD.saturating_sub(head.len());
            head.extend_from_slice(&data[..data.len().min(missing)]);
        }
        let token = next_page(&head)?;
        all.pages += 1;
        match token {
            None => return Ok(all),
            // The token uses the URL-safe base64 alphabet, in which only `=` must be escaped.
            Some(token) => from = format!("&continue={}", token.replace('=', "%3D")),
        }
    }
}

/// Returns the continue token from the first bytes of a list in Protocol Buffers. The envelope contains the
/// kind and then the list, and the list contains its metadata and then its objects.
fn next_page(head: &[u8]) -> Result<Option<String>, Box<dyn Error>> {
    #[derive(prost::Message)]
    struct ListMeta {
        #[prost(string, tag = 3)]
        continue_token: String,
    }
    // Each field starts with its key and its length.
    let start_field =
        |rest: &mut &[u8]| decode_length_delimiter(&mut *rest).and_then(|_| decode_length_delimiter(rest));
    let mut rest = head.strip_prefix(b"k8s\0").ok_or("the list is not encoded as Protocol Buffers")?;
    let kind = start_field(&mut rest)?;
    rest = rest.get(kind..).ok_or("the kind of the list is too long")?;
    start_field(&mut rest)?;
    let length = start_field(&mut rest)?;
    let metadata: ListMeta = prost::Message::decode(rest.get(..length).ok_or("the list's metadata are too long")?)?;
    Ok(Some(metadata.continue_token).filter(|token| !token.is_empty()))
}

/// Starts Signpost. Returns the time to the first complete answer, and the memory afterwards.
fn start_signpost(cluster: &Cluster, options: &Options) -> Result<(Duration, usage::Memory), Box<dyn Error>> {
    let mut setup = Setup::new(vec![MemberSource::Kubeconfig(cluster.kubeconfig())]);
    // Signpost must not answer before all lists are complete.
    setup.sync_wait = DEADLINE;
    let [external, internal, admin] = [(); 3].map(|()| loopback(free_port()));
    let start = Instant::now();
    let signpost = Signpost::spawn(&setup, Ports { external, internal, admin }, None);
    let time =
        first_answer(external, ZONE, options.services, bulk::ingress, start, &|| signpost.check_running(), true)?;
    thread::sleep(options.settle(SETTLE_TIME));
    let memory = usage::memory(signpost.id())?;
    signpost.stop();
    Ok((time, memory))
}

/// Waits until the last service of the list and a sample of the others have answers. Returns the time since
/// `start`. With `complete_at_once`, it is an error if the last service has an answer before the others.
fn first_answer(
    server: SocketAddr,
    zone: &str,
    services: u32,
    address: fn(u32) -> Ipv4Addr,
    start: Instant,
    check_process: &dyn Fn() -> Result<(), String>,
    complete_at_once: bool,
) -> Result<Duration, Box<dyn Error>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let mut id = 0_u16;
    let mut is_correct = |number: u32| {
        id = id.wrapping_add(1);
        resolve(&socket, id, zone, number).is_ok_and(|addresses| addresses == [address(number)])
    };
    let step = (services / SAMPLED_SERVICES).max(1) as usize;
    loop {
        if is_correct(services - 1) {
            let time = start.elapsed();
            match (0..services).step_by(step).find(|number| !is_correct(*number)) {
                None => return Ok(time),
                Some(number) if complete_at_once => {
                    return Err(
                        format!("{} has no answer although the last service has one", bulk::name(number)).into()
                    );
                }
                Some(_) => {}
            }
        }
        check_process()?;
        if start.elapsed() > DEADLINE {
            return Err(format!("no complete answer within {DEADLINE:?}").into());
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn resolve(socket: &UdpSocket, id: u16, zone: &str, number: u32) -> io::Result<Vec<Ipv4Addr>> {
    let mut query = Vec::new();
    bulk::write_query(id, number, zone, &mut query);
    socket.send(&query)?;
    let mut buffer = [0; 512];
    loop {
        let length = socket.recv(&mut buffer)?;
        // Other datagrams answer earlier queries that timed out.
        if length >= 2 && buffer[..2] == query[..2] {
            let answer = Message::from_vec(&buffer[..length]).map_err(io::Error::other)?;
            let address = |record: &Record| match record.data {
                RData::A(address) => Some(address.0),
                _ => None,
            };
            return Ok(answer.answers.iter().filter_map(address).collect());
        }
    }
}

/// Starts CoreDNS with its plugin `kubernetes` and measures it like Signpost. The inner error is the reason
/// why it cannot be measured.
fn start_coredns(
    cluster: &Cluster,
    options: &Options,
) -> Result<Result<(Duration, usage::Memory), String>, Box<dyn Error>> {
    let program = testbed_directory().join("coredns");
    if !program.is_file() {
        return Ok(Err("target/testbed/coredns is missing; `make testbed` builds it".into()));
    }
    let plugins = Command::new(&program).arg("-plugins").output()?;
    if !String::from_utf8_lossy(&plugins.stdout).lines().any(|line| line.trim() == "kubernetes") {
        return Ok(Err("target/testbed/coredns was built without the plugin kubernetes".into()));
    }
    let directory = tempfile::tempdir()?;
    let address = loopback(free_port());
    let start = Instant::now();
    let coredns = spawn_coredns(&program, &directory, address, cluster)?;
    let zone = format!("svc.{CLUSTER_ZONE}");
    let time =
        first_answer(address, &zone, options.services, bulk::cluster_ip, start, &|| coredns.check_running(), false)?;
    thread::sleep(options.settle(COREDNS_SETTLE_TIME));
    Ok(Ok((time, usage::memory(coredns.id())?)))
}

fn spawn_coredns(program: &Path, directory: &TempDir, address: SocketAddr, cluster: &Cluster) -> io::Result<Process> {
    // CoreDNS also watches namespaces, which needs more permissions than Signpost has.
    let kubeconfig = cluster.kubeconfig_for(User::Admin);
    fs::write(
        directory.path().join("Corefile"),
        format!(
            "{CLUSTER_ZONE}:{} {{\n  bind {}\n  kubernetes {CLUSTER_ZONE} {{\n    kubeconfig {}\n  }}\n}}\n",
            address.port(),
            address.ip(),
            kubeconfig.display(),
        ),
    )?;
    Ok(Process::start(ProcessOptions {
        name: "coredns",
        program,
        arguments: vec!["-conf".into(), "Corefile".into()],
        directory: directory.path(),
        namespace: None,
    }))
}
