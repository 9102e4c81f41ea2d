//! Compact storage of a cluster's Services and EndpointSlices: one allocation per service key.
//!
//! An entry is decoded when it is read and encoded again when it changes. A million services in three
//! clusters are three million entries. As structs with vectors, they would mostly consist of pointers,
//! capacities and allocator overhead.
//!
//! ```text
//! entry     = length of the key (1 byte), key, sized(service or nothing), sized(slice)...
//! key       = namespace, 0, name, 0
//! service   = flags, [end of the ingress grace period], [end of the slice grace period], [rare],
//!             [sized(sized(hostname)...)], sized(cluster address...), sized(ingress address...),
//!             sized(port...)
//! rare      = flags (including "not exported", "sticky" and "ip mode proxy"), [weight], [ttl], [load],
//!             [sized(probe)]
//! slice     = sized(name), sized(endpoint...), sized(port...)
//! endpoint  = flags, [sized(hostname)], sized(address...)
//! address   = 4 or 6, the bytes of the address
//! port      = length of the name and protocol (1 byte), number, name
//! sized(x)  = length of x (7 bits per byte, lowest bits first), x
//! ```
//!
//! Packed keys sort like [`ServiceKey`]s, because labels contain no byte 0.

use std::cmp::Ordering;
use std::hash::BuildHasher;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;
use std::ops::Range;
use std::time::Duration;

use foldhash::quality::FixedState;
use hashbrown::HashTable;

use super::backend::{DecodedEntry, Readiness, ReadinessRules, SliceWait, StoredService, StoredSlice};
use super::readiness_losses::EndpointState;
use crate::memory::prefetch;
use crate::model::{
    AnnotationOverrides, ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, Load, Moment, Port, Protocol,
    Service, ServiceKey,
};
use crate::pacing::sort_paced;

/// Entries of one cluster by their keys.
#[derive(Debug)]
pub(super) struct EntryTable {
    table: HashTable<PackedEntry>,
    hash: FixedState,
}

/// Number of entries that are prefetched together. Each lookup would otherwise wait for one or two cache misses.
pub(super) const PREFETCH_BATCH: usize = 16;

impl EntryTable {
    pub fn new(seed: u64) -> EntryTable {
        EntryTable { table: HashTable::new(), hash: FixedState::with_seed(seed) }
    }

    /// Returns the hash of a key for [`prefetch`](EntryTable::prefetch).
    pub fn hash(&self, key: &EntryKey) -> u64 {
        self.hash.hash_one(key.bytes())
    }

    /// Prefetches the entry with this hash without waiting for it. In a loop that does nothing else, the
    /// processor loads many entries at the same time.
    pub fn prefetch(&self, hash: u64) {
        self.table.find(hash, |entry| {
            entry.prefetch();
            // Only a comparison of the keys could identify the entry, and it would wait for memory.
            false
        });
    }

    pub fn get(&self, key: &EntryKey) -> Option<&PackedEntry> {
        self.table.find(self.hash(key), |entry| entry.key() == key.bytes())
    }

    /// Decodes the entry of a key. The result is empty if there is none.
    pub fn read(&self, key: &EntryKey) -> DecodedEntry<'_> {
        self.get(key).map(PackedEntry::read).unwrap_or_default()
    }

    /// Replaces the entry of a key with the result of [`PackedEntry::write`]; `None` removes it.
    pub fn put(&mut self, key: &EntryKey, entry: Option<PackedEntry>) {
        let key_hash = self.hash(key);
        let EntryTable { table, hash } = self;
        let position = table.find_entry(key_hash, |entry| entry.key() == key.bytes());
        match (position, entry) {
            (Ok(mut occupied), Some(entry)) => *occupied.get_mut() = entry,
            (Ok(occupied), None) => drop(occupied.remove()),
            (Err(vacant), Some(entry)) => {
                vacant.into_table().insert_unique(key_hash, entry, |entry| hash.hash_one(entry.key()));
            }
            (Err(_), None) => {}
        }
    }

    pub fn len(&self) -> usize {
        self.table.len()
    }

    pub fn reserve(&mut self, more: usize) {
        let EntryTable { table, hash } = self;
        table.reserve(more, |entry| hash.hash_one(entry.key()));
    }

    /// Iterates over the entries in no particular order and prefetches the next ones.
    pub fn iter(&self) -> impl Iterator<Item = &PackedEntry> {
        let mut ahead = self.table.iter().skip(PREFETCH_BATCH);
        self.table.iter().inspect(move |_| ahead.next().into_iter().for_each(PackedEntry::prefetch))
    }
}

/// [`ServiceKey`] in packed form, for lookups in an [`EntryTable`].
pub(super) struct EntryKey {
    bytes: [u8; 2 * (MAX_LABEL_LENGTH + 1)],
    length: usize,
}

/// Longest label in octets.
const MAX_LABEL_LENGTH: usize = 63;

impl EntryKey {
    pub fn new(key: &ServiceKey) -> EntryKey {
        EntryKey::from_labels(&key.namespace, &key.name)
    }

    pub fn from_labels(namespace: &Label, name: &Label) -> EntryKey {
        EntryKey::from_bytes(namespace.as_bytes(), name.as_bytes()).expect("labels have at most 63 bytes")
    }

    /// Returns the key; `None` if a part is too long for a label. Other invalid labels give a key that no entry has.
    pub fn from_bytes(namespace: &[u8], name: &[u8]) -> Option<EntryKey> {
        if namespace.len() > MAX_LABEL_LENGTH || name.len() > MAX_LABEL_LENGTH {
            return None;
        }
        let mut bytes = [0; 2 * (MAX_LABEL_LENGTH + 1)];
        bytes[..namespace.len()].copy_from_slice(namespace);
        let at = namespace.len() + 1;
        bytes[at..at + name.len()].copy_from_slice(name);
        Some(EntryKey { bytes, length: at + name.len() + 1 })
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Service and EndpointSlices of one service key in packed form.
#[derive(Debug)]
pub(super) struct PackedEntry(Box<[u8]>);

impl PackedEntry {
    /// Encodes an entry; `None` if it is empty. `out` is a reusable buffer, because the result must not have
    /// spare capacity.
    pub fn write(key: &EntryKey, decoded: &DecodedEntry<'_>, out: &mut Vec<u8>) -> Option<PackedEntry> {
        if decoded.is_empty() {
            return None;
        }
        out.clear();
        out.push(key.length as u8);
        out.extend_from_slice(key.bytes());
        write_sized(out, |out| {
            if let Some(service) = &decoded.service {
                write_service(out, service);
            }
        });
        for slice in &decoded.slices {
            write_sized(out, |out| write_slice(out, slice));
        }
        Some(PackedEntry(out.as_slice().into()))
    }

    /// Prefetches the bytes of the entry without waiting for them. Most entries fit into three cache lines.
    /// There is no branch on the length: a wrong prediction would delay the prefetch of the next entry.
    pub fn prefetch(&self) {
        for line in [0, 64, 128] {
            prefetch(self.0.as_ptr().wrapping_add(line));
        }
    }

    pub fn read(&self) -> DecodedEntry<'_> {
        DecodedEntry { service: self.service(), slices: self.slices().collect() }
    }

    pub fn service(&self) -> Option<StoredService<'_>> {
        let service = self.content().sized();
        (!service.is_empty()).then(|| read_service(service))
    }

    pub fn slices(&self) -> impl Iterator<Item = StoredSlice<'_>> {
        items(self.packed_slices(), |bytes| read_slice(bytes.sized()))
    }

    /// Returns the readiness of the Service, see [`StoredService::readiness`]. Without a Service, it is not ready.
    pub fn readiness(&self, rules: ReadinessRules) -> Readiness {
        self.service().map(|service| service.readiness(self.slices(), rules)).unwrap_or_default()
    }

    pub fn endpoint_state(&self) -> EndpointState {
        EndpointState::new(self.slices().map(|slice| slice.endpoints))
    }

    pub fn is_headless(&self) -> bool {
        self.has_any_flag(HEADLESS)
    }

    /// Reports whether the Service should have EndpointSlices but has none.
    pub fn is_missing_slices(&self) -> bool {
        self.has_any_flag(SLICE_WAIT | SLICE_WAIT_OVER)
    }

    /// Reports whether the Service has at least one of these flags.
    fn has_any_flag(&self, flags: u8) -> bool {
        self.content().sized().first().is_some_and(|service| service & flags != 0)
    }

    /// Returns the position of the slice with this name. The range is empty if there is no such slice, and
    /// starts where it belongs.
    pub fn slice_range(&self, name: &str) -> Range<usize> {
        let mut rest = PackedReader(self.packed_slices());
        loop {
            let start = self.0.len() - rest.0.len();
            if rest.is_empty() {
                return start..start;
            }
            let slice = rest.sized();
            match PackedReader(slice).sized().cmp(name.as_bytes()) {
                Ordering::Less => {}
                Ordering::Equal => return start..self.0.len() - rest.0.len(),
                Ordering::Greater => return start..start,
            }
        }
    }

    /// Reports whether `range`, the result of [`slice_range`](PackedEntry::slice_range), contains exactly this slice.
    pub fn contains_slice(&self, range: &Range<usize>, slice: &PackedObject) -> bool {
        !range.is_empty() && PackedReader(&self.0[range.clone()]).sized() == slice.0
    }

    /// Returns the entry with `slice` at `range`, the result of [`slice_range`](PackedEntry::slice_range).
    /// The Service must not be [missing slices](PackedEntry::is_missing_slices).
    pub fn with_slice(&self, range: Range<usize>, slice: &PackedObject, out: &mut Vec<u8>) -> PackedEntry {
        out.clear();
        out.extend_from_slice(&self.0[..range.start]);
        write_sized(out, |out| out.extend_from_slice(&slice.0));
        out.extend_from_slice(&self.0[range.end..]);
        PackedEntry(out.as_slice().into())
    }

    /// Returns the entry without its Service; `None` if nothing remains.
    pub fn without_service(&self, out: &mut Vec<u8>) -> Option<PackedEntry> {
        let slices = self.packed_slices();
        if slices.is_empty() {
            return None;
        }
        out.clear();
        out.extend_from_slice(&self.0[..1 + usize::from(self.0[0])]);
        write_sized(out, |_| {});
        out.extend_from_slice(slices);
        Some(PackedEntry(out.as_slice().into()))
    }

    fn packed_slices(&self) -> &[u8] {
        let mut content = self.content();
        content.sized();
        content.0
    }

    pub fn has_service(&self) -> bool {
        !self.content().sized().is_empty()
    }

    /// Returns namespace and name.
    pub fn labels(&self) -> (&[u8], &[u8]) {
        labels(self.key())
    }

    pub fn service_key(&self) -> ServiceKey {
        let (namespace, name) = self.labels();
        ServiceKey { namespace: Label::from_valid(namespace), name: Label::from_valid(name) }
    }

    /// Returns the size in octets.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    pub fn key(&self) -> &[u8] {
        &self.0[1..1 + usize::from(self.0[0])]
    }

    fn content(&self) -> PackedReader<'_> {
        PackedReader(&self.0[1 + usize::from(self.0[0])..])
    }
}

/// Reference to an entry of one of several clusters, with the first 32 bytes of its key.
///
/// Most keys are not longer. Comparing these copies takes a tenth of the time of comparing a million keys
/// that are scattered in memory.
pub(super) struct KeyedEntry<'a> {
    /// First bytes of the key, padded with 0, as big-endian numbers that sort like the bytes.
    key_start: [u128; 2],
    /// True if the key is longer than `key_start`.
    is_truncated: bool,
    /// Position of the cluster in the caller's list. It fits, because the list has at most as many clusters
    /// as [`ClusterId`](crate::model::ClusterId)s.
    pub cluster: u16,
    pub entry: &'a PackedEntry,
}

impl<'a> KeyedEntry<'a> {
    pub fn new(cluster: usize, entry: &'a PackedEntry) -> KeyedEntry<'a> {
        let key = entry.key();
        let mut key_start = [0; 32];
        let length = key.len().min(key_start.len());
        key_start[..length].copy_from_slice(&key[..length]);
        let (halves, _) = key_start.as_chunks::<16>();
        let key_start = [u128::from_be_bytes(halves[0]), u128::from_be_bytes(halves[1])];
        KeyedEntry { key_start, is_truncated: key.len() > length, cluster: cluster as u16, entry }
    }

    /// Compares the keys. Equal starts are both truncated or both complete, because the second byte 0 ends a key.
    pub fn cmp_key(&self, other: &KeyedEntry<'_>) -> Ordering {
        let rest = || if self.is_truncated { self.entry.key().cmp(other.entry.key()) } else { Ordering::Equal };
        self.key_start.cmp(&other.key_start).then_with(rest)
    }

    pub fn service_key(&self) -> ServiceKey {
        if self.is_truncated {
            return self.entry.service_key();
        }
        let bytes = self.key_start.map(u128::to_be_bytes);
        let (namespace, name) = labels(bytes.as_flattened());
        ServiceKey { namespace: Label::from_valid(namespace), name: Label::from_valid(name) }
    }
}

/// Sorts entries by key, and entries with the same key by cluster.
pub(super) fn sort_by_key(entries: &mut [KeyedEntry<'_>]) {
    sort_paced(entries, |one, other| one.cmp_key(other).then_with(|| one.cluster.cmp(&other.cluster)));
}

/// Returns the two labels of a packed key and ignores the bytes after it.
fn labels(key: &[u8]) -> (&[u8], &[u8]) {
    let mut labels = key.split(|byte| *byte == 0);
    let mut next = || labels.next().expect("a key has two labels");
    (next(), next())
}

/// Converts bytes of an entry to text.
pub(super) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("packed text is valid UTF-8")
}

/// Packed object. It can be compared with the stored object without decoding either.
pub(super) struct PackedObject(Vec<u8>);

impl PackedObject {
    pub fn from_service(service: &Service) -> PackedObject {
        let mut out = Vec::with_capacity(128);
        let Service {
            key: _,
            exposure,
            cluster_address,
            ingress,
            hostnames,
            ports,
            has_selector,
            exported,
            sticky,
            ip_mode_proxy,
            overrides,
            probe,
        } = service;
        let probe = probe.as_ref().map(ToString::to_string).unwrap_or_default();
        let (exported, sticky, ip_mode_proxy) = (*exported, *sticky, *ip_mode_proxy);
        let rare = RareFields { overrides: *overrides, exported, sticky, ip_mode_proxy, probe: &probe };
        let cluster_addresses = match cluster_address {
            ClusterAddress::Virtual(addresses) => &addresses[..],
            ClusterAddress::Headless => &[],
        };
        out.push(flags(&[
            (LOAD_BALANCER, *exposure == Exposure::LoadBalancer),
            (HEADLESS, *cluster_address == ClusterAddress::Headless),
            (HAS_SELECTOR, *has_selector),
            (RARE_FIELDS, rare != RareFields::NONE),
            (HOSTNAMES, !hostnames.is_empty()),
        ]));
        rare.write(&mut out);
        if !hostnames.is_empty() {
            let name = |out: &mut Vec<u8>, name: &str| write_sized(out, |out| out.extend_from_slice(name.as_bytes()));
            write_sized(&mut out, |out| hostnames.iter().for_each(|hostname| name(out, hostname)));
        }
        write_sized(&mut out, |out| cluster_addresses.iter().for_each(|address| write_address(out, *address)));
        write_sized(&mut out, |out| ingress.iter().for_each(|address| write_address(out, *address)));
        write_sized(&mut out, |out| ports.iter().for_each(|port| write_port(out, port)));
        PackedObject(out)
    }

    /// Packs an EndpointSlice without its namespace and service.
    pub fn from_slice(slice: &EndpointSlice) -> PackedObject {
        let mut out = Vec::with_capacity(128);
        write_sized(&mut out, |out| out.extend_from_slice(slice.name.as_bytes()));
        write_sized(&mut out, |out| slice.endpoints.iter().for_each(|endpoint| write_endpoint(out, endpoint)));
        write_sized(&mut out, |out| slice.ports.iter().for_each(|port| write_port(out, port)));
        PackedObject(out)
    }

    /// Returns the Service without grace periods.
    pub fn as_service(&self) -> StoredService<'_> {
        read_service(&self.0)
    }

    pub fn as_slice(&self) -> StoredSlice<'_> {
        read_slice(&self.0)
    }
}

// Flags of a Service.
const LOAD_BALANCER: u8 = 1;
const HEADLESS: u8 = 1 << 1;
const HAS_SELECTOR: u8 = 1 << 2;
const INGRESS_UNTIL: u8 = 1 << 3;
const SLICE_WAIT: u8 = 1 << 4;
const SLICE_WAIT_OVER: u8 = 1 << 5;
const RARE_FIELDS: u8 = 1 << 6;
const HOSTNAMES: u8 = 1 << 7;

// Flags of the rare fields.
const WEIGHT: u8 = 1;
const TTL: u8 = 1 << 1;
const LOAD: u8 = 1 << 2;
/// Flag of a Service that the configuration does not export. A ServiceExport can still export it.
const NOT_EXPORTED: u8 = 1 << 3;
const STICKY: u8 = 1 << 4;
const IP_MODE_PROXY: u8 = 1 << 5;
const PROBE: u8 = 1 << 6;

// Flags of an endpoint.
const READY: u8 = 1;
const SERVING: u8 = 1 << 1;
const HOSTNAME: u8 = 1 << 2;

fn flags(set: &[(u8, bool)]) -> u8 {
    set.iter().filter(|(_, on)| *on).fold(0, |flags, (flag, _)| flags | flag)
}

fn write_service(out: &mut Vec<u8>, service: &StoredService<'_>) {
    let StoredService {
        exposure,
        is_headless,
        has_selector,
        cluster_addresses,
        ingress,
        hostnames,
        ports,
        exported,
        sticky,
        ip_mode_proxy,
        overrides,
        probe,
        ..
    } = service;
    let (exported, sticky, ip_mode_proxy) = (*exported, *sticky, *ip_mode_proxy);
    let rare = RareFields { overrides: *overrides, exported, sticky, ip_mode_proxy, probe };
    let until = match service.slice_wait {
        SliceWait::Until(at) => Some(at),
        SliceWait::NotNeeded | SliceWait::Over => None,
    };
    out.push(flags(&[
        (LOAD_BALANCER, *exposure == Exposure::LoadBalancer),
        (HEADLESS, *is_headless),
        (HAS_SELECTOR, *has_selector),
        (INGRESS_UNTIL, service.ingress_until.is_some()),
        (SLICE_WAIT, until.is_some()),
        (SLICE_WAIT_OVER, service.slice_wait == SliceWait::Over),
        (RARE_FIELDS, rare != RareFields::NONE),
        (HOSTNAMES, !hostnames.is_empty()),
    ]));
    for moment in [service.ingress_until, until].into_iter().flatten() {
        out.extend_from_slice(&moment.0.as_secs().to_le_bytes());
        out.extend_from_slice(&moment.0.subsec_nanos().to_le_bytes());
    }
    rare.write(out);
    if !hostnames.is_empty() {
        write_sized(out, |out| out.extend_from_slice(hostnames.0));
    }
    for list in [cluster_addresses.0, ingress.0, ports.0] {
        write_sized(out, |out| out.extend_from_slice(list));
    }
}

/// Fields that have their default value in most Services.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RareFields<'a> {
    overrides: AnnotationOverrides,
    exported: bool,
    sticky: bool,
    ip_mode_proxy: bool,
    /// Probe settings in text form; empty: the defaults.
    probe: &'a str,
}

impl<'a> RareFields<'a> {
    const NONE: RareFields<'static> = RareFields {
        overrides: AnnotationOverrides { weight: None, ttl: None, load: None },
        exported: true,
        sticky: false,
        ip_mode_proxy: false,
        probe: "",
    };

    /// Writes the fields, or nothing if all have their default values.
    fn write(&self, out: &mut Vec<u8>) {
        let AnnotationOverrides { weight, ttl, load } = self.overrides;
        let flags = flags(&[
            (WEIGHT, weight.is_some()),
            (TTL, ttl.is_some()),
            (LOAD, load.is_some()),
            (NOT_EXPORTED, !self.exported),
            (STICKY, self.sticky),
            (IP_MODE_PROXY, self.ip_mode_proxy),
            (PROBE, !self.probe.is_empty()),
        ]);
        if flags == 0 {
            return;
        }
        out.push(flags);
        out.extend(weight.iter().flat_map(|weight| weight.to_le_bytes()));
        out.extend(ttl.iter().flat_map(|ttl| ttl.to_le_bytes()));
        out.extend(load.iter().flat_map(|load| load.ten_thousandths().to_le_bytes()));
        if !self.probe.is_empty() {
            write_sized(out, |out| out.extend_from_slice(self.probe.as_bytes()));
        }
    }

    fn read(bytes: &mut PackedReader<'a>) -> RareFields<'a> {
        let flags = bytes.byte();
        let has = |flag: u8| flags & flag != 0;
        let overrides = AnnotationOverrides {
            weight: has(WEIGHT).then(|| u16::from_le_bytes(bytes.array())),
            ttl: has(TTL).then(|| u32::from_le_bytes(bytes.array())),
            load: has(LOAD).then(|| Load::from_ten_thousandths(u16::from_le_bytes(bytes.array()))),
        };
        let probe = if has(PROBE) { text(bytes.sized()) } else { "" };
        RareFields {
            overrides,
            exported: !has(NOT_EXPORTED),
            sticky: has(STICKY),
            ip_mode_proxy: has(IP_MODE_PROXY),
            probe,
        }
    }
}

fn read_service(bytes: &[u8]) -> StoredService<'_> {
    let mut bytes = PackedReader(bytes);
    let flags = bytes.byte();
    let has = |flag: u8| flags & flag != 0;
    let ingress_until = has(INGRESS_UNTIL).then(|| bytes.moment());
    let slice_wait = match (has(SLICE_WAIT), has(SLICE_WAIT_OVER)) {
        (true, _) => SliceWait::Until(bytes.moment()),
        (false, true) => SliceWait::Over,
        (false, false) => SliceWait::NotNeeded,
    };
    let RareFields { overrides, exported, sticky, ip_mode_proxy, probe } =
        if has(RARE_FIELDS) { RareFields::read(&mut bytes) } else { RareFields::NONE };
    let hostnames = PackedHostnames(if has(HOSTNAMES) { bytes.sized() } else { &[] });
    StoredService {
        exposure: if has(LOAD_BALANCER) { Exposure::LoadBalancer } else { Exposure::ClusterOnly },
        is_headless: has(HEADLESS),
        cluster_addresses: PackedAddresses(bytes.sized()),
        ingress: PackedAddresses(bytes.sized()),
        hostnames,
        ingress_until,
        ports: PackedPorts(bytes.sized()),
        has_selector: has(HAS_SELECTOR),
        slice_wait,
        exported,
        sticky,
        ip_mode_proxy,
        overrides,
        probe,
    }
}

fn write_slice(out: &mut Vec<u8>, slice: &StoredSlice<'_>) {
    for part in [slice.name, slice.endpoints.0, slice.ports.0] {
        write_sized(out, |out| out.extend_from_slice(part));
    }
}

fn read_slice(bytes: &[u8]) -> StoredSlice<'_> {
    let mut bytes = PackedReader(bytes);
    StoredSlice { name: bytes.sized(), endpoints: PackedEndpoints(bytes.sized()), ports: PackedPorts(bytes.sized()) }
}

fn write_endpoint(out: &mut Vec<u8>, endpoint: &Endpoint) {
    let Endpoint { addresses, hostname, ready, serving } = endpoint;
    out.push(flags(&[(READY, *ready), (SERVING, *serving), (HOSTNAME, hostname.is_some())]));
    if let Some(hostname) = hostname {
        write_sized(out, |out| out.extend_from_slice(hostname.as_bytes()));
    }
    write_sized(out, |out| addresses.iter().for_each(|address| write_address(out, *address)));
}

fn write_address(out: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => {
            out.push(4);
            out.extend_from_slice(&address.octets());
        }
        IpAddr::V6(address) => {
            out.push(6);
            out.extend_from_slice(&address.octets());
        }
    }
}

/// Writes a port. The length of a label needs only six bits, so the protocol is stored in the upper two.
fn write_port(out: &mut Vec<u8>, port: &Port) {
    let name = port.name.as_ref().map_or(&[][..], Label::as_bytes);
    out.push(name.len() as u8 | (port.protocol as u8) << 6);
    out.extend_from_slice(&port.number.get().to_be_bytes());
    out.extend_from_slice(name);
}

/// Packed list of addresses in their object's order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct PackedAddresses<'a>(&'a [u8]);

impl<'a> PackedAddresses<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(self) -> impl Iterator<Item = IpAddr> + use<'a> {
        items(self.0, |bytes| match bytes.byte() {
            4 => Ipv4Addr::from(bytes.array::<4>()).into(),
            _ => Ipv6Addr::from(bytes.array::<16>()).into(),
        })
    }
}

/// Packed list of load balancer host names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct PackedHostnames<'a>(&'a [u8]);

impl<'a> PackedHostnames<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(self) -> impl Iterator<Item = &'a str> {
        items(self.0, |bytes| text(bytes.sized()))
    }
}

/// Packed list of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PackedPorts<'a>(&'a [u8]);

impl<'a> PackedPorts<'a> {
    /// Returns the protocol and name of each port. The name is empty for an unnamed port.
    pub fn names(self) -> impl Iterator<Item = (Protocol, &'a [u8])> {
        items(self.0, |bytes| {
            let first = bytes.byte();
            bytes.read_bytes(2);
            (Protocol::ALL[usize::from(first >> 6)], bytes.read_bytes(usize::from(first & 0x3F)))
        })
    }

    pub fn iter(self) -> impl Iterator<Item = Port> + use<'a> {
        items(self.0, |bytes| {
            let first = bytes.byte();
            let number = u16::from_be_bytes(bytes.array());
            let name = bytes.read_bytes(usize::from(first & 0x3F));
            Port {
                name: (!name.is_empty()).then(|| Label::from_valid(name)),
                protocol: Protocol::ALL[usize::from(first >> 6)],
                number: NonZeroU16::new(number).expect("packed port numbers are not 0"),
            }
        })
    }
}

/// Packed endpoints of one EndpointSlice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PackedEndpoints<'a>(&'a [u8]);

/// [`Endpoint`] of a packed list.
pub(super) struct StoredEndpoint<'a> {
    pub addresses: PackedAddresses<'a>,
    pub hostname: Option<&'a [u8]>,
    pub ready: bool,
    pub serving: bool,
}

impl StoredEndpoint<'_> {
    pub fn is_ready(&self) -> bool {
        self.ready && self.serving
    }
}

impl<'a> PackedEndpoints<'a> {
    /// Returns an upper limit for the number of endpoints. Each takes at least 7 bytes: flags, a length and
    /// an IPv4 address.
    pub fn max_count(self) -> usize {
        self.0.len() / 7
    }

    pub fn iter(self) -> impl Iterator<Item = StoredEndpoint<'a>> {
        items(self.0, |bytes| {
            let flags = bytes.byte();
            let has = |flag: u8| flags & flag != 0;
            let hostname = has(HOSTNAME).then(|| bytes.sized());
            let addresses = PackedAddresses(bytes.sized());
            StoredEndpoint { addresses, hostname, ready: has(READY), serving: has(SERVING) }
        })
    }
}

/// Decodes items until the bytes end.
fn items<'a, T>(bytes: &'a [u8], read: impl Fn(&mut PackedReader<'a>) -> T) -> impl Iterator<Item = T> {
    let mut bytes = PackedReader(bytes);
    std::iter::from_fn(move || (!bytes.is_empty()).then(|| read(&mut bytes)))
}

/// Remaining bytes of a packed value. All of them were written by this module and are therefore well-formed.
struct PackedReader<'a>(&'a [u8]);

impl<'a> PackedReader<'a> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn read_bytes(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        self.read_bytes(N).try_into().expect("`read_bytes` returns the requested length")
    }

    fn byte(&mut self) -> u8 {
        let [byte] = self.array();
        byte
    }

    fn moment(&mut self) -> Moment {
        let seconds = u64::from_le_bytes(self.array());
        Moment(Duration::new(seconds, u32::from_le_bytes(self.array())))
    }

    /// Returns a value with its length in front.
    #[inline]
    fn sized(&mut self) -> &'a [u8] {
        let byte = self.byte();
        if byte & 0x80 == 0 { self.read_bytes(byte.into()) } else { self.long_sized(byte) }
    }

    /// Returns a value whose length takes several bytes; `first` is the first of them.
    #[cold]
    fn long_sized(&mut self, first: u8) -> &'a [u8] {
        let (mut length, mut shift) = (usize::from(first & 0x7F), 7);
        loop {
            let byte = self.byte();
            length |= usize::from(byte & 0x7F) << shift;
            shift += 7;
            if byte & 0x80 == 0 {
                return self.read_bytes(length);
            }
        }
    }
}

/// Writes the output of `write` with its length in front.
fn write_sized(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let at = out.len();
    out.push(0);
    write(out);
    let mut length = out.len() - at - 1;
    let mut end = at;
    // Nearly every value is shorter than 128 bytes. A longer value is moved, because its length takes more
    // bytes.
    while length >= 0x80 {
        out[end] = length as u8 | 0x80;
        length >>= 7;
        end += 1;
        out.insert(end, 0);
    }
    out[end] = length as u8;
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::tests::{key, moment, service, slice};
    use super::*;
    use crate::model::probe_spec::ProbeSpec;

    fn probe(text: &str) -> Option<Arc<ProbeSpec>> {
        Some(Arc::new(ProbeSpec::parse(text, &service("a port=80").ports).unwrap()))
    }

    /// Asserts that an entry is unchanged after encoding and decoding.
    fn assert_round_trip(decoded: &DecodedEntry<'_>) {
        let entry =
            PackedEntry::write(&EntryKey::new(&key("a")), decoded, &mut vec![1, 2, 3]).expect("the entry is not empty");
        assert_eq!(entry.labels(), (&b"ns"[..], &b"a"[..]));
        assert_eq!(entry.has_service(), decoded.service.is_some());
        assert_eq!(entry.read(), *decoded);
    }

    #[test]
    fn an_entry_is_unchanged_after_packing() {
        let services = [
            service("a"),
            service("a lb=1.1.1.1,2600::1 port=80"),
            service("a lb headless noselector"),
            service("a lb=1.1.1.1 weight=0 ttl=86400 load=0.75"),
            service("a port=80 ttl=5"),
            service("a lb=1.1.1.1 host=a.example,b.example load=0.5"),
            Service { exported: false, ..service("a port=80") },
            Service { exported: false, ..service("a load=0.5") },
            Service { sticky: true, ..service("a port=80") },
            Service { ip_mode_proxy: true, ..service("a port=80") },
            Service { probe: probe("https path=/healthz port=80"), ..service("a port=80 load=0.5") },
            Service { probe: probe("none"), sticky: true, ..service("a") },
            Service { sticky: true, exported: false, ..service("a weight=7") },
            Service { cluster_address: ClusterAddress::Virtual(vec![]), ..service("a") },
        ];
        let waits = [SliceWait::NotNeeded, SliceWait::Until(moment(7)), SliceWait::Over];
        let many = (0..1_000).map(|i| format!(" 10.1.{}.{}@h{i}", i / 256, i % 256)).collect::<String>();
        let slices =
            ["s a", "s a 10.1.0.1!ready 10.1.0.2,10.1.0.3!serving port=80 port=443", "s a fd00::1,fd00::2@web-0"];
        let slices = slices.iter().map(|text| slice(text)).chain([slice(&format!("long{}", &format!(" a{many}")))]);
        let slices: Vec<PackedObject> = slices.map(|slice| PackedObject::from_slice(&slice)).collect();
        for packed in services.iter().map(PackedObject::from_service) {
            for slice_wait in waits {
                for ingress_until in [None, Some(Moment(Duration::new(u64::MAX, 999_999_999)))] {
                    for count in 0..=slices.len() {
                        let service = StoredService { slice_wait, ingress_until, ..packed.as_service() };
                        let slices = || slices[..count].iter().map(PackedObject::as_slice).collect();
                        assert_round_trip(&DecodedEntry { service: Some(service), slices: slices() });
                        if count > 0 {
                            assert_round_trip(&DecodedEntry { service: None, slices: slices() });
                        }
                    }
                }
            }
        }
        assert!(PackedEntry::write(&EntryKey::new(&key("a")), &DecodedEntry::default(), &mut vec![]).is_none());
    }

    #[test]
    fn an_object_is_unchanged_after_packing() {
        let ports: Vec<Port> =
            [("", Protocol::Tcp, 1), ("http", Protocol::Udp, 443), (&"x".repeat(63), Protocol::Sctp, 65_535)]
                .into_iter()
                .map(|(name, protocol, number)| Port {
                    name: (!name.is_empty()).then(|| Label::from_valid(name.as_bytes())),
                    protocol,
                    number: number.try_into().unwrap(),
                })
                .collect();
        let object = Service { ports: ports.clone(), ..service("a lb=1.1.1.1,2600::1") };
        let packed = PackedObject::from_service(&object);
        let stored = packed.as_service();
        assert_eq!(stored.ports.iter().collect::<Vec<_>>(), ports);
        assert_eq!(stored.overrides, AnnotationOverrides::default());
        assert!(stored.hostnames.is_empty());
        let named = PackedObject::from_service(&service("a host=a.example,b.b.example"));
        assert_eq!(named.as_service().hostnames.iter().collect::<Vec<_>>(), ["a.example", "b.b.example"]);
        for text in ["a weight=7", "a ttl=300", "a load=1", "a weight=0 ttl=5 load=0"] {
            let object = service(text);
            assert_eq!(PackedObject::from_service(&object).as_service().overrides, object.overrides, "{text}");
            assert_ne!(object.overrides, AnnotationOverrides::default(), "{text}");
        }
        assert_eq!(stored.ingress.iter().collect::<Vec<_>>(), object.ingress);
        assert_eq!(ClusterAddress::Virtual(stored.cluster_addresses.iter().collect()), object.cluster_address);

        let object = slice("s a 10.1.0.1,10.1.0.2@web!ready fd00::1!serving 10.1.0.3! port=80");
        let packed = PackedObject::from_slice(&object);
        let endpoints: Vec<Endpoint> = packed
            .as_slice()
            .endpoints
            .iter()
            .map(|endpoint| Endpoint {
                addresses: endpoint.addresses.iter().collect(),
                hostname: endpoint.hostname.map(Label::from_valid),
                ready: endpoint.ready,
                serving: endpoint.serving,
            })
            .collect();
        assert_eq!(endpoints, object.endpoints);
    }

    #[test]
    fn values_of_any_length_are_read_back() {
        for length in [0, 1, 127, 128, 129, 16_383, 16_384, 3_000_000] {
            let mut out = b"before".to_vec();
            write_sized(&mut out, |out| out.resize(out.len() + length, 7));
            out.extend_from_slice(b"after");
            let mut bytes = PackedReader(&out);
            assert_eq!(bytes.read_bytes(6), b"before");
            assert!(bytes.sized() == vec![7; length], "{length}");
            assert_eq!(bytes.0, b"after");
        }
    }

    #[test]
    fn packed_keys_sort_like_service_keys() {
        let long = |n: u8| format!("a-namespace-that-is-long/{}", char::from(n));
        let exact = |n: usize| format!("a/{}", "x".repeat(n));
        let others = [28, 29, 30, 63].map(exact);
        let keys = ["a/b", "a/b-c", "a/bc", "a-b/a", "ab/a", "b/a", &long(b'c'), &long(b'a'), &long(b'b')];
        let keys: Vec<ServiceKey> = keys.into_iter().chain(others.iter().map(String::as_str)).map(key).collect();
        let packed = PackedObject::from_service(&service("a"));
        let entry = |key: &ServiceKey| {
            let decoded = DecodedEntry { service: Some(packed.as_service()), slices: vec![] };
            PackedEntry::write(&EntryKey::new(key), &decoded, &mut vec![]).unwrap()
        };
        let entries: Vec<PackedEntry> = keys.iter().map(entry).collect();
        let mut sorted = keys.to_vec();
        sorted.sort();
        let mut keyed: Vec<KeyedEntry<'_>> = entries.iter().map(|entry| KeyedEntry::new(0, entry)).collect();
        sort_by_key(&mut keyed);
        assert_eq!(keyed.iter().map(KeyedEntry::service_key).collect::<Vec<_>>(), sorted);
    }
}
