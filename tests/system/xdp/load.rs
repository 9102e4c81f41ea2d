//! Continuous queries to all ports at the same time, for comparisons of the losses.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use signpost_testkit::demo::DEADLINE;
use signpost_testkit::veth::{SERVER, VethPair};
use signpost_testkit::wait_for;

use super::server::{PORTS, connect, query};

/// Pause between two rounds. Each round sends one query from each socket.
const PAUSE: Duration = Duration::from_millis(2);
/// Number of rounds without an answer after which the load slows down. A server that waits for a CPU core then loses
/// nothing in its full buffers.
const WINDOW: usize = 40;
const SLOW_PAUSE: Duration = Duration::from_millis(100);
/// Sockets for each address and port. Their source ports distribute the queries among the queues.
const FLOWS: usize = 2;
/// Number of rounds that [`Load::advance`] waits for.
const ROUNDS_PER_STEP: usize = 25;
/// Longest wait for late answers at the end.
const GRACE: Duration = Duration::from_secs(5);

/// Thread that sends about 3,000 queries per second.
pub struct Load {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<Vec<Flow>>>,
}

#[derive(Default)]
struct Progress {
    /// Number of rounds that were sent.
    sent: AtomicUsize,
    /// Number of the latest round that all flows have passed with an answer.
    answered: AtomicUsize,
    stop: AtomicBool,
    /// First round whose answers the end of the load waits for.
    required_from: AtomicUsize,
}

/// Queries from one socket. The ID of a query is the number of its round.
struct Flow {
    server: SocketAddr,
    socket: UdpSocket,
    is_answered: Vec<bool>,
    latest_answer: usize,
}

/// Query without an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    pub server: SocketAddr,
    pub round: usize,
}

impl Load {
    /// Starts the queries and waits for the first answers.
    pub fn start(pair: &VethPair) -> Load {
        let servers = PORTS.into_iter().flat_map(|port| SERVER.addresses().map(|ip| SocketAddr::new(ip, port)));
        let flows = servers.flat_map(|server| [server; FLOWS]).map(|server| Flow::new(pair, server)).collect();
        let progress = Arc::new(Progress::default());
        let shared = Arc::clone(&progress);
        let load = Load { progress, thread: Some(thread::spawn(move || run(flows, &shared))) };
        load.advance();
        load
    }

    /// Waits until all ports have answered queries that were sent after this call. Returns the round of these queries.
    pub fn advance(&self) -> usize {
        let round = self.progress.sent.load(Ordering::Relaxed) + ROUNDS_PER_STEP;
        wait_for("answers on all ports", DEADLINE, || match self.progress.answered.load(Ordering::Relaxed) {
            answered if answered >= round => Ok(round),
            answered => Err(format!("round {answered} of {round}")),
        })
    }

    /// Stops the queries and returns the lost ones. Waits for late answers from the round `required_from` on.
    pub fn finish(mut self, required_from: usize) -> Vec<Loss> {
        self.advance();
        self.progress.required_from.store(required_from, Ordering::Relaxed);
        self.progress.stop.store(true, Ordering::Release);
        let flows = self.thread.take().expect("the thread runs").join().expect("all responses are correct");
        flows.iter().flat_map(|flow| flow.losses(0)).collect()
    }

    /// Stops the queries. Panics if one of them has no answer.
    pub fn assert_no_loss(self) {
        assert_eq!(self.finish(0), []);
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.progress.stop.store(true, Ordering::Release);
    }
}

fn run(mut flows: Vec<Flow>, progress: &Progress) -> Vec<Flow> {
    let mut wire = query("three.n A").to_vec();
    for round in (0..=u16::MAX).take_while(|_| !progress.stop.load(Ordering::Acquire)) {
        wire[..2].copy_from_slice(&round.to_be_bytes());
        flows.iter_mut().for_each(|flow| flow.send(&wire));
        progress.sent.store(round.into(), Ordering::Relaxed);
        thread::sleep(PAUSE);
        flows.iter_mut().for_each(Flow::receive);
        let answered = flows.iter().map(|flow| flow.latest_answer).min().expect("there are flows");
        progress.answered.store(answered, Ordering::Relaxed);
        if usize::from(round) > answered + WINDOW {
            thread::sleep(SLOW_PAUSE);
        }
    }
    let end = Instant::now() + GRACE;
    let required_from = progress.required_from.load(Ordering::Relaxed);
    while flows.iter().any(|flow| flow.losses(required_from).next().is_some()) && Instant::now() < end {
        thread::sleep(PAUSE);
        flows.iter_mut().for_each(Flow::receive);
    }
    flows
}

impl Flow {
    fn new(pair: &VethPair, server: SocketAddr) -> Flow {
        let socket = connect(pair, server);
        socket.set_nonblocking(true).expect("the socket is open");
        Flow { server, socket, is_answered: Vec::new(), latest_answer: 0 }
    }

    fn send(&mut self, query: &[u8]) {
        // The call fails without sending if an earlier query has caused an ICMP error.
        while let Err(error) = self.socket.send(query) {
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused, "{}: {error}", self.server);
        }
        self.is_answered.push(false);
    }

    /// Reads all responses that have arrived.
    fn receive(&mut self) {
        let mut buffer = [0; 512];
        loop {
            match self.socket.recv(&mut buffer) {
                Ok(length) => {
                    let response = &buffer[..length];
                    let server = self.server;
                    assert!(response[3] & 0x0f == 0 && response[7] == 3, "{server} returned {response:02x?}");
                    let round = usize::from(u16::from_be_bytes([response[0], response[1]]));
                    assert!(!self.is_answered[round], "{server} answered query {round} twice");
                    self.is_answered[round] = true;
                    self.latest_answer = self.latest_answer.max(round);
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) => panic!("{}: {error}", self.server),
            }
        }
    }

    fn losses(&self, from: usize) -> impl Iterator<Item = Loss> {
        let lost = (from..self.is_answered.len()).filter(|round| !self.is_answered[*round]);
        lost.map(|round| Loss { server: self.server, round })
    }
}
