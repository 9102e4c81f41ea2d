//! Cached signatures, their renewal, and the budget for new ones.

use std::hash::{BuildHasher, Hasher};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use foldhash::quality::FixedState;
use ring::digest::{SHA256, digest};

use super::cache::{MAX_KEY, SignatureCache};
use super::{CanonicalRrset, Signature, SigningKey};
use crate::metrics::Scrape;

/// Capacities of the caches by [`NameClass`]. They need up to 68 and 9 MB.
const CAPACITIES: [usize; 2] = [1 << 18, 1 << 15];
/// Seconds by which the inception precedes the last full hour, for validators whose clocks are late.
const BACKDATING: u32 = 3_600;
const DAY: u32 = 86_400;
/// Age in seconds up to which a cached signature is used if the budget permits no new one. It is then valid for another day.
const MAX_AGE: u32 = 3 * DAY;
/// Time by which a request may exceed the budget, by [`NameClass`], for UDP and for TCP.
///
/// A flood of random names keeps the debt at their limits, so stored names always find budget. The limits for UDP are low,
/// because a worker does not read its socket while it signs.
const MAX_DEBT: [[Duration; 2]; 2] =
    [[Duration::from_millis(250), Duration::from_secs(1)], [Duration::from_millis(20), Duration::from_millis(100)]];

/// Priority of an owner name in the cache and in the budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameClass {
    /// The name is in the zone file or comes from a cluster, so the number of such names is limited.
    Stored,
    /// Clients can invent any number of such names: they do not exist, or match a wildcard.
    Invented,
}

/// Reason why an answer cannot be signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SigningError {
    /// The signatures do not fit into the response.
    NoSpace,
    OverBudget,
    /// No proof exists for this name, or the key has failed.
    Impossible,
}

/// Circumstances of the query that needs a signature.
#[derive(Clone, Copy)]
pub struct SignatureRequest {
    /// Time since 1970.
    pub now: Duration,
    pub is_tcp: bool,
    /// Maximum rate of new signatures in this process.
    pub per_second: u32,
}

/// Signatures of all zones. They stay when a reload replaces the record table.
pub struct Signatures {
    /// Caches by [`NameClass`], so that a flood cannot displace the signatures of stored names.
    caches: [SignatureCache; 2],
    hasher: FixedState,
    /// Kept in its own cache line, because the other fields are read for every signed answer.
    usage: Box<Usage>,
}

#[derive(Default)]
#[repr(align(128))]
struct Usage {
    /// Unix time in nanoseconds at which the signatures so far are paid for.
    paid_at: AtomicU64,
    /// Numbers of new signatures, and of those that the budget has refused, by [`NameClass`].
    created: [AtomicU64; 2],
    refused: [AtomicU64; 2],
}

impl Signatures {
    /// Creates empty caches. `seed` must be random, so that clients cannot choose names for one bucket.
    pub fn new(seed: u64) -> Signatures {
        Signatures {
            caches: CAPACITIES.map(SignatureCache::new),
            hasher: FixedState::with_seed(seed),
            usage: Box::default(),
        }
    }

    /// Returns the signature of `key` for `rrset`. `classify` is called with the owner name if a new one is needed.
    #[inline]
    pub(crate) fn get(
        &self,
        rrset: &mut CanonicalRrset,
        key: &SigningKey,
        request: &SignatureRequest,
        classify: impl FnOnce(&[u8]) -> NameClass,
    ) -> Result<Signature, SigningError> {
        let mut buffer = [0; MAX_KEY];
        let whole = rrset.cache_key(key);
        // A signature covers only such a hash too, so it distinguishes sets as well as their octets do.
        let long = (whole.len() > MAX_KEY).then(|| digest(&SHA256, whole));
        let cache_key = long.as_ref().map_or(whole, AsRef::as_ref);
        let mut hasher = self.hasher.build_hasher();
        hasher.write(cache_key);
        let hash = hasher.finish();

        let now = request.now.as_secs() as u32;
        let cached = self.caches[0].get(hash, cache_key).or_else(|| self.caches[1].get(hash, cache_key));
        // The hash spreads the renewals over a day.
        if let Some(signature) = cached.filter(|signature| signature.age(now) < DAY + (hash >> 16) as u16 as u32) {
            return Ok(signature);
        }

        // The key is copied, because it borrows `rrset` mutably.
        let cache_key = &mut buffer[..cache_key.len()];
        cache_key.copy_from_slice(long.as_ref().map_or(whole, AsRef::as_ref));
        let class = classify(rrset.owner());
        let signature = self.create(rrset, key, request, class);
        if let Ok(signature) = signature {
            // The first cache is searched first, so a renewal must replace the entry there even if the class has changed.
            let is_stored = class == NameClass::Stored || self.caches[0].get(hash, cache_key).is_some();
            self.caches[usize::from(!is_stored)].insert(hash, cache_key, signature);
        }
        signature.or_else(|error| cached.filter(|signature| signature.age(now) < MAX_AGE).ok_or(error))
    }

    /// Signs a record set if the budget permits it.
    #[cold]
    fn create(
        &self,
        rrset: &CanonicalRrset,
        key: &SigningKey,
        request: &SignatureRequest,
        class: NameClass,
    ) -> Result<Signature, SigningError> {
        let now = request.now.as_nanos() as u64;
        let cost = 1_000_000_000 / u64::from(request.per_second);
        let max_debt = MAX_DEBT[class as usize][usize::from(request.is_tcp)].as_nanos() as u64;
        if self.usage.paid_at.fetch_update(Relaxed, Relaxed, |paid_at| charge(paid_at, now, cost, max_debt)).is_err() {
            self.usage.refused[class as usize].fetch_add(1, Relaxed);
            return Err(SigningError::OverBudget);
        }
        self.usage.created[class as usize].fetch_add(1, Relaxed);
        let inception = (request.now.as_secs() as u32 / 3_600 * 3_600).wrapping_sub(BACKDATING);
        let octets = (key.sign)(&rrset.signed_data(key, inception)).ok_or(SigningError::Impossible)?;
        Ok(Signature { inception, octets })
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        for (names, class) in [("stored", NameClass::Stored), ("invented", NameClass::Invented)] {
            let labels = &[("names", names)];
            let Usage { created, refused, .. } = &*self.usage;
            let help = "New DNSSEC signatures. Invented names do not exist, or match a wildcard.";
            scrape.counter("signpost_dnssec_signatures_total", help, labels, created[class as usize].load(Relaxed));
            let help = "DNSSEC signatures that were not made, because they exceed limits.signaturesPerSecond.";
            scrape.counter("signpost_dnssec_over_budget_total", help, labels, refused[class as usize].load(Relaxed));
        }
    }
}

/// Returns the next value of [`Usage::paid_at`] after a signature, or `None` if the debt exceeds `max_debt`. All values are
/// in nanoseconds.
fn charge(paid_at: u64, now: u64, cost: u64, max_debt: u64) -> Option<u64> {
    let mut debt = paid_at.saturating_sub(now);
    // A debt above all limits means that the clock was set back.
    if debt > 3_000_000_000 {
        debt = 0;
    }
    (debt <= max_debt).then_some(now + debt + cost)
}
