//! Sends and receives several datagrams with one system call.
#![allow(unsafe_code, reason = "calls recvmmsg")]

use std::net::UdpSocket;
use std::os::fd::{AsFd, AsRawFd};
use std::{io, mem, ptr};

use socket2::{MsgHdr, SockAddr, SockRef};

/// Values of SOL_UDP and UDP_SEGMENT. The kernel divides the message into datagrams of this size (udp(7)).
const UDP_SEGMENT: (i32, i32) = (17, 103);

/// Sends `burst`, which contains `count` datagrams of equal length (UDP generic segmentation offload).
pub fn send(socket: &impl AsFd, target: &SockAddr, burst: &[u8], count: usize) -> io::Result<()> {
    let control = segment_size_message((burst.len() / count) as u16);
    let buffers = [io::IoSlice::new(burst)];
    let message = MsgHdr::new().with_addr(target).with_buffers(&buffers);
    let message = if count > 1 { message.with_control(&control) } else { message };
    SockRef::from(socket).sendmsg(&message, 0)?;
    Ok(())
}

/// Returns the control message with the datagram length. The layout is that of cmsg(3) on 64-bit Linux:
/// length, level, type, data, padding.
fn segment_size_message(length: u16) -> [u8; 24] {
    let mut control = [0; 24];
    control[..8].copy_from_slice(&18_u64.to_ne_bytes());
    control[8..12].copy_from_slice(&UDP_SEGMENT.0.to_ne_bytes());
    control[12..16].copy_from_slice(&UDP_SEGMENT.1.to_ne_bytes());
    control[16..18].copy_from_slice(&length.to_ne_bytes());
    control
}

/// Buffers for the datagrams of one call of [`receive`].
pub type Buffers = [[u8; 2048]; 32];

/// Returns the datagrams that have arrived, or the error `WouldBlock`.
pub fn receive<'a>(socket: &UdpSocket, buffers: &'a mut Buffers) -> io::Result<impl Iterator<Item = &'a [u8]>> {
    let mut vectors =
        buffers.each_mut().map(|buffer| libc::iovec { iov_len: buffer.len(), iov_base: buffer.as_mut_ptr().cast() });
    let mut headers = vectors.each_mut().map(|vector| {
        // SAFETY: The structure consists of integers and raw pointers, for which zero is valid.
        let mut header: libc::mmsghdr = unsafe { mem::zeroed() };
        header.msg_hdr.msg_iov = vector;
        header.msg_hdr.msg_iovlen = 1;
        header
    });
    let capacity = headers.len() as u32;
    // SAFETY: Each header points to one vector and each vector to one buffer. All of them outlive the call.
    let count = unsafe {
        libc::recvmmsg(socket.as_raw_fd(), headers.as_mut_ptr(), capacity, libc::MSG_DONTWAIT as _, ptr::null_mut())
    };
    let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
    Ok(buffers[..count].iter().zip(headers).map(|(buffer, header)| &buffer[..header.msg_len as usize]))
}
