//! Cache of signatures that all workers share. Lookups take no lock and allocate nothing.
//!
//! The cache is set-associative: a key can only be in one bucket, and a new entry replaces a random one of a full bucket.
//! So its size is bounded, and it is never emptied at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use arc_swap::ArcSwapOption;

use super::Signature;

/// Entries per bucket, with which a bucket fills one cache line of the processor.
const WAYS: usize = 5;
/// Maximum length of a key in octets. With it, an entry needs 256 bytes of memory.
pub const MAX_KEY: usize = 162;

pub struct SignatureCache(Box<[Bucket]>);

#[derive(Default)]
#[repr(align(64))]
struct Bucket {
    /// Part of each entry's hash, which saves reading the other entries. It is only a hint.
    tags: [AtomicU32; WAYS],
    entries: [ArcSwapOption<Entry>; WAYS],
}

#[repr(C)]
struct Entry {
    signature: Signature,
    length: u8,
    key: [u8; MAX_KEY],
}

impl SignatureCache {
    /// Creates an empty cache. `buckets` must be a power of two.
    pub fn new(buckets: usize) -> SignatureCache {
        SignatureCache((0..buckets).map(|_| Bucket::default()).collect())
    }

    /// Returns the bucket and the tag for the hash of a key. The tag 0 marks an unused place.
    #[inline]
    fn bucket(&self, hash: u64) -> (&Bucket, u32) {
        (&self.0[hash as usize & (self.0.len() - 1)], (hash >> 32) as u32 | 1)
    }

    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<Signature> {
        let (bucket, tag) = self.bucket(hash);
        let entry = bucket.entries[bucket.tags.iter().position(|own| own.load(Relaxed) == tag)?].load();
        let entry = entry.as_deref()?;
        (entry.key.get(..usize::from(entry.length)) == Some(key)).then_some(entry.signature)
    }

    /// Adds or replaces the signature for a key of at most [`MAX_KEY`] octets.
    pub fn insert(&self, hash: u64, key: &[u8], signature: Signature) {
        let (bucket, tag) = self.bucket(hash);
        let with_tag = |tag| bucket.tags.iter().position(|own| own.load(Relaxed) == tag);
        // The octets of a signature look random.
        let way = with_tag(tag).or_else(|| with_tag(0)).unwrap_or(usize::from(signature.octets[1]) % WAYS);
        let mut entry = Entry { signature, length: key.len() as u8, key: [0; MAX_KEY] };
        entry.key[..key.len()].copy_from_slice(key);
        bucket.entries[way].store(Some(Arc::new(entry)));
        bucket.tags[way].store(tag, Relaxed);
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
        let cache = SignatureCache::new(1);
        cache.insert(7, b"ab", signature(1));
        assert_eq!(
            [&b"ab"[..], b"ac", b"a", b"ab\0"].map(|key| cache.get(7, key).is_some()),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_new_entry_replaces_only_one_other() {
        let (cache, hash) = (SignatureCache::new(1), |number: u8| u64::from(number) << 33);
        for count in 1..50_u8 {
            cache.insert(hash(count), &[count], signature(count));
            let cached = (1..=count).filter(|number| cache.get(hash(*number), &[*number]).is_some()).count();
            assert_eq!(cached, usize::from(count).min(WAYS));
        }
    }
}
