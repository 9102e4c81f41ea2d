//! Answers to batches of datagrams: checks of the addresses, PROXY headers, the response rate limit, counters and the
//! query log.
//!
//! This module uses no sockets. A transport implements [`DatagramBatch`] for its buffers, and calls
//! [`AnswerHandler::answer`] between receiving and sending.

use std::hint::cold_path;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::model::ListenerPolicy;
use signpost_core::table::{PinnedTable, TableReader};
use signpost_core::wire::{MAX_PROXY_HEADER, MAX_UDP_PAYLOAD};

use crate::metrics::{DatagramDrop, UdpCounters};
use crate::net::proxy_protocol::{DatagramProxies, Proxies};
use crate::net::rate_limit::RateLimiter;
use crate::net::unix_time;
use crate::query_log::Sampler;

/// Maximum number of datagrams in a batch. Larger batches do not reduce the cost of a query measurably.
pub const BATCH: usize = 32;
const _: () = assert!(BATCH <= u32::BITS as usize, "a `u32` has a bit for each datagram of a batch");
/// Size of a receive buffer in octets. All queries are far shorter, and UDP answers have at most 1,232 octets.
pub const SLOT_SIZE: usize = 2048;
const _: () = assert!(MAX_PROXY_HEADER + MAX_UDP_PAYLOAD <= SLOT_SIZE, "a long query fits together with its header");

/// Datagrams that a transport has received together. Each `index` must be less than [`received`](Self::received).
pub trait DatagramBatch {
    /// Returns the number of entries, at most [`BATCH`].
    fn received(&self) -> usize;

    /// Returns the receive buffer of a datagram.
    fn buffer(&mut self, index: usize) -> &mut [u8; SLOT_SIZE];

    /// Returns a datagram, or `None` for an empty entry. A socket returns such an entry after its shutdown.
    fn datagram(&mut self, index: usize) -> Option<Datagram<'_>>;

    /// Returns the datagram if it has a valid IPv4 source and may be answered, which is the usual case. This is a
    /// faster form of [`admit_any`](Self::admit_any), which decides if the result is `None`.
    fn admit_ipv4(&self, index: usize) -> Option<Admitted<'_, Ipv4Addr>>;

    /// Returns the datagram, or the reason why it must not be answered. Returns `None` for an empty entry.
    #[inline(never)]
    fn admit_any(&mut self, index: usize) -> Option<Result<Admitted<'_, IpAddr>, DatagramDrop>> {
        let query = self.datagram(index)?;
        Some(query.admit().map(|address| (address, &*query.buffer, query.length)))
    }

    /// Replaces the source address and the length of a datagram. An answer goes to the source address that the
    /// datagram has when the batch is sent.
    fn replace(&mut self, index: usize, source: SocketAddr, length: usize);

    /// Makes a datagram an empty entry.
    fn discard(&mut self, index: usize);

    /// Queues the first `length` octets of a datagram's buffer as its answer.
    fn reply(&mut self, index: usize, length: usize);
}

/// Received datagram with its sender and its buffer.
pub struct Datagram<'a> {
    pub source: SocketAddr,
    /// The datagram was sent to a broadcast or multicast address.
    pub is_group_destination: bool,
    /// The datagram was longer than `buffer`.
    pub truncated: bool,
    /// Length of the datagram in `buffer`.
    pub length: usize,
    /// The whole receive buffer. An answer replaces the datagram in it.
    pub buffer: &'a mut [u8; SLOT_SIZE],
}

impl Datagram<'_> {
    /// Returns the source address, or the reason why the datagram must not be answered.
    #[inline]
    pub(super) fn admit(&self) -> Result<IpAddr, DatagramDrop> {
        let source = self.source.ip();
        let group = match source {
            IpAddr::V4(a) => a.is_broadcast() || a.is_multicast(),
            IpAddr::V6(a) => a.is_multicast(),
        };
        if self.source.port() == 0 {
            Err(DatagramDrop::SourcePort)
        } else if group || source.is_unspecified() {
            Err(DatagramDrop::SourceAddress)
        } else if self.is_group_destination {
            Err(DatagramDrop::DestinationAddress)
        } else if self.truncated {
            Err(DatagramDrop::Oversized)
        } else {
            Ok(source)
        }
    }
}

/// Source address, receive buffer and length of a datagram that may be answered.
pub type Admitted<'a, Address> = (Address, &'a [u8; SLOT_SIZE], usize);

/// Handler that answers queries from the answer table.
pub struct AnswerHandler {
    policy: ListenerPolicy,
    reader: TableReader,
    responder: Responder,
    /// Limit for responses; `None` for internal views.
    limiter: Option<RateLimiter>,
    pub(super) counters: UdpCounters,
    /// Sampler of the query log; `None`: off.
    sampler: Option<Sampler>,
    /// Proxies whose datagrams have PROXY headers; `None`: none.
    proxies: Option<DatagramProxies>,
}

impl AnswerHandler {
    pub fn new(policy: ListenerPolicy, reader: TableReader, seed: u64, counters: UdpCounters) -> AnswerHandler {
        let responder = Responder::with_slots(seed, BATCH);
        let limiter = (!policy.view.is_internal()).then(|| RateLimiter::for_process(seed));
        AnswerHandler { policy, reader, responder, limiter, counters, sampler: None, proxies: None }
    }

    /// Enables the query log.
    pub fn set_sampler(&mut self, sampler: Sampler) {
        self.sampler = Some(sampler);
    }

    /// Expects PROXY headers in the datagrams of these peers.
    pub fn set_proxies(&mut self, proxies: Proxies) {
        self.proxies = Some(DatagramProxies::new(proxies));
    }

    /// Writes each answer over its query and queues it. Does not allocate, lock or make system calls.
    pub fn answer(&mut self, batch: &mut impl DatagramBatch) {
        let AnswerHandler { policy, reader, responder, limiter, counters, sampler, proxies } = self;
        if let Some(proxies) = proxies {
            proxies.remove_headers(batch, counters);
        }
        let is_logged = sampler.as_ref().is_some_and(Sampler::is_enabled);
        let now = unix_time();
        responder.set_time(now.as_secs() as u32);
        // The table is released before sending, because a reader must not delay updates while it waits for
        // the kernel.
        reader.with(|table| {
            if let Some(limiter) = limiter {
                limiter.start_batch(table, now);
            }
            let admitted = read_queries(batch, *policy, table, responder, counters);
            for index in set_bits(admitted) {
                responder.prefetch(index, table);
            }
            for index in set_bits(admitted) {
                let mut action = responder.answer_slot(index, table, batch.buffer(index));
                if let Some(limiter) = limiter {
                    action = limiter.apply(action, responder, index, table, batch.buffer(index), counters);
                }
                match action {
                    ResponseAction::Send { length, outcome } => {
                        let length = usize::from(length);
                        counters.count_answer(outcome, responder.zone_label(index));
                        if is_logged
                            && let Some(sampler) = sampler
                            && sampler.is_sampled()
                            && let Some(query) = batch.datagram(index)
                        {
                            cold_path();
                            sampler.record(query.source, Transport::Udp, outcome, &query.buffer[..length]);
                        }
                        batch.reply(index, length);
                    }
                    ResponseAction::Drop(cause) => {
                        cold_path();
                        counters.count_drop(cause);
                    }
                }
            }
        });
        if let Some(proxies) = proxies {
            proxies.restore_sources(batch);
        }
    }
}

/// Reads each datagram that may be answered into the responder's slot with the same index. Returns one bit for each
/// of these datagrams.
#[inline(always)]
fn read_queries(
    batch: &mut impl DatagramBatch,
    policy: ListenerPolicy,
    table: &PinnedTable<'_>,
    responder: &mut Responder,
    counters: &mut UdpCounters,
) -> u32 {
    let mut admitted = 0_u32;
    for index in 0..batch.received() {
        let at = responder.slot(index);
        let from = |address| Client { address, policy, transport: Transport::Udp, keepalive: 0 };
        let (slot, length) = match batch.admit_ipv4(index) {
            Some((address, slot, length)) => {
                at.set_client(from(address.into()));
                (slot, length)
            }
            None => match batch.admit_any(index) {
                Some(Ok((address, slot, length))) => {
                    at.set_client(from(address));
                    (slot, length)
                }
                Some(Err(cause)) => {
                    counters.count_datagram_drop(cause);
                    continue;
                }
                None => continue,
            },
        };
        at.read(table, slot, length);
        admitted |= 1 << index;
    }
    admitted
}

/// Returns the indexes of the bits that are set, in ascending order.
#[inline(always)]
fn set_bits(mut set: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = (set != 0).then(|| set.trailing_zeros() as usize);
        set &= set.wrapping_sub(1);
        first
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_sources_and_destinations_are_rejected() {
        let admit = |source: &str, is_group_destination, truncated| {
            let source = source.parse().unwrap();
            Datagram { source, is_group_destination, truncated, length: 0, buffer: &mut [0; SLOT_SIZE] }.admit()
        };
        assert_eq!(admit("192.0.2.1:53", false, false), Ok("192.0.2.1".parse().unwrap()));
        assert_eq!(admit("[2001:db8::1]:53", false, false), Ok("2001:db8::1".parse().unwrap()));
        assert_eq!(admit("192.0.2.1:0", false, false), Err(DatagramDrop::SourcePort));
        for group in ["0.0.0.0:1", "255.255.255.255:1", "224.0.0.1:1", "[::]:1", "[ff02::1]:1"] {
            assert_eq!(admit(group, false, false), Err(DatagramDrop::SourceAddress), "{group}");
        }
        assert_eq!(admit("192.0.2.1:53", true, false), Err(DatagramDrop::DestinationAddress));
        assert_eq!(admit("192.0.2.1:53", false, true), Err(DatagramDrop::Oversized));
    }
}
