//! Packed forms of a Service and an EndpointSlice, and of the lists in them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;

use super::bytes::{PackedReader, items, write_sized};
use super::text;
use crate::index::backend::{SliceWait, StoredService, StoredSlice};
use crate::model::{
    AnnotationOverrides, ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, Load, Port, Protocol, Service,
    ServiceBinding,
};

/// Packed object. It can be compared with the stored object without decoding either.
pub(in crate::index) struct PackedObject(pub(super) Vec<u8>);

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
            bindings,
            route: _,
        } = service;
        let bindings = PackedBindings::encode(bindings);
        let probe = probe.as_ref().map(ToString::to_string).unwrap_or_default();
        let (exported, sticky, ip_mode_proxy) = (*exported, *sticky, *ip_mode_proxy);
        let rare = RareFields {
            overrides: *overrides,
            exported,
            sticky,
            ip_mode_proxy,
            probe: &probe,
            bindings: PackedBindings(&bindings),
        };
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
pub(super) const HEADLESS: u8 = 1 << 1;
const HAS_SELECTOR: u8 = 1 << 2;
const INGRESS_UNTIL: u8 = 1 << 3;
pub(super) const SLICE_WAIT: u8 = 1 << 4;
pub(super) const SLICE_WAIT_OVER: u8 = 1 << 5;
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
const BINDINGS: u8 = 1 << 7;

// Flags of an endpoint.
const READY: u8 = 1;
const SERVING: u8 = 1 << 1;
const HOSTNAME: u8 = 1 << 2;

fn flags(set: &[(u8, bool)]) -> u8 {
    set.iter().filter(|(_, on)| *on).fold(0, |flags, (flag, _)| flags | flag)
}

pub(super) fn write_service(out: &mut Vec<u8>, service: &StoredService<'_>) {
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
        bindings,
        ..
    } = service;
    let (exported, sticky, ip_mode_proxy) = (*exported, *sticky, *ip_mode_proxy);
    let rare = RareFields { overrides: *overrides, exported, sticky, ip_mode_proxy, probe, bindings: *bindings };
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
    bindings: PackedBindings<'a>,
}

impl<'a> RareFields<'a> {
    const NONE: RareFields<'static> = RareFields {
        overrides: AnnotationOverrides { weight: None, ttl: None, load: None },
        exported: true,
        sticky: false,
        ip_mode_proxy: false,
        probe: "",
        bindings: PackedBindings(&[]),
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
            (BINDINGS, !self.bindings.0.is_empty()),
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
        if !self.bindings.0.is_empty() {
            write_sized(out, |out| out.extend_from_slice(self.bindings.0));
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
            bindings: PackedBindings(if has(BINDINGS) { bytes.sized() } else { &[] }),
        }
    }
}

pub(super) fn read_service(bytes: &[u8]) -> StoredService<'_> {
    let mut bytes = PackedReader(bytes);
    let flags = bytes.byte();
    let has = |flag: u8| flags & flag != 0;
    let ingress_until = has(INGRESS_UNTIL).then(|| bytes.moment());
    let slice_wait = match (has(SLICE_WAIT), has(SLICE_WAIT_OVER)) {
        (true, _) => SliceWait::Until(bytes.moment()),
        (false, true) => SliceWait::Over,
        (false, false) => SliceWait::NotNeeded,
    };
    let RareFields { overrides, exported, sticky, ip_mode_proxy, probe, bindings } =
        if has(RARE_FIELDS) { RareFields::read(&mut bytes) } else { RareFields::NONE };
    let hostnames = PackedBalancerNames(if has(HOSTNAMES) { bytes.sized() } else { &[] });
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
        bindings,
    }
}

pub(super) fn write_slice(out: &mut Vec<u8>, slice: &StoredSlice<'_>) {
    for part in [slice.name, slice.endpoints.0, slice.ports.0] {
        write_sized(out, |out| out.extend_from_slice(part));
    }
}

pub(super) fn read_slice(bytes: &[u8]) -> StoredSlice<'_> {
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
pub(in crate::index) struct PackedAddresses<'a>(&'a [u8]);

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
pub(in crate::index) struct PackedBalancerNames<'a>(&'a [u8]);

impl<'a> PackedBalancerNames<'a> {
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(self) -> impl Iterator<Item = &'a str> {
        items(self.0, |bytes| text(bytes.sized()))
    }
}

/// Packed list of service bindings. An empty list takes no bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::index) struct PackedBindings<'a>(&'a [u8]);

impl PackedBindings<'_> {
    fn encode(bindings: &[ServiceBinding]) -> Vec<u8> {
        if bindings.is_empty() { Vec::new() } else { postcard::to_allocvec(bindings).expect("bindings can be encoded") }
    }

    pub fn to_vec(self) -> Vec<ServiceBinding> {
        if self.0.is_empty() { Vec::new() } else { postcard::from_bytes(self.0).expect("the index has encoded them") }
    }
}

/// Packed list of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::index) struct PackedPorts<'a>(&'a [u8]);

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

/// Size in octets of the smallest endpoint: flags, a length and an IPv4 address.
pub(super) const MIN_ENDPOINT_SIZE: usize = 7;

/// Packed endpoints of one EndpointSlice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::index) struct PackedEndpoints<'a>(&'a [u8]);

/// [`Endpoint`] of a packed list.
pub(in crate::index) struct StoredEndpoint<'a> {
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
    /// Returns an upper limit for the number of endpoints.
    pub fn max_count(self) -> usize {
        self.0.len() / MIN_ENDPOINT_SIZE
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
