//! Dynamic updates over UDP. A worker cannot wait until an update is stored, so another task sends that response.

use std::collections::HashMap;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use signpost_core::wire::batch::DatagramBatch;
use socket2::{MsgHdr, SockAddr, SockRef};

use super::udp;
use crate::acme::Acme;

/// Receiver of dynamic updates, with the sockets through which it responds.
#[derive(Clone)]
pub struct Updates {
    pub(super) acme: Arc<Acme>,
    /// One UDP socket of each listener. It also sends the responses to updates that XDP has received.
    sockets: Arc<Mutex<HashMap<SocketAddr, Weak<udp::Socket>>>>,
}

impl Updates {
    pub fn new(acme: Arc<Acme>) -> Updates {
        Updates { acme, sockets: Arc::default() }
    }

    pub(super) fn add_socket(&self, listener: SocketAddr, socket: &Arc<udp::Socket>) {
        let mut sockets = self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        sockets.retain(|_, socket| socket.strong_count() > 0);
        sockets.insert(listener, Arc::downgrade(socket));
    }

    /// Handles the datagram at `index`, which `listener` has received. `proxy` is its sender if that is not the client.
    #[cold]
    pub(super) fn receive(
        &self,
        batch: &mut impl DatagramBatch,
        index: usize,
        listener: SocketAddr,
        proxy: Option<SocketAddr>,
    ) {
        let (sockets, control) = (self.sockets.clone(), batch.reply_control(index).to_vec());
        let Some(datagram) = batch.datagram(index) else { return };
        let peer = SockAddr::from(proxy.unwrap_or(datagram.source));
        let reply = move |response: Vec<u8>| {
            let socket = sockets.lock().unwrap_or_else(PoisonError::into_inner).get(&listener).and_then(Weak::upgrade);
            let buffers = [IoSlice::new(&response)];
            let message = MsgHdr::new().with_addr(&peer).with_buffers(&buffers).with_control(&control);
            // Like any datagram, the response may be lost.
            let _ = socket.map(|socket| SockRef::from(&*socket).sendmsg(&message, libc::MSG_DONTWAIT));
        };
        if let Some(response) = self.acme.receive(&datagram.buffer[..datagram.length], reply)
            && let Some(space) = datagram.buffer.get_mut(..response.len())
        {
            space.copy_from_slice(&response);
            batch.reply(index, response.len());
        }
    }
}
