//! Handover of listening sockets to a successor process over a Unix socket (`SCM_RIGHTS`). Both processes
//! then share the same sockets. Each can read queries that are waiting in them, so none are lost when the
//! first process ends.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, OwnedFd};

use rustix::cmsg_space;
use rustix::io::retry_on_intr;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use serde::{Deserialize, Serialize};
use signpost_core::settings::Protocol;

/// Maximum size in bytes of a message between the old and the new process. Most have about a hundred bytes.
const MAX_MESSAGE_SIZE: usize = 1024;

/// Purpose of a socket that is handed over to the next process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SocketRole {
    Udp,
    Tcp,
    /// UDP socket of a listener for DNS over QUIC.
    Quic,
    Admin,
    /// Descriptor that keeps an XDP program attached. It is sent with the address of one DNS listener that uses it.
    XdpLink,
    /// Connection over which the next process receives the state of this one. Its address has no meaning.
    State,
}

impl SocketRole {
    /// Returns the role of the socket on which a listener accepts connections.
    pub fn for_connections(protocol: Protocol) -> SocketRole {
        match protocol {
            Protocol::Plain | Protocol::Tls | Protocol::Https => SocketRole::Tcp,
            Protocol::Quic => SocketRole::Quic,
        }
    }
}

/// Message between the old and the new process during an upgrade. A `Socket` message carries the file descriptor.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum HandoverMessage {
    Socket {
        role: SocketRole,
        address: SocketAddr,
    },
    /// All sockets were sent.
    End,
    /// The new process answers queries.
    Ready,
}

/// Sockets that were handed over and are not in use yet. Dropping this value closes them.
#[derive(Debug, Default)]
pub struct InheritedSockets(Vec<(SocketRole, SocketAddr, OwnedFd)>);

impl InheritedSockets {
    pub fn add(&mut self, role: SocketRole, address: SocketAddr, socket: OwnedFd) {
        self.0.push((role, address, socket));
    }

    pub fn contains(&self, role: SocketRole, address: SocketAddr) -> bool {
        self.0.iter().any(|(r, a, _)| (*r, *a) == (role, address))
    }

    /// Removes and returns all sockets with this role and address.
    pub fn remove(&mut self, role: SocketRole, address: SocketAddr) -> Vec<OwnedFd> {
        self.0.extract_if(.., |(r, a, _)| (*r, *a) == (role, address)).map(|(_, _, socket)| socket).collect()
    }

    /// Removes and returns all sockets with this role.
    pub fn remove_all(&mut self, role: SocketRole) -> Vec<OwnedFd> {
        self.0.extract_if(.., |(r, _, _)| *r == role).map(|(_, _, socket)| socket).collect()
    }
}

/// One end of the Unix socket over which a process hands its listening sockets to its successor.
#[derive(Debug)]
pub struct HandoverChannel(OwnedFd);

impl From<OwnedFd> for HandoverChannel {
    fn from(end: OwnedFd) -> HandoverChannel {
        HandoverChannel(end)
    }
}

impl From<HandoverChannel> for OwnedFd {
    fn from(line: HandoverChannel) -> OwnedFd {
        line.0
    }
}

impl HandoverChannel {
    /// Creates a connected pair of channels, one for each process. The socket type preserves message boundaries.
    pub fn pair() -> io::Result<(HandoverChannel, HandoverChannel)> {
        let (one, other) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        Ok((HandoverChannel(one), HandoverChannel(other)))
    }

    pub fn hand_over<'s>(
        &self,
        sockets: impl Iterator<Item = (SocketRole, SocketAddr, BorrowedFd<'s>)>,
    ) -> io::Result<()> {
        for (role, address, socket) in sockets {
            self.send(&HandoverMessage::Socket { role, address }, Some(socket))?;
        }
        self.send(&HandoverMessage::End, None)
    }

    /// Receives all sockets that the previous process hands over.
    pub fn take_over(&self) -> io::Result<InheritedSockets> {
        let mut inherited = InheritedSockets::default();
        loop {
            match self.receive()? {
                (HandoverMessage::Socket { role, address }, Some(socket)) => inherited.add(role, address, socket),
                (HandoverMessage::End, None) => return Ok(inherited),
                (message, _) => return Err(unexpected(&format!("{message:?}"))),
            }
        }
    }

    pub fn send_ready(&self) -> io::Result<()> {
        self.send(&HandoverMessage::Ready, None)
    }

    /// Waits until the other process is ready. Returns an error if it has ended.
    pub fn await_ready(&self) -> io::Result<()> {
        match self.receive()? {
            (HandoverMessage::Ready, _) => Ok(()),
            (message, _) => Err(unexpected(&format!("{message:?}"))),
        }
    }

    fn send(&self, message: &HandoverMessage, socket: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let text = serde_json::to_vec(message)?;
        let sockets: Vec<BorrowedFd<'_>> = socket.into_iter().collect();
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !sockets.is_empty() && !control.push(SendAncillaryMessage::ScmRights(&sockets)) {
            return Err(unexpected("the control buffer is too small for a socket"));
        }
        sendmsg(&self.0, &[IoSlice::new(&text)], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    fn receive(&self) -> io::Result<(HandoverMessage, Option<OwnedFd>)> {
        let mut text = [0; MAX_MESSAGE_SIZE];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut parts = [IoSliceMut::new(&mut text)];
        let received = retry_on_intr(|| recvmsg(&self.0, &mut parts, &mut control, RecvFlags::CMSG_CLOEXEC))?;
        let sockets = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut sockets) => sockets.next(),
            _ => None,
        });
        if received.bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let message = serde_json::from_slice(&text[..received.bytes])
            .map_err(|_| unexpected(&String::from_utf8_lossy(&text[..received.bytes])))?;
        Ok((message, sockets))
    }
}

fn unexpected(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("unexpected message while handing over sockets: {what}"))
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn the_new_process_reads_datagrams_received_before() {
        let (old, new) = HandoverChannel::pair().unwrap();
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        let other: SocketAddr = "127.0.0.1:1".parse().unwrap();
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.send_to(b"early", address).unwrap();
        let both = [(SocketRole::Udp, address, socket.as_fd()), (SocketRole::Tcp, other, socket.as_fd())];
        old.hand_over(both.into_iter()).unwrap();
        drop(socket);
        let mut inherited = new.take_over().unwrap();
        assert!(inherited.contains(SocketRole::Udp, address) && !inherited.contains(SocketRole::Admin, address));
        let mut taken = inherited.remove(SocketRole::Udp, address);
        assert!(!inherited.contains(SocketRole::Udp, address) && inherited.contains(SocketRole::Tcp, other));
        let socket = UdpSocket::from(taken.pop().unwrap());
        assert!(taken.is_empty());
        client.send_to(b"late", address).unwrap();
        let mut buffer = [0; 9];
        for expected in [&b"early"[..], b"late"] {
            let (length, _) = socket.recv_from(&mut buffer).unwrap();
            assert_eq!(&buffer[..length], expected);
        }
        new.send_ready().unwrap();
        old.await_ready().unwrap();
        drop(new);
        assert_eq!(old.await_ready().unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert!(old.send_ready().is_err(), "sending to an ended process returns an error");
    }

    #[test]
    fn other_messages_are_errors() {
        let (one, other) = HandoverChannel::pair().unwrap();
        rustix::net::send(&one.0, b"GET / HTTP/1.1", SendFlags::empty()).unwrap();
        let error = other.take_over().unwrap_err().to_string();
        assert_eq!(error, "unexpected message while handing over sockets: GET / HTTP/1.1");
        one.send_ready().unwrap();
        assert!(other.take_over().is_err());
    }
}
