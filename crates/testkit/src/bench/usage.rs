//! CPU time and memory of processes, and a description of the machine.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::time::Duration;

/// Unit of CPU times in `/proc/PID/stat` (USER_HZ).
const TICK: Duration = Duration::from_millis(10);

/// Resident memory in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Memory {
    pub now: u64,
    /// Highest value since the process started.
    pub peak: u64,
}

/// Returns the CPU time of a process, user and system, including threads that have ended. The resolution is
/// 10 ms.
pub fn cpu(process: u32) -> io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The third field follows the name, which ends with the last parenthesis (proc(5)).
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: Vec<u32> = fields.skip(11).take(2).filter_map(|field| field.parse().ok()).collect();
    let [user, system] = ticks[..] else { return Err(io::ErrorKind::InvalidData.into()) };
    Ok(TICK * (user + system))
}

/// Returns the CPU time of this thread. It is more reliable than the clock on a machine that also runs other
/// work.
pub fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// Returns the CPU time of the running threads with this name. The resolution is 1 ns.
pub fn cpu_of_threads(process: u32, name: &str) -> io::Result<Duration> {
    Ok(Duration::from_nanos(cpu_by_thread(process, |own| own == name)?.values().sum()))
}

/// Returns the CPU time in nanoseconds of each running thread whose name `is_selected` accepts, by its ID.
pub fn cpu_by_thread(process: u32, is_selected: impl Fn(&str) -> bool) -> io::Result<BTreeMap<u32, u64>> {
    let mut times = BTreeMap::new();
    for task in fs::read_dir(format!("/proc/{process}/task"))? {
        let task = task?.path();
        // The thread may have ended in the meantime.
        let read = |file: &str| fs::read_to_string(task.join(file)).unwrap_or_default();
        if is_selected(read("comm").trim_end()) {
            let id = task.file_name().and_then(|id| id.to_str()?.parse::<u32>().ok());
            times.extend(id.zip(read("schedstat").split(' ').next().and_then(|first| first.parse::<u64>().ok())));
        }
    }
    Ok(times)
}

/// Returns the time for which the hypervisor gave this machine's cores to other machines, as a sum over all
/// cores. The resolution is 10 ms.
pub fn stolen() -> io::Result<Duration> {
    let stat = fs::read_to_string("/proc/stat")?;
    // The eighth number of the first line (proc(5)).
    let ticks = stat.lines().next().and_then(|all| all.split_whitespace().nth(8)?.parse::<u32>().ok());
    ticks.map(|ticks| TICK * ticks).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

pub fn memory(process: u32) -> io::Result<Memory> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let bytes = |field: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let number = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        number.map(|number| number * 1024).ok_or(io::ErrorKind::InvalidData)
    };
    Ok(Memory { now: bytes("VmRSS:")?, peak: bytes("VmHWM:")? })
}

/// Returns kernel version, cores and load average in one line.
pub fn machine() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let cpus = read("/proc/cpuinfo");
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    format!(
        "Linux {}; {} × {}; load average {}",
        read("/proc/sys/kernel/osrelease").trim(),
        cpus.lines().filter(|line| line.starts_with("processor")).count(),
        model.unwrap_or("unknown processor"),
        read("/proc/loadavg").split(' ').next().unwrap_or_default(),
    )
}

/// Returns a percentile of sorted durations in milliseconds. `share` is 0.99 for the 99th percentile.
pub fn percentile(sorted: &[Duration], share: f64) -> f64 {
    let last = sorted.len().saturating_sub(1);
    sorted.get((last as f64 * share).round() as usize).map_or(f64::NAN, |value| value.as_secs_f64() * 1000.0)
}
