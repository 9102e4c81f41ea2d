//! Layout of the cache's memory, and the hash functions that both the XDP program and the workers compute.
//!
//! The cache is one block of memory that this process shares with the program in the kernel. The program is generated
//! instruction by instruction and cannot use Rust types, so this file defines the layout as offsets. Offsets are in
//! octets, and numbers have the host's byte order. The block has these parts:
//!
//! | part | content | writer |
//! |---|---|---|
//! | header | [`EPOCH`] and [`LEASE_END`], which say whether entries may be used | this process |
//! | [`INDEX`] | hash table that leads from a query to the number of an entry | workers |
//! | [`EXEMPTIONS`] | hash table of the clients that have no rate limit | workers |
//! | [`entry`], [`ENTRIES`] times | one query with its response | workers |
//! | [`queue`], once for each receive queue | random state, counters and rate limits | program |
//!
//! The program answers a query in these steps:
//!
//! 1. It hashes the query without its ID and without the case of letters ([`HashKeys::hash_query`]).
//! 2. It looks the hash up in the index, and finds an entry.
//! 3. It checks that the entry belongs to the current epoch and has the same query, because hashes can collide.
//! 4. It checks the lease, and the rate limit of the client's network.
//! 5. It keeps the ID and the question in the frame, and writes the entry's header and records around them.
//!
//! If one of the steps 2 to 4 fails, the query goes to a worker.

use std::net::IpAddr;

use signpost_core::random::Random;
use signpost_core::wire::HEADER_LENGTH;

/// Maximum length of a cached query in octets.
pub const MAX_QUERY: usize = 128;
/// Number of responses that the cache can hold.
pub const ENTRIES: usize = 1 << 14;

/// Offset of the epoch (64 bits), the cache's version. Increasing it invalidates all entries and rate limit exemptions.
pub const EPOCH: usize = 0;
/// Offset of the time (64 bits, ns of `CLOCK_MONOTONIC`) after which the XDP program no longer answers from the cache.
pub const LEASE_END: usize = 8;

/// Offset of the index. Like a CPU cache, it consists of *sets*, each with [`WAYS`] slots of 32 bits. The upper
/// [`SET_BITS`] of a query's hash select the set, and the following 18 bits are the query's *tag*. A slot has a tag in
/// its upper bits and the number of an entry in its lower bits.
///
/// The index lets entries lie next to each other whatever their hashes, so that few entries need few memory pages.
pub const INDEX: usize = 64;
/// Number of bits of a query's hash that select its set (group of slots) in the cache's index.
pub const SET_BITS: i32 = 13;
/// Number of slots in each set (hash bucket) of the cache's index.
pub const WAYS: usize = 8;
/// Bits of an index slot that contain the tag, a part of the query's hash. The others are the number of the entry.
pub const TAG_MASK: u32 = !(ENTRIES as u32 - 1);

/// Offset of the exemptions from the rate limit, an array of 64-bit words. The upper [`EXEMPTION_BITS`] of the hash of
/// a client's address select a word. The client is exempt if the word equals this hash plus the current epoch.
pub const EXEMPTIONS: usize = INDEX + ((4 * WAYS) << SET_BITS);
pub const EXEMPTION_BITS: i32 = 14;

/// Returns the offset of the index set (hash bucket) for a query's hash, and the tag that identifies the query in it.
pub fn set_and_tag(hash: u64) -> (usize, u32) {
    (INDEX + 4 * WAYS * (hash >> (64 - SET_BITS)) as usize, (hash >> (32 - SET_BITS)) as u32 & TAG_MASK)
}

/// Returns the offset in the cache's memory of the word that exempts a client from the rate limit, by its address's `hash`.
pub fn exemption(hash: u64) -> usize {
    EXEMPTIONS + 8 * (hash >> (64 - EXEMPTION_BITS)) as usize
}

/// Key of the cache: a query, and the number of the listener that received it.
///
/// Hashes and comparisons read the query in *words* of 8 octets. The last word always has the last 8 octets, so it can
/// overlap the word before it. For example, the words of a query with 29 octets start at 0, 8, 16 and 21.
pub struct Key<'a> {
    listener: u8,
    query: &'a [u8],
}

/// Index given to the last 8 octets of a query, whatever its length. The 8-octet words before have the indexes 0, 1, 2...
pub const LAST_WORD: usize = MAX_QUERY / 8 - 1;

impl<'a> Key<'a> {
    /// Creates the cache key of a query to the listener with this number; `None` if the query is too short or too long.
    #[inline]
    pub fn new(listener: u8, query: &'a [u8]) -> Option<Key<'a>> {
        (HEADER_LENGTH + 1..=MAX_QUERY).contains(&query.len()).then_some(Key { listener, query })
    }

    pub fn query(&self) -> &'a [u8] {
        self.query
    }

    /// Returns the index, and the offset in the query, of each word (8 octets) that is hashed and compared.
    #[inline]
    fn words(&self) -> impl Iterator<Item = (usize, usize)> {
        let last = self.query.len() - 8;
        (0..last).step_by(8).enumerate().chain([(LAST_WORD, last)])
    }

    /// Returns the 8 octets at `offset` of the query, for hashing and comparing. The message ID differs between equal
    /// queries, so the listener's number and the query's length replace it.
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
    /// Random numbers below 2³¹. The hash splits a query into pieces of 4 octets and adds one number to each piece.
    pub query: [[u32; 2]; MAX_QUERY / 8],
    /// Odd factor by which a query's hash is finally multiplied, so that its upper bits depend on all others.
    pub mix: u64,
    /// Random factors for the hash of a client's IP address, one for each 32 bits of the address.
    pub address: [u64; 4],
}

/// Mask with the bit that distinguishes lower-case from upper-case ASCII letters (0x20), in each of 8 octets.
pub const CASE_BITS: u64 = 0x2020_2020_2020_2020;

impl HashKeys {
    pub fn new(random: &mut Random) -> HashKeys {
        let query = std::array::from_fn(|_| [(); 2].map(|()| (random.draw() >> 33) as u32));
        HashKeys { query, mix: random.draw() | 1, address: std::array::from_fn(|_| random.draw() | 1) }
    }

    /// Returns the hash of a query, ignoring the case of letters. As in UMAC (RFC 4418), it multiplies the two halves of
    /// each 8-octet word and adds up the products.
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

/// Entry of the cache: a query and its response. The constants are offsets from the start of the entry.
///
/// Answers list their addresses in random order. An entry therefore has the addresses apart from the records, and the
/// program *draws* a random one for each A record of each response.
pub mod entry {
    use signpost_core::answer::{MAX_SHARED_ADDRESSES, SharedResponse};
    use signpost_core::table::{ResponseLimit, ResponseRate};
    use signpost_core::wire::HEADER_LENGTH;

    use super::{EXEMPTION_BITS, EXEMPTIONS, Key, LAST_WORD, MAX_QUERY};
    use crate::frame::{UDP_HEADER, fold, sum};

    /// Offset of the entry's version (64 bits): the cache's epoch in the upper bits, a serial number in the lower
    /// [`SERIAL_BITS`]. It is 0 while a worker writes the entry. The XDP program reads it before and after the rest, and so
    /// notices a concurrent write, as with a sequence lock.
    pub const STAMP: usize = 0;
    pub const SERIAL_BITS: i32 = 20;
    /// Offset of the rate limit's interval between two responses (32 bits, ns). `CAPACITY` has its burst (32 bits, µs).
    pub const INTERVAL: usize = 8;
    pub const CAPACITY: usize = 12;
    /// Offset of the response's DNS header in a cache entry. The ID is not stored; its 2 octets hold `CHECKSUM_CHANGE`.
    pub const HEADER: usize = 16;
    /// Offset of the difference between the UDP checksums of the response and the query (16 bits, RFC 1624). The XDP
    /// program gets the response's checksum by adding this difference and the A records' addresses to that of the query.
    pub const CHECKSUM_CHANGE: usize = HEADER;
    /// Offset in a cache entry of the value for the response's UDP length field (16 bits, network byte order).
    pub const UDP_LENGTH: usize = 28;
    /// Offset in a cache entry of the field (16 bits) with the length of the response's records in octets.
    pub const RECORDS_LENGTH: usize = 30;
    /// Offset of the field (8 bits) that says where the question ends and the records start in the response.
    pub const QUESTION_END: usize = 32;
    /// Offset in a cache entry of the field (8 bits) that selects which of the `queue::COUNTERS` counts this response.
    pub const COUNTER: usize = 33;
    /// Offset of the number of addresses in a cache entry (8 bits). The next octet says how many of them a response gets.
    pub const ADDRESS_COUNT: usize = 34;
    pub const DRAWN_COUNT: usize = 35;
    /// Offset in a cache entry of a bitmap (128 bits) that marks which octets of the query are letters of the name. Only
    /// these octets are compared without regard to case. See [`letters`] for the order of the bits.
    const LETTERS: usize = 40;
    /// Offset of the cached query's [`Key`], stored in lower case as words of 8 octets, see [`word`].
    const WORDS: usize = 56;
    /// Offset of the IPv4 addresses from which the XDP program randomly picks those for a response's A records.
    pub const ADDRESSES: usize = WORDS + MAX_QUERY + 8;
    /// Offset of the response's records. Addresses that the XDP program picks for each response are zeros here.
    pub const RECORDS: usize = ADDRESSES + 4 * MAX_SHARED_ADDRESSES;
    pub const MAX_RECORDS: usize = 256;
    /// Size of an entry. An odd number of cache lines spreads the entries over all sets of the CPU's caches.
    pub const SIZE: usize = 9 * 64;
    const _: () = assert!(RECORDS + MAX_RECORDS <= SIZE);

    /// Length of an A record with a compressed name. The address is at its end.
    pub const A_RECORD: usize = 16;

    /// Returns the offset of an entry in the cache's memory.
    pub const fn start(number: usize) -> usize {
        EXEMPTIONS + (8 << EXEMPTION_BITS) + SIZE * number
    }

    /// Returns the offset at which a cache entry stores 8 octets of its query. `index` counts such words from the start of
    /// the query; the special index `LAST_WORD` means its last 8 octets. These come first, so that a short query is compact.
    pub const fn word(index: usize) -> usize {
        WORDS + 8 * ((index + 1) % (LAST_WORD + 1))
    }

    /// Returns `(offset, bit)`: where a cache entry marks the letters in the query's 8-octet word `index`. If octet `n` of
    /// that word is a letter, the entry's octet at `offset + n` has the bit number `bit` set.
    pub const fn letters(index: usize) -> (usize, usize) {
        (LETTERS + index / 8 * 8, index % 8)
    }

    pub fn stamp(epoch: u64, serial: u64) -> u64 {
        epoch << SERIAL_BITS | (serial % (1 << SERIAL_BITS))
    }

    /// Serialises a cache entry for the query `key`, except for its version (`STAMP`). `None`: the response does not fit.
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

/// State of the program for one receive queue. The constants are offsets from the start of the queue's area. Only one
/// CPU at a time handles a queue, so the program needs no atomic operations.
pub mod queue {
    use super::{ENTRIES, entry};

    /// Offset of the state (64 bits) of the linear congruential generator that shuffles the addresses of A records.
    pub const RANDOM: usize = 0;
    /// Offset of a receive queue's counters of sent responses (64 bits each), one per combination of metric labels.
    pub const COUNTERS: usize = 64;
    pub const COUNTER_COUNT: usize = 256;
    /// Offset of the token buckets that limit the response rate per client network. Each bucket is stored as the time at
    /// which it is full again (64 bits). Networks with similar hashes share a bucket. That is harmless, because an empty
    /// bucket only passes the query on to the worker thread.
    pub const BUCKETS: usize = COUNTERS + 8 * COUNTER_COUNT;
    pub const BUCKET_BITS: i32 = 14;
    pub const SIZE: usize = BUCKETS + (8 << BUCKET_BITS);

    /// Returns the offset in the cache's memory of the counters and other state of the receive queue `number`.
    pub const fn start(number: u32) -> usize {
        entry::start(ENTRIES) + SIZE * number as usize
    }
}
