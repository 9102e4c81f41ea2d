//! Pods of headless services in an entry.

use super::{AddressSpan, AddressSpans, PortList, offset_at, u16_at, u32_at};

// Offsets of fields from the start of a pod list, which begins with the number of IPv4 addresses.
const LIST_IPV6_COUNT_AT: usize = 4;
const LIST_HOST_COUNT_AT: usize = 8;
const LIST_ADDRESSES_AT: u32 = 12;

// Offsets of fields from the end of a host's label, which its flags follow.
const HOST_IPV4_COUNT_AT: usize = 1;
const HOST_IPV6_COUNT_AT: usize = 3;
const HOST_PORTS_AT: usize = 5;
const HOST_ADDRESSES_AT: u32 = 9;

/// Ready pods of a headless service in one cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodList<'a> {
    pub(super) octets: &'a [u8],
    pub(super) offset: usize,
}

/// Pods with the same hostname. Their records have the owner name `POD.CLUSTER.SERVICE.NAMESPACE.ZONE`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Host<'a> {
    pub(super) octets: &'a [u8],
    /// Position of this host's data within the service's encoded entry.
    pub offset: usize,
}

impl<'a> PodList<'a> {
    pub fn addresses(self) -> AddressSpans {
        let v4 = u32_at(self.octets, self.offset);
        let v6 = u32_at(self.octets, self.offset + LIST_IPV6_COUNT_AT);
        let at = self.offset as u32 + LIST_ADDRESSES_AT;
        AddressSpans { v4: AddressSpan { offset: at, count: v4 }, v6: AddressSpan { offset: at + 4 * v4, count: v6 } }
    }

    /// Returns where the array with one offset per pod hostname starts in the encoded service, and the array's length.
    fn hosts_at(self) -> (usize, usize) {
        let addresses = self.addresses();
        let at = addresses.v6.offset + 16 * addresses.v6.count;
        (at as usize, offset_at(self.octets, self.offset + LIST_HOST_COUNT_AT))
    }

    /// Returns the hosts (pods grouped by hostname), sorted by hostname.
    pub fn hosts(self) -> impl Iterator<Item = Host<'a>> {
        let (at, count) = self.hosts_at();
        (0..count).map(move |n| Host { octets: self.octets, offset: offset_at(self.octets, at + 4 * n) })
    }

    pub fn host(self, label: &[u8]) -> Option<Host<'a>> {
        let (at, count) = self.hosts_at();
        let mut low = 0;
        let mut high = count;
        while low < high {
            let middle = low.midpoint(high);
            let host = Host { octets: self.octets, offset: offset_at(self.octets, at + 4 * middle) };
            match host.label().cmp(label) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Some(host),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        None
    }
}

impl<'a> Host<'a> {
    pub fn label(self) -> &'a [u8] {
        &self.octets[self.offset + 1..][..usize::from(self.octets[self.offset])]
    }

    /// Returns the offset of the fields that follow the pod's hostname in the encoded entry.
    fn after_label(self) -> usize {
        self.offset + 1 + usize::from(self.octets[self.offset])
    }

    pub fn has(self, flag: u8) -> bool {
        self.octets[self.after_label()] & flag != 0
    }

    pub fn addresses(self) -> AddressSpans {
        let at = self.after_label();
        let v4 = u32::from(u16_at(self.octets, at + HOST_IPV4_COUNT_AT));
        let v6 = u32::from(u16_at(self.octets, at + HOST_IPV6_COUNT_AT));
        let at = at as u32 + HOST_ADDRESSES_AT;
        AddressSpans { v4: AddressSpan { offset: at, count: v4 }, v6: AddressSpan { offset: at + 4 * v4, count: v6 } }
    }

    pub fn ports(self) -> PortList<'a> {
        PortList { octets: self.octets, offset: offset_at(self.octets, self.after_label() + HOST_PORTS_AT) }
    }
}
