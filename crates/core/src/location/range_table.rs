//! Map from addresses to values, for IPv4 and the upper halves of IPv6 addresses. Entries of a table refer to
//! further tables or to lines. A line fits into one cache line and contains up to nine ranges.
//!
//! Both address families take the same code path, so that the processor's branch prediction does not depend
//! on the next client's family.

use std::num::NonZeroU32;
use std::ops::Range;

use super::prefixes::uniform_prefix_len;
use super::ranges::Family;
use crate::memory::{move_to_huge_pages, prefer_huge_pages};

/// Maximum number of ranges in a [`RangeLine`].
const RANGES_PER_LINE: usize = 9;
/// Number of leading address bits that index the first-level (root) table, of which IPv4 and IPv6 each have one. Regional
/// Internet registries receive IPv6 space in /12 blocks.
const ROOT_BITS: u32 = 12;

/// Entry of the address lookup table. It describes one *block*: all addresses with the same prefix. It holds either the
/// block's only value (tag [`RESULT`]), a pointer to a subtable (tag [`TABLE`]), or a pointer to a [`RangeLine`]. In the
/// last case, the low 24 bits are the line's index, and the bits above are the prefix length.
type TableEntry = u32;
const INDEX_BITS: u32 = 24;
/// Tag of a table entry that directly holds the lookup result for its addresses. It is also the mask of the tag bits. The
/// entry's low 16 bits are the value. The next 8 are the length of the widest prefix in which all addresses share it.
const RESULT: u32 = 0b11 << 30;
/// Tag of a table entry for an address block that is split further in a subtable. The low 4 bits hold the number of address
/// bits that index the subtable; the bits above hold its start in `tables`.
const TABLE: u32 = 0b10 << 30;
const WIDTH_BITS: u32 = 4;

/// Map from IPv4 and IPv6 addresses to values. A lookup also returns the length of the prefix in which all addresses
/// have this value. Keys have 64 bits: the first half of an IPv6 address, or an IPv4 address followed by zeros.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RangeTable {
    lines: Vec<RangeLine>,
    tables: Vec<TableEntry>,
}

/// Range of the table's keys with one value. It ends before the next range's first key. It is packed, because there can be millions.
#[derive(Clone, Copy)]
#[repr(C, packed(2))]
pub(super) struct KeyRange {
    pub first: u64,
    pub value: u16,
}

/// One cache line with the address ranges of a block that has several values. It stores each address as the 32 bits
/// that follow the block's prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(align(64))]
struct RangeLine {
    /// Last address of each range, converted by [`order_preserving_i32`]. An additional first element stands for the
    /// address before the first range, so that every range has two bounds.
    ends: [i32; RANGES_PER_LINE + 1],
    values: [u16; RANGES_PER_LINE],
}

const _: () = assert!(size_of::<RangeLine>() == 64);

/// State of an address look-up between `begin`, `advance` and `finish`. The split lets callers prefetch memory.
#[derive(Debug, Clone, Copy)]
pub struct LookupProgress {
    address: u64,
    /// Index in `tables` of the entry to read next. Once `RangeTable::advance` has run, it holds the final entry itself.
    next: u32,
    /// Number of leading address bits that the look-up has consumed; [`FOUND`] once `RangeTable::advance` has run.
    bits: NonZeroU32,
}

const FOUND: NonZeroU32 = NonZeroU32::MAX;

impl RangeTable {
    /// Builds the table. `list_ranges` fills an empty list with the ranges of a family: sorted, from the key 0 on, and with
    /// different values for neighbours. `count` is an estimate of their number in both families.
    pub(super) fn new(count: usize, mut list_ranges: impl FnMut(Family, &mut Vec<KeyRange>)) -> RangeTable {
        // Unused capacity occupies no memory, whereas a list that grows or shrinks is copied.
        let mut ranges = Vec::with_capacity(count);
        let mut lines = Vec::with_capacity(count / 2);
        let mut tables = Vec::with_capacity((4 << ROOT_BITS) + 4 * count);
        prefer_huge_pages(lines.spare_capacity_mut());
        prefer_huge_pages(tables.spare_capacity_mut());
        tables.resize(2 << ROOT_BITS, 0);
        for family in Family::ALL {
            ranges.clear();
            list_ranges(family, &mut ranges);
            let mut builder = TableBuilder { ranges: &ranges, lines: &mut lines, tables: &mut tables };
            builder.add_root((family as usize) << ROOT_BITS);
        }
        move_to_huge_pages(&mut lines);
        move_to_huge_pages(&mut tables);
        RangeTable { lines, tables }
    }

    /// Performs the first step of a look-up, in the root table, which is usually cached. Also returns a
    /// pointer to the data that the second step reads, for a prefetch.
    #[inline(always)]
    pub(super) fn begin(&self, address: u64, is_v6: bool) -> (LookupProgress, *const u8) {
        let entry = self.tables[usize::from(is_v6) << ROOT_BITS | (address >> (u64::BITS - ROOT_BITS)) as usize];
        let next = child_index(entry, address << ROOT_BITS);
        let bits = const { NonZeroU32::new(ROOT_BITS).unwrap() }.saturating_add(width(entry));
        (LookupProgress { address, next: next as u32, bits }, self.tables.as_ptr().wrapping_add(next).cast())
    }

    /// Follows the subtables to the address's final entry (step 2 of 3). Also returns a pointer to prefetch for `finish`.
    #[inline(always)]
    pub(super) fn advance(&self, progress: LookupProgress) -> (LookupProgress, *const u8) {
        let LookupProgress { address, next, bits } = progress;
        if bits == FOUND {
            return (progress, self.lines.as_ptr().cast());
        }
        let mut entry = self.tables[next as usize];
        let mut bits = bits.get();
        while entry & RESULT == TABLE {
            let next = child_index(entry, address.wrapping_shl(bits));
            let child = self.tables[next];
            bits += width(entry);
            entry = child;
        }
        (
            LookupProgress { address, next: entry, bits: FOUND },
            self.lines.as_ptr().wrapping_add(line_index(entry)).cast(),
        )
    }

    /// Performs the last step of a look-up. Returns the address's value, and the length of the largest prefix
    /// around it in which all addresses have this value.
    #[inline(always)]
    pub(super) fn finish(&self, LookupProgress { address, next: entry, .. }: LookupProgress) -> (u16, u8) {
        if entry & RESULT == RESULT {
            return (entry as u16, (entry >> u16::BITS) as u8);
        }
        let RangeLine { ends, values } = &self.lines[line_index(entry)];
        let bits = entry >> INDEX_BITS;
        let address = order_preserving_i32((address.wrapping_shl(bits) >> 32) as u32);
        // The number of ranges that end before the address is the index of its range. Counting needs no branch.
        let ended = ends[1..RANGES_PER_LINE].iter().map(|end| u32::from(*end < address)).sum::<u32>() as usize;
        // The first and the last range of a block each have a neighbour outside of the block. The block's
        // address at the opposite end replaces this neighbour. It is beyond the range's other neighbour, so
        // it does not change the result.
        let before = ends[ended];
        let next = ends[ended + 1].wrapping_add(1);
        let differs = ((address ^ before) as u32).min((address ^ next) as u32) | 1;
        (values[ended], (bits + u32::BITS - differs.ilog2()) as u8)
    }

    pub(super) fn memory_size(&self) -> usize {
        size_of_val(&*self.lines) + size_of_val(&*self.tables)
    }
}

#[inline(always)]
fn line_index(entry: TableEntry) -> usize {
    (entry & ((1 << INDEX_BITS) - 1)) as usize
}

#[inline(always)]
fn width(entry: TableEntry) -> u32 {
    entry & ((1 << WIDTH_BITS) - 1)
}

/// Descends one level in an address look-up: returns the index in `tables` of the next entry to read. `entry` points to a
/// subtable. `rest` is the address, shifted left by the bits that earlier levels have consumed.
#[inline(always)]
fn child_index(entry: TableEntry, rest: u64) -> usize {
    // In the lowest bits, `!width` is 63 - width. Together with the shift by 1 this moves the first `width`
    // bits to the end, also if `width` is 0.
    ((entry & !TABLE) >> WIDTH_BITS) as usize + (rest >> 1).wrapping_shr(!width(entry)) as usize
}

/// Addresses whose first `bits` bits equal those of `first`. The other bits of `first` are 0.
#[derive(Clone, Copy)]
struct Block {
    first: u64,
    bits: u32,
}

impl Block {
    fn last(self) -> u64 {
        self.first | u64::MAX.checked_shr(self.bits).unwrap_or(0)
    }

    fn halves(self) -> [Block; 2] {
        let bits = self.bits + 1;
        [self.first, self.first | 1 << (u64::BITS - bits)].map(|first| Block { first, bits })
    }
}

/// Address block with the ranges that overlap it, as indices in the list of its family.
struct Part {
    block: Block,
    ranges: Range<usize>,
}

struct TableBuilder<'a> {
    /// Ranges of the address family that is being added.
    ranges: &'a [KeyRange],
    lines: &'a mut Vec<RangeLine>,
    tables: &'a mut Vec<TableEntry>,
}

impl TableBuilder<'_> {
    /// Fills the first-level table of IPv4 or IPv6, which begins at index `start` of `tables`. Every entry gets a subtable,
    /// even if one entry would do, so that all look-ups take the same steps.
    fn add_root(&mut self, start: usize) {
        for index in 0..1 << ROOT_BITS {
            let block = Block { first: (index as u64) << (u64::BITS - ROOT_BITS), bits: ROOT_BITS };
            let part = self.part(block);
            let table_start = self.tables.len();
            let entry = match self.leaf_entry(&part) {
                Some(entry) => {
                    self.tables.push(entry);
                    table_entry(table_start, 0)
                }
                None => self.add_table(&part),
            };
            self.tables[start + index] = entry;
        }
    }

    fn part(&self, block: Block) -> Part {
        let start = self.ranges.partition_point(|range| range.first <= block.first) - 1;
        let end = self.ranges.partition_point(|range| range.first <= block.last());
        Part { block, ranges: start..end }
    }

    fn halves(&self, Part { block, ranges }: &Part) -> [Part; 2] {
        let [lower, upper] = block.halves();
        let middle = ranges.start + self.ranges[ranges.clone()].partition_point(|range| range.first <= upper.first) - 1;
        // Unless a range starts exactly with the upper half, the one in the middle overlaps both.
        let lower_end = middle + usize::from(self.ranges[middle].first < upper.first);
        [Part { block: lower, ranges: ranges.start..lower_end }, Part { block: upper, ranges: middle..ranges.end }]
    }

    /// Builds the table entry for an address block that has a single value or fits into one `RangeLine`. Returns `None` for
    /// other blocks, which the caller must split with a subtable.
    fn leaf_entry(&mut self, Part { block, ranges }: &Part) -> Option<TableEntry> {
        let in_block = &self.ranges[ranges.clone()];
        if let [range] = *in_block {
            let next = self.ranges.get(ranges.end).map(|next| next.first);
            let prefix_len = uniform_prefix_len(block.first, range.first.checked_sub(1), next);
            return Some(RESULT | u32::from(prefix_len) << u16::BITS | u32::from(range.value));
        }
        let line = range_line(in_block, *block)?;
        self.lines.push(line);
        Some(block.bits << INDEX_BITS | checked_index(self.lines.len() - 1, INDEX_BITS))
    }

    /// Fills the table at `start` with one entry for each of the `1 << width` equal parts of the address block.
    fn fill(&mut self, start: usize, width: u32, part: &Part) {
        let entry = match self.leaf_entry(part) {
            Some(entry) => entry,
            None if width == 0 => self.add_table(part),
            None => {
                let [lower, upper] = self.halves(part);
                self.fill(start, width - 1, &lower);
                self.fill(start + (1 << (width - 1)), width - 1, &upper);
                return;
            }
        };
        self.tables[start..start + (1 << width)].fill(entry);
    }

    /// Adds a subtable that splits an address block with several ranges. Returns the entry that points to the subtable.
    fn add_table(&mut self, part: &Part) -> TableEntry {
        // With evenly spread ranges, nearly all entries then refer to a line and not to a further table.
        let wanted_width = (4 * part.ranges.len() / RANGES_PER_LINE).max(2).ilog2();
        // The width cannot exceed the remaining address bits, and must fit into a table entry.
        let width = wanted_width.min(u64::BITS - part.block.bits).min((1 << WIDTH_BITS) - 1);
        let start = self.tables.len();
        self.tables.resize(start + (1 << width), 0);
        self.fill(start, width, part);
        table_entry(start, width)
    }
}

/// Returns a table entry that points to the subtable at `start`, which is indexed by `width` address bits.
fn table_entry(start: usize, width: u32) -> TableEntry {
    TABLE | checked_index(start, 30 - WIDTH_BITS) << WIDTH_BITS | width
}

/// Returns the [`RangeLine`] for a block. Returns `None` if the block has too many ranges, or if the end of a range
/// needs more than the 32 bits that a line stores.
fn range_line(ranges: &[KeyRange], block: Block) -> Option<RangeLine> {
    let mut line = RangeLine { ends: [order_preserving_i32(u32::MAX); _], values: [0; _] };
    if ranges.len() > RANGES_PER_LINE {
        return None;
    }
    for (index, range) in ranges.iter().enumerate() {
        line.values[index] = range.value;
        if index > 0 {
            // A line stores only the upper half of the bits that follow the block's prefix.
            let first = range.first << block.bits;
            if first as u32 != 0 {
                return None;
            }
            line.ends[index] = order_preserving_i32((first >> 32) as u32 - 1);
        }
    }
    Some(line)
}

/// Converts an address so that signed comparison keeps the order. The processor can compare several signed
/// numbers at once.
#[inline(always)]
fn order_preserving_i32(address: u32) -> i32 {
    address.wrapping_add(1 << 31).cast_signed()
}

fn checked_index(index: usize, bits: u32) -> u32 {
    u32::try_from(index).ok().filter(|index| index >> bits == 0).expect("prefixes take far less than 250 MB")
}
