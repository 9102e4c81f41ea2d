//! A worker's part of the cache: it counts the queries that the program has not answered, and stores the frequent ones.

use std::net::IpAddr;
use std::sync::Arc;

use signpost_core::answer::Responder;
use signpost_core::model::ListenerPolicy;
use signpost_core::random::Random;
use signpost_core::table::TableReader;

use super::Cache;
use super::layout::{ENTRIES, Key};
use crate::metrics::{XdpCounter, XdpMetrics};
use signpost_core::wire::batch::SLOT_SIZE;

/// Number of times that a query must arrive before its response is cached. Floods of random names thus evict nothing. The
/// count restarts whenever the record table changes.
const MIN_QUERIES: u8 = 3;
/// Number of further identical cache misses after which a response is stored again, in case it was evicted.
const RETRY_INTERVAL: u8 = 32;
/// Every this many repetitions of a query, the XDP cache is told if the client is exempt from the rate limit.
const EXEMPTION_INTERVAL: u8 = 4;
/// Odds (one in this many) that a query takes over a repetition counter that another query with a colliding hash uses. If
/// it always did, two alternating queries would keep resetting the counter, and neither would be cached.
const REPLACEMENT_ODDS: u32 = 4;

pub struct CacheFiller {
    cache: Arc<Cache>,
    reader: TableReader,
    responder: Responder,
    random: Random,
    counts: Box<[QueryCount]>,
    metrics: Arc<XdpMetrics>,
}

/// Counter of one query's repetitions, which decides when its response is cached. A change of the record table resets it.
#[derive(Clone, Copy, Default)]
struct QueryCount {
    /// 16 bits of the query's hash, which distinguish queries that map to the same counter.
    tag: u16,
    /// Lower 8 bits of the cache's epoch (version of the record table) in which the queries were counted.
    epoch: u8,
    count: u8,
}

impl CacheFiller {
    pub fn new(cache: Arc<Cache>, reader: TableReader, metrics: Arc<XdpMetrics>, seed: u64) -> CacheFiller {
        let counts = vec![QueryCount::default(); 4 * ENTRIES].into();
        CacheFiller { cache, reader, responder: Responder::new(seed), random: Random::new(seed), counts, metrics }
    }

    /// Counts a query, and caches its response once the query is frequent. `listener` is the receiving listener's number.
    pub fn count_query(&mut self, listener: u8, policy: ListenerPolicy, client: IpAddr, query: &[u8]) {
        let Some(key) = Key::new(listener, query) else { return };
        let (epoch, hash) = (self.cache.epoch(), self.cache.keys.hash_query(&key));
        let first = QueryCount { tag: (hash >> 32) as u16, epoch: epoch as u8, count: 1 };
        let known = &mut self.counts[(hash >> 48) as usize % (4 * ENTRIES)];
        if known.epoch != first.epoch || known.count == 0 {
            *known = first;
        } else if known.tag != first.tag {
            if self.random.below(REPLACEMENT_ODDS) == 0 {
                *known = first;
            }
        } else {
            known.count = known.count.wrapping_add(1);
            if known.count % RETRY_INTERVAL == MIN_QUERIES {
                self.store(epoch, policy, &key);
            } else if known.count.is_multiple_of(EXEMPTION_INTERVAL)
                && self.reader.with(|table| table.limit_exemption(&client)).is_some()
            {
                self.cache.exempt(epoch, client);
            }
        }
    }

    #[cold]
    fn store(&mut self, epoch: u64, policy: ListenerPolicy, key: &Key<'_>) {
        let (mut buffer, length) = ([0; SLOT_SIZE], key.query().len());
        buffer[..length].copy_from_slice(key.query());
        let (response, rate) = self.reader.with(|table| {
            let limit = table.response_limit().filter(|_| !policy.view.is_internal());
            let rate = limit.map(|limit| limit.among(self.cache.queues as u16)).unwrap_or_default();
            (self.responder.answer_for_all(table, policy, &mut buffer, length), rate)
        });
        if response.is_some_and(|response| self.cache.store(epoch, key, &response, &buffer[..response.length], rate)) {
            self.metrics.add(XdpCounter::CacheStores, 1);
        }
    }
}
