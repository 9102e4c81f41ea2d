//! Answers to batches of datagrams: checks of the addresses, PROXY headers, the response rate limit, counters and the
//! query log.
//!
//! This module uses no sockets. A transport implements [`DatagramBatch`] for its buffers, and calls
//! [`AnswerHandler::answer`] between receiving and sending.

use std::hint::cold_path;

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::dns::wire::batch::{BATCH, DatagramBatch};
use signpost_core::model::ListenerPolicy;
use signpost_core::table::{PinnedTable, TableReader};

use crate::metrics::{AnswerSampler, LabelSet, UdpCounters};
use crate::net::proxy_protocol::{DatagramProxies, Proxies};
use crate::net::rate_limit::RateLimiter;
use crate::net::unix_time;
use crate::query_log::Sampler;

/// Handler that answers queries from the answer table.
pub struct AnswerHandler {
    policy: ListenerPolicy,
    reader: TableReader,
    responder: Responder,
    /// Response rate limiter; `None` on listeners with an internal view (for clients inside a cluster).
    limiter: Option<RateLimiter>,
    pub(super) counters: UdpCounters,
    /// Sampler for the count of answers by cluster.
    traffic: AnswerSampler,
    /// Sampler of the query log; `None`: off.
    sampler: Option<Sampler>,
    /// Trusted proxies, whose datagrams start with a PROXY protocol header; `None`: the listener has no proxies.
    proxies: Option<DatagramProxies>,
}

impl AnswerHandler {
    pub fn new(policy: ListenerPolicy, reader: TableReader, seed: u64, counters: UdpCounters) -> AnswerHandler {
        let responder = Responder::with_slots(seed, BATCH);
        let limiter = (!policy.view.is_internal()).then(|| RateLimiter::for_process(seed));
        let traffic = AnswerSampler::new(seed);
        AnswerHandler { policy, reader, responder, limiter, counters, traffic, sampler: None, proxies: None }
    }

    /// Enables the query log, unless `sampler` is `None`.
    pub fn with_sampler(self, sampler: Option<Sampler>) -> AnswerHandler {
        AnswerHandler { sampler, ..self }
    }

    /// Expects PROXY headers in the datagrams of these peers.
    pub fn with_proxies(self, proxies: Option<Proxies>) -> AnswerHandler {
        AnswerHandler { proxies: proxies.map(DatagramProxies::new), ..self }
    }

    /// Writes each answer over its query and queues it. Queries cause no allocation, lock or system call.
    pub fn answer(&mut self, batch: &mut impl DatagramBatch) {
        let AnswerHandler { policy, reader, responder, limiter, counters, traffic, sampler, proxies } = self;
        if let Some(proxies) = proxies {
            proxies.remove_headers(batch, counters);
        }
        let is_logged = sampler.as_ref().is_some_and(Sampler::is_enabled);
        let now = unix_time();
        responder.set_time(now);
        traffic.set_time(now);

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
                        if let Some(weight) = traffic.select() {
                            let client = *responder.client_address(index);
                            let answer = &batch.buffer(index)[..length];
                            counters.answer_samples().add(weight, client, policy.view, outcome, answer);
                        }
                        if is_logged
                            && let Some(sampler) = sampler
                            && sampler.is_sampled()
                            && let Some(query) = batch.datagram(index)
                        {
                            cold_path();
                            sampler.record(query.source, Transport::Udp.label(), outcome, &query.buffer[..length]);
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

/// Parses the received datagrams of `batch`; datagram N goes into query slot N of `responder`. Returns a mask in which bit
/// N is set if datagram N was accepted and not dropped.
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
        let query = responder.slot(index);
        let client_at = |address| Client { address, policy, transport: Transport::Udp, keepalive: 0 };
        let (buffer, length) = match batch.admit_ipv4(index) {
            Some((address, buffer, length)) => {
                query.set_client(client_at(address.into()));
                (buffer, length)
            }
            None => match batch.admit_any(index) {
                Some(Ok((address, buffer, length))) => {
                    query.set_client(client_at(address));
                    (buffer, length)
                }
                Some(Err(cause)) => {
                    counters.count_datagram_drop(cause);
                    continue;
                }
                None => continue,
            },
        };
        query.read(table, buffer, length);
        admitted |= 1 << index;
    }
    admitted
}

/// Returns the indexes of the bits that are set, in ascending order.
#[inline(always)]
fn set_bits(mut set: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let first = (set != 0).then(|| set.trailing_zeros() as usize);
        // Clears the lowest bit that is set.
        set &= set.wrapping_sub(1);
        first
    })
}
