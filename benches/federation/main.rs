//! Speed of `signpost federate` with a federation API and three member clusters, all with real API servers.
//!
//! Run `cargo bench --bench federation`; add `-- --help` for the options. It needs the programs of
//! `make testbed`.
//!
//! The first part measures the time from a write in the federation API to the events in the members, and compares it
//! with a program that only copies the object. The second part restarts `signpost federate` and compares the time with
//! a client that lists the same objects. With few Services, this ratio mostly shows the fixed time of a start. The
//! third part measures the memory for kinds without objects. All programs share the cores.

mod kinds;
mod propagation;
mod restart;

use std::error::Error;
use std::process::ExitCode;
use std::thread;

use kube::Client;
use kube::config::{Config, KubeConfigOptions, Kubeconfig};
use signpost_testkit::bench::options;
use signpost_testkit::bench::usage;
use signpost_testkit::bulk;
use signpost_testkit::cluster::{self, Cluster, Controllers, User};
use signpost_testkit::federate::Federate;

const MEMBERS: [&str; 3] = ["cluster-1", "cluster-2", "cluster-3"];
/// Default number of Services for [`propagation`].
const WRITES: u32 = 100;
/// Default number of Services for [`restart`].
const SERVICES: u32 = 10_000;
const ROUNDS: u32 = 3;

const HELP: &str = "\
  --quick        10 Services for the first part, 500 for the second part, one restart, and 10 kinds
  --writes N     number of Services that each program copies in the first part; default 100
  --services N   number of Services in the second part, at most 524288; default 10000
  --rounds N     number of restarts; default 3";

struct Options {
    quick: bool,
    writes: u32,
    services: u32,
    rounds: u32,
}

impl Options {
    fn read(mut words: impl Iterator<Item = String>) -> Result<Options, String> {
        let mut options = Options { quick: false, writes: WRITES, services: SERVICES, rounds: ROUNDS };
        while let Some(word) = words.next() {
            let mut number = |most| options::number(&word, words.next(), 1, most);
            match word.as_str() {
                // cargo passes this option to every benchmark.
                "--bench" => {}
                "--quick" => options = Options { quick: true, writes: 10, services: 500, rounds: 1 },
                "--writes" => options.writes = number(10_000)?,
                "--services" => options.services = number(bulk::MAX_SERVICES)?,
                "--rounds" => options.rounds = number(1_000)?,
                other => return Err(format!("unknown option {other}; the options are:\n{HELP}")),
            }
        }
        Ok(options)
    }
}

fn main() -> ExitCode {
    const NAME: &str = "federation";
    options::run(NAME, HELP, || {
        let options = Options::read(std::env::args().skip(1))?;
        match cluster::can_start(NAME, options.quick)? {
            true => bench(&options),
            false => Ok(()),
        }
    })
}

/// API servers of the federation, with administrator clients.
struct Federation {
    api: Cluster,
    members: Vec<Cluster>,
    api_client: Client,
    member_clients: Vec<Client>,
}

impl Federation {
    async fn start() -> Result<Federation, Box<dyn Error>> {
        let start = |name, controllers| thread::spawn(move || Cluster::start_with(name, controllers));
        let api = start("federation-1", Controllers::Namespaces);
        let members = MEMBERS.map(|name| start(name, Controllers::None));
        let join = |started: thread::JoinHandle<Cluster>| started.join().expect("the cause is in the panic above");
        let api = join(api);
        let members = members.map(join);
        let mut member_clients = Vec::new();
        for member in &members {
            member_clients.push(connect(member).await?);
        }
        Ok(Federation { api_client: connect(&api).await?, api, members: members.into(), member_clients })
    }
}

async fn connect(cluster: &Cluster) -> Result<Client, Box<dyn Error>> {
    let file = Kubeconfig::read_from(cluster.kubeconfig_for(User::Admin))?;
    let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

fn bench(options: &Options) -> Result<(), Box<dyn Error>> {
    println!("{}\n", usage::machine());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let federation = runtime.block_on(Federation::start())?;
    let program = Federate::start(&federation.api, &federation.members, "");
    runtime.block_on(propagation::bench(&federation, options.writes))?;
    restart::bench(&runtime, &federation, program, options)?;
    drop(federation);
    kinds::bench(&runtime.block_on(Federation::start())?, if options.quick { 10 } else { 100 })
}
