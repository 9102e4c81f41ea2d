//! Encrypted transports of a listener, and the files with its certificates.

use std::path::PathBuf;

use super::Key;
use crate::model::ViewRule;

/// Value of a listener's key `transport`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Protocol {
    /// UDP and TCP without encryption.
    Plain,
    /// DNS over TLS (RFC 7858).
    Tls,
    /// DNS over HTTPS (RFC 8484).
    Https,
    /// DNS over QUIC (RFC 9250).
    Quic,
}

impl Protocol {
    /// Reports whether both protocols need a TCP socket, or both a UDP socket. They then cannot have the same address.
    pub fn competes_with(self, other: Protocol) -> bool {
        self == Protocol::Plain || other == Protocol::Plain || (self == Protocol::Quic) == (other == Protocol::Quic)
    }
}

/// Settings of an encrypted listener. All files are in PEM format.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TlsSettings {
    /// Any protocol except [`Protocol::Plain`].
    pub protocol: Protocol,
    /// Certificate of the server, followed by those of intermediate authorities.
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// Authorities of which one must have signed a client's certificate; `None`: clients need no certificate.
    pub client_ca: Option<PathBuf>,
}

impl TlsSettings {
    /// Reads the keys `transport` and `tls` of the listener `at`, and reports conflicts with its other keys. Returns `None`
    /// for a plain listener. The program reads the files, because `signpost publish` must start without them.
    pub(super) fn read(at: &Key<'_>, view: ViewRule, has_proxies: bool) -> Option<TlsSettings> {
        let choices =
            [("plain", Protocol::Plain), ("tls", Protocol::Tls), ("https", Protocol::Https), ("quic", Protocol::Quic)];
        let protocol = at.key("transport").word(&choices).unwrap_or(Protocol::Plain);
        let tls = at.key("tls");
        let certificate = tls.required("certificate").relative_path().unwrap_or_default();
        let key = tls.required("key").relative_path().unwrap_or_default();
        let client_ca = tls.key("clientCa").relative_path();
        at.key("view").report_if(
            view == ViewRule::ByCertificate && client_ca.is_none(),
            "`byCertificate` needs `tls.clientCa`: the authority that signs the certificates of the clusters",
        );
        if protocol == Protocol::Plain {
            tls.report_if(
                tls.is_set(),
                "`tls` has no effect on a plain listener: set `transport` to `tls`, `https` or `quic`",
            );
            return None;
        }
        at.key("transport").report_if(!tls.is_set(), "encryption needs `tls: {certificate: FILE, key: FILE}`");
        at.key("xdp").report_if(at.key("xdp").is_set(), "`xdp` is only possible with `transport: plain`");
        at.key("proxyProtocol").report_if(
            protocol == Protocol::Quic && has_proxies,
            "`proxyProtocol` is not possible with `transport: quic`",
        );
        Some(TlsSettings { protocol, certificate, key, client_ca })
    }
}
