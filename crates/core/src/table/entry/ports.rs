//! Port lists of an entry.

use super::bindings::{BindingEntry, read_bindings};
use super::u16_at;
use crate::model::Protocol;

/// Length of a port without its name in octets.
const PORT_HEADER: usize = 4;

/// Flag of a port list: no two ports share name and protocol.
pub(super) const DISTINCT_NAMES: u16 = 1 << 15;
/// Flag of a port list: service bindings follow the ports.
pub(super) const WITH_BINDINGS: u16 = 1 << 14;
/// Bits of a port list's head for the number of ports.
pub(super) const PORT_COUNT: u16 = WITH_BINDINGS - 1;
/// Flag of a port: an earlier port of the list has the same number.
pub(crate) const REPEATED_NUMBER: u8 = 1 << 6;
/// Flag of a port: an earlier port of the list is equal.
pub(crate) const REPEATED_PORT: u8 = 1 << 7;

/// Ports of a Service or a host.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PortList<'a> {
    pub(super) octets: &'a [u8],
    pub(super) offset: usize,
}

/// Port of a [`PortList`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct PortEntry<'a> {
    flags: u8,
    pub number: u16,
    pub name: &'a [u8],
}

#[inline]
fn read_port(octets: &[u8], at: usize) -> PortEntry<'_> {
    PortEntry {
        flags: octets[at],
        number: u16_at(octets, at + 1),
        name: &octets[at + PORT_HEADER..][..usize::from(octets[at + 3])],
    }
}

pub(crate) struct PortListIter<'a> {
    octets: &'a [u8],
    offset: usize,
    remaining: u16,
}

impl<'a> Iterator for PortListIter<'a> {
    type Item = PortEntry<'a>;

    #[inline]
    fn next(&mut self) -> Option<PortEntry<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let port = read_port(self.octets, self.offset);
        self.offset += PORT_HEADER + port.name.len();
        Some(port)
    }
}

impl<'a> IntoIterator for PortList<'a> {
    type Item = PortEntry<'a>;
    type IntoIter = PortListIter<'a>;

    #[inline]
    fn into_iter(self) -> PortListIter<'a> {
        PortListIter {
            octets: self.octets,
            offset: self.offset + 2,
            remaining: u16_at(self.octets, self.offset) & PORT_COUNT,
        }
    }
}

impl<'a> PortList<'a> {
    #[inline]
    pub fn has_bindings(self) -> bool {
        u16_at(self.octets, self.offset) & WITH_BINDINGS != 0
    }

    /// Returns the service bindings of the ports.
    pub fn bindings(self) -> impl Iterator<Item = BindingEntry<'a>> {
        let end = || self.offset + 2 + self.into_iter().map(|port| PORT_HEADER + port.name.len()).sum::<usize>();
        read_bindings(if self.has_bindings() { &self.octets[end()..] } else { &[] })
    }

    /// Reports whether no two ports share name and protocol, so each `_port._proto` has one SRV record per target.
    pub fn has_distinct_names(self) -> bool {
        u16_at(self.octets, self.offset) & DISTINCT_NAMES != 0
    }

    /// Returns the offset in the entry.
    pub fn offset(self) -> u32 {
        self.offset as u32
    }
}

impl PortEntry<'_> {
    pub fn protocol(&self) -> Protocol {
        Protocol::ALL[usize::from(self.flags & 3)]
    }

    /// Reports whether `_port` is a valid label of at most 63 octets.
    pub fn has_label(&self) -> bool {
        (1..63).contains(&self.name.len())
    }

    /// Reports whether another port of the list has the same number, and is named or earlier. At the service's own
    /// name, both are one SRV record.
    pub fn repeats_number(&self) -> bool {
        self.flags & REPEATED_NUMBER != 0
    }

    /// Reports whether an equal port is earlier in the list.
    pub fn repeats(&self) -> bool {
        self.flags & REPEATED_PORT != 0
    }

    /// Reports whether both ports have the same name `_port._proto.SERVICE.NAMESPACE.ZONE`.
    pub fn is_named_like(&self, other: &PortEntry<'_>) -> bool {
        self.name == other.name && self.flags & 3 == other.flags & 3
    }
}
