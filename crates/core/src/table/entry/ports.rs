//! Port lists of an entry.

use super::bindings::{BindingEntry, read_bindings};
use super::u16_at;
use crate::model::Protocol;

/// Octets that precede a port's name in the record table's encoding: flags (1), port number (2), length of the name (1).
const PORT_HEADER: usize = 4;

/// Flag of a port list: no two ports share name and protocol.
pub(super) const DISTINCT_NAMES: u16 = 1 << 15;
/// Flag of a port list: service bindings (the data of HTTPS and SVCB records) follow the ports.
pub(super) const WITH_BINDINGS: u16 = 1 << 14;
/// Flag of a port list: its cluster is [starting](crate::model::ClusterBackend::is_starting).
pub(super) const STARTING: u16 = 1 << 13;
/// Mask for the number of ports in the first 16 bits of an encoded port list.
pub(super) const PORT_COUNT: u16 = STARTING - 1;
/// Mask for the flags of an encoded port: the position of its protocol in [`Protocol::ALL`].
const PROTOCOL: u8 = 0b11;
/// Flag of an encoded port: another port with the same number represents it in SRV answers that list all ports.
pub(crate) const REPEATED_NUMBER: u8 = 1 << 6;
/// Flag of an encoded port: an earlier port of the list has the same name, protocol and number.
pub(crate) const REPEATED_PORT: u8 = 1 << 7;

/// Decoder for the ports of a Service, or of a pod of a headless Service.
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

    /// Returns the service bindings (the data of HTTPS and SVCB records) of the ports.
    pub fn bindings(self) -> impl Iterator<Item = BindingEntry<'a>> {
        if !self.has_bindings() {
            return read_bindings(&[]);
        }
        let ports_length: usize = self.into_iter().map(|port| PORT_HEADER + port.name.len()).sum();
        read_bindings(&self.octets[self.offset + 2 + ports_length..])
    }

    /// Reports whether no two ports share name and protocol, so each `_port._proto` has one SRV record per target.
    pub fn has_distinct_names(self) -> bool {
        u16_at(self.octets, self.offset) & DISTINCT_NAMES != 0
    }

    /// Reports whether SRV answers list the cluster last although it is not ready.
    pub fn is_starting(self) -> bool {
        u16_at(self.octets, self.offset) & STARTING != 0
    }

    /// Returns the position of this list within the service's encoded entry.
    pub fn offset(self) -> u32 {
        self.offset as u32
    }
}

impl PortEntry<'_> {
    pub fn protocol(&self) -> Protocol {
        Protocol::ALL[usize::from(self.flags & PROTOCOL)]
    }

    /// Reports whether the port has a name that, with a leading underscore, fits into a DNS label (63 octets).
    pub fn has_label(&self) -> bool {
        (1..63).contains(&self.name.len())
    }

    /// Reports whether another port has the same number and takes precedence (named ports first, then list order). An SRV
    /// answer for the service's own name has only one record for both.
    pub fn repeats_number(&self) -> bool {
        self.flags & REPEATED_NUMBER != 0
    }

    /// Reports whether an earlier port of the list has the same name, protocol and number.
    pub fn repeats(&self) -> bool {
        self.flags & REPEATED_PORT != 0
    }

    /// Reports whether both ports have the same name and protocol, and so the same SRV name `_port._proto.SERVICE...`.
    pub fn is_named_like(&self, other: &PortEntry<'_>) -> bool {
        self.name == other.name && self.flags & PROTOCOL == other.flags & PROTOCOL
    }
}
