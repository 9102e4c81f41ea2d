//! Responders that the TCP connections of a listener share.

use std::sync::{Arc, Mutex, PoisonError};

use signpost_core::answer::Responder;
use signpost_core::table::TableReader;
use signpost_core::wire::MAX_TCP_MESSAGE;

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

pub(super) struct PooledResponder {
    pub reader: TableReader,
    pub responder: Responder,
    pub buffer: Box<[u8; MAX_TCP_MESSAGE]>,
    pub sampler: Option<Sampler>,
}

impl ResponderPool {
    /// Creates an empty pool. Responders are created on demand; `query_log` receives a sample of the queries.
    pub fn new(reader: TableReader, seed: u64, query_log: Option<Arc<QueryLog>>) -> ResponderPool {
        ResponderPool { state: Mutex::new(PoolState { reader, seed, query_log, free: Vec::new() }) }
    }

    pub(super) fn with_responder<T>(&self, work: impl FnOnce(&mut PooledResponder) -> T) -> T {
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
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
