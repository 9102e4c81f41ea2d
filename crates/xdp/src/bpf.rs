//! The commands of bpf(2) that an XDP program needs. The constants and structures are those of `linux/bpf.h`.

#![allow(unsafe_code, reason = "bpf(2) has no wrapper in libc or rustix")]

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::ptr;
use std::sync::atomic::AtomicU64;

use super::assembler::Instruction;
use super::mapping::Mapping;

const MAP_CREATE: i32 = 0;
const MAP_UPDATE_ELEM: i32 = 2;
const MAP_DELETE_ELEM: i32 = 3;
const PROG_LOAD: i32 = 5;
const OBJ_GET_INFO_BY_FD: i32 = 15;
const LINK_CREATE: i32 = 28;
const LINK_UPDATE: i32 = 29;

const MAP_TYPE_ARRAY: u32 = 2;
const MAP_TYPE_XSKMAP: u32 = 17;
const F_MMAPABLE: u32 = 1 << 10;
const PROG_TYPE_XDP: u32 = 6;
const ATTACH_TYPE_XDP: u32 = 37;
const XDP_FLAGS_DRV_MODE: u32 = 1 << 2;

/// BPF map.
#[derive(Debug)]
pub struct Map(OwnedFd);

impl Map {
    /// Creates a map with an AF_XDP socket for each receive queue. It is empty at first.
    pub fn for_sockets(queues: u32) -> io::Result<Map> {
        Map::new(MAP_TYPE_XSKMAP, size_of::<u32>() as u32, queues, 0)
    }

    fn new(kind: u32, value_size: u32, entries: u32, flags: u32) -> io::Result<Map> {
        // SAFETY: the arguments contain no pointer.
        unsafe { create(MAP_CREATE, &mut [kind, size_of::<u32>() as u32, value_size, entries, flags]) }.map(Map)
    }

    /// Sets or removes the socket of a queue in a map from [`for_sockets`](Map::for_sockets).
    pub fn set_socket(&self, queue: u32, socket: Option<BorrowedFd<'_>>) -> io::Result<()> {
        #[repr(C)]
        struct Arguments {
            map: [u32; 2],
            key: u64,
            value: u64,
            flags: u64,
        }
        let socket = socket.map(|socket| socket.as_raw_fd());
        let (command, value) = match &socket {
            Some(descriptor) => (MAP_UPDATE_ELEM, address(descriptor)),
            None => (MAP_DELETE_ELEM, 0),
        };
        let mut arguments = Arguments { map: [number(&self.0), 0], key: address(&queue), value, flags: 0 };
        // SAFETY: the kernel only reads the key and the value, which have 32 bits in such a map.
        unsafe { run(command, &mut arguments) }.map(drop)
    }
}

impl AsFd for Map {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Memory that both a BPF program and this process can read and write. It contains zeros at first.
#[derive(Debug)]
pub struct SharedMemory {
    map: Map,
    mapping: Mapping,
    words: usize,
}

impl SharedMemory {
    /// Creates memory with this number of 64-bit words. More than 4 MiB need Linux 6.0.
    pub fn new(words: usize) -> io::Result<SharedMemory> {
        let length = words * size_of::<u64>();
        let map = Map::new(MAP_TYPE_ARRAY, length.try_into().map_err(io::Error::other)?, 1, F_MMAPABLE)?;
        Ok(SharedMemory { mapping: Mapping::of(map.as_fd(), 0, length)?, map, words })
    }

    /// Returns the BPF map that holds this memory. A BPF program needs the map to get the memory's address.
    pub fn map(&self) -> &Map {
        &self.map
    }

    pub fn words(&self) -> &[AtomicU64] {
        // SAFETY: the words are within the mapping, and atomics allow concurrent changes.
        unsafe { std::slice::from_raw_parts(self.mapping.pointer(0, self.words), self.words) }
    }
}

/// XDP program that the kernel has verified.
#[derive(Debug)]
pub struct Program(OwnedFd);

impl Program {
    /// Loads a program. If the kernel's verifier rejects it, the error has the end of the verifier's log.
    pub fn load(instructions: &[Instruction]) -> io::Result<Program> {
        let error = match load_with_log(instructions, &mut []) {
            Ok(program) => return Ok(program),
            Err(error) => error,
        };

        // The log makes loading slow, so only a second attempt has it.
        let mut log = vec![0; 1 << 20];
        if let Ok(program) = load_with_log(instructions, &mut log) {
            return Ok(program);
        }
        let log = String::from_utf8_lossy(&log);
        // The last line has only statistics.
        match log.trim_end_matches('\0').lines().rev().find(|line| !line.starts_with("processed ")) {
            Some(reason) => Err(io::Error::new(error.kind(), format!("{error}; the verifier reports: {reason}"))),
            None => Err(error),
        }
    }
}

fn load_with_log(instructions: &[Instruction], log: &mut [u8]) -> io::Result<Program> {
    #[repr(C)]
    struct Arguments {
        program_type: u32,
        instruction_count: u32,
        instructions: u64,
        license: u64,
        log_level: u32,
        log_size: u32,
        log: u64,
        version_and_flags: [u32; 2],
        name: [u8; 16],
        offload_interface: u32,
        attach_type: u32,
    }
    let mut arguments = Arguments {
        program_type: PROG_TYPE_XDP,
        instruction_count: instructions.len() as u32,
        instructions: address(instructions),
        // None of the helpers is restricted to programs under the GPL.
        license: address(c""),
        log_level: u32::from(!log.is_empty()),
        log_size: log.len() as u32,
        log: if log.is_empty() { 0 } else { log.as_mut_ptr() as u64 },
        version_and_flags: [0; 2],
        name: *b"signpost\0\0\0\0\0\0\0\0",
        offload_interface: 0,
        attach_type: ATTACH_TYPE_XDP,
    };
    // SAFETY: the pointers are valid for the given lengths, and the kernel writes only to the log.
    unsafe { create(PROG_LOAD, &mut arguments) }.map(Program)
}

/// Attachment of a program to an interface. It ends when the last process closes the link, also after a crash.
#[derive(Debug)]
pub struct Link(OwnedFd);

impl Link {
    /// Attaches a program in driver mode to the interface with this index.
    pub fn attach(program: &Program, interface: u32) -> io::Result<Link> {
        let mut arguments = [number(&program.0), interface, ATTACH_TYPE_XDP, XDP_FLAGS_DRV_MODE];
        // SAFETY: the arguments contain no pointer.
        unsafe { create(LINK_CREATE, &mut arguments) }.map(Link)
    }

    /// Replaces the program. Each frame is handled by either the old or the new one.
    pub fn replace(&self, program: &Program) -> io::Result<()> {
        // SAFETY: the arguments contain no pointer.
        unsafe { run(LINK_UPDATE, &mut [number(&self.0), number(&program.0), 0, 0]) }.map(drop)
    }

    /// Returns the index of the interface, or 0 if it no longer exists.
    pub fn interface(&self) -> io::Result<u32> {
        #[repr(C)]
        struct Arguments {
            link: u32,
            length: u32,
            info: u64,
        }
        // In `struct bpf_link_info`, the index follows three numbers and padding.
        let mut info = [0_u32; 6];
        let link = number(&self.0);
        let length = size_of_val(&info) as u32;
        // SAFETY: the kernel writes at most `length` octets to `info`, which contains no pointers.
        unsafe { run(OBJ_GET_INFO_BY_FD, &mut Arguments { link, length, info: info.as_mut_ptr() as u64 }) }?;
        Ok(info[4])
    }
}

fn number(fd: &OwnedFd) -> u32 {
    fd.as_raw_fd() as u32
}

fn address<T: ?Sized>(value: &T) -> u64 {
    ptr::from_ref(value).cast::<u8>() as u64
}

/// Calls bpf(2) with `command`. `arguments` is the start of its `union bpf_attr`; the kernel sets the rest to zero.
///
/// # Safety
///
/// Pointers in `arguments` must be valid for the command.
unsafe fn run<T>(command: i32, arguments: &mut T) -> io::Result<i32> {
    // SAFETY: the size is that of `arguments`, and the caller is responsible for its contents.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, ptr::from_mut(arguments), size_of::<T>()) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result as i32) }
}

/// Runs a command that returns a new file descriptor.
///
/// # Safety
///
/// See [`run`].
unsafe fn create<T>(command: i32, arguments: &mut T) -> io::Result<OwnedFd> {
    // SAFETY: the caller is responsible for the arguments, and nothing else owns a new descriptor.
    unsafe { run(command, arguments).map(|fd| OwnedFd::from_raw_fd(fd)) }
}
