//! Load generator: sends bursts of queries from several sockets and counts the answers.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use signpost::net::udp::{self, Batch, WaitMode};
use signpost_core::dns::wire::batch::DatagramBatch;
use signpost_core::random::Random;
use signpost_testkit::bench::queries::{
    Cookie, ExpectedAddresses, Mix, TAG_MASK, check_answer, request_cookie, set_cookie, write_burst,
};
use signpost_testkit::bench::udp_burst;
use socket2::SockAddr;

/// Queries that one system call sends. The server receives the same number with one call.
const BURST_SIZE: usize = 32;
/// Time between two checks for the last answers of [`LoadPattern::Sleeping`].
const SLEEP: Duration = Duration::from_millis(1);
/// Time after which a query counts as lost. On a busy machine, the server may wait that long for its core.
const LOSS_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a client of a saturated server sends its next burst although answers are missing.
/// Otherwise, one lost answer would stop the client.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// Size of each client's receive buffer in bytes.
const RECEIVE_BUFFER: u32 = 4 << 20;

/// Flag that a signal sets. Long operations check it.
pub static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Returns an error after a signal.
pub fn interrupted() -> io::Result<()> {
    if INTERRUPTED.load(Ordering::Relaxed) { Err(io::Error::other("interrupted")) } else { Ok(()) }
}

/// Times at which queries are sent.
#[derive(Debug, Clone, Copy)]
pub enum LoadPattern {
    /// Bursts without a pause: a client sends the next one as soon as the previous one is answered.
    Saturated,
    /// Bursts at fixed times, independent of the answers. Contains the queries per second.
    Rate(f64),
    /// Bursts like [`Rate`](LoadPattern::Rate), but the generator sleeps between them. This frees its core
    /// and makes the latencies meaningless.
    Sleeping(f64),
}

/// Replies that count as correct.
#[derive(Debug, Clone, Copy)]
pub enum ExpectedReply {
    /// Correct DNS answers with these addresses.
    Answers(ExpectedAddresses),
    /// Datagrams of this length.
    Length(usize),
}

/// Results of one or more runs.
#[derive(Debug, Default)]
pub struct Tally {
    pub answers: u64,
    /// Sum of the lengths of all answers.
    pub octets: u64,
    pub lost: u64,
    /// Number of incorrect answers, which `answers` includes.
    pub wrong: u64,
    /// Description of the first incorrect answer.
    pub first_error: Option<String>,
    pub elapsed: Duration,
    /// Nanoseconds from the time at which each query was due, not sent, to its answer.
    pub latencies: Vec<u32>,
}

impl Tally {
    pub fn add(&mut self, other: Tally) {
        self.answers += other.answers;
        self.octets += other.octets;
        self.lost += other.lost;
        self.wrong += other.wrong;
        self.first_error = self.first_error.take().or(other.first_error);
        self.elapsed += other.elapsed;
        self.latencies.extend(other.latencies);
    }
}

/// Clients that send queries from the calling thread.
pub struct Generator {
    clients: Vec<GeneratorClient>,
    random: Random,
    burst: Vec<u8>,
}

/// Socket with its unanswered queries.
struct GeneratorClient {
    socket: udp::Socket,
    batch: Batch,
    /// Bursts from the oldest incomplete one on. Their tags are consecutive.
    bursts: VecDeque<Burst>,
    first_tag: u16,
}

struct Burst {
    due: Instant,
    unanswered: u64,
}

impl Generator {
    /// Creates a generator with this number of clients, each of which has its own port.
    pub fn new(clients: usize) -> io::Result<Generator> {
        let client = |_| {
            let (_, mut sockets) = udp::bind(SocketAddr::from(([127, 0, 0, 1], 0)), 1, RECEIVE_BUFFER)?;
            let socket = sockets.pop().ok_or(io::ErrorKind::NotFound)?;
            let batch = Batch::for_socket(&socket);
            Ok(GeneratorClient { socket, batch, bursts: VecDeque::new(), first_tag: 0 })
        };
        let clients = (0..clients).map(client).collect::<io::Result<_>>()?;
        Ok(Generator { clients, random: Random::new(1), burst: Vec::new() })
    }

    /// Sends queries for `time`, then waits for the remaining answers.
    pub fn run(
        &mut self,
        server: SocketAddr,
        mix: Mix,
        load: LoadPattern,
        time: Duration,
        expect: ExpectedReply,
    ) -> io::Result<Tally> {
        let target = SockAddr::from(server);
        let cookie = (mix == Mix::ServerCookie).then(|| request_cookie(server)).transpose()?;
        let mut tally = Tally::default();
        let start = Instant::now();
        let end = start + time;
        let mut next_client = 0;
        let mut due = start;
        loop {
            for client in &mut self.clients {
                client.receive(server, expect, &mut tally)?;
            }
            let now = Instant::now();
            if now >= end && self.clients.iter().all(|client| client.bursts.is_empty()) {
                tally.elapsed = end - start;
                return Ok(tally);
            }
            for client in &mut self.clients {
                client.expire(now, &mut tally);
            }
            interrupted()?;
            if now >= end {
                if matches!(load, LoadPattern::Sleeping(_)) {
                    thread::sleep(SLEEP);
                }
                continue;
            }
            match load {
                LoadPattern::Saturated => {
                    for client in self.clients.iter_mut().filter(|client| client.can_send(now)) {
                        client.send(&target, mix, cookie, Instant::now(), &mut self.burst, &mut self.random)?;
                    }
                }
                LoadPattern::Rate(rate) | LoadPattern::Sleeping(rate) if now >= due => {
                    self.clients[next_client].send(&target, mix, cookie, due, &mut self.burst, &mut self.random)?;
                    next_client = (next_client + 1) % self.clients.len();
                    // After a delay by other processes, the generator skips bursts instead of sending several
                    // at the same time.
                    due = (due + Duration::from_secs_f64(BURST_SIZE as f64 / rate)).max(now - Duration::from_millis(1));
                }
                LoadPattern::Rate(_) => {}
                LoadPattern::Sleeping(_) => thread::sleep(due - now),
            }
        }
    }
}

impl GeneratorClient {
    fn send(
        &mut self,
        target: &SockAddr,
        mix: Mix,
        cookie: Option<Cookie>,
        due: Instant,
        burst: &mut Vec<u8>,
        random: &mut Random,
    ) -> io::Result<()> {
        let tag = self.first_tag.wrapping_add(self.bursts.len() as u16) & TAG_MASK;
        write_burst(mix, BURST_SIZE, tag, burst, random);
        if let Some(cookie) = &cookie {
            set_cookie(burst, BURST_SIZE, cookie);
        }
        udp_burst::send(&self.socket, target, burst, BURST_SIZE)?;
        self.bursts.push_back(Burst { due, unanswered: BURST_SIZE as u64 });
        Ok(())
    }

    fn can_send(&self, now: Instant) -> bool {
        let idle = |last: &Burst| last.unanswered == 0 || now.saturating_duration_since(last.due) > STALL_TIMEOUT;
        self.bursts.back().is_none_or(idle)
    }

    /// Reads the available answers without waiting.
    fn receive(&mut self, server: SocketAddr, expect: ExpectedReply, tally: &mut Tally) -> io::Result<()> {
        if self.bursts.is_empty() {
            return Ok(());
        }
        match self.batch.receive(&self.socket, WaitMode::No) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        }
        let now = Instant::now();
        for index in 0..self.batch.received() {
            let Some(answer) = self.batch.datagram(index) else { continue };
            let datagram = &answer.buffer[..answer.length];
            let &[high, low, ..] = datagram else { continue };
            let tag = u16::from_be_bytes([high, low]).wrapping_sub(self.first_tag) & TAG_MASK;
            // The answer belongs to an earlier server or to a burst that was counted as lost.
            let Some(burst) = self.bursts.get_mut(usize::from(tag)) else { continue };
            if answer.source != server || burst.unanswered == 0 {
                continue;
            }
            let result = match expect {
                ExpectedReply::Answers(addresses) => check_answer(datagram, addresses, tally.answers),
                ExpectedReply::Length(length) if answer.length == length => Ok(()),
                ExpectedReply::Length(length) => {
                    Err(format!("expected a reply of {length} octets, received {}", answer.length))
                }
            };
            if let Err(first_error) = result {
                tally.wrong += 1;
                tally.first_error.get_or_insert(first_error);
            }
            tally.answers += 1;
            tally.octets += answer.length as u64;
            burst.unanswered -= 1;
            let latency = now.saturating_duration_since(burst.due).as_nanos();
            tally.latencies.push(u32::try_from(latency).unwrap_or(u32::MAX));
        }
        while self.bursts.front().is_some_and(|burst| burst.unanswered == 0) {
            self.remove_first();
        }
        Ok(())
    }

    /// Counts old queries as lost.
    fn expire(&mut self, now: Instant, tally: &mut Tally) {
        while let Some(burst) = self.bursts.front() {
            if now.saturating_duration_since(burst.due) <= LOSS_TIMEOUT {
                return;
            }
            tally.lost += burst.unanswered;
            self.remove_first();
        }
    }

    fn remove_first(&mut self) {
        self.bursts.pop_front();
        self.first_tag = self.first_tag.wrapping_add(1) & TAG_MASK;
    }
}
