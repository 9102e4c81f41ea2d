//! Time from the acknowledgement of a change by a real API server to the first answer that contains it.
//!
//! Run `cargo bench --bench change_to_answer`; add `-- --help` for the options. It needs the programs of
//! `make testbed`.
//!
//! The first part makes one change at a time. The second part makes many changes per second while clients
//! send queries. API server, etcd, clients and Signpost share the cores, so the second part also shows the
//! achieved rate and the CPU time of each process.

mod resolver;
mod sequential_changes;
mod sustained_changes;
mod watch_events;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use kube::Client;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use signpost_testkit::bench::options;
use signpost_testkit::bench::usage;
use signpost_testkit::bulk;
use signpost_testkit::cluster::{self, Cluster, User};

const HELP: &str = "\
  --quick        20 sequential changes, then 2 s per kind of sustained changes; 1000 services
  --rate N       intended number of changes per second; default 1000
  --seconds N    duration of each kind of sustained changes, at most 600; default 10
  --services N   number of services, which change in rotation; default 10000
  --load N       query rate in percent of the rate that one worker can answer, at most 90; default 50
  --only PARTS   parts to run, separated by commas: sequential, service, etcd, slice";

const PARTS: [&str; 4] = ["sequential", "service", "etcd", "slice"];

#[derive(Debug, Clone)]
struct Options {
    /// True to skip the benchmark without an error if the test bed is missing.
    quick: bool,
    /// Number of sequential changes.
    changes: u32,
    rate: u32,
    time: Duration,
    services: u32,
    /// Query rate in percent of the rate that one worker can answer.
    load: u32,
    parts: Vec<String>,
}

impl Options {
    fn read(mut words: impl Iterator<Item = String>) -> Result<Options, String> {
        let mut options = Options {
            quick: false,
            changes: 300,
            rate: 1_000,
            time: Duration::from_secs(10),
            services: 10_000,
            load: 50,
            parts: PARTS.map(String::from).to_vec(),
        };
        while let Some(word) = words.next() {
            let mut number = |least, most| options::number(&word, words.next(), least, most);
            match word.as_str() {
                // cargo passes this option to every benchmark.
                "--bench" => {}
                "--quick" => {
                    options.quick = true;
                    (options.changes, options.services, options.time) = (20, 1_000, Duration::from_secs(2));
                }
                "--rate" => options.rate = number(1, 100_000)?,
                "--seconds" => options.time = Duration::from_secs(number(1, 600)?.into()),
                "--services" => options.services = number(1, bulk::MAX_SERVICES)?,
                "--load" => options.load = number(0, 90)?,
                "--only" => {
                    let parts = words.next().ok_or_else(|| format!("{word} needs a value"))?;
                    options.parts = parts.split(',').map(str::to_owned).collect();
                    if let Some(part) = options.parts.iter().find(|part| !PARTS.contains(&part.as_str())) {
                        return Err(format!("unknown part {part}; the parts are {}", PARTS.join(", ")));
                    }
                }
                other => return Err(format!("unknown option {other}; the options are:\n{HELP}")),
            }
        }
        if u64::from(options.rate) * (options.time + sustained_changes::SATURATED_TIME).as_secs() >= 1 << 24 {
            return Err(
                "--rate times --seconds must be below 16777216, because each change needs its own address".into()
            );
        }
        Ok(options)
    }

    fn has(&self, part: &str) -> bool {
        self.parts.iter().any(|one| one == part)
    }
}

fn main() -> ExitCode {
    const NAME: &str = "change_to_answer";
    options::run(NAME, HELP, || {
        let options = Options::read(std::env::args().skip(1))?;
        match cluster::can_start(NAME, options.quick)? {
            true => bench(&options),
            false => Ok(()),
        }
    })
}

fn bench(options: &Options) -> Result<(), Box<dyn Error>> {
    println!("{}\n", usage::machine());
    if options.has("sequential") {
        sequential_changes::bench(options.changes)?;
    }
    if options.has("service") || options.has("etcd") || options.has("slice") {
        sustained_changes::bench(options)?;
    }
    Ok(())
}

/// Opens a connection to the API server with the permissions of an administrator. kubectl would need 100 ms
/// per change.
async fn connect(cluster: &Cluster) -> Result<Client, Box<dyn Error>> {
    let file = Kubeconfig::read_from(cluster.kubeconfig_for(User::Admin))?;
    let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

/// Sends a patch and waits for the acknowledgement.
async fn patch(client: &Client, path: &str, patch: String) -> Result<(), Box<dyn Error>> {
    let request =
        http::Request::patch(path).header("content-type", "application/merge-patch+json").body(patch.into_bytes())?;
    client.request_text(request).await?;
    Ok(())
}
