//! Configuration, start and resource usage of Signpost and gdnsd.

#![allow(unsafe_code, reason = "calls the C library")]

use std::ffi::{c_int, c_long};
use std::fs::{self, File};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use crate::Result;
use crate::dns::{self, Answer, Question};

pub const ZONE: &str = "fed.example.com";
/// Longest time for a start or a reload.
pub const DEADLINE: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SIGHUP: c_int = 1;

/// Latitudes and longitudes of regions of AWS and Google Cloud. The first ten are on five continents. The configuration
/// states them, because the built-in coordinates of two builds can differ.
#[rustfmt::skip]
const SITES: [(f64, f64); 51] = [
    (39.04, -77.49), (53.35, -6.26), (35.68, 139.69), (45.84, -119.7), (50.11, 8.68), (1.35, 103.82),
    (-23.55, -46.63), (19.08, 72.88), (-33.87, 151.21), (40.0, -83.02), (-33.92, 18.42), (22.32, 114.17),
    (25.03, 121.57), (37.57, 126.98), (34.69, 135.5), (17.39, 78.49), (-6.21, 106.85), (-37.81, 144.96),
    (3.15, 101.69), (13.76, 100.5), (45.5, -73.57), (51.05, -114.07), (47.38, 8.54), (59.33, 18.07),
    (45.46, 9.19), (41.65, -0.88), (51.51, -0.13), (48.86, 2.35), (32.07, 34.79), (24.45, 54.38),
    (26.07, 50.56), (20.59, -100.39), (37.34, -121.89), (-26.2, 28.05), (24.05, 120.52), (28.61, 77.21),
    (52.23, 21.01), (60.57, 27.19), (40.42, -3.7), (50.45, 3.82), (52.52, 13.4), (45.07, 7.69),
    (53.44, 6.84), (43.65, -79.38), (-33.45, -70.67), (41.26, -95.86), (33.2, -80.01), (39.96, -83.0),
    (32.78, -96.8), (45.59, -121.18), (34.05, -118.24),
];
/// Entry of `clients` that keeps some European countries in Ireland and Frankfurt.
const FENCE: &str = "{countries: [DE, ES, FR, GB, IT, NL, PL, RU], order: [[c2, c5]]}";

// SAFETY: The signatures are those of Linux, where a `timespec` is two `long`s. The functions write only to the references.
unsafe extern "C" {
    safe fn clock_getcpuclockid(process: c_int, clock: &mut c_int) -> c_int;
    safe fn clock_gettime(clock: c_int, seconds_and_nanoseconds: &mut [c_long; 2]) -> c_int;
    safe fn kill(process: c_int, signal: c_int) -> c_int;
}

/// Federation with one Service in each cluster. Clusters are numbered from 1.
pub struct Setup {
    pub sites: Vec<(f64, f64)>,
    databases: Vec<PathBuf>,
    pub drained_cluster: Option<usize>,
    pub has_fence: bool,
}

impl Setup {
    pub fn new(clusters: usize, databases: Vec<PathBuf>) -> Setup {
        Setup { sites: SITES[..clusters].to_vec(), databases, drained_cluster: None, has_fence: false }
    }

    pub fn move_last_cluster(&mut self) {
        self.sites.pop();
        self.sites.extend(SITES.last());
    }
}

#[derive(Clone, Copy, Default)]
pub struct Usage {
    /// CPU time of all threads, including those that have ended.
    pub cpu: Duration,
    /// Highest resident memory, including mapped files.
    pub peak_bytes: u64,
}

/// Running name server. It is stopped when it is dropped.
pub struct Server {
    process: Child,
    home: Home,
    pub at_first_answer: Usage,
}

pub fn find_gdnsd() -> Option<PathBuf> {
    ["/usr/sbin/gdnsd", "/usr/local/sbin/gdnsd"].map(PathBuf::from).into_iter().find(|path| path.is_file())
}

impl Server {
    /// Starts Signpost, and waits until it locates `client`.
    pub fn signpost(program: &Path, setup: &Setup, client: IpAddr) -> Result<Server> {
        let home = Home::new(setup)?;
        home.write_manifests(setup)?;
        home.configure_signpost(setup)?;
        Server::start(Command::new(program).args(["serve", "--config", "signpost.yaml"]), home, client)
    }

    /// Starts gdnsd, and waits until it locates `client`. It keeps the order of the `ranked` nearest clusters.
    pub fn gdnsd(program: &Path, setup: &Setup, ranked: usize, client: IpAddr) -> Result<Server> {
        let home = Home::new(setup)?;
        home.configure_gdnsd(setup, ranked)?;
        Server::start(Command::new(program).arg("-c").arg(&home.directory).arg("start"), home, client)
    }

    fn start(command: &mut Command, home: Home, client: IpAddr) -> Result<Server> {
        let log = File::create(home.directory.join("log"))?;
        let process = command.current_dir(&home.directory).stdout(log.try_clone()?).stderr(log).spawn()?;
        let mut server = Server { process, home, at_first_answer: Usage::default() };
        // An answer that does not depend on the location has the scope 0.
        server.wait_for("the first answer", |server| {
            server.ask(Question::Nearest, &[client]).is_ok_and(|answers| answers[0].scope > 0)
        })?;
        server.at_first_answer = server.usage()?;
        Ok(server)
    }

    pub fn ask(&self, question: Question, clients: &[IpAddr]) -> Result<Vec<Answer>> {
        dns::ask(self.home.address, question, clients)
    }

    /// Gives Signpost another configuration, and waits until it applies.
    pub fn reload(&mut self, setup: &Setup) -> Result<()> {
        let start = self.log().len();
        self.home.configure_signpost(setup)?;
        if kill(self.process.id() as c_int, SIGHUP) != 0 {
            return Err(io::Error::last_os_error().into());
        }
        self.wait_for("the reload", |server| server.log()[start..].contains("configuration reloaded"))
    }

    /// Replaces the first database by a copy, and waits until Signpost has read it.
    pub fn replace_database(&mut self) -> Result<()> {
        let start = self.log().len();
        let draft = self.home.directory.join("draft");
        fs::copy(self.home.database(0), &draft)?;
        fs::rename(draft, self.home.database(0))?;
        self.wait_for("the new database", |server| server.log()[start..].contains("location files reloaded"))
    }

    pub fn usage(&self) -> Result<Usage> {
        let id = self.process.id();
        let mut clock = 0;
        let mut time = [0; 2];
        if clock_getcpuclockid(id as c_int, &mut clock) != 0 || clock_gettime(clock, &mut time) != 0 {
            return Err(format!("cannot read the CPU time of process {id}").into());
        }
        let status = fs::read_to_string(format!("/proc/{id}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("the server has ended")?;
        let kibibytes: u64 = peak.trim_end_matches("kB").trim().parse()?;
        Ok(Usage { cpu: Duration::new(time[0] as u64, time[1] as u32), peak_bytes: kibibytes << 10 })
    }

    /// Sets the peak to the memory that is resident now.
    pub fn reset_peak(&self) -> io::Result<()> {
        fs::write(format!("/proc/{}/clear_refs", self.process.id()), "5")
    }

    fn log(&self) -> String {
        let log = fs::read(self.home.directory.join("log")).expect("the log exists as long as the server");
        String::from_utf8_lossy(&log).into_owned()
    }

    fn wait_for(&mut self, event: &str, has_happened: impl Fn(&Server) -> bool) -> Result<()> {
        let start = Instant::now();
        while !has_happened(self) {
            if let Some(status) = self.process.try_wait()? {
                return Err(format!("the server ended before {event} ({status}):\n{}", self.log()).into());
            }
            if start.elapsed() > DEADLINE {
                return Err(format!("timed out waiting for {event}:\n{}", self.log()).into());
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may already have ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Temporary directory and addresses of a server.
struct Home {
    directory: PathBuf,
    address: SocketAddr,
    admin_address: SocketAddr,
}

impl Home {
    fn new(setup: &Setup) -> io::Result<Home> {
        let dns = TcpListener::bind("127.0.0.1:0")?;
        let admin = TcpListener::bind("127.0.0.1:0")?;
        let address = dns.local_addr()?;
        let directory = env::temp_dir().join(format!("signpost-locations-{}-{}", process::id(), address.port()));
        fs::create_dir(&directory)?;
        let home = Home { directory, address, admin_address: admin.local_addr()? };
        for (index, database) in setup.databases.iter().enumerate() {
            symlink(database, home.database(index))?;
        }
        Ok(home)
    }

    fn database(&self, index: usize) -> PathBuf {
        self.directory.join(format!("{index}.mmdb"))
    }

    fn write_manifests(&self, setup: &Setup) -> io::Result<()> {
        for number in 1..=setup.sites.len() {
            let service = format!(
                "apiVersion: v1
kind: Service
metadata: {{name: web, namespace: shop, annotations: {{signpost.dev/probe: none}}}}
spec: {{type: LoadBalancer, clusterIP: 10.96.0.10, ports: [{{name: https, port: 443}}]}}
status: {{loadBalancer: {{ingress: [{{ip: 192.0.2.{number}}}]}}}}
"
            );
            let directory = self.directory.join(format!("c{number}"));
            fs::create_dir(&directory)?;
            fs::write(directory.join("web.yaml"), service)?;
        }
        Ok(())
    }

    fn configure_signpost(&self, setup: &Setup) -> io::Result<()> {
        let mut clusters = String::new();
        let mut regions = String::new();
        for (number, (latitude, longitude)) in (1..).zip(&setup.sites) {
            let weight = if setup.drained_cluster == Some(number) { 0 } else { 100 };
            clusters += &format!(
                "
  - {{name: c{number}, manifests: c{number}, region: r{number}, weight: {weight}, ingressCidrs: [192.0.2.0/24]}}"
            );
            regions += &format!("\n    - {{name: r{number}, latitude: {latitude}, longitude: {longitude}}}");
        }
        let mut databases = String::new();
        for index in 0..setup.databases.len() {
            databases += &format!("\n    - file: {}", self.database(index).display());
        }
        let fence = if setup.has_fence { FENCE } else { "" };
        let Home { address, admin_address, .. } = self;
        let config = format!(
            "zones: [{{name: {ZONE}, clients: [{fence}]}}]
clusters:{clusters}
location:
  regions:{regions}
  databases:{databases}
health: {{quorum: local}}
listeners: [{{addresses: ['{address}'], view: external}}]
admin: {{address: '{admin_address}'}}
rateLimit: {{mode: 'off'}}
"
        );
        fs::write(self.directory.join("signpost.yaml"), config)
    }

    fn configure_gdnsd(&self, setup: &Setup, ranked: usize) -> io::Result<()> {
        let mut names = String::new();
        let mut coordinates = String::new();
        let mut addresses = String::new();
        for (number, (latitude, longitude)) in (1..).zip(&setup.sites) {
            names += &format!("c{number} ");
            coordinates += &format!("c{number} => [{latitude}, {longitude}] ");
            addresses += &format!("c{number} => 192.0.2.{number} ");
        }
        let address = self.address;
        let folder = self.directory.display();
        let database = self.database(0);
        let database = database.display();
        let config = format!(
            "options => {{
  listen => \"{address}\"
  udp_threads => 1
  tcp_threads => 1
  run_dir => \"{folder}/run\"
  state_dir => \"{folder}/state\"
}}
plugins => {{ geoip => {{
  maps => {{ clients => {{
    geoip2_db => \"{database}\"
    datacenters => [{names}]
    auto_dc_coords => {{ {coordinates}}}
    auto_dc_limit => {ranked}
  }} }}
  resources => {{ web => {{ map => clients, dcmap => {{ {addresses}}} }} }}
}} }}
"
        );
        fs::write(self.directory.join("config"), config)?;
        fs::create_dir(self.directory.join("zones"))?;
        let zone =
            "@ SOA ns hostmaster 1 7200 1800 259200 900\n@ NS ns\nns A 192.0.2.253\nweb.shop 30 DYNA geoip!web\n";
        fs::write(self.directory.join("zones").join(ZONE), zone)
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.directory) {
            eprintln!("cannot remove {}: {error}", self.directory.display());
        }
    }
}
