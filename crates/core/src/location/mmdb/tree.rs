//! Search tree of a MaxMind DB file: a binary tree over the bits of addresses, whose leaves refer to records.
//!
//! The tree is most of the file, and writers store it roughly in the order of the addresses. So it is read in pages, of which
//! few are in memory at a time. A memory map would end the process if somebody truncated the file.

use std::io::{self, Read, Seek, SeekFrom};

use super::values::{Value, visit_entries};
use super::{Damage, DatabaseError, MAX_NETWORKS};
use crate::location::ranges::Family;

const METADATA_MARKER: &[u8] = b"\xAB\xCD\xEFMaxMind.com";
/// Maximum size in bytes of the metadata with its marker, which end the file.
const MAX_METADATA_SIZE: u64 = 128 << 10;
/// Number of zero bytes between the tree and the data section.
const SEPARATOR_SIZE: u32 = 16;
/// Number of nodes that are read at once. They have at most 16 KiB.
const NODES_PER_PAGE: u32 = 2048;
const CACHED_PAGES: usize = 256;
const LEAVES_PER_BATCH: usize = 256;
/// Length of the IPv6 prefixes under which a tree can have the IPv4 addresses.
const IPV4_PREFIX_LEN: u8 = 96;
/// First addresses of these prefixes, `::/96` and `::ffff:0:0/96`, in the order of precedence.
const IPV4_PREFIXES: [u128; 2] = [0, 0xFFFF << 32];

/// Network at a leaf of the tree.
pub(super) struct Leaf {
    /// First address. IPv4 addresses fill the upper 32 bits.
    pub first: u128,
    /// Offset of the network's record in the data section; `None`: the database has no data about it.
    pub offset: Option<u32>,
}

pub(super) struct SearchTree<F> {
    file: F,
    node_count: u32,
    /// Size of a node in bytes: 6, 7 or 8.
    node_size: usize,
    has_ipv6: bool,
    /// Pages that were read last, each at the index of its number modulo [`CACHED_PAGES`].
    pages: Vec<Page>,
}

#[derive(Clone, Default)]
struct Page {
    number: Option<u32>,
    bytes: Vec<u8>,
}

/// Part of the tree for one network.
#[derive(Clone, Copy)]
struct Subtree {
    /// Number of a node if it is less than the node count, and otherwise a leaf.
    link: u32,
    prefix_len: u8,
}

/// State of a visit of all leaves of one address family, in ascending order.
pub(super) struct Walk<'t, F> {
    tree: &'t mut SearchTree<F>,
    family: Family,
    /// Node with the IPv4 addresses, which an IPv6 walk omits. Trees also link to it from the prefixes of 6to4 and Teredo.
    ipv4_node: Option<u32>,
    /// Subtrees that are still to be visited, with the next one last.
    pending: Vec<Subtree>,
    /// First address of the next subtree.
    address: u128,
    leaf_count: usize,
}

/// Reads the metadata of a file. Returns its tree and its data section.
pub(super) fn open<F: Read + Seek>(mut file: F) -> Result<(SearchTree<F>, Vec<u8>), DatabaseError> {
    let file_size = file.seek(SeekFrom::End(0))?;
    let tail_start = file_size.saturating_sub(MAX_METADATA_SIZE);
    let mut tail = Vec::new();
    read_part(&mut file, tail_start, (file_size - tail_start) as usize, &mut tail)?;
    let marker = tail.windows(METADATA_MARKER.len()).rposition(|window| window == METADATA_MARKER);
    let marker = marker.ok_or(Damage("it does not end with metadata"))?;

    let [mut version, mut ip_version, mut record_size, mut node_count] = [0; 4];
    visit_entries(&tail[marker + METADATA_MARKER.len()..], 0, |key, value| {
        let field = match key {
            b"binary_format_major_version" => &mut version,
            b"ip_version" => &mut ip_version,
            b"record_size" => &mut record_size,
            b"node_count" => &mut node_count,
            _ => return Ok(()),
        };
        if let Value::Number(number) = value.decode()? {
            *field = number as u32;
        }
        Ok(())
    })?;
    if !matches!((version, ip_version, record_size), (2, 4 | 6, 24 | 28 | 32)) {
        return Err(Damage("its metadata has an unknown version, IP version or record size").into());
    }

    let node_size = record_size as usize / 4;
    let data_start = u64::from(node_count) * node_size as u64 + u64::from(SEPARATOR_SIZE);
    let data_size = (tail_start + marker as u64).checked_sub(data_start);
    let data_size = data_size.ok_or(Damage("it is shorter than its search tree"))?;
    let mut data = Vec::new();
    read_part(&mut file, data_start, data_size as usize, &mut data)?;

    let pages = vec![Page::default(); CACHED_PAGES];
    Ok((SearchTree { file, node_count, node_size, has_ipv6: ip_version == 6, pages }, data))
}

fn read_part(file: &mut (impl Read + Seek), start: u64, size: usize, part: &mut Vec<u8>) -> io::Result<()> {
    part.resize(size, 0);
    file.seek(SeekFrom::Start(start))?;
    file.read_exact(part)
}

impl<F: Read + Seek> SearchTree<F> {
    pub fn walk(&mut self, family: Family) -> Result<Walk<'_, F>, DatabaseError> {
        let ipv4_node = Some(self.root(Family::Ipv4)?.link).filter(|link| *link < self.node_count);
        let pending = vec![self.root(family)?];
        Ok(Walk { tree: self, family, ipv4_node, pending, address: 0, leaf_count: 0 })
    }

    /// Returns the prefix length of the network that contains `address`, and the offset of its record if it has one. IPv4
    /// addresses fill the upper 32 bits.
    pub fn find(&mut self, family: Family, address: u128) -> Result<(u8, Option<u32>), DatabaseError> {
        let root = self.root(family)?;
        let subtree = self.descend(root, address, family.bits())?;
        Ok((subtree.prefix_len, self.record_offset(subtree)?))
    }

    /// Returns the subtree with all addresses of a family. It is an empty leaf if the database has none.
    fn root(&mut self, family: Family) -> Result<Subtree, DatabaseError> {
        let whole = Subtree { link: 0, prefix_len: 0 };
        let empty = Subtree { link: self.node_count, ..whole };
        match (family, self.has_ipv6) {
            (Family::Ipv4, false) | (Family::Ipv6, true) => Ok(whole),
            (Family::Ipv6, false) => Ok(empty),
            (Family::Ipv4, true) => {
                for prefix in IPV4_PREFIXES {
                    let Subtree { link, prefix_len } = self.descend(whole, prefix, IPV4_PREFIX_LEN)?;
                    if prefix_len == IPV4_PREFIX_LEN && link != empty.link {
                        return Ok(Subtree { link, ..whole });
                    }
                }
                Ok(empty)
            }
        }
    }

    /// Follows the bits of `address` until it reaches a leaf or the prefix length `limit`.
    fn descend(&mut self, mut subtree: Subtree, address: u128, limit: u8) -> Result<Subtree, DatabaseError> {
        while subtree.link < self.node_count && subtree.prefix_len < limit {
            let bit = address >> (127 - subtree.prefix_len) & 1;
            subtree = self.halves(subtree)?[bit as usize];
        }
        Ok(subtree)
    }

    /// Returns the two children of a subtree that begins with a node.
    #[inline(always)]
    fn halves(&mut self, Subtree { link, prefix_len }: Subtree) -> io::Result<[Subtree; 2]> {
        let page_number = link / NODES_PER_PAGE;
        let index = page_number as usize % CACHED_PAGES;
        if self.pages[index].number != Some(page_number) {
            self.read_page(page_number, index)?;
        }
        let node = &self.pages[index].bytes[(link % NODES_PER_PAGE) as usize * self.node_size..][..self.node_size];
        let links = match *node {
            [a, b, c, d, e, f] => [[0, a, b, c], [0, d, e, f]],
            // The middle byte has the highest four bits of both links.
            [a, b, c, middle, d, e, f] => [[middle >> 4, a, b, c], [middle & 0x0F, d, e, f]],
            [a, b, c, d, e, f, g, h] => [[a, b, c, d], [e, f, g, h]],
            _ => unreachable!("the size of nodes was checked"),
        };
        Ok(links.map(|link| Subtree { link: u32::from_be_bytes(link), prefix_len: prefix_len + 1 }))
    }

    #[cold]
    fn read_page(&mut self, number: u32, index: usize) -> io::Result<()> {
        let first_node = number * NODES_PER_PAGE;
        let size = NODES_PER_PAGE.min(self.node_count - first_node) as usize * self.node_size;
        let page = &mut self.pages[index];
        page.number = None;
        read_part(&mut self.file, u64::from(first_node) * self.node_size as u64, size, &mut page.bytes)?;
        page.number = Some(number);
        Ok(())
    }

    /// Returns the offset of the record for a subtree at which a descent has ended; `None` if it has none.
    #[inline]
    fn record_offset(&self, subtree: Subtree) -> Result<Option<u32>, Damage> {
        match subtree.link.checked_sub(self.node_count) {
            None => Err(Damage("its search tree is deeper than an address is long")),
            Some(0) => Ok(None),
            Some(1..SEPARATOR_SIZE) => Err(Damage("a record is outside of the data section")),
            Some(distance) => Ok(Some(distance - SEPARATOR_SIZE)),
        }
    }
}

impl<F: Read + Seek> Walk<'_, F> {
    /// Replaces `leaves` by the next ones. Returns false if there are none. A leaf is omitted if the one before it in the list
    /// has the same record, so each one stands for the addresses up to the next.
    pub fn next_leaves(&mut self, leaves: &mut Vec<Leaf>) -> Result<bool, DatabaseError> {
        leaves.clear();
        while leaves.len() < LEAVES_PER_BATCH
            && let Some(subtree) = self.pending.pop()
        {
            let leaf = self.first_leaf(subtree)?;
            let offset = self.tree.record_offset(leaf)?;
            if leaves.last().is_none_or(|last| last.offset != offset) {
                leaves.push(Leaf { first: self.address, offset });
            }
            // The address only wraps around behind the last leaf.
            self.address = self.address.wrapping_add(1_u128.wrapping_shl(128 - u32::from(leaf.prefix_len)));
            self.leaf_count += 1;
            if self.leaf_count > MAX_NETWORKS {
                return Err(DatabaseError::TooMany);
            }
        }
        Ok(!leaves.is_empty())
    }

    /// Descends to the lowest address of a subtree, and adds the upper halves on the way to `pending`.
    #[inline(always)]
    fn first_leaf(&mut self, mut subtree: Subtree) -> io::Result<Subtree> {
        loop {
            if self.repeats_ipv4(subtree) {
                subtree.link = self.tree.node_count;
            }
            if subtree.link >= self.tree.node_count || subtree.prefix_len == self.family.bits() {
                return Ok(subtree);
            }
            let [lower, upper] = self.tree.halves(subtree)?;
            self.pending.push(upper);
            subtree = lower;
        }
    }

    #[inline(always)]
    fn repeats_ipv4(&self, subtree: Subtree) -> bool {
        self.family == Family::Ipv6
            && (Some(subtree.link) == self.ipv4_node
                || subtree.prefix_len == IPV4_PREFIX_LEN && IPV4_PREFIXES.contains(&self.address))
    }
}
