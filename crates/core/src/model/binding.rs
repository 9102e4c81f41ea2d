//! Service bindings (RFC 9460): the protocols that HTTPS and SVCB records announce.

use std::num::NonZeroU16;

use serde::{Deserialize, Serialize};

use super::{Label, Port, Protocol};

/// Application protocol that a Service offers on one port, which is published in an HTTPS or SVCB record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceBinding {
    /// URI scheme. [`HTTPS_SCHEME`] results in HTTPS records, all others in SVCB records.
    pub scheme: Label,
    pub port: NonZeroU16,
    /// HTTP versions; empty for other schemes.
    pub alpn: Alpn,
}

pub const HTTPS_SCHEME: &str = "https";
/// Port whose HTTPS records are at the name itself, without `_PORT._https` (RFC 9460 section 9.1).
pub const HTTPS_PORT: NonZeroU16 = NonZeroU16::new(443).expect("the port is not 0");

/// Set of HTTP versions, which have identifiers for ALPN (RFC 7301).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Alpn(pub u8);

impl Alpn {
    pub const HTTP1: Alpn = Alpn(1);
    pub const H2: Alpn = Alpn(1 << 1);
    pub const H3: Alpn = Alpn(1 << 2);
    pub const ALL: Alpn = Alpn::HTTP1.union(Alpn::H2).union(Alpn::H3);

    pub const fn union(self, other: Alpn) -> Alpn {
        Alpn(self.0 | other.0)
    }

    pub fn intersection(self, other: Alpn) -> Alpn {
        Alpn(self.0 & other.0)
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn contains(self, other: Alpn) -> bool {
        self.intersection(other) == other
    }
}

impl ServiceBinding {
    pub fn https(port: NonZeroU16, alpn: Alpn) -> ServiceBinding {
        ServiceBinding { scheme: Label::from_valid(HTTPS_SCHEME.as_bytes()), port, alpn }
    }

    /// Returns the data for the HTTPS or SVCB record of a Service port with this `appProtocol`; `None`: it gets no record.
    ///
    /// HTTP without TLS gets none: an HTTPS record makes browsers use TLS (RFC 9460 section 9.5), and HTTP must not have
    /// SVCB records (section 9).
    pub fn from_app_protocol(app_protocol: &str, port: &Port) -> Option<ServiceBinding> {
        let number = port.number;
        match (app_protocol.to_ascii_lowercase().as_str(), port.protocol) {
            ("https" | "wss" | "kubernetes.io/wss", Protocol::Tcp) => Some(ServiceBinding::https(number, Alpn::HTTP1)),
            ("h2", Protocol::Tcp) => Some(ServiceBinding::https(number, Alpn::HTTP1.union(Alpn::H2))),
            ("https" | "h3", Protocol::Udp) => Some(ServiceBinding::https(number, Alpn::H3)),
            ("https" | "wss" | "h2" | "h3" | "http" | "http2" | "h2c" | "ws", _) => None,
            // Other names below a service have these labels.
            ("tcp" | "udp" | "sctp" | "explain" | "acme-challenge", _) => None,
            (scheme, _) => {
                // The label of the record has an underscore in front.
                let scheme = Label::parse(scheme).ok().filter(|scheme| scheme.as_bytes().len() < 63)?;
                Some(ServiceBinding { scheme, port: number, alpn: Alpn::default() })
            }
        }
    }

    /// Sorts bindings, and merges those with the same scheme and port.
    pub fn normalize(bindings: &mut Vec<ServiceBinding>) {
        bindings.sort();
        bindings.dedup_by(|later, first| {
            let is_same = later.scheme == first.scheme && later.port == first.port;
            if is_same {
                first.alpn = first.alpn.union(later.alpn);
            }
            is_same
        });
    }
}
