//! Layout of the cache's memory, and the hash functions that both the program and the workers compute.
//!
//! The memory has a header, the index, the exemptions from the rate limit, the entries, and an area for each queue.
//! Offsets are in octets, and numbers have the host's byte order.

use std::net::IpAddr;

use signpost_core::random::Random;
use signpost_core::wire::HEADER_LENGTH;

/// Maximum length of a query in octets.
pub const MAX_QUERY: usize = 128;
/// Number of entries.
pub const ENTRIES: usize = 1 << 14;

/// Current epoch (64 bits).
pub const EPOCH: usize = 0;
/// End of the lease in nanoseconds of `CLOCK_MONOTONIC` (64 bits).
pub const LEASE_END: usize = 8;

/// The upper bits of a query's hash select a set of the index. Each of its ways has 32 bits: the next bits of the hash
/// as a tag, and below them the number of an entry. The entries themselves are dense, and so need few pages.
pub const INDEX: usize = 64;
pub const SET_BITS: i32 = 13;
pub const WAYS: usize = 8;
pub const TAG_MASK: u32 = !(ENTRIES as u32 - 1);

/// The upper bits of a client address's hash select a word (64 bits). If the client has no rate limit, it contains the
/// sum of this hash and the epoch.
pub const EXEMPTIONS: usize = INDEX + ((4 * WAYS) << SET_BITS);
pub const EXEMPTION_BITS: i32 = 14;

/// Returns the offset of the set for a query's hash, and its tag.
pub fn set_and_tag(hash: u64) -> (usize, u32) {
    (INDEX + 4 * WAYS * (hash >> (64 - SET_BITS)) as usize, (hash >> (32 - SET_BITS)) as u32 & TAG_MASK)
}

/// Returns the offset of the exemption for an address's hash.
pub fn exemption(hash: u64) -> usize {
    EXEMPTIONS + 8 * (hash >> (64 - EXEMPTION_BITS)) as usize
}

/// Query to the listener with a number. Hashes and comparisons read it in words of 8 octets.
pub struct Key<'a> {
    listener: u8,
    query: &'a [u8],
}

/// Index of the word with the last 8 octets of a query. They can overlap the word before them.
pub const LAST_WORD: usize = MAX_QUERY / 8 - 1;

impl<'a> Key<'a> {
    /// Returns `None` if the query is too short or too long.
    #[inline]
    pub fn new(listener: u8, query: &'a [u8]) -> Option<Key<'a>> {
        (HEADER_LENGTH + 1..=MAX_QUERY).contains(&query.len()).then_some(Key { listener, query })
    }

    pub fn query(&self) -> &'a [u8] {
        self.query
    }

    /// Returns the index and the offset of each word.
    #[inline]
    fn words(&self) -> impl Iterator<Item = (usize, usize)> {
        let last = self.query.len() - 8;
        (0..last).step_by(8).enumerate().chain([(LAST_WORD, last)])
    }

    /// Returns a word. In the first one, the listener's number and the query's length replace the ID.
    #[inline]
    fn word(&self, offset: usize) -> [u8; 8] {
        let mut word = *self.query[offset..].first_chunk().expect("the word is within the query");
        if offset == 0 {
            word[..2].copy_from_slice(&(u16::from(self.listener) << 8 | self.query.len() as u16).to_ne_bytes());
        }
        word
    }
}

/// Secret numbers for hashes, so that attackers cannot choose queries or addresses that collide.
pub struct HashKeys {
    /// Two numbers below 2³¹ for each word of a query.
    pub query: [[u32; 2]; MAX_QUERY / 8],
    /// Odd factor that makes the upper bits of a query's hash depend on all others.
    pub mix: u64,
    /// One factor for each 32 bits of an address.
    pub address: [u64; 4],
}

/// Bit that distinguishes the lower from the upper case, in each octet of a word.
pub const CASE_BITS: u64 = 0x2020_2020_2020_2020;

impl HashKeys {
    pub fn new(random: &mut Random) -> HashKeys {
        let query = std::array::from_fn(|_| [(); 2].map(|()| (random.draw() >> 33) as u32));
        HashKeys { query, mix: random.draw() | 1, address: std::array::from_fn(|_| random.draw() | 1) }
    }

    /// Returns a hash that ignores the case of letters: the sum of the products of each word's halves, as in UMAC
    /// (RFC 4418).
    #[inline]
    pub fn hash_query(&self, key: &Key<'_>) -> u64 {
        let product = |(index, offset): (usize, usize)| {
            let (word, [low, high]) = (u64::from_ne_bytes(key.word(offset)), self.query[index].map(u64::from));
            // Letters have the bit 0x40. Setting the case bit in all octets would also equate the types A and SRV.
            let word = word | (word >> 1 & CASE_BITS);
            (u64::from(word as u32) + low).wrapping_mul((word >> 32) + high)
        };
        key.words().map(product).fold(0, u64::wrapping_add).wrapping_mul(self.mix)
    }

    pub fn hash_address(&self, address: IpAddr) -> u64 {
        let hash = |octets: &[u8]| {
            let words = octets.as_chunks().0.iter().map(|word| u64::from(u32::from_ne_bytes(*word)));
            words.zip(self.address).map(|(word, key)| word.wrapping_mul(key)).fold(0, u64::wrapping_add)
        };
        match address {
            IpAddr::V4(address) => hash(&address.octets()),
            IpAddr::V6(address) => hash(&address.octets()),
        }
    }
}

/// A query and its response.
pub mod entry {
    use signpost_core::answer::{MAX_SHARED_ADDRESSES, SharedResponse};
    use signpost_core::table::{ResponseLimit, ResponseRate};
    use signpost_core::wire::HEADER_LENGTH;

    use super::{EXEMPTION_BITS, EXEMPTIONS, Key, LAST_WORD, MAX_QUERY};
    use crate::frame::{UDP_HEADER, fold, sum};

    /// Epoch, and below it the lower [`SERIAL_BITS`] of the number of stored entries (64 bits). It is 0 while the entry
    /// is written. A reader checks that it is the same before and after reading, as with a sequence lock.
    pub const STAMP: usize = 0;
    pub const SERIAL_BITS: i32 = 20;
    /// Rate limit: the [`ResponseRate`]'s interval in nanoseconds, and its capacity in microseconds (32 bits each).
    pub const INTERVAL: usize = 8;
    pub const CAPACITY: usize = 12;
    /// Header of the response, except that its ID is replaced by the [`CHECKSUM_CHANGE`].
    pub const HEADER: usize = 16;
    /// Difference between the sums for the UDP checksums of response and query, without the A records' addresses (16 bits).
    pub const CHECKSUM_CHANGE: usize = HEADER;
    /// Length of the response in its UDP header, in the network's byte order (16 bits).
    pub const UDP_LENGTH: usize = 28;
    /// Length of the [`RECORDS`] (16 bits).
    pub const RECORDS_LENGTH: usize = 30;
    /// Offset of the records in the response (8 bits).
    pub const QUESTION_END: usize = 32;
    /// Number of the queue's counter for this response (8 bits).
    pub const COUNTER: usize = 33;
    /// Number of [`ADDRESSES`], and the number of A records that get one of them (8 bits each).
    pub const ADDRESS_COUNT: usize = 34;
    pub const DRAWN_COUNT: usize = 35;
    /// Positions of the name's letters, see [`letters`] (128 bits).
    const LETTERS: usize = 40;
    /// Words of the [`Key`] with the letters in lower case, see [`word`].
    const WORDS: usize = 56;
    pub const ADDRESSES: usize = WORDS + MAX_QUERY + 8;
    /// All records of the response, with zeros for the addresses that are drawn.
    pub const RECORDS: usize = ADDRESSES + 4 * MAX_SHARED_ADDRESSES;
    pub const MAX_RECORDS: usize = 256;
    /// An odd number of cache lines spreads the entries over all sets of the CPU's caches.
    pub const SIZE: usize = 9 * 64;
    const _: () = assert!(RECORDS + MAX_RECORDS <= SIZE);

    /// Length of an A record with a compressed name. The address is at its end.
    pub const A_RECORD: usize = 16;

    pub const fn start(number: usize) -> usize {
        EXEMPTIONS + (8 << EXEMPTION_BITS) + SIZE * number
    }

    /// Returns the offset of a word of the key. The last word comes first, because every key has it.
    pub const fn word(index: usize) -> usize {
        WORDS + 8 * ((index + 1) % (LAST_WORD + 1))
    }

    /// Returns the offset of 8 octets, and the bit in each of them that is set if the same octet of a word is a letter.
    pub const fn letters(index: usize) -> (usize, usize) {
        (LETTERS + index / 8 * 8, index % 8)
    }

    pub fn stamp(epoch: u64, serial: u64) -> u64 {
        epoch << SERIAL_BITS | (serial % (1 << SERIAL_BITS))
    }

    /// Returns an entry without its stamp, or `None` if the response does not fit.
    pub fn encode(
        key: &Key<'_>,
        response: &SharedResponse,
        message: &[u8],
        counter: u8,
        rate: ResponseRate,
    ) -> Option<[u8; SIZE]> {
        let question_end = response.question_end;
        let (start, records) = message.split_at_checked(question_end)?;
        // The program keeps the question of the query, and copies words of 8 octets.
        if start[HEADER_LENGTH..] != key.query[HEADER_LENGTH..question_end]
            || !(8..=MAX_RECORDS).contains(&records.len())
        {
            return None;
        }
        let addresses = response.addresses();
        let drawn = if addresses.is_empty() { 0 } else { message[7] };
        let mut message = message.to_vec();
        for record in message[question_end..].as_chunks_mut::<A_RECORD>().0.iter_mut().take(drawn.into()) {
            record[A_RECORD - 4..].fill(0);
        }
        let udp_length = |message: &[u8]| ((UDP_HEADER + message.len()) as u16).to_be_bytes();
        // The length is in both the UDP header and the pseudo-header.
        let checksum = |message: &[u8]| fold(sum(message) + 2 * sum(&udp_length(message)));
        let checksum_change = fold(u64::from(checksum(&message)) + u64::from(!checksum(key.query)));
        let nanoseconds = |ticks| u64::from(ticks) * 1_000_000_000 / u64::from(ResponseLimit::TICKS_PER_SECOND);

        let mut entry = [0; SIZE];
        let mut set = |offset: usize, octets: &[u8]| entry[offset..][..octets.len()].copy_from_slice(octets);
        set(INTERVAL, &(nanoseconds(rate.interval) as u32).to_ne_bytes());
        set(CAPACITY, &((nanoseconds(rate.capacity) / 1000) as u32).to_ne_bytes());
        set(HEADER, &message[..HEADER_LENGTH]);
        set(CHECKSUM_CHANGE, &checksum_change.to_ne_bytes());
        set(UDP_LENGTH, &udp_length(&message));
        set(RECORDS_LENGTH, &(records.len() as u16).to_ne_bytes());
        set(QUESTION_END, &[question_end as u8]);
        set(COUNTER, &[counter]);
        set(ADDRESS_COUNT, &[addresses.len() as u8]);
        set(DRAWN_COUNT, &[drawn]);
        set(ADDRESSES, addresses.as_flattened());
        set(RECORDS, &message[question_end..]);
        // Type and class follow the name. The length of a label is never the code of a letter.
        let name = HEADER_LENGTH..question_end - 4;
        for (index, offset) in key.words() {
            for (n, octet) in key.word(offset).into_iter().enumerate() {
                let is_letter = name.contains(&(offset + n)) && octet.is_ascii_alphabetic();
                let (letters, bit) = letters(index);
                entry[letters + n] |= u8::from(is_letter) << bit;
                entry[word(index) + n] = if is_letter { octet.to_ascii_lowercase() } else { octet };
            }
        }
        Some(entry)
    }
}

/// State of the program for one receive queue. Only one CPU at a time handles a queue, so it needs no atomic operations.
pub mod queue {
    use super::{ENTRIES, entry};

    /// State of a linear congruential generator (64 bits).
    pub const RANDOM: usize = 0;
    /// Numbers of answers (64 bits each).
    pub const COUNTERS: usize = 64;
    pub const COUNTER_COUNT: usize = 256;
    /// Token buckets of client networks: the time at which each is full again (64 bits). Networks whose hashes have
    /// the same upper bits share a bucket, which only sends more of their queries to the worker.
    pub const BUCKETS: usize = COUNTERS + 8 * COUNTER_COUNT;
    pub const BUCKET_BITS: i32 = 14;
    pub const SIZE: usize = BUCKETS + (8 << BUCKET_BITS);

    pub const fn start(number: u32) -> usize {
        entry::start(ENTRIES) + SIZE * number as usize
    }
}
