//! Load generator with one socket, for servers that share their cores with other processes. The benchmarks
//! `peers` and `query_cost` have their own generator for servers on separate cores.

use std::collections::VecDeque;
use std::error::Error;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};
use socket2::SockAddr;

use super::udp_burst;

/// Time after which a query counts as lost.
const LOSS_TIMEOUT: Duration = Duration::from_secs(2);
/// Size of the receive buffer in bytes.
const RECEIVE_BUFFER: usize = 4 << 20;
/// Number of unanswered queries when the rate is not limited.
const MAX_IN_PROGRESS: usize = 256;

/// Generator of queries that also checks the answers.
pub trait QuerySource {
    /// Appends the next query to `burst`. All queries of a burst must have the same length.
    fn write(&mut self, id: u16, burst: &mut Vec<u8>);
    /// Returns an error if the answer is incorrect.
    fn check(&mut self, answer: &[u8]) -> Result<(), String>;
}

/// Rate and duration of a load.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// Queries per second. `None` sends the next queries as soon as earlier ones are answered.
    pub rate: Option<f64>,
    /// Number of queries that one system call sends.
    pub burst_size: usize,
    pub time: Duration,
    /// True to sleep while no query is due. This frees the core but delays queries by up to 0.1 ms.
    pub yields: bool,
}

/// Results of a load.
#[derive(Debug, Default)]
pub struct LoadResult {
    pub sent: u64,
    pub answered: u64,
    pub lost: u64,
    /// Number of incorrect answers, which `answered` includes.
    pub wrong: u64,
    /// Description of the first incorrect answer.
    pub first_error: Option<String>,
    /// Time in which queries were sent.
    pub elapsed: Duration,
    /// Times from the due time of each query to its answer, sorted.
    pub latencies: Vec<Duration>,
    /// Delays of the bursts after their due times, sorted.
    pub lateness: Vec<Duration>,
}

impl LoadResult {
    /// Returns the answers per second.
    pub fn rate(&self) -> f64 {
        self.answered as f64 / self.elapsed.as_secs_f64()
    }
}

/// Sends queries until `stop` is set or the time of the plan has passed. Then waits for the remaining
/// answers.
pub fn run(server: SocketAddr, plan: Plan, queries: &mut dyn QuerySource, stop: &AtomicBool) -> io::Result<LoadResult> {
    let socket = UdpSocket::bind(crate::loopback(0))?;
    socket.connect(server)?;
    // Only root may exceed net.core.rmem_max.
    set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER)
        .or_else(|_| set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER))?;
    let mut buffers = [[0; _]; _];
    let target = SockAddr::from(server);
    let mut burst = Vec::new();
    let mut tally = LoadResult::default();
    let mut pending = PendingQueries::default();
    let start = Instant::now();
    let mut due = start;
    let mut end = start + plan.time;
    loop {
        receive(&socket, &mut buffers, queries, &mut pending, &mut tally)?;
        let now = Instant::now();
        tally.lost += pending.expire(now);
        if stop.load(Ordering::Relaxed) {
            end = end.min(now);
        }
        if now >= end {
            if pending.count == 0 {
                tally.elapsed = end - start;
                tally.latencies.sort_unstable();
                tally.lateness.sort_unstable();
                return Ok(tally);
            }
            pause(plan, Duration::from_millis(1));
            continue;
        }
        let is_due = match plan.rate {
            Some(_) => now >= due,
            None => pending.count + plan.burst_size <= MAX_IN_PROGRESS,
        };
        if !is_due {
            pause(plan, due.saturating_duration_since(now));
            continue;
        }
        let intended = if plan.rate.is_some() { due } else { now };
        let first = pending.add(intended, plan.burst_size);
        burst.clear();
        (0..plan.burst_size).for_each(|index| queries.write(first.wrapping_add(index as u16), &mut burst));
        udp_burst::send(&socket, &target, &burst, plan.burst_size)?;
        tally.sent += plan.burst_size as u64;
        if let Some(rate) = plan.rate {
            tally.lateness.push(now - due);
            // Delayed queries are sent late instead of skipped. Their latency counts from the due time.
            due += Duration::from_secs_f64(plan.burst_size as f64 / rate);
        }
    }
}

/// Runs `send_queries` on another thread while `during` runs. Sets the flag of `send_queries` afterwards.
/// Returns an error if an answer was incorrect.
pub fn run_during<T>(
    send_queries: impl FnOnce(&AtomicBool) -> io::Result<LoadResult> + Send,
    during: impl FnOnce() -> T,
) -> Result<(T, LoadResult), Box<dyn Error>> {
    let done = AtomicBool::new(false);
    let (result, tally) = thread::scope(|scope| {
        let generator = scope.spawn(|| send_queries(&done));
        let result = during();
        done.store(true, Ordering::Relaxed);
        (result, generator.join().expect("the thread must not panic"))
    });
    let tally = tally?;
    match tally.first_error {
        Some(first) => Err(format!("{} incorrect answers; the first: {first}", tally.wrong).into()),
        None => Ok((result, tally)),
    }
}

fn pause(plan: Plan, at_most: Duration) {
    if plan.yields && !at_most.is_zero() {
        thread::sleep(at_most.min(Duration::from_millis(1)));
    }
}

/// Reads all available answers without waiting.
fn receive(
    socket: &UdpSocket,
    buffers: &mut udp_burst::Buffers,
    queries: &mut dyn QuerySource,
    pending: &mut PendingQueries,
    tally: &mut LoadResult,
) -> io::Result<()> {
    loop {
        let datagrams = match udp_burst::receive(socket, buffers) {
            Ok(datagrams) => datagrams,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        let now = Instant::now();
        for datagram in datagrams {
            let &[high, low, ..] = datagram else { continue };
            let Some(due) = pending.remove(u16::from_be_bytes([high, low])) else { continue };
            tally.answered += 1;
            tally.latencies.push(now.saturating_duration_since(due));
            if let Err(first_error) = queries.check(datagram) {
                tally.wrong += 1;
                tally.first_error.get_or_insert(first_error);
            }
        }
    }
}

/// Unanswered queries. Their IDs are consecutive.
#[derive(Default)]
struct PendingQueries {
    /// Due time of each query, or `None` if it is answered. The first query is never answered.
    queries: VecDeque<Option<Instant>>,
    first: u16,
    count: usize,
}

impl PendingQueries {
    /// Adds a burst and returns the ID of its first query. At most half of the IDs are in use, because
    /// `expire` removes the oldest queries.
    fn add(&mut self, due: Instant, burst: usize) -> u16 {
        let id = self.first.wrapping_add(self.queries.len() as u16);
        self.queries.extend((0..burst).map(|_| Some(due)));
        self.count += burst;
        id
    }

    fn remove(&mut self, id: u16) -> Option<Instant> {
        let due = self.queries.get_mut(usize::from(id.wrapping_sub(self.first)))?.take()?;
        self.count -= 1;
        self.remove_answered();
        Some(due)
    }

    /// Removes lost queries and returns their number.
    fn expire(&mut self, now: Instant) -> u64 {
        let mut lost = 0;
        while let Some(Some(due)) = self.queries.front() {
            let full = self.queries.len() > usize::from(u16::MAX / 2);
            if !full && now.saturating_duration_since(*due) < LOSS_TIMEOUT {
                break;
            }
            lost += 1;
            self.count -= 1;
            self.queries[0] = None;
            self.remove_answered();
        }
        lost
    }

    fn remove_answered(&mut self) {
        while let Some(None) = self.queries.front() {
            self.queries.pop_front();
            self.first = self.first.wrapping_add(1);
        }
    }
}
