//! Proxies of a listener, which pass on the addresses of their clients with the PROXY protocol.
//!
//! Each datagram of a proxy has its own header. Before a batch is answered, the headers are removed, and the source
//! addresses in the batch are replaced by those of the clients. View, location, limits and query log therefore need
//! no further change. Before the answers are sent, the addresses of the proxies are restored.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use signpost_core::dns::wire::{ProxyHeader, ProxyHeaderError};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::metrics::{CloseReason, UdpCounters};
use signpost_core::dns::wire::batch::{BATCH, DatagramBatch, DatagramDrop};

/// Networks of the trusted proxies. Their queries must have a PROXY protocol header; those of other peers must not.
#[derive(Clone)]
pub struct Proxies(Arc<[IpNet]>);

impl Proxies {
    /// Creates the set of proxies, or returns `None` if `cidrs` is empty. Queries are then not examined for headers.
    pub fn new(cidrs: &Arc<[IpNet]>) -> Option<Proxies> {
        (!cidrs.is_empty()).then(|| Proxies(Arc::clone(cidrs)))
    }

    pub fn contains(&self, peer: IpAddr) -> bool {
        self.0.iter().any(|cidr| cidr.contains(&peer))
    }

    /// Reads the header at the start of a connection. Returns `None` if more octets are needed.
    pub fn read_first_octets(&self, peer: IpAddr, octets: &[u8]) -> Result<Option<ProxyHeader>, CloseReason> {
        ProxyHeader::read(octets, self.contains(peer)).map_err(|error| match error {
            ProxyHeaderError::Invalid => CloseReason::ProxyHeader,
            ProxyHeaderError::TooLong => CloseReason::LongProxyHeader,
            ProxyHeaderError::UnknownProxy => CloseReason::UnknownProxy,
        })
    }

    /// Reads the header of a proxy from a buffered stream, and nothing after it.
    pub async fn read_from(
        &self,
        proxy: IpAddr,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<ProxyHeader, CloseReason> {
        let mut octets = Vec::new();
        loop {
            let closed = if octets.is_empty() { CloseReason::PeerClosed } else { CloseReason::ConnectionLost };
            octets.push(stream.read_u8().await.map_err(|_| closed)?);
            if let Some(header) = self.read_first_octets(proxy, &octets)? {
                return Ok(header);
            }
        }
    }

    /// Returns the header of a datagram, or `None` if it has none.
    fn read_datagram(&self, peer: IpAddr, datagram: &[u8]) -> Result<Option<ProxyHeader>, DatagramDrop> {
        let is_proxy = self.contains(peer);
        match ProxyHeader::read(datagram, is_proxy) {
            // Other peers are only accepted without a header.
            Ok(_) if !is_proxy => Ok(None),
            Ok(Some(header)) => Ok(Some(header)),
            Ok(None) | Err(ProxyHeaderError::Invalid) => Err(DatagramDrop::ProxyHeader),
            Err(ProxyHeaderError::TooLong) => Err(DatagramDrop::LongProxyHeader),
            Err(ProxyHeaderError::UnknownProxy) => Err(DatagramDrop::UnknownProxy),
        }
    }
}

/// PROXY protocol state of a UDP worker: the trusted proxies, and the source addresses replaced in the current batch.
pub struct DatagramProxies {
    proxies: Proxies,
    /// Index in the batch and original source (the proxy) of each rewritten datagram. Preallocated for a full batch.
    replaced: Vec<(usize, SocketAddr)>,
}

impl DatagramProxies {
    pub fn new(proxies: Proxies) -> DatagramProxies {
        DatagramProxies { proxies, replaced: Vec::with_capacity(BATCH) }
    }

    /// Removes the headers from all datagrams of a batch, and sets the clients' addresses as their sources.
    /// Datagrams with invalid headers are counted and then ignored.
    #[inline(never)]
    pub fn remove_headers(&mut self, batch: &mut impl DatagramBatch, counters: &mut UdpCounters) {
        for index in 0..batch.received() {
            let Some(datagram) = batch.datagram(index) else { continue };
            // Other datagrams are dropped and counted later, like those of listeners without proxies.
            let Ok(peer) = datagram.admit() else { continue };
            let source = datagram.source;
            let length = datagram.length;
            match self.proxies.read_datagram(peer, &datagram.buffer[..length]) {
                Ok(None) => {}
                Ok(Some(header)) => {
                    datagram.buffer.copy_within(header.length..length, 0);
                    let mut client = header.client.unwrap_or(source);
                    if client.port() == 0 {
                        // dnsdist does not know the port of clients with DNS over HTTPS. The worker would drop their
                        // queries, because nobody can receive an answer at this port.
                        client.set_port(source.port());
                    }
                    batch.replace(index, client, length - header.length);
                    self.replaced.push((index, source));
                }
                Err(cause) => {
                    counters.count_datagram_drop(cause);
                    batch.discard(index);
                }
            }
        }
    }

    /// Sets each datagram's source back from the client's address to the proxy's, so that the answer goes to the proxy.
    pub fn restore_sources(&mut self, batch: &mut impl DatagramBatch) {
        for (index, proxy) in self.replaced.drain(..) {
            batch.replace(index, proxy, 0);
        }
    }
}
