//! Socket activation (sd_listen_fds(3)): systemd opens the sockets, and keeps them open while the server restarts.

use std::io;
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;

use signpost_core::settings::{Listener, Protocol};
use socket2::{Socket, Type};

use crate::system;

/// Sockets that systemd has passed to this process. Listeners use duplicates, so a reload can restart them.
#[derive(Default)]
pub struct ActivatedSockets(Vec<ActivatedSocket>);

struct ActivatedSocket {
    kind: Type,
    address: SocketAddr,
    socket: Socket,
}

/// Reason why the sockets of systemd cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ActivationError {
    #[error("LISTEN_FDS announces sockets of systemd, which need Linux; unset it, so that the server opens its own")]
    NeedsLinux,
    #[error("cannot use the sockets that systemd passed in LISTEN_FDS: {0}")]
    Unreadable(#[from] io::Error),
    #[error(
        "systemd passed a socket that does not listen for UDP or TCP; in the socket unit, use only ListenDatagram and \
         ListenStream with IP addresses, and Accept=no"
    )]
    Unsupported,
    #[error("the socket unit has {0} twice; remove one of the lines")]
    Duplicate(String),
    #[error(
        "{0} in the socket unit also receives IPv4; set BindIPv6Only=ipv6-only, and list IPv4 addresses separately"
    )]
    DualStack(String),
    #[error("{0} in the socket unit matches no listener; add the address to `listeners`, or remove it from the unit")]
    NoListener(String),
    #[error("a listener needs both UDP and TCP from systemd; add {0} to the socket unit")]
    Missing(String),
}

impl ActivatedSockets {
    /// Returns the sockets that `LISTEN_FDS` announces. Call it before the process opens any file.
    #[allow(unsafe_code, reason = "inherited descriptors are only known by their numbers")]
    pub fn from_environment() -> Result<ActivatedSockets, ActivationError> {
        let mut sockets = ActivatedSockets::default();
        for number in sd_notify::listen_fds()? {
            if !system::IS_LINUX {
                return Err(ActivationError::NeedsLinux);
            }
            // SAFETY: `listen_fds` has checked that the descriptor is open. Nothing in this process owns or closes it.
            let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
            sockets.add(descriptor.try_clone_to_owned()?.into())?;
        }
        Ok(sockets)
    }

    fn add(&mut self, socket: Socket) -> Result<(), ActivationError> {
        let kind = socket.r#type()?;
        let address = socket.local_addr()?.as_socket();
        let listens = kind == Type::DGRAM || (kind == Type::STREAM && system::is_listening(&socket)?);
        let address = address.filter(|_| listens).ok_or(ActivationError::Unsupported)?;
        if self.get(kind, address).is_some() {
            return Err(ActivationError::Duplicate(unit_line(kind, address)));
        }
        if address.is_ipv6() && address.ip().is_unspecified() && !socket.only_v6()? {
            return Err(ActivationError::DualStack(unit_line(kind, address)));
        }
        self.0.push(ActivatedSocket { kind, address, socket });
        Ok(())
    }

    /// Checks that each socket has a listener, because its queries would otherwise wait forever. A listener must get all
    /// of its sockets from systemd, or none.
    pub fn check(&self, listeners: &[Listener]) -> Result<(), ActivationError> {
        for &ActivatedSocket { kind, address, .. } in &self.0 {
            let at_address = listeners.iter().filter(|listener| listener.address == address);
            let needed = at_address.map(socket_types).find(|needed| needed.contains(&kind));
            let needed = needed.ok_or_else(|| ActivationError::NoListener(unit_line(kind, address)))?;
            if let Some(missing) = needed.iter().find(|kind| self.get(**kind, address).is_none()) {
                return Err(ActivationError::Missing(unit_line(*missing, address)));
            }
        }
        Ok(())
    }

    /// Reports whether systemd has passed the sockets of `listener`.
    pub fn covers(&self, listener: &Listener) -> bool {
        socket_types(listener).iter().all(|kind| self.get(*kind, listener.address).is_some())
    }

    pub(super) fn get(&self, kind: Type, address: SocketAddr) -> Option<&Socket> {
        self.0.iter().find(|entry| entry.kind == kind && entry.address == address).map(|entry| &entry.socket)
    }
}

fn socket_types(listener: &Listener) -> &'static [Type] {
    match listener.protocol() {
        Protocol::Plain => &[Type::DGRAM, Type::STREAM],
        Protocol::Tls | Protocol::Https => &[Type::STREAM],
        Protocol::Quic => &[Type::DGRAM],
    }
}

/// Returns the line of a socket unit that opens such a socket.
fn unit_line(kind: Type, address: SocketAddr) -> String {
    format!("{}={address}", if kind == Type::DGRAM { "ListenDatagram" } else { "ListenStream" })
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use signpost_core::model::ViewRule;
    use socket2::Domain;

    use super::*;

    #[test]
    fn errors_name_the_line_of_the_socket_unit() {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = udp.local_addr().unwrap();
        let mut sockets = ActivatedSockets::default();
        sockets.add(udp.try_clone().unwrap().into()).unwrap();
        let dual = Socket::new(Domain::IPV6, Type::DGRAM, None).unwrap();
        dual.set_only_v6(false).unwrap();
        for (result, expected) in [
            (sockets.check(&[]), format!("ListenDatagram={address} in the socket unit matches no listener")),
            (sockets.check(&[Listener::new(address, ViewRule::BySource)]), format!("add ListenStream={address} to")),
            (sockets.add(udp.into()), format!("has ListenDatagram={address} twice")),
            (sockets.add(dual), "set BindIPv6Only=ipv6-only".to_owned()),
            (sockets.add(Socket::new(Domain::IPV4, Type::STREAM, None).unwrap()), "Accept=no".to_owned()),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(&expected), "{error}");
        }
    }
}
