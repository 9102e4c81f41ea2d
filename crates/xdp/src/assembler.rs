//! Assembler for BPF programs (RFC 9669), so that building Signpost needs no BPF compiler.
//!
//! It has only the instructions that Signpost and the load generator in `benches/xdp` use.
//! Arithmetic has 64 bits, and comparisons are unsigned.

use std::os::fd::{AsFd, AsRawFd};

use super::bpf::Map;

/// Register. `R0` has the result of a call or of the program, and `R1` to `R5` have the arguments of a call, which
/// destroys them. `R6` to `R9` keep their values. `R10` points to the end of the stack, which has 512 octets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Register {
    R0,
    R1,
    R2,
    R3,
    R4,
    R5,
    R6,
    R7,
    R8,
    R9,
    R10,
}

/// Second operand of an instruction.
#[derive(Debug, Clone, Copy)]
pub enum Operand {
    Register(Register),
    /// Constant whose sign is extended to 64 bits.
    Constant(i32),
}

impl From<Register> for Operand {
    fn from(register: Register) -> Operand {
        Operand::Register(register)
    }
}

impl From<i32> for Operand {
    fn from(constant: i32) -> Operand {
        Operand::Constant(constant)
    }
}

/// Memory operand of a BPF instruction: a register that holds a pointer, and an offset from it in octets.
pub type Address = (Register, i32);

/// Size of a value in memory.
#[derive(Debug, Clone, Copy)]
pub enum Size {
    U8 = 0x10,
    U16 = 0x08,
    U32 = 0x00,
    U64 = 0x18,
}

/// Condition of a jump.
#[derive(Debug, Clone, Copy)]
pub enum JumpCondition {
    Equal = 0x10,
    NotEqual = 0x50,
    Greater = 0x20,
    AtLeast = 0x30,
    Less = 0xa0,
    AtMost = 0xb0,
    /// The operands have a common bit.
    HasBits = 0x40,
}

/// Function of the kernel, see bpf-helpers(7).
#[derive(Debug, Clone, Copy)]
pub enum Helper {
    RedirectMap = 51,
    XdpAdjustTail = 65,
    XdpLoadBytes = 189,
    XdpStoreBytes = 190,
}

/// Result of an XDP program.
#[derive(Debug, Clone, Copy)]
pub enum XdpAction {
    Drop = 1,
    /// The kernel's network stack gets the frame.
    Pass = 2,
    /// The frame leaves through the interface on which it arrived.
    Transmit = 3,
}

/// Offsets in `struct xdp_md`, the argument of an XDP program. Each field has 32 bits.
pub mod context {
    pub const DATA: i32 = 0;
    pub const DATA_END: i32 = 4;
    pub const RX_QUEUE_INDEX: i32 = 16;
}

/// Target of jumps.
#[derive(Debug, Clone, Copy)]
pub struct JumpLabel(usize);

/// One BPF instruction, in the layout of the kernel's `struct bpf_insn`.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub struct Instruction {
    opcode: u8,
    registers: u8,
    offset: i16,
    constant: i32,
}

const LOAD_WIDE: u8 = 0x18;
const LOAD: u8 = 0x61;
const STORE_CONSTANT: u8 = 0x62;
const STORE_REGISTER: u8 = 0x63;
const ATOMIC_64: u8 = 0xdb;
const ARITHMETIC: u8 = 0x07;
const TO_BIG_ENDIAN: u8 = 0xdc;
const JUMP: u8 = 0x05;
const JUMP_32: u8 = 0x06;
const CALL: u8 = 0x85;
const EXIT: u8 = 0x95;
/// Bit of an opcode whose second operand is a register.
const FROM_REGISTER: u8 = 0x08;

/// Program that is being written. Each method appends an instruction.
#[derive(Debug, Default)]
pub struct Assembler {
    instructions: Vec<Instruction>,
    /// Position of each label; `None`: not placed yet.
    labels: Vec<Option<usize>>,
    /// Position and target of each jump.
    jumps: Vec<(usize, JumpLabel)>,
}

macro_rules! arithmetic {
    ($($name:ident $operator:literal $operation:literal),*) => {$(
        #[doc = concat!("`target ", $operator, " operand`")]
        pub fn $name(&mut self, target: Register, operand: impl Into<Operand>) -> &mut Self {
            self.push_with_operand(ARITHMETIC | $operation, target, operand.into())
        }
    )*};
}

impl Assembler {
    arithmetic!(
        set "=" 0xb0, add "+=" 0x00, subtract "-=" 0x10, multiply "*=" 0x20, and "&=" 0x50, or "|=" 0x40,
        shift_right ">>=" 0x70
    );

    /// Sets a register to a map, as the argument of a helper.
    pub fn set_map(&mut self, target: Register, map: &Map) -> &mut Self {
        self.push_wide(target, 1, [map.as_fd().as_raw_fd(), 0])
    }

    /// Sets `target` to the address of the octet at `offset` in `memory`, a [`SharedMemory`](super::bpf::SharedMemory).
    pub fn set_address(&mut self, target: Register, memory: &Map, offset: i32) -> &mut Self {
        self.push_wide(target, 2, [memory.as_fd().as_raw_fd(), offset])
    }

    /// Converts the lower 16 bits between the host's and the network's byte order, and clears the others.
    pub fn convert_u16(&mut self, target: Register) -> &mut Self {
        self.push(TO_BIG_ENDIAN, target, 0, 0, 16)
    }

    pub fn load(&mut self, size: Size, target: Register, (pointer, offset): Address) -> &mut Self {
        self.push(LOAD | size as u8, target, pointer as u8, offset, 0)
    }

    pub fn store(&mut self, size: Size, (pointer, offset): Address, value: impl Into<Operand>) -> &mut Self {
        match value.into() {
            Operand::Register(source) => self.push(STORE_REGISTER | size as u8, pointer, source as u8, offset, 0),
            Operand::Constant(constant) => self.push(STORE_CONSTANT | size as u8, pointer, 0, offset, constant),
        }
    }

    /// Atomically adds `value` to 64 bits in memory, and loads their old content into `value`. This is a memory barrier.
    pub fn fetch_add(&mut self, (pointer, offset): Address, value: Register) -> &mut Self {
        self.push(ATOMIC_64, pointer, value as u8, offset, 0x01)
    }

    pub fn call(&mut self, helper: Helper) -> &mut Self {
        self.push(CALL, Register::R0, 0, 0, helper as i32)
    }

    /// Ends the program with the result in `R0`.
    pub fn exit(&mut self) -> &mut Self {
        self.push(EXIT, Register::R0, 0, 0, 0)
    }

    pub fn exit_with(&mut self, action: XdpAction) -> &mut Self {
        self.set(Register::R0, action as i32).exit()
    }

    /// Returns a new label, which must be placed once.
    pub fn label(&mut self) -> JumpLabel {
        self.labels.push(None);
        JumpLabel(self.labels.len() - 1)
    }

    /// Places a label at the next instruction.
    pub fn place(&mut self, label: JumpLabel) -> &mut Self {
        self.labels[label.0] = Some(self.instructions.len());
        self
    }

    pub fn jump(&mut self, to: JumpLabel) -> &mut Self {
        self.jumps.push((self.instructions.len(), to));
        self.push(JUMP, Register::R0, 0, 0, 0)
    }

    pub fn jump_if(
        &mut self,
        left: Register,
        condition: JumpCondition,
        right: impl Into<Operand>,
        to: JumpLabel,
    ) -> &mut Self {
        self.jumps.push((self.instructions.len(), to));
        self.push_with_operand(JUMP | condition as u8, left, right.into())
    }

    /// Jumps to `to` unless the memory at `at` equals `octets`, whose length must be even. Overwrites register `scratch`.
    pub fn jump_unless_octets(&mut self, at: Address, octets: &[u8], scratch: Register, to: JumpLabel) -> &mut Self {
        for (part, offset) in octets.chunks(4).zip((at.1..).step_by(4)) {
            let (size, value) = match *part {
                [a, b, c, d] => (Size::U32, i32::from_ne_bytes([a, b, c, d])),
                [a, b] => (Size::U16, u16::from_ne_bytes([a, b]).into()),
                _ => panic!("the number of octets is odd"),
            };
            self.load(size, scratch, (at.0, offset));
            self.jumps.push((self.instructions.len(), to));
            self.push_with_operand(JUMP_32 | JumpCondition::NotEqual as u8, scratch, value.into());
        }
        self
    }

    /// Returns the program. It refers to its maps by file descriptors, so they must stay open until it is loaded.
    ///
    /// # Panics
    ///
    /// If the target of a jump was not placed.
    pub fn finish(mut self) -> Vec<Instruction> {
        for (position, label) in self.jumps {
            let target = self.labels[label.0].expect("each target of a jump is placed");
            let distance = target as isize - position as isize - 1;
            self.instructions[position].offset = distance.try_into().expect("the programs are short");
        }
        self.instructions
    }

    fn push_with_operand(&mut self, opcode: u8, target: Register, operand: Operand) -> &mut Self {
        match operand {
            Operand::Register(source) => self.push(opcode | FROM_REGISTER, target, source as u8, 0, 0),
            Operand::Constant(constant) => self.push(opcode, target, 0, 0, constant),
        }
    }

    /// Appends the double-length instruction that loads 64 bits into `target`. With `kind` 1, `first` is a map's file
    /// descriptor. With 2, `second` is also an offset into that map's value.
    fn push_wide(&mut self, target: Register, kind: u8, [first, second]: [i32; 2]) -> &mut Self {
        self.push(LOAD_WIDE, target, kind, 0, first).push(0, Register::R0, 0, 0, second)
    }

    fn push(&mut self, opcode: u8, target: Register, source: u8, offset: i32, constant: i32) -> &mut Self {
        let target = target as u8;
        let registers = if cfg!(target_endian = "little") { source << 4 | target } else { target << 4 | source };
        let offset = offset.try_into().expect("an offset has 16 bits");
        self.instructions.push(Instruction { opcode, registers, offset, constant });
        self
    }
}
