//! The part of the XDP program that answers from the cache.
//!
//! `R6` is the context. From the step that sets them, `R7` is the entry and `R8` the area of the queue. Each loop is
//! written out, with a jump to its end in each round. The kernel's verifier then sees only constant offsets.

use signpost_core::answer::MAX_SHARED_ADDRESSES;
use signpost_core::wire::HEADER_LENGTH;

use super::Cache;
use super::layout::{self, CASE_BITS, ENTRIES, LAST_WORD, MAX_QUERY, WAYS, entry, queue};
use crate::assembler::Condition::{AtLeast, AtMost, Equal, Greater, Less, NotEqual};
use crate::assembler::Register::{R0, R1, R2, R3, R4, R5, R6, R7, R8, R9, R10};
use crate::assembler::Size::{U8, U16, U32, U64};
use crate::assembler::{Action, Address, Assembler, Helper, Label, Register, context};
use crate::frame::{self, IP, IPV4_CHECKSUM, Layout, UDP_CHECKSUM, UDP_HEADER, UDP_LENGTH, UDP_WORD};
use crate::program::{in_frame, load_frame, require_length};

// Variables on the stack, with 64 bits each.
/// Stack slots for two partial checksums: of both IP addresses, and (next constant) of the whole UDP pseudo-header.
const ADDRESS_SUM: Address = (R10, -8);
const PSEUDO_HEADER_SUM: Address = (R10, -16);
/// Stack slot for the partial checksum of everything that the query's UDP checksum covers, except for the checksum field.
const QUERY_SUM: Address = (R10, -24);
/// Stack slot for the first 8 octets of the query, with its ID replaced by the listener's number and the query's length.
/// `LAST` holds the last 8 octets. The cache lookup uses both as parts of the [`Key`](layout::Key).
const FIRST: Address = (R10, -32);
const LAST: Address = (R10, -40);
/// Stack slot for the partial checksum of the addresses that were randomly picked for the A records.
const DRAWN_SUM: Address = (R10, -48);
/// Stack slot for the cache entry's version before the entry is read. A later comparison detects a concurrent write.
const STAMP: Address = (R10, -56);
const UNUSED: Address = (R10, -64);

/// Factor of Knuth's linear congruential generator for MMIX. Only the upper 32 bits of its state are used.
const RANDOM_FACTOR: u64 = 6_364_136_223_846_793_005;

/// Generator of the BPF code that answers from the cache, for one IP version.
struct Generator<'a> {
    code: &'a mut Assembler,
    cache: &'a Cache,
    frame: &'a Layout,
    /// Jump target for queries that the cache cannot answer, which go to a worker thread. The frame must be unchanged.
    miss: Label,
    /// Jump target that drops a frame that is already modified, but cannot become the response.
    abort: Label,
}

impl Cache {
    /// Appends BPF code that answers a query from the cache, or jumps to `miss` if it cannot. Earlier code must have run
    /// [`load_frame`], checked the lengths of the UDP packet, and put the listener's number into `R8`.
    pub fn assemble(&self, code: &mut Assembler, frame: &Layout, miss: Label) {
        let abort = code.label();
        let mut generator = Generator { code, cache: self, frame, miss, abort };
        generator.read_headers();
        generator.read_query();
        generator.verify_udp_checksum();
        generator.find_entry();
        generator.apply_lease_and_limit();
        generator.write_records();
        generator.draw_addresses();
        generator.write_headers();
        generator.finish();
    }
}

impl Generator<'_> {
    /// Appends code that verifies the IPv4 header checksum and sets `R9` to the length of the DNS query. It sets `R7` to
    /// the partial checksum of the UDP pseudo-header and of the UDP header without its checksum field.
    fn read_headers(&mut self) {
        let Generator { frame, miss, .. } = *self;
        let code = &mut *self.code;
        code.load(U16, R5, in_frame(frame.udp + UDP_LENGTH));
        code.set(R9, R5).convert_u16(R9).subtract(R9, UDP_HEADER as i32);
        code.jump_if(R9, Greater, MAX_QUERY as i32, miss).jump_if(R9, AtMost, HEADER_LENGTH as i32, miss);
        add_words(code.set(R7, 0), R7, frame.source..frame.udp);
        code.store(U64, ADDRESS_SUM, R7);
        if frame.is_ipv4 {
            add_words(code.set(R1, R7), R1, IP..frame.source);
            fold(code, R1).jump_if(R1, NotEqual, 0xffff, miss);
        }
        code.add(R7, R5).add(R7, i32::from(UDP_WORD)).store(U64, PSEUDO_HEADER_SUM, R7);
        add_words(code.add(R7, R5), R7, frame.udp..frame.udp + UDP_LENGTH);
    }

    /// Appends code that adds the query to the checksum in `R7`, and sets `R8` to its [hash](layout::HashKeys::hash_query).
    fn read_query(&mut self) {
        let (keys, message, miss) = (&self.cache.keys, self.frame.message(), self.miss);
        let code = &mut *self.code;
        code.set(R1, R2).add(R1, R9).set(R4, R1).add(R4, message as i32).jump_if(R4, Greater, R3, miss);
        code.load(U64, R1, (R1, message as i32 - 8)).store(U64, LAST, R1);
        // The sum must not contain the octets that the last word shares with the one before it.
        code.set(R4, 0).subtract(R4, R9).and(R4, 7).shift_left(R4, 3);
        add_word(if cfg!(target_endian = "little") { code.shift_right(R1, R4) } else { code.shift_left(R1, R4) });
        require_length(code, message + 8, miss);
        code.load(U64, R1, in_frame(message)).store(U64, FIRST, R1);
        add_word(code).shift_left(R8, 8).or(R8, R9).store(U16, FIRST, R8);

        code.set(R8, 0).set_wide(R0, CASE_BITS);
        let hash_word = |code: &mut Assembler, index: usize| {
            let [low, high] = keys.query[index].map(|key| key as i32);
            code.set(R4, R1).shift_right(R4, 1).and(R4, R0).or(R1, R4);
            code.set_low_half(R4, R1).add(R4, low).shift_right(R1, 32).add(R1, high).multiply(R1, R4).add(R8, R1);
        };
        hash_word(code.load(U64, R1, FIRST), 0);
        hash_word(code.load(U64, R1, LAST), LAST_WORD);
        self.for_each_middle_word(|code, index| hash_word(add_word(code), index));
        self.code.set_wide(R1, keys.mix).multiply(R8, R1).store(U64, QUERY_SUM, R7);
    }

    /// Appends an unrolled loop over the query's 8-octet words, except the first and last. `body` gets each one in `R1`.
    fn for_each_middle_word(&mut self, body: impl Fn(&mut Assembler, usize)) {
        let end = self.code.label();
        for index in 1..LAST_WORD {
            let offset = self.frame.message() + 8 * index;
            self.code.jump_if(R9, AtMost, 8 * (index as i32 + 1), end);
            require_length(self.code, offset + 8, self.miss);
            body(self.code.load(U64, R1, in_frame(offset)), index);
        }
        self.code.place(end);
    }

    /// Appends code that checks the UDP checksum like [`frame::parse`]. Bad frames go to the worker, which counts them.
    fn verify_udp_checksum(&mut self) {
        let code = &mut *self.code;
        let intact = code.label();
        code.load(U16, R1, in_frame(self.frame.udp + UDP_CHECKSUM));
        code.jump_if(R1, Equal, 0, if self.frame.is_ipv4 { intact } else { self.miss });
        fold(code.add(R7, R1), R7).jump_if(R7, Equal, 0xffff, intact);
        fold(code.load(U64, R7, PSEUDO_HEADER_SUM), R7).jump_if(R7, NotEqual, R1, self.miss);
        code.place(intact);
    }

    /// Appends code that points `R7` to the valid cache entry for the query, or jumps to `miss` if there is none.
    fn find_entry(&mut self) {
        let (code, memory, miss) = (&mut *self.code, self.cache.memory.map(), self.miss);
        let found = code.label();
        code.set(R1, R8).shift_right(R1, 64 - layout::SET_BITS).multiply(R1, 4 * WAYS as i32);
        code.set_address(R4, memory, layout::INDEX as i32).add(R4, R1);
        code.shift_left(R8, layout::SET_BITS).shift_right(R8, 32).and(R8, layout::TAG_MASK as i32);
        for way in 0..WAYS as i32 {
            // If the tags are equal, only the number of the entry remains.
            code.load(U32, R1, (R4, 4 * way)).xor(R1, R8).jump_if(R1, Less, ENTRIES as i32, found);
        }
        code.jump(miss).place(found).multiply(R1, entry::SIZE as i32);
        code.set_address(R7, memory, entry::start(0) as i32).add(R7, R1);
        // The CPU fetches these lines while the key is compared.
        code.load(U8, R1, in_entry(entry::ADDRESSES)).load(U8, R1, in_entry(entry::ADDRESSES + 64));
        code.load(U64, R1, in_entry(entry::STAMP)).store(U64, STAMP, R1).shift_right(R1, entry::SERIAL_BITS);
        code.set_address(R4, memory, 0).load(U64, R4, (R4, layout::EPOCH as i32)).jump_if(R1, NotEqual, R4, miss);
        order_loads(code);
        code.set_wide(R0, CASE_BITS >> 5);
        let compare_word = |code: &mut Assembler, index: usize| {
            let (letters, bit) = entry::letters(index);
            code.load(U64, R4, in_entry(letters)).shift_right(R4, bit as i32).and(R4, R0).shift_left(R4, 5).or(R1, R4);
            code.load(U64, R4, in_entry(entry::word(index))).jump_if(R1, NotEqual, R4, miss);
        };
        compare_word(code.load(U64, R1, FIRST), 0);
        compare_word(code.load(U64, R1, LAST), LAST_WORD);
        self.for_each_middle_word(compare_word);
    }

    /// Appends code that decides whether the cached response may be sent. The query goes to a worker thread instead if this
    /// process has stopped renewing the cache's expiry time, or if the client's network exceeds the rate limit. Afterwards,
    /// `R8` points to the state of the receive queue.
    fn apply_lease_and_limit(&mut self) {
        let Generator { cache, frame, miss, .. } = *self;
        let (code, memory) = (&mut *self.code, cache.memory.map());
        let [allowed, is_used, is_empty, keeps_debt] = [(); 4].map(|()| code.label());
        code.load(U32, R1, (R6, context::RX_QUEUE_INDEX)).jump_if(R1, AtLeast, cache.queues as i32, miss);
        code.multiply(R1, queue::SIZE as i32).set_address(R8, memory, queue::start(0) as i32).add(R8, R1);
        code.call(Helper::KtimeGetCoarseNs).set_address(R9, memory, 0);
        code.load(U64, R1, (R9, layout::LEASE_END as i32)).jump_if(R0, Greater, R1, miss);
        code.load(U32, R5, in_entry(entry::INTERVAL)).jump_if(R5, Equal, 0, allowed);

        load_frame(code, frame.message(), miss);
        // The networks are those of the workers: IPv4 /24 and IPv6 /56.
        hash_source(code, cache, frame, if frame.is_ipv4 { 3 } else { 7 });
        code.shift_right(R1, 64 - queue::BUCKET_BITS).shift_left(R1, 3).add(R1, R8);
        let bucket = (R1, queue::BUCKETS as i32);
        code.load(U64, R3, bucket).jump_if(R3, AtLeast, R0, is_used).set(R3, R0);
        code.place(is_used).add(R3, R5).load(U32, R4, in_entry(entry::CAPACITY)).multiply(R4, 1000).add(R0, R4);
        code.jump_if(R3, Greater, R0, is_empty).store(U64, bucket, R3).jump(allowed);
        // Queries above the limit take tokens, too, up to one more capacity. The bucket thus stays empty during a flood,
        // whose responses would otherwise come from both the cache and the worker at the permitted rate.
        code.place(is_empty).add(R0, R4).jump_if(R3, Greater, R0, keeps_debt).store(U64, bucket, R3);

        hash_source(code.place(keeps_debt), cache, frame, frame.destination - frame.source);
        code.set(R3, R1).shift_right(R3, 64 - layout::EXEMPTION_BITS).shift_left(R3, 3);
        code.set_address(R4, memory, layout::EXEMPTIONS as i32).add(R4, R3).load(U64, R4, (R4, 0));
        code.load(U64, R3, (R9, layout::EPOCH as i32)).add(R1, R3).jump_if(R1, NotEqual, R4, miss);
        code.place(allowed);
    }

    /// Appends code that resizes the frame for the response and copies the cached records behind the question. Afterwards,
    /// `R2` is the frame's start plus the length of the DNS header and question, and `R3` is the frame's end.
    fn write_records(&mut self) {
        let (code, message, abort) = (&mut *self.code, self.frame.message() as i32, self.abort);
        code.load(U8, R9, in_entry(entry::QUESTION_END));
        code.load(U32, R2, (R6, context::DATA)).load(U32, R3, (R6, context::DATA_END)).subtract(R3, R2);
        code.load(U16, R2, in_entry(entry::RECORDS_LENGTH)).add(R2, R9).add(R2, message).subtract(R2, R3);
        code.set(R1, R6).call(Helper::XdpAdjustTail).jump_if(R0, NotEqual, 0, self.miss);
        code.load(U32, R2, (R6, context::DATA)).load(U32, R3, (R6, context::DATA_END)).add(R2, R9);
        code.load(U16, R5, in_entry(entry::RECORDS_LENGTH)).jump_if(R5, Greater, entry::MAX_RECORDS as i32, abort);
        // The last word can overlap the one before it. The kernel's helper for copying needs much longer.
        code.set(R0, R2).add(R0, R5).set(R4, R0).add(R4, message).jump_if(R4, Greater, R3, abort);
        code.set(R1, R7).add(R1, R5).load(U64, R1, (R1, entry::RECORDS as i32 - 8)).store(U64, (R0, message - 8), R1);
        let end = code.label();
        for offset in (0..entry::MAX_RECORDS - 8).step_by(8) {
            // The frame ends with the records.
            require_length(code, message as usize + offset + 8, end);
            code.load(U64, R1, in_entry(entry::RECORDS + offset)).store(U64, in_frame(message as usize + offset), R1);
        }
        code.place(end);
    }

    /// Appends code that fills the A records with a random selection of the cache entry's addresses (Fisher-Yates shuffle).
    /// It stores their partial checksum in [`DRAWN_SUM`].
    fn draw_addresses(&mut self) {
        let (code, message) = (&mut *self.code, self.frame.message());
        let end = code.label();
        code.store(U64, DRAWN_SUM, 0);
        // Each 4 bits of `R1` have the index of an address that is not drawn yet, and `R9` is their number.
        const _: () = assert!(MAX_SHARED_ADDRESSES == 8);
        code.set(R1, 0x7654_3210).load(U8, R9, in_entry(entry::ADDRESS_COUNT));
        code.load(U64, R0, (R8, queue::RANDOM as i32));
        for record in 0..MAX_SHARED_ADDRESSES {
            let record_end = message + (record + 1) * entry::A_RECORD;
            code.load(U8, R4, in_entry(entry::DRAWN_COUNT)).jump_if(R4, AtMost, record as i32, end);
            require_length(code, record_end, self.abort);
            // `R4` becomes the position of a random one of these indexes.
            code.set_wide(R4, RANDOM_FACTOR).multiply(R0, R4).add(R0, 1);
            code.set(R4, R0).shift_right(R4, 32).multiply(R4, R9).shift_right(R4, 32).and(R4, 7).shift_left(R4, 2);
            // `R5` becomes the remaining indexes: the lowest one moves to that position.
            code.set(R5, R1)
                .shift_right(R5, R4)
                .xor(R5, R1)
                .and(R5, 7)
                .shift_left(R5, R4)
                .xor(R5, R1)
                .shift_right(R5, 4);
            code.shift_right(R1, R4).and(R1, 7).shift_left(R1, 2).add(R1, R7).load(
                U32,
                R4,
                (R1, entry::ADDRESSES as i32),
            );
            code.store(U32, in_frame(record_end - 4), R4)
                .load(U64, R1, DRAWN_SUM)
                .add(R1, R4)
                .store(U64, DRAWN_SUM, R1);
            code.set(R1, R5).subtract(R9, 1);
        }
        code.place(end).store(U64, (R8, queue::RANDOM as i32), R0);
    }

    /// Appends code that writes the reply's packet headers like [`frame::write_reply`], and its DNS header except the ID.
    fn write_headers(&mut self) {
        let (code, frame) = (&mut *self.code, self.frame);
        load_frame(code, frame.message() + HEADER_LENGTH, self.abort);
        for (offset, length) in frame.swapped_fields() {
            for part in (0..length).step_by(4) {
                let size = if length - part >= 4 { U32 } else { U16 };
                let (first, second) = (in_frame(offset + part), in_frame(offset + length + part));
                code.load(size, R1, first).load(size, R4, second).store(size, first, R4).store(size, second, R1);
            }
        }
        for (word, offset) in frame.reply_header.as_chunks().0.iter().zip((IP..).step_by(4)) {
            code.store(U32, in_frame(offset), i32::from_ne_bytes(*word));
        }
        code.load(U16, R1, in_entry(entry::UDP_LENGTH)).store(U16, in_frame(frame.udp + UDP_LENGTH), R1);
        code.convert_u16(R1).add(R1, frame.extra_length as i32).convert_u16(R1).store(U16, in_frame(frame.length), R1);
        if frame.is_ipv4 {
            code.load(U64, R4, ADDRESS_SUM).add(R1, R4).add(R1, i32::from(frame::fold(frame::sum(frame.reply_header))));
            fold(code, R1).xor(R1, 0xffff).store(U16, in_frame(IPV4_CHECKSUM), R1);
        }
        for (size, offset) in [(U16, 2), (U32, 4), (U32, 8)] {
            code.load(size, R1, in_entry(entry::HEADER + offset)).store(size, in_frame(frame.message() + offset), R1);
        }
        // At odd offsets, the octets of the addresses count in the other half of the 16 bits (RFC 1071 section 2).
        code.load(U8, R4, in_entry(entry::QUESTION_END)).and(R4, 1).shift_left(R4, 3);
        code.load(U64, R1, DRAWN_SUM).shift_left(R1, R4);
        code.load(U64, R4, QUERY_SUM).add(R1, R4).load(U16, R4, in_entry(entry::CHECKSUM_CHANGE)).add(R1, R4);
        // The complement of 0xffff would mean that there is no checksum.
        let has_checksum = code.label();
        fold(code, R1).jump_if(R1, Equal, 0xffff, has_checksum).xor(R1, 0xffff);
        code.place(has_checksum).store(U16, in_frame(frame.udp + UDP_CHECKSUM), R1);
    }

    /// Counts and sends the response. It is dropped if a worker has replaced the entry while the program was reading it.
    fn finish(&mut self) {
        let code = &mut *self.code;
        code.load(U8, R3, in_entry(entry::COUNTER));
        order_loads(code);
        code.load(U64, R1, in_entry(entry::STAMP)).load(U64, R2, STAMP).jump_if(R1, NotEqual, R2, self.abort);
        let counter = (R8, queue::COUNTERS as i32);
        code.shift_left(R3, 3).add(R8, R3).load(U64, R1, counter).add(R1, 1).store(U64, counter, R1);
        code.exit_with(Action::Transmit);
        code.place(self.abort).exit_with(Action::Drop);
    }
}

fn in_entry(offset: usize) -> Address {
    (R7, offset as i32)
}

/// Appends code that sets `R1` to the [hash](layout::HashKeys::hash_address) of the first `octets` octets of the packet's
/// source IP address. Overwrites `R3` and `R4`.
fn hash_source(code: &mut Assembler, cache: &Cache, frame: &Layout, octets: usize) {
    code.set(R1, 0);
    for (offset, key) in (0..octets).step_by(4).zip(cache.keys.address) {
        let mask = i32::from_ne_bytes(std::array::from_fn(|n| if offset + n < octets { 0xff } else { 0 }));
        code.load(U32, R3, in_frame(frame.source + offset))
            .and(R3, mask)
            .set_wide(R4, key)
            .multiply(R3, R4)
            .add(R1, R3);
    }
}

/// Appends code that adds the frame's octets at `offsets` to the partial [checksum](frame::sum) in `sum`. Overwrites `R4`.
fn add_words(code: &mut Assembler, sum: Register, offsets: std::ops::Range<usize>) {
    for offset in offsets.step_by(4) {
        code.load(U32, R4, in_frame(offset)).add(sum, R4);
    }
}

/// Appends code that adds the 8 octets in `R1` to the partial checksum in `R7`. Overwrites `R4`.
fn add_word(code: &mut Assembler) -> &mut Assembler {
    code.set_low_half(R4, R1).add(R7, R4).set(R4, R1).shift_right(R4, 32).add(R7, R4)
}

/// Appends code that reduces the partial checksum in `sum` to 16 bits, like [`frame::fold`]. Overwrites `R4`.
fn fold(code: &mut Assembler, sum: Register) -> &mut Assembler {
    (0..3).fold(code, |code, _| code.set(R4, sum).shift_right(R4, 16).and(sum, 0xffff).add(sum, R4))
}

/// Makes all earlier loads happen before all later ones, which x86 guarantees by itself. Overwrites `R1`.
fn order_loads(code: &mut Assembler) {
    if !cfg!(target_arch = "x86_64") {
        code.store(U64, UNUSED, 0).set(R1, 0).fetch_add(UNUSED, R1);
    }
}
