//! Responders that the connections of a listener share.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use signpost_core::answer::{Client, Responder, ResponseAction, Transport};
use signpost_core::dns::wire::MAX_TCP_MESSAGE;
use signpost_core::model::{Label, View, ViewRule};
use signpost_core::settings::Protocol;
use signpost_core::table::TableReader;

use super::TcpService;
use crate::metrics::{AnswerSampler, LabelSet};
use crate::net::encrypted::records;
use crate::net::unix_time;
use crate::query_log::{QueryLog, Sampler};

/// Pool of responders, which answer queries, with their buffers. It has only as many responders as threads
/// answer at the same time. Idle connections therefore hold no 64 KiB buffer.
pub struct ResponderPool {
    state: Mutex<PoolState>,
}

struct PoolState {
    reader: TableReader,
    seed: u64,
    query_log: Option<Arc<QueryLog>>,
    free: Vec<PooledResponder>,
}

pub(in crate::net) struct PooledResponder {
    pub reader: TableReader,
    pub responder: Responder,
    pub buffer: Box<[u8; MAX_TCP_MESSAGE]>,
    pub sampler: Option<Sampler>,
    traffic: AnswerSampler,
}

impl PooledResponder {
    /// Answers one message into `buffer`, and counts and logs it. `cluster` is the cluster that the client's certificate
    /// names.
    pub fn answer(
        &mut self,
        service: &TcpService,
        peer: SocketAddr,
        cluster: Option<&Label>,
        message: &[u8],
    ) -> ResponseAction {
        let PooledResponder { reader, responder, buffer, sampler, traffic } = self;
        // The option edns-tcp-keepalive counts in units of 100 ms (RFC 7828 section 3.1).
        let keepalive = u16::try_from(service.timing.idle.as_millis() / 100).unwrap_or(u16::MAX);
        let mut client = Client { address: peer.ip(), policy: service.policy, transport: Transport::Tcp, keepalive };
        buffer[..message.len()].copy_from_slice(message);
        let mut action = reader.with(|table| {
            if let Some(cluster) = cluster
                && let Some((id, _)) = table.clusters_with_view().find(|(_, name)| *name == cluster)
            {
                client.policy.view = ViewRule::Fixed(View::Internal(id));
            }
            responder.answer(table, client, &mut buffer[..], message.len())
        });

        match &mut action {
            ResponseAction::Send { length, outcome } => {
                service.metrics.tcp().count_answer(service.protocol, *outcome, responder.zone_label(0));
                traffic.set_time(unix_time());
                if let Some(weight) = traffic.select() {
                    let answer = &buffer[..usize::from(*length)];
                    service.metrics.answer_samples.add(weight, client.address, client.policy.view, *outcome, answer);
                }
                if let Some(sampler) = sampler
                    && sampler.is_enabled()
                    && sampler.is_sampled()
                {
                    sampler.record(peer, service.protocol.label(), *outcome, &buffer[..usize::from(*length)]);
                }
                if service.protocol != Protocol::Plain {
                    *length = records::pad(message, &mut buffer[..], usize::from(*length)) as u16;
                }
            }
            ResponseAction::Drop(cause) => service.metrics.tcp().count_drop(*cause),
        }
        action
    }
}

impl ResponderPool {
    /// Creates an empty pool. Responders are created on demand; `query_log` receives a sample of the queries.
    pub fn new(reader: TableReader, seed: u64, query_log: Option<Arc<QueryLog>>) -> ResponderPool {
        ResponderPool { state: Mutex::new(PoolState { reader, seed, query_log, free: Vec::new() }) }
    }

    pub(in crate::net) fn with_responder<T>(&self, work: impl FnOnce(&mut PooledResponder) -> T) -> T {
        let mut pooled = self.take_responder();
        let result = work(&mut pooled);
        self.lock().free.push(pooled);
        result
    }

    fn take_responder(&self) -> PooledResponder {
        let mut state = self.lock();
        if let Some(pooled) = state.free.pop() {
            return pooled;
        }
        // The odd constant of splitmix64 gives each responder a different seed.
        state.seed = state.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        PooledResponder {
            reader: state.reader.clone(),
            responder: Responder::new(state.seed),
            buffer: vec![0; MAX_TCP_MESSAGE].try_into().expect("the vector has the array's length"),
            sampler: state.query_log.as_ref().map(|log| log.sampler(state.seed)),
            traffic: AnswerSampler::new(state.seed),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
