//! Service bindings of an entry. They follow a port list.

use super::u16_at;
use crate::model::{Alpn, MAX_PORTS, ServiceBinding};

/// Octets that precede the URI scheme where the record table stores HTTPS or SVCB data: port (2), ALPN, scheme length.
const BINDING_HEADER: usize = 4;

/// [`ServiceBinding`] (the data of an HTTPS or SVCB record) as read from a service's encoded entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BindingEntry<'a> {
    pub scheme: &'a [u8],
    pub port: u16,
    pub alpn: Alpn,
}

pub(super) fn append_bindings(octets: &mut Vec<u8>, bindings: &[ServiceBinding]) {
    let bindings = &bindings[..bindings.len().min(MAX_PORTS)];
    octets.push(bindings.len() as u8);
    for ServiceBinding { scheme, port, alpn } in bindings {
        octets.extend_from_slice(&port.get().to_le_bytes());
        octets.extend_from_slice(&[alpn.0, scheme.as_bytes().len() as u8]);
        octets.extend_from_slice(scheme.as_bytes());
    }
}

/// Decodes the list of HTTPS and SVCB data at the start of `octets`, a part of an encoded service. It may be empty.
pub(super) fn read_bindings(octets: &[u8]) -> impl Iterator<Item = BindingEntry<'_>> {
    let (count, mut rest) = octets.split_first().map_or((0, octets), |(count, rest)| (*count, rest));
    (0..count).map(move |_| {
        let (binding, following) = rest.split_at(BINDING_HEADER + usize::from(rest[3]));
        rest = following;
        BindingEntry { port: u16_at(binding, 0), alpn: Alpn(binding[2]), scheme: &binding[BINDING_HEADER..] }
    })
}
