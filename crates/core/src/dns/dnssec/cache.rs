//! Cache of signatures that all workers share. Lookups take no lock and allocate nothing.
//!
//! The cache is set-associative: a key can only be in one bucket, and a new entry replaces a random one of a full bucket.
//! So its size is bounded, and it is never emptied at once. A lookup mostly waits for memory, so the entries are in a few
//! large chunks, for which the kernel can use huge pages.

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64, fence};
use std::sync::{Mutex, OnceLock, PoisonError};

use super::{SIGNATURE_LENGTH, Signature};
use crate::memory::move_to_huge_pages;

/// Entries per bucket, with which a bucket fills one cache line of the processor.
const WAYS: usize = 16;
/// Maximum length of a key in octets. With it, an entry needs 256 bytes of memory.
pub const MAX_KEY: usize = 184;
/// Entries per chunk, which has 4 MiB.
const CHUNK: usize = 1 << 14;
/// Bits of a way that have the index of its entry.
const INDEX_MASK: u32 = (1 << 18) - 1;

pub struct SignatureCache {
    buckets: Box<[CacheBucket]>,
    /// A chunk is allocated when its first entry is needed.
    chunks: Box<[OnceLock<Box<[CacheEntry]>>]>,
    /// Number of entries in use. The lock also makes each entry have only one writer.
    used: Mutex<usize>,
}

/// Each way has a tag, which is a part of the key's hash and only a hint, and the index of an entry. 0 marks an unused way.
#[derive(Default)]
#[repr(align(64))]
struct CacheBucket([AtomicU32; WAYS]);

/// Signature and key under a sequence lock: a reader ignores what it has read if `state` has changed meanwhile.
#[derive(Default)]
#[repr(C, align(128))]
struct CacheEntry {
    /// From the highest bits: number of writes (24 bits), length of the key (8), and inception (32). The length is 0 during
    /// a write.
    state: AtomicU64,
    signature: [AtomicU64; SIGNATURE_LENGTH / 8],
    key: [AtomicU64; MAX_KEY / 8],
}

/// Returns the words of some octets. The last one is filled with zeros.
#[inline]
fn words(octets: &[u8]) -> impl Iterator<Item = u64> {
    let (whole, rest) = octets.as_chunks();
    let last = rest.iter().fold(0, |word, octet| word << 8 | u64::from(*octet));
    whole.iter().map(|word| u64::from_ne_bytes(*word)).chain((!rest.is_empty()).then_some(last))
}

impl CacheEntry {
    #[inline]
    fn read(&self, key: &[u8]) -> Option<Signature> {
        let state = self.state.load(Acquire);
        let mut octets = [0; SIGNATURE_LENGTH];
        for (part, word) in octets.as_chunks_mut().0.iter_mut().zip(&self.signature) {
            *part = word.load(Relaxed).to_ne_bytes();
        }
        let has_key = words(key).zip(&self.key).all(|(word, stored)| word == stored.load(Relaxed));
        fence(Acquire);
        let is_valid = has_key && usize::from((state >> 32) as u8) == key.len() && self.state.load(Relaxed) == state;
        is_valid.then_some(Signature { inception: state as u32, octets })
    }

    fn write(&self, key: &[u8], signature: Signature) {
        let writes = (self.state.load(Relaxed) >> 40).wrapping_add(1) << 40;
        self.state.store(writes, Relaxed);
        fence(Release);
        for (word, stored) in words(&signature.octets).zip(&self.signature) {
            stored.store(word, Relaxed);
        }
        for (word, stored) in words(key).zip(&self.key) {
            stored.store(word, Relaxed);
        }
        self.state.store(writes | (key.len() as u64) << 32 | u64::from(signature.inception), Release);
    }
}

impl SignatureCache {
    /// Creates an empty cache for `capacity` signatures, which must be a power of two from 16 to 262,144.
    pub fn new(capacity: usize) -> SignatureCache {
        assert!(capacity.is_power_of_two() && (WAYS..=INDEX_MASK as usize + 1).contains(&capacity));
        SignatureCache {
            buckets: (0..capacity / WAYS).map(|_| CacheBucket::default()).collect(),
            chunks: (0..capacity.div_ceil(CHUNK)).map(|_| OnceLock::new()).collect(),
            used: Mutex::new(0),
        }
    }

    /// Returns the ways and the tag for the hash of a key.
    #[inline]
    fn bucket(&self, hash: u64) -> (&[AtomicU32; WAYS], u32) {
        (&self.buckets[hash as usize & (self.buckets.len() - 1)].0, ((hash >> 32) as u32 | 1 << 31) & !INDEX_MASK)
    }

    #[inline]
    fn entry(&self, way: u32) -> Option<&CacheEntry> {
        let index = (way & INDEX_MASK) as usize;
        self.chunks[index / CHUNK].get().map(|chunk| &chunk[index % CHUNK])
    }

    #[inline]
    fn find(&self, hash: u64, key: &[u8]) -> Option<(&CacheEntry, Signature)> {
        let (ways, tag) = self.bucket(hash);
        let mut candidates = ways.iter().map(|way| way.load(Relaxed)).filter(|way| way & !INDEX_MASK == tag);
        candidates.find_map(|way| self.entry(way).and_then(|entry| Some((entry, entry.read(key)?))))
    }

    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<Signature> {
        self.find(hash, key).map(|(_, signature)| signature)
    }

    /// Adds or replaces the signature for a key of 1 to [`MAX_KEY`] octets.
    pub fn insert(&self, hash: u64, key: &[u8], signature: Signature) {
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((entry, _)) = self.find(hash, key) {
            entry.write(key, signature);
            return;
        }

        let (ways, tag) = self.bucket(hash);
        let (way, index) = if let Some(unused) = ways.iter().find(|way| way.load(Relaxed) == 0) {
            let index = *used;
            *used += 1;
            (unused, index)
        } else {
            // The bucket is full, so a random entry is replaced. The octets of a signature look random.
            let replaced = &ways[usize::from(signature.octets[1]) % WAYS];
            (replaced, (replaced.load(Relaxed) & INDEX_MASK) as usize)
        };
        let chunk = self.chunks[index / CHUNK].get_or_init(|| {
            let mut chunk: Box<[CacheEntry]> = (0..CHUNK).map(|_| CacheEntry::default()).collect();
            move_to_huge_pages(&mut chunk);
            chunk
        });
        chunk[index % CHUNK].write(key, signature);
        way.store(tag | index as u32, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn signature(number: u8) -> Signature {
        Signature { inception: number.into(), octets: [number; 64] }
    }

    #[test]
    fn equal_hashes_do_not_mix_up_keys() {
        let cache = SignatureCache::new(WAYS);
        cache.insert(7, b"ab", signature(1));
        assert_eq!(
            [&b"ab"[..], b"ac", b"a", b"ab\0"].map(|key| cache.get(7, key).is_some()),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_new_entry_replaces_only_one_other() {
        let cache = SignatureCache::new(WAYS);
        let hash = |number: u8| u64::from(number) << 50;
        for count in 1..50_u8 {
            cache.insert(hash(count), &[count], signature(count));
            let cached = (1..=count).filter(|number| cache.get(hash(*number), &[*number]).is_some()).count();
            assert_eq!(cached, usize::from(count).min(WAYS));
        }
    }

    #[test]
    fn a_reader_never_gets_a_mixture_of_two_entries() {
        let cache = SignatureCache::new(WAYS);
        // All keys have the same tag, and there are more of them than ways.
        let numbers = || (1..=40_u8).cycle().take(200_000);
        std::thread::scope(|scope| {
            scope.spawn(|| numbers().for_each(|number| cache.insert(0, &[number; 100], signature(number))));
            for number in numbers() {
                let found = cache.get(0, &[number; 100]);
                assert!(found.is_none_or(|found| (found.inception, found.octets) == (number.into(), [number; 64])));
            }
        });
    }
}
