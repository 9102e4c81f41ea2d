//! Load generator without user space. An XDP program at the client's end replaces each answer by the next query and
//! sends it back. The server therefore receives bare frames, as from the driver of a network card. Queries from a
//! socket would arrive in socket buffers, which the kernel must copy before an XDP program can see them.

use std::collections::HashSet;
use std::net::UdpSocket;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use signpost_core::random::Random;
use signpost_testkit::bench::queries::{CLUSTERS, ExpectedAddresses, Mix, check_answer, write_burst};
use signpost_testkit::frames;
use signpost_xdp::bpf::Link;

use crate::Result;
use crate::network::Wire;
use crate::programs::{self, MESSAGE, Memory, PORT, SLOT_WORDS, State, WINDOW};

/// First source port of the queries.
const FIRST_PORT: u16 = 20_000;
/// Number of source ports.
const PORTS: u16 = 1000;
/// Length of the datagrams that start a run. Their buffers become those of the queries, and an XDP program needs
/// room in them for its answers. The buffers of a network card have this room, too.
const SEED_LENGTH: usize = 600;
/// Time after the end of a run after which a query counts as lost.
const LOSS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two checks for the last answers.
const POLL_INTERVAL: Duration = Duration::from_micros(200);

/// Replies that count as correct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedReply {
    /// Authoritative answers with the addresses of all clusters.
    Answers,
    /// The queries with the QR bit.
    Echoes,
}

/// Result of one run.
pub struct Tally {
    pub elapsed: Duration,
    pub answers: u64,
    pub lost: u64,
    /// Answers with unexpected flags or counts.
    pub wrong: u64,
    /// First error in the last answers of the run, which are decoded completely.
    pub first_error: Option<String>,
}

pub struct Generator {
    memory: Memory,
    expected: ExpectedReply,
    /// Socket in the servers' namespace that sends the first frames of a run to the program.
    seeds: UdpSocket,
    _link: Link,
}

impl Generator {
    /// Attaches a generator that sends these queries in turn.
    pub fn attach(wire: &Wire, queries: &[Vec<u8>], expected: ExpectedReply) -> Result<Generator> {
        let memory = Memory::new(queries.len())?;
        let ports = (FIRST_PORT..FIRST_PORT + PORTS).cycle();
        for ((slot, query), port) in memory.queries.words().chunks(SLOT_WORDS).zip(queries).zip(ports) {
            write_slot(slot, frames::encode((wire.client, port).into(), (wire.server, PORT).into(), query));
        }
        let header = match expected {
            ExpectedReply::Answers => [0x84, 0, 0, 1, 0, CLUSTERS as u8, 0, 0, 0, 1],
            ExpectedReply::Echoes => [0x80, 0, 0, 1, 0, 0, 0, 0, 0, 1],
        };
        let link = wire.attach_at_client(&programs::generator(&memory, &header)?)?;
        let seeds = UdpSocket::bind((wire.server, 0))?;
        seeds.connect((wire.client, FIRST_PORT))?;
        Ok(Generator { memory, expected, seeds, _link: link })
    }

    /// Keeps [`WINDOW`] queries in progress for this time, and then waits for their answers.
    pub fn run(&self, time: Duration) -> Result<Tally> {
        for word in [State::Answers, State::Wrong, State::Stopping, State::Stored] {
            self.state(word).store(0, SeqCst);
        }
        let start = Instant::now();
        for _ in 0..WINDOW {
            self.seeds.send(&[0; SEED_LENGTH])?;
        }
        thread::sleep(time);
        self.state(State::Stopping).store(1, SeqCst);
        let elapsed = start.elapsed();
        let stored = || self.state(State::Stored).load(SeqCst) as usize;
        while stored() < WINDOW && start.elapsed() < elapsed + LOSS_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
        }
        let mut last_answers = self.memory.answers.words().chunks(SLOT_WORDS).take(stored()).map(read_slot);
        let check = |frame: Vec<u8>| check_answer(&frame[MESSAGE as usize..], ExpectedAddresses::All, 0).err();
        Ok(Tally {
            elapsed,
            answers: self.state(State::Answers).load(SeqCst),
            lost: (WINDOW - stored()) as u64,
            wrong: self.state(State::Wrong).load(SeqCst),
            first_error: if self.expected == ExpectedReply::Answers { last_answers.find_map(check) } else { None },
        })
    }

    fn state(&self, word: State) -> &AtomicU64 {
        &self.memory.state.words()[word as usize]
    }
}

/// Returns queries for the A records of `count` different services, in random order.
pub fn queries(count: u32) -> Vec<Vec<u8>> {
    let mut random = Random::new(1);
    let mut seen = HashSet::new();
    let draw = || {
        let mut query = Vec::new();
        write_burst(Mix::Edns, 1, 0, &mut query, &mut random);
        query
    };
    std::iter::repeat_with(draw).filter(|query| seen.insert(query.clone())).take(count as usize).collect()
}

fn write_slot(slot: &[AtomicU64], mut frame: Vec<u8>) {
    slot[0].store(frame.len() as u64, SeqCst);
    frame.resize(size_of_val(&slot[1..]), 0);
    for (word, octets) in slot[1..].iter().zip(frame.as_chunks().0) {
        word.store(u64::from_ne_bytes(*octets), SeqCst);
    }
}

fn read_slot(slot: &[AtomicU64]) -> Vec<u8> {
    slot[1..].iter().flat_map(|word| word.load(SeqCst).to_ne_bytes()).take(slot[0].load(SeqCst) as usize).collect()
}
