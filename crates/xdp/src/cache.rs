//! Cache from which the XDP program answers frequent questions, without waking a worker.
//!
//! The program and this process share the cache's memory (`layout`). Workers fill it (`filler`), and the program reads
//! it (`program`). It contains only [responses that are right for all clients](SharedResponse).
//!
//! An entry is only valid in the *epoch* in which its response was computed. Each change of the record table starts a
//! new epoch. The program also needs a *lease*, so that it stops answering if this process hangs.

mod filler;
mod layout;
mod program;

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use signpost_core::answer::{AnswerOutcome, SharedResponse};
use signpost_core::random::Random;
use signpost_core::table::{ChangeObserver, ResponseRate, TableReader};

pub(super) use self::filler::CacheFiller;
use self::layout::{ENTRIES, HashKeys, Key, WAYS, entry, queue};
use super::bpf::SharedMemory;
use crate::AnswerCounter;

/// Time for which the XDP program keeps answering after [`Cache::renew_lease`]. If this process hangs, the cache expires.
const LEASE: Duration = Duration::from_secs(1);

/// Cache of responses from which the XDP program of one interface answers in the kernel.
pub(super) struct Cache {
    memory: SharedMemory,
    queues: u32,
    keys: HashKeys,
    writer: Mutex<Writer>,
}

/// Bookkeeping for storing responses in the cache. The XDP program does not read it.
struct Writer {
    /// Number of responses stored since the cache was created. It selects the next entry, so the oldest is replaced.
    stored: u64,
    /// For each cache entry, the epoch (version of the record table) in which it was stored, and the hash of its query.
    entries: Vec<(u64, u64)>,
    /// Metric labels for each counter in which the XDP program counts its answers: the outcome and the zone's number.
    counters: Vec<(AnswerOutcome, u8)>,
}

impl Cache {
    /// Creates an empty cache for an interface with `queues` receive queues. Each change of the DNS records in `reader`
    /// empties it. The XDP program uses the cache only after a call to `renew_lease`.
    pub fn new(queues: u32, reader: &TableReader) -> io::Result<Arc<Cache>> {
        let cache = Arc::new(Cache {
            memory: SharedMemory::new(queue::start(queues) / 8)?,
            queues,
            keys: HashKeys::new(&mut Random::new(getrandom::u64()?)),
            writer: Mutex::new(Writer { stored: 0, entries: vec![(0, 0); ENTRIES], counters: Vec::new() }),
        });
        for number in 0..queues {
            cache.word(queue::start(number) + queue::RANDOM).store(getrandom::u64()?, Ordering::Relaxed);
        }
        // Unused entries have the epoch 0.
        cache.invalidate();
        reader.observe(Arc::downgrade(&cache) as Weak<dyn ChangeObserver>);
        Ok(cache)
    }

    pub fn renew_lease(&self) {
        let now = Duration::try_from(clock_gettime(ClockId::MonotonicCoarse)).unwrap_or_default();
        self.word(layout::LEASE_END).store((now + LEASE).as_nanos() as u64, Ordering::Relaxed);
    }

    pub fn end_lease(&self) {
        self.word(layout::LEASE_END).store(0, Ordering::Relaxed);
    }

    /// Returns the version number of the DNS records. A cached response is valid only while this number is unchanged, so
    /// read it before computing the response.
    fn epoch(&self) -> u64 {
        self.word(layout::EPOCH).load(Ordering::Acquire)
    }

    /// Stores the response `message` to the query `key`. `rate` is the rate limit per client network and receive queue.
    /// Returns false if the response is too long or already stored, or if another worker is storing one.
    fn store(&self, epoch: u64, key: &Key<'_>, response: &SharedResponse, message: &[u8], rate: ResponseRate) -> bool {
        let Ok(mut writer) = self.writer.try_lock() else { return false };
        let hash = self.keys.hash_query(key);
        let (set, tag) = layout::set_and_tag(hash);
        let mut ways: [[u8; 4]; WAYS] = std::array::from_fn(|way| {
            self.word(set + way / 2 * 8).load(Ordering::Relaxed).to_ne_bytes().as_chunks().0[way % 2]
        });
        let contents = ways.map(|way| writer.entries[u32::from_ne_bytes(way) as usize % ENTRIES]);
        if contents.contains(&(epoch, hash)) {
            return false;
        }
        let Some(counter) = writer.counter(response) else { return false };
        let Some(octets) = entry::encode(key, response, message, counter, rate) else { return false };
        writer.stored += 1;
        let number = writer.stored as usize % ENTRIES;
        writer.entries[number] = (epoch, hash);

        let start = entry::start(number);
        self.word(start + entry::STAMP).store(0, Ordering::Relaxed);
        fence(Ordering::Release);
        self.write(start + 8, &octets[8..]);
        self.word(start + entry::STAMP).store(entry::stamp(epoch, writer.stored), Ordering::Release);

        // The program only tries the first way with a query's tag.
        let same_tag = ways.iter().position(|way| (u32::from_ne_bytes(*way) ^ tag) < ENTRIES as u32);
        let is_unused = |way: &usize| {
            let (stored_epoch, stored_hash) = contents[*way];
            let expected = (set, u32::from_ne_bytes(ways[*way]) & layout::TAG_MASK);
            stored_epoch != epoch || layout::set_and_tag(stored_hash) != expected
        };
        let way = same_tag.or_else(|| (0..WAYS).find(is_unused)).unwrap_or(number % WAYS);
        ways[way] = (tag | number as u32).to_ne_bytes();
        self.write(set, ways.as_flattened());
        true
    }

    /// Exempts `client` from the XDP program's rate limit until `epoch` ends, at the next change of the record table.
    fn exempt(&self, epoch: u64, client: IpAddr) {
        let hash = self.keys.hash_address(client);
        self.word(layout::exemption(hash)).store(hash.wrapping_add(epoch), Ordering::Relaxed);
    }

    fn write(&self, offset: usize, octets: &[u8]) {
        for (word, octets) in self.memory.words()[offset / 8..].iter().zip(octets.as_chunks().0) {
            word.store(u64::from_ne_bytes(*octets), Ordering::Relaxed);
        }
    }

    fn word(&self, offset: usize) -> &AtomicU64 {
        &self.memory.words()[offset / 8]
    }
}

impl ChangeObserver for Cache {
    fn invalidate(&self) {
        self.word(layout::EPOCH).fetch_add(1, Ordering::SeqCst);
    }
}

impl Writer {
    /// Finds or allocates the counter in which the XDP program counts answers like `response`; `None` if all are taken.
    fn counter(&mut self, response: &SharedResponse) -> Option<u8> {
        let labels = (response.outcome, response.zone_label);
        if !self.counters.contains(&labels) && self.counters.len() < queue::COUNTER_COUNT {
            self.counters.push(labels);
        }
        self.counters.iter().position(|known| *known == labels).map(|number| number as u8)
    }
}

/// Adds the answers that the program has counted to the server's metrics.
pub(super) struct CacheMeter {
    count: AnswerCounter,
    counted: [u64; queue::COUNTER_COUNT],
}

impl CacheMeter {
    pub fn new(count: AnswerCounter) -> CacheMeter {
        CacheMeter { count, counted: [0; queue::COUNTER_COUNT] }
    }

    /// Counts the answers since the last call, and returns their number.
    pub fn count_new_answers(&mut self, cache: &Cache) -> u64 {
        let counters = cache.writer.lock().unwrap_or_else(PoisonError::into_inner).counters.clone();
        let mut answers = 0;
        for (number, (outcome, zone_label)) in counters.into_iter().enumerate() {
            let counter = |queue| cache.word(queue::start(queue) + queue::COUNTERS + 8 * number);
            let total: u64 = (0..cache.queues).map(|queue| counter(queue).load(Ordering::Relaxed)).sum();
            let new = total.saturating_sub(std::mem::replace(&mut self.counted[number], total));
            (self.count)(outcome, zone_label, new);
            answers += new;
        }
        answers
    }
}
