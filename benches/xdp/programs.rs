//! The two XDP programs of the benchmark: the load generator and the reflector.

use std::io;

use signpost_xdp::assembler::JumpCondition::{AtLeast, Equal, Greater, Less, NotEqual};
use signpost_xdp::assembler::Register::{R0, R1, R2, R3, R4, R6, R7, R8, R9};
use signpost_xdp::assembler::Size::{U8, U16, U32, U64};
use signpost_xdp::assembler::{Assembler, Helper, JumpLabel, Register, XdpAction, context};
use signpost_xdp::bpf::{Program, SharedMemory};

/// Port of the servers.
pub const PORT: u16 = 53;
/// Queries in progress. The ring of a veth interface holds 256 frames.
pub const WINDOW: usize = 200;
/// Words of a slot. A slot contains the length of a frame in its first word, and then the frame.
pub const SLOT_WORDS: usize = 32;
/// Offset of the DNS message in a frame.
pub const MESSAGE: i32 = 42;

const ETHER_TYPE: i32 = 12;
const IP_PROTOCOL: i32 = 23;
const IP_SOURCE: i32 = 26;
const SOURCE_PORT: i32 = 34;
const UDP_CHECKSUM: i32 = 40;
const FLAGS: i32 = MESSAGE + 2;
const DNS_HEADER_END: i32 = MESSAGE + 12;

const WORD: i32 = size_of::<u64>() as i32;
const SLOT: i32 = SLOT_WORDS as i32 * WORD;

/// Index of a word in [`Memory::state`].
#[derive(Debug, Clone, Copy)]
pub enum State {
    /// Number of received answers.
    Answers,
    /// Number of answers with unexpected flags or counts.
    Wrong,
    /// Index of the next query.
    Next,
    /// Flag that makes the program store answers instead of sending further queries.
    Stopping,
    /// Number of stored answers.
    Stored,
}

/// Memory that the load generator shares with the benchmark.
pub struct Memory {
    pub state: SharedMemory,
    /// One slot for each query.
    pub queries: SharedMemory,
    /// One slot for each of the last answers of a run.
    pub answers: SharedMemory,
}

impl Memory {
    pub fn new(queries: usize) -> io::Result<Memory> {
        Ok(Memory {
            state: SharedMemory::new(State::Stored as usize + 1)?,
            queries: SharedMemory::new(queries * SLOT_WORDS)?,
            answers: SharedMemory::new(WINDOW * SLOT_WORDS)?,
        })
    }
}

/// Loads the load generator, which replaces each answer by the next query. `header` is the expected DNS header
/// without the ID. A datagram from another port than [`PORT`] is also replaced, but not counted.
///
/// `R6` has the context, `R7` the address of the state, and `R8` the length of the received frame.
pub fn generator(memory: &Memory, header: &[u8; 10]) -> io::Result<Program> {
    let mut code = Assembler::default();
    let [wrong, checked, send, drop] = [(); 4].map(|()| code.label());
    code.set(R6, R1).set_address(R7, memory.state.map(), 0);
    require_udp(&mut code, drop);
    code.set(R8, R3).subtract(R8, R2);
    code.jump_unless_octets((R2, SOURCE_PORT), &PORT.to_be_bytes(), R1, send);
    increment(&mut code, State::Answers);
    code.jump_unless_octets((R2, FLAGS), header, R1, wrong).jump(checked).place(wrong);
    increment(&mut code, State::Wrong);
    code.place(checked).load(U64, R1, address(State::Stopping)).jump_if(R1, Equal, 0, send);
    store_answer(&mut code, memory, drop);
    code.place(drop).exit_with(XdpAction::Drop).place(send);
    send_query(&mut code, memory);
    Program::load(&code.finish())
}

fn store_answer(code: &mut Assembler, memory: &Memory, failed: JumpLabel) {
    code.load(U64, R1, address(State::Stored)).jump_if(R1, AtLeast, WINDOW as i32, failed);
    code.multiply(R1, SLOT).set_address(R9, memory.answers.map(), 0).add(R9, R1).store(U64, (R9, 0), R8);
    copy_frame(code, Helper::XdpLoadBytes, R8, failed);
    // The barrier makes the slot visible before the counter.
    code.set(R1, 1).fetch_add(address(State::Stored), R1);
}

fn send_query(code: &mut Assembler, memory: &Memory) {
    let [in_range, failed] = [(); 2].map(|()| code.label());
    let count = (memory.queries.words().len() / SLOT_WORDS) as i32;
    code.load(U64, R2, address(State::Next)).jump_if(R2, Less, count, in_range).set(R2, 0).place(in_range);
    code.set(R1, R2).add(R1, 1).store(U64, address(State::Next), R1);
    code.multiply(R2, SLOT).set_address(R9, memory.queries.map(), 0).add(R9, R2).load(U64, R7, (R9, 0));
    code.set(R1, R6).set(R2, R7).subtract(R2, R8).call(Helper::XdpAdjustTail).jump_if(R0, NotEqual, 0, failed);
    copy_frame(code, Helper::XdpStoreBytes, R7, failed);
    code.exit_with(XdpAction::Transmit).place(failed).exit_with(XdpAction::Drop);
}

/// Copies between the frame and the slot at `R9`. The helper determines the direction.
fn copy_frame(code: &mut Assembler, helper: Helper, length: Register, failed: JumpLabel) {
    code.jump_if(length, Less, 1, failed).jump_if(length, Greater, SLOT - WORD, failed);
    code.set(R1, R6).set(R2, 0).set(R3, R9).add(R3, WORD).set(R4, length).call(helper).jump_if(R0, NotEqual, 0, failed);
}

/// Adds 1 to a word of the state. This need not be atomic, because one thread runs the program.
fn increment(code: &mut Assembler, word: State) {
    code.load(U64, R1, address(word)).add(R1, 1).store(U64, address(word), R1);
}

fn address(word: State) -> (Register, i32) {
    (R7, word as i32 * WORD)
}

/// Loads the reflector, which returns each query with the QR bit. No server can be faster.
pub fn reflector() -> io::Result<Program> {
    let mut code = Assembler::default();
    let pass = code.label();
    require_udp(&mut code, pass);
    let addresses = [(U32, 0, 6), (U16, 4, 10), (U32, IP_SOURCE, IP_SOURCE + 4), (U16, SOURCE_PORT, SOURCE_PORT + 2)];
    for (size, first, second) in addresses {
        code.load(size, R3, (R2, first)).load(size, R4, (R2, second));
        code.store(size, (R2, first), R4).store(size, (R2, second), R3);
    }
    code.load(U8, R3, (R2, FLAGS)).or(R3, 0x80).store(U8, (R2, FLAGS), R3).store(U16, (R2, UDP_CHECKSUM), 0);
    code.exit_with(XdpAction::Transmit).place(pass).exit_with(XdpAction::Pass);
    Program::load(&code.finish())
}

/// Jumps unless the frame has IPv4, UDP and room for a DNS header. Expects the context in `R1`, and sets `R2` and `R3`
/// to the start and the end of the frame.
fn require_udp(code: &mut Assembler, otherwise: JumpLabel) {
    code.load(U32, R2, (R1, context::DATA)).load(U32, R3, (R1, context::DATA_END));
    code.set(R1, R2).add(R1, DNS_HEADER_END).jump_if(R1, Greater, R3, otherwise);
    code.jump_unless_octets((R2, ETHER_TYPE), &[8, 0], R1, otherwise);
    code.load(U8, R1, (R2, IP_PROTOCOL)).jump_if(R1, NotEqual, libc::IPPROTO_UDP, otherwise);
}
