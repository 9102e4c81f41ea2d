//! The XDP program. It selects the UDP packets for the listeners, and redirects them to the socket of their queue.
//! It passes all other frames to the kernel, also those that need more than exchanging the addresses for a reply.

use std::net::IpAddr;

use signpost_core::settings::Listener;

use super::assembler::JumpCondition::{AtLeast, AtMost, Equal, Greater, HasBits, NotEqual};
use super::assembler::Register::{R1, R2, R3, R4, R5, R6};
use super::assembler::Size::{U8, U16, U32};
use super::assembler::{Address, Assembler, Helper, Instruction, JumpLabel, XdpAction, context};
use super::bpf::Map;
use super::frame::{DESTINATION_PORT, ETHER_TYPE, IP, IPV4, IPV6, Layout, SOURCE_MAC, UDP, UDP_LENGTH};

/// Maximum length of a frame that the XDP program handles: that for an MTU of 1500. It fits into one AF_XDP buffer.
const MAX_FRAME: i32 = 1514;

/// Builds the XDP program for the interface `mac`. It redirects queries for `listeners` to the AF_XDP `sockets`.
/// Other frames go to the kernel.
pub(super) fn assemble(mac: [u8; 6], listeners: &[Listener], sockets: &Map) -> Vec<Instruction> {
    let mut code = Assembler::default();
    let pass = code.label();
    let redirect = code.label();

    // R1 has the context, and is needed for other values below.
    code.set(R6, R1);
    load_frame(&mut code, IPV4.message(), pass);
    // The kernel gets frames that are too long or have another destination.
    code.set(R4, R2).add(R4, MAX_FRAME + 1).jump_if(R4, AtMost, R3, pass);
    code.jump_unless_octets(in_frame(0), &mac, R4, pass);
    // The lowest bit marks a multicast address.
    code.load(U8, R4, in_frame(SOURCE_MAC)).jump_if(R4, HasBits, 1, pass);

    for layout in [&IPV4, &IPV6] {
        let other_version = code.label();
        code.jump_unless_octets(in_frame(ETHER_TYPE), &layout.ether_type, R4, other_version);
        check_headers(&mut code, layout, pass);
        for listener in listeners.iter().filter(|listener| listener.address.is_ipv4() == layout.is_ipv4) {
            let other_listener = code.label();
            let address = match listener.address.ip() {
                IpAddr::V4(address) => address.octets().to_vec(),
                IpAddr::V6(address) => address.octets().to_vec(),
            };
            let port = listener.address.port().to_be_bytes();
            code.jump_unless_octets(in_frame(layout.destination), &address, R4, other_listener);
            code.jump_unless_octets(in_frame(layout.udp + DESTINATION_PORT), &port, R4, other_listener);
            code.jump(redirect).place(other_listener);
        }
        code.jump(pass).place(other_version);
    }

    code.place(pass).exit_with(XdpAction::Pass);
    // The third argument is the action if the queue has no socket.
    code.place(redirect).set_map(R1, sockets).load(U32, R2, (R6, context::RX_QUEUE_INDEX));
    code.set(R3, XdpAction::Pass as i32).call(Helper::RedirectMap).exit();
    code.finish()
}

/// Emits code that jumps to `pass` unless the frame is an unfragmented UDP packet whose source can receive a reply.
fn check_headers(code: &mut Assembler, layout: &Layout, pass: JumpLabel) {
    if layout.is_ipv4 {
        // Version 4 without options.
        code.load(U8, R4, in_frame(IP)).jump_if(R4, NotEqual, 0x45, pass);
        code.load(U8, R4, in_frame(IP + 9)).jump_if(R4, NotEqual, i32::from(UDP), pass);
        // The flag "more fragments" and the fragment offset.
        code.load(U16, R4, in_frame(IP + 6)).jump_if(R4, HasBits, i32::from(0x3fff_u16.to_be()), pass);
        // This network, loopback, multicast and reserved addresses (RFC 1812 section 5.3.7).
        code.load(U8, R4, in_frame(layout.source));
        code.jump_if(R4, Equal, 0, pass).jump_if(R4, Equal, 127, pass).jump_if(R4, AtLeast, 224, pass);
    } else {
        require_length(code, layout.message(), pass);
        code.load(U8, R4, in_frame(IP)).shift_right(R4, 4).jump_if(R4, NotEqual, 6, pass);
        code.load(U8, R4, in_frame(IP + 6)).jump_if(R4, NotEqual, i32::from(UDP), pass);
        // Multicast, and ::/16 with the unspecified, loopback and IPv4-mapped addresses.
        code.load(U8, R4, in_frame(layout.source)).jump_if(R4, Equal, 0xff, pass);
        code.load(U16, R4, in_frame(layout.source)).jump_if(R4, Equal, 0, pass);
    }
    // The source port.
    code.load(U16, R4, in_frame(layout.udp)).jump_if(R4, Equal, 0, pass);
    // The lengths in the UDP header and in the IP header must agree.
    code.load(U16, R4, in_frame(layout.udp + UDP_LENGTH)).convert_u16(R4).add(R4, layout.extra_length as i32);
    code.load(U16, R5, in_frame(layout.length)).convert_u16(R5).jump_if(R4, NotEqual, R5, pass);
}

/// Emits code that loads the frame's start and end into `R2` and `R3`, from the XDP context in `R6`. The code jumps to
/// `too_short` if the frame has fewer than `length` octets, and overwrites `R4`.
fn load_frame(code: &mut Assembler, length: usize, too_short: JumpLabel) {
    code.load(U32, R2, (R6, context::DATA)).load(U32, R3, (R6, context::DATA_END));
    require_length(code, length, too_short);
}

/// Emits a jump to `too_short` unless the frame (`R2` to `R3`) has `length` octets or more, as the BPF verifier demands.
fn require_length(code: &mut Assembler, length: usize, too_short: JumpLabel) {
    code.set(R4, R2).add(R4, length as i32).jump_if(R4, Greater, R3, too_short);
}

/// Returns the memory operand for the frame's octet at `offset`. It is valid after the code of [`load_frame`].
fn in_frame(offset: usize) -> Address {
    (R2, offset as i32)
}
