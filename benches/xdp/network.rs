//! Namespaces, veth pairs and their NAPI threads.
//!
//! The benchmark and the servers share a new network namespace, and the load generators have a second one. The
//! benchmark also has its own mount namespace, because sysfs shows the interfaces of the namespace that mounted it.
//! All of this vanishes with the process.

use std::error::Error;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{self, Command};
use std::time::Duration;
use std::{env, io, thread};

use rustix::process::{Pid, geteuid};
use rustix::thread::{CpuSet, LinkNameSpaceType, move_into_link_name_space, sched_setaffinity};
use signpost_testkit::veth::{CLIENT, SERVER, enable_gro};
use signpost_xdp::bpf::{Link, Program};

use crate::Result;

/// Namespace of the load generators, which ip-netns(8) calls `client`.
const CLIENT_NAMESPACE: &str = "/run/netns/client";
/// Mount point of that namespace's sysfs.
const CLIENT_SYSFS: &str = "/run/netns/sysfs";
/// Number of intervals without an answer after which the client's side stops polling.
const CLIENT_EMPTY_POLLS: u32 = 100;

#[derive(Debug, Clone, Copy)]
pub struct Cores {
    pub server: usize,
    pub generator: usize,
}

/// Veth pair with one queue in each direction. Both ends have the same name.
pub struct Wire {
    pub interface: String,
    pub server: Ipv4Addr,
    /// Source address of the queries. No interface has it, because only an XDP program receives the answers.
    pub client: Ipv4Addr,
    server_thread: NapiThread,
    client_thread: NapiThread,
}

impl Wire {
    /// Creates a pair with the network `10.0.NUMBER.0/24`. The client's end looks for answers once per `poll_interval`.
    pub fn new(number: u8, cores: Cores, poll_interval: Duration) -> Result<Wire> {
        // The names of the NAPI threads contain this name, and all namespaces see these threads.
        let interface = format!("x{}-{number}", process::id());
        let server = Ipv4Addr::new(10, 0, number, 1);
        let client = Ipv4Addr::new(10, 0, number, 2);
        let server_mac = SERVER.mac_text();
        let client_mac = CLIENT.mac_text();
        let end = format!("name {interface} numrxqueues 1 numtxqueues 1");
        run(&format!("ip link add {end} address {server_mac} type veth peer {end} address {client_mac} netns client"))?;
        run(&format!("ip address add {server}/24 dev {interface}"))?;
        run(&format!("ip link set {interface} up"))?;
        run(&format!("ip -netns client link set {interface} up"))?;
        // With GRO, a veth interface receives through NAPI even without an XDP program, as a network card does.
        enable_gro(&interface)?;
        in_client_namespace(|| enable_gro(&interface))?;
        run(&format!("ip neighbour add {client} lladdr {client_mac} dev {interface} nud permanent"))?;
        let server_thread = NapiThread::start("/sys", &interface, cores.server)?;
        let client_thread = NapiThread::start(CLIENT_SYSFS, &interface, cores.generator)?;
        // This is the interrupt moderation of a network card. Without it, the server would pay for waking the
        // client's thread, which is work of another machine in a real network.
        let setting = |name: &str| format!("{CLIENT_SYSFS}/class/net/{interface}/{name}");
        fs::write(setting("gro_flush_timeout"), poll_interval.as_nanos().to_string())?;
        fs::write(setting("napi_defer_hard_irqs"), CLIENT_EMPTY_POLLS.to_string())?;
        Ok(Wire { interface, server, client, server_thread, client_thread })
    }

    pub fn attach_at_server(&self, program: &Program) -> Result<Link> {
        Ok(Link::attach(program, self.index("/sys")?)?)
    }

    pub fn attach_at_client(&self, program: &Program) -> Result<Link> {
        let index = self.index(CLIENT_SYSFS)?;
        Ok(in_client_namespace(|| Link::attach(program, index))?)
    }

    /// Returns the CPU time that the kernel has used to receive frames at the server's end, including XDP programs.
    pub fn server_cpu(&self) -> Result<Duration> {
        self.server_thread.cpu()
    }

    /// Returns the CPU time of the load generator.
    pub fn client_cpu(&self) -> Result<Duration> {
        self.client_thread.cpu()
    }

    fn index(&self, sysfs: &str) -> Result<u32> {
        Ok(fs::read_to_string(format!("{sysfs}/class/net/{}/ifindex", self.interface))?.trim().parse()?)
    }
}

/// Kernel thread that receives the frames of an interface (Documentation/networking/napi.rst in Linux).
struct NapiThread(i32);

impl NapiThread {
    /// Moves the receiving work of an interface from software interrupts to a thread on this core.
    fn start(sysfs: &str, interface: &str, core: usize) -> Result<NapiThread> {
        let earlier = napi_threads(interface)?;
        fs::write(format!("{sysfs}/class/net/{interface}/threaded"), "1")
            .map_err(|error| format!("cannot switch on threaded NAPI, which needs Linux 5.13: {error}"))?;
        let id = napi_threads(interface)?.into_iter().find(|id| !earlier.contains(id));
        let id = id.ok_or_else(|| format!("the NAPI thread of {interface} is not visible in this PID namespace"))?;
        let mut cores = CpuSet::new();
        cores.set(core);
        sched_setaffinity(Pid::from_raw(id), &cores)?;
        Ok(NapiThread(id))
    }

    fn cpu(&self) -> Result<Duration> {
        let text = fs::read_to_string(format!("/proc/{}/schedstat", self.0))
            .map_err(|error| format!("the NAPI thread {} has ended: {error}", self.0))?;
        Ok(Duration::from_nanos(text.split(' ').next().unwrap_or_default().parse()?))
    }
}

fn napi_threads(interface: &str) -> Result<Vec<i32>> {
    let prefix = format!("napi/{interface}-");
    let ids = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_ours = |id: &i32| fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|name| name.starts_with(&prefix));
    Ok(ids.filter(is_ours).collect())
}

/// Returns an error that names the missing right or program.
pub fn check_requirements() -> Result<()> {
    if !geteuid().is_root() {
        return Err("this benchmark must run as root, because it loads XDP programs and creates namespaces".into());
    }
    run("ip -Version").map_err(|error| format!("{error}; install the package iproute2"))?;
    run("unshare --net --mount true").map_err(|error| format!("{error}; this benchmark needs CAP_SYS_ADMIN").into())
}

/// Replaces this process by the same program in a new network and mount namespace. Returns only if that fails.
pub fn restart_in_new_namespaces(first_argument: &str, arguments: &[String]) -> Box<dyn Error> {
    let restart = |program| {
        Command::new("unshare").args(["--net", "--mount"]).arg(program).arg(first_argument).args(arguments).exec()
    };
    format!("cannot run unshare: {}", env::current_exe().map_or_else(|error| error, restart)).into()
}

/// Prepares the namespaces of [`restart_in_new_namespaces`] and creates that of the load generators.
pub fn create_client_namespace() -> Result<()> {
    run("ip link set lo up")?;
    run("mount --types sysfs sysfs /sys")?;
    fs::create_dir_all("/run/netns")?;
    run("mount --types tmpfs tmpfs /run/netns")?;
    run("ip netns add client")?;
    fs::create_dir(CLIENT_SYSFS)?;
    run(&format!("nsenter --net={CLIENT_NAMESPACE} mount --types sysfs sysfs {CLIENT_SYSFS}"))
}

/// Calls `function` on a thread in the namespace of the load generators.
fn in_client_namespace<T: Send>(function: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let inside = || {
        move_into_link_name_space(File::open(CLIENT_NAMESPACE)?.as_fd(), Some(LinkNameSpaceType::Network))?;
        function()
    };
    thread::scope(|scope| scope.spawn(inside).join().expect("the function does not panic"))
}

/// Returns the number of UDP datagrams that the sockets of all servers have received.
pub fn datagrams_at_sockets() -> Result<u64> {
    let text = fs::read_to_string("/proc/self/net/snmp")?;
    // The first of the two lines has the names of the counters, starting with InDatagrams.
    let count = text.lines().find_map(|line| line.strip_prefix("Udp: ")?.split(' ').next()?.parse().ok());
    Ok(count.ok_or("/proc/self/net/snmp has no UDP counters")?)
}

fn run(command: &str) -> Result<()> {
    let words: Vec<&str> = command.split_whitespace().collect();
    let path = format!("{}:/usr/sbin", env::var("PATH").unwrap_or_default());
    let output = Command::new(words[0]).args(&words[1..]).env("PATH", path).output();
    let output = output.map_err(|error| format!("cannot run {}: {error}", words[0]))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("`{}` failed: {}", command.trim(), String::from_utf8_lossy(&output.stderr).trim()).into())
}
