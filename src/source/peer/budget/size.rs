//! Estimates of memory in bytes. They are meant to be too high; `cargo bench --bench peer_flood` compares them with the
//! resident memory of a reader.
//!
//! The size of an object follows from its JSON, so that a new field counts without a change here. Only the entries from which
//! the reader derives more memory than their JSON shows have a weight of their own.

use std::io;

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use signpost_core::index::{Object, ObjectKey};
use signpost_core::model::{Autoscaler, GatewayAddresses, Route};

use crate::source::convert::MAX_LISTENERS;

/// Limit of the [`decoding_size`] of a line.
pub const MAX_DECODING_SIZE: usize = 16 << 20;

/// Fixed part of each object: its place in a list, in the index and in the ledger.
pub(super) const OBJECT_SIZE: usize = 768;
/// Weight of an octet of JSON. It counts once for the decoded text, and once for the buffer of a snapshot.
const OCTET_SIZE: usize = 2;
/// Element of an array or a map, with its allocations.
const ELEMENT_SIZE: usize = 96;
/// First element of an array. Decoding allocates room for four.
const FIRST_ELEMENT_SIZE: usize = 256;
/// First node of a `BTreeMap`.
const MAP_SIZE: usize = 640;
/// IP address of a load balancer in the table and the indexes, without its probes.
const ADDRESS_SIZE: usize = 192;
/// Host name in the table, in the index of listeners, or in the resolver of load balancers.
const NAME_SIZE: usize = 512;
/// Copy of a gateway's address for one host name, in the table and in the health monitor.
const COPIED_ADDRESS_SIZE: usize = 256;
/// Number of such copies that [`NAME_SIZE`] and [`OBJECT_SIZE`] already cover.
const COVERED_ADDRESSES: usize = 2;
/// Entry that links a route to the host name of a listener.
const LINK_SIZE: usize = 16;
/// Entries of an autoscaler in the map by name, which may be half empty, and in the set of targets.
const AUTOSCALER_SIZE: usize = 2 * size_of::<(ObjectKey, Autoscaler)>() + 2 * ELEMENT_SIZE;

/// Returns the memory that an object needs in an open list, or as a stored object with all that is derived from it.
pub fn object_size(object: &Object) -> usize {
    let content = match object {
        Object::Service(service) => {
            let probe = service.probe.as_ref().map_or(0, |probe| json_size(&probe.to_string()));
            let addresses = service.ingress.len() + service.hostnames.len();
            json_size(service) + probe + service.route.as_deref().map_or(0, |route| names_size(route, addresses))
        }
        Object::Slice(slice) => json_size(slice),
        Object::Export(export) => json_size(export),
        Object::Import(import) => json_size(import),
        Object::Route(route) => json_size(route) + names_size(route, address_count(&route.addresses)),
        Object::Gateway(gateway) => json_size(gateway) + gateway.listeners.len() * NAME_SIZE,
        Object::Namespace(namespace) => json_size(namespace) + map_size(namespace.labels.len()),
        Object::Load(report) => json_size(report),
        Object::Autoscaler(autoscaler) => json_size(autoscaler) + AUTOSCALER_SIZE,
        Object::Directive(key, directive) => json_size(&(key, directive)),
        Object::AcmeUpdates(key, data) => json_size(&(key, data)) + map_size(data.len()),
        // The number and the size of ballots have small limits of their own.
        Object::Ballot(_) => return 0,
    };
    OBJECT_SIZE + content + balancer_size(object)
}

/// Returns the part of the [`object_size`] for the addresses of the object's load balancer.
pub(super) fn balancer_size(object: &Object) -> usize {
    match object {
        Object::Service(service) => addresses_size(service.ingress.len(), service.hostnames.len()),
        Object::Route(route) => status_size(&route.addresses),
        Object::Gateway(gateway) => status_size(&gateway.addresses),
        Object::Slice(_)
        | Object::Export(_)
        | Object::Import(_)
        | Object::Namespace(_)
        | Object::Load(_)
        | Object::Autoscaler(_) => 0,
        Object::Ballot(_) | Object::Directive(..) | Object::AcmeUpdates(..) => 0,
    }
}

fn status_size(addresses: &GatewayAddresses) -> usize {
    addresses_size(addresses.ips.len(), addresses.hostnames.len())
}

/// Returns the size of the addresses of a load balancer. A host name is in the resolver and in the table.
fn addresses_size(ips: usize, hostnames: usize) -> usize {
    ips * ADDRESS_SIZE + hostnames * 2 * NAME_SIZE
}

pub(super) fn address_count(addresses: &GatewayAddresses) -> usize {
    addresses.ips.len() + addresses.hostnames.len()
}

/// Returns the number of host names that a route lists.
pub(super) fn name_count(route: &Route) -> usize {
    route.rules.iter().map(|rule| rule.hosts.len()).sum()
}

/// Returns the memory for copies of a gateway's `addresses` in all these `names`.
pub(super) fn copied_addresses_size(names: usize, addresses: usize) -> usize {
    names * addresses.saturating_sub(COVERED_ADDRESSES) * COPIED_ADDRESS_SIZE
}

/// Returns the memory for the host names of a route, of an Ingress or of a Service that has `addresses` itself.
fn names_size(route: &Route, addresses: usize) -> usize {
    let addresses = addresses.max(address_count(&route.annotations.target));
    let mut size = copied_addresses_size(name_count(route), addresses);
    for rule in &route.rules {
        size += rule.hosts.len() * NAME_SIZE;
        // Such a rule can get the name of each listener.
        if rule.hosts.is_empty() || rule.hosts.iter().any(|host| host.wildcard_parent().is_some()) {
            size += route.parents.len() * MAX_LISTENERS * LINK_SIZE;
        }
    }
    size
}

/// Returns the size of a map without its texts. JSON does not distinguish its entries from the fields of a struct.
fn map_size(entries: usize) -> usize {
    MAP_SIZE + entries * 2 * ELEMENT_SIZE
}

/// Returns the memory for the texts and arrays in `value`.
fn json_size(value: &impl Serialize) -> usize {
    let mut octets = OctetCounter(0);
    let mut elements = 0;
    let mut serializer = Serializer::with_formatter(&mut octets, ElementCounter(&mut elements));
    value.serialize(&mut serializer).expect("objects can be encoded");
    octets.0 * OCTET_SIZE + elements
}

/// Returns the most memory that decoding `json` can need, whatever its content. An invalid object is decoded into a tree of
/// maps to find its fault, which needs 90 times the size of `[{"a":1},{"a":1},...]`.
pub fn decoding_size(json: &[u8]) -> usize {
    let weight_of_octets = json.iter().map(|octet| match octet {
        b'{' => MAP_SIZE,
        b'[' => FIRST_ELEMENT_SIZE,
        b',' => ELEMENT_SIZE,
        _ => 1,
    });
    weight_of_octets.sum()
}

/// Writer that only counts.
struct OctetCounter(usize);

impl io::Write for OctetCounter {
    fn write(&mut self, octets: &[u8]) -> io::Result<usize> {
        self.0 += octets.len();
        Ok(octets.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formatter that adds up the sizes of the elements of all arrays.
struct ElementCounter<'a>(&'a mut usize);

impl Formatter for ElementCounter<'_> {
    fn begin_array_value<W: ?Sized + io::Write>(&mut self, _: &mut W, is_first: bool) -> io::Result<()> {
        *self.0 += if is_first { FIRST_ELEMENT_SIZE } else { ELEMENT_SIZE };
        Ok(())
    }
}
