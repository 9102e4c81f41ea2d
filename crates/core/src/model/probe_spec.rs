//! Settings for probes of a service's external addresses. By default, a probe opens a TCP connection to the
//! Service's first port.
//!
//! Annotations, the index and people use the same text form:
//!
//! ```text
//! https path=/healthz host=shop.example.com status=200-299 port=8443 interval=10s timeout=1s fall=3 rise=2
//! ```

use std::fmt;
use std::num::{NonZeroU8, NonZeroU16};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use super::{HTTPS_PORT, Port, Protocol, is_host_name, parse_duration};

/// Permitted time between the starts of two probes of an endpoint.
pub const PROBE_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(300);
/// Permitted timeouts of a probe. They are limited because all endpoints share a limit on concurrent probes.
const PROBE_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(10);
/// Maximum length in octets of a probe's HTTP path or gRPC service name. A Service can direct probes at third-party
/// servers, so the limit restricts what its owner can make Signpost send to them.
const MAX_TEXT_LENGTH: usize = 256;
/// Status codes of a successful request (RFC 9110 section 15.3). A redirect counts as a failure.
const SUCCESS_STATUS: (u16, u16) = (200, 299);

/// Probe that `signpost init` writes for host names. It accepts redirects and requests to log in, but not the codes 403,
/// 404 and 5xx, with which gateways report a denial, a missing route or a missing backend.
pub const RECOMMENDED_PROBE: &str = "https status=200-401";
/// Service of the gRPC health checking protocol.
pub const GRPC_HEALTH_SERVICE: &str = "grpc.health.v1.Health";

/// Settings for the probes of one service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeSpec {
    pub method: ProbeMethod,
    /// TCP port of the Service; `None`: the first one.
    pub port: Option<NonZeroU16>,
    // `None` in these fields: the value of the configuration.
    pub interval: Option<Duration>,
    pub timeout: Option<Duration>,
    pub fall: Option<NonZeroU8>,
    pub rise: Option<NonZeroU8>,
}

/// Action that a probe performs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeMethod {
    /// Performs no probes, so that clusters do not vote on the health of the service either.
    Disabled,
    /// Opens a TCP connection.
    Connect,
    /// Sends a request and checks the response.
    Request(ProbeRequest),
}

impl ProbeMethod {
    /// Returns the method that the first word of the text form names, with the default settings.
    fn from_word(word: &str) -> Option<ProbeMethod> {
        let kind = match word {
            "none" => return Some(ProbeMethod::Disabled),
            "tcp" => return Some(ProbeMethod::Connect),
            "tls" => RequestKind::Handshake,
            "http" | "https" => RequestKind::Http { path: "/".into(), status: SUCCESS_STATUS },
            "grpc" | "grpcs" => RequestKind::Grpc { service: "".into() },
            _ => return None,
        };
        let tls = matches!(word, "tls" | "https" | "grpcs");
        Some(ProbeMethod::Request(ProbeRequest { tls, host: None, kind }))
    }
}

/// Request that a probe sends, and the expected response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProbeRequest {
    /// True for a TLS connection. Like the kubelet, the probe accepts any certificate.
    pub tls: bool,
    /// Host name for the request and for TLS server name indication (RFC 6066 section 3); `None`: the address.
    pub host: Option<Arc<str>>,
    pub kind: RequestKind,
}

/// Protocol of a request and the expected response.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RequestKind {
    /// `GET` request. The range of status codes includes both ends.
    Http { path: Arc<str>, status: (u16, u16) },
    /// Call of `grpc.health.v1.Health/Check`, which must return `SERVING`. An empty name means the whole server.
    Grpc { service: Arc<str> },
    /// Call that a gateway must route to this gRPC service. The application may refuse it, so it needs no health checks.
    GrpcRoute { service: Arc<str> },
    /// TLS handshake without a request. A gateway that passes TLS through cannot complete it without the application.
    Handshake,
}

/// Error for a text that is not a [`ProbeSpec`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum ProbeSpecError {
    #[error("does not start with tcp, tls, http, https, grpc, grpcs or none")]
    Method,
    #[error("contains a setting that does not exist for this kind of probe")]
    UnknownSetting,
    #[error("contains a setting twice")]
    DuplicateSetting,
    #[error("has a port that is not a TCP port of the Service")]
    Port,
    #[error("has an invalid path: it must start with / and have at most 256 URL characters")]
    Path,
    #[error("has a host that is not a host name with a domain")]
    Host,
    #[error("has a status that is not a number from 100 to 599 or a range such as 200-399")]
    Status,
    #[error("has a gRPC service name with more than 256 characters, or with others than visible ASCII")]
    Service,
    #[error("has a route that is not the name of a gRPC service, such as shop.v1.Cart")]
    Route,
    #[error("has an interval outside the range from 1s to 300s")]
    Interval,
    #[error("has a timeout outside the range from 100ms to 10s or above its interval")]
    Timeout,
    #[error("has a `fall` or `rise` outside the range from 1 to 100")]
    Threshold,
}

/// Function that returns the number of a port that may be probed, given its number or name.
type PortLookup<'a> = dyn Fn(&str) -> Option<NonZeroU16> + 'a;

impl ProbeSpec {
    /// Parses the value of the annotation `signpost.dev/probe`. A port is a number, or a name from the Service's `ports`.
    pub fn parse(text: &str, ports: &[Port]) -> Result<ProbeSpec, ProbeSpecError> {
        ProbeSpec::parse_with(text, &|port| parse_port(port, ports))
    }

    /// Parses the annotation `signpost.dev/probe` of a route or Gateway. A port must be given as a number.
    pub fn parse_for_route(text: &str) -> Result<ProbeSpec, ProbeSpecError> {
        ProbeSpec::parse_with(text, &|port| port.parse().ok())
    }

    /// Reports whether these settings are a plain TCP probe that sets nothing but the port.
    pub fn is_default(&self) -> bool {
        matches!(
            self,
            ProbeSpec { method: ProbeMethod::Connect, port: _, interval: None, timeout: None, fall: None, rise: None }
        )
    }

    /// Returns these settings for a web port: with TLS on 443, and otherwise without.
    pub fn on_web_port(&self, port: NonZeroU16) -> ProbeSpec {
        let mut spec = ProbeSpec { port: Some(port), ..self.clone() };
        if let ProbeMethod::Request(request) = &mut spec.method {
            request.tls = port == HTTPS_PORT;
            if !request.tls && request.kind == RequestKind::Handshake {
                spec.method = ProbeMethod::Connect;
            }
        }
        spec
    }

    fn parse_with(text: &str, find_port: &PortLookup<'_>) -> Result<ProbeSpec, ProbeSpecError> {
        let mut words = text.split_ascii_whitespace();
        let method = words.next().and_then(ProbeMethod::from_word).ok_or(ProbeSpecError::Method)?;
        let mut spec = ProbeSpec { method, port: None, interval: None, timeout: None, fall: None, rise: None };
        let mut keys = Vec::new();
        for word in words {
            let (key, value) = word.split_once('=').ok_or(ProbeSpecError::UnknownSetting)?;
            if keys.contains(&key) {
                return Err(ProbeSpecError::DuplicateSetting);
            }
            keys.push(key);
            spec.set(key, value, find_port)?;
        }
        match (spec.timeout, spec.interval) {
            (Some(timeout), Some(interval)) if timeout > interval => Err(ProbeSpecError::Timeout),
            _ => Ok(spec),
        }
    }

    fn set(&mut self, key: &str, value: &str, find_port: &PortLookup<'_>) -> Result<(), ProbeSpecError> {
        match (key, &mut self.method) {
            (_, ProbeMethod::Disabled) => return Err(ProbeSpecError::UnknownSetting),
            ("port", _) => self.port = Some(find_port(value).ok_or(ProbeSpecError::Port)?),
            ("interval", _) => {
                self.interval = Some(parse_duration_in(value, PROBE_INTERVALS).ok_or(ProbeSpecError::Interval)?);
            }
            ("timeout", _) => {
                self.timeout = Some(parse_duration_in(value, PROBE_TIMEOUTS).ok_or(ProbeSpecError::Timeout)?);
            }
            ("fall", _) => self.fall = Some(parse_threshold(value).ok_or(ProbeSpecError::Threshold)?),
            ("rise", _) => self.rise = Some(parse_threshold(value).ok_or(ProbeSpecError::Threshold)?),
            ("host", ProbeMethod::Request(request)) => {
                let name = value.to_ascii_lowercase();
                if !is_probe_host(&name) {
                    return Err(ProbeSpecError::Host);
                }
                request.host = Some(name.into());
            }
            ("path", ProbeMethod::Request(ProbeRequest { kind: RequestKind::Http { path, .. }, .. })) => {
                if !is_path(value) {
                    return Err(ProbeSpecError::Path);
                }
                *path = value.into();
            }
            ("status", ProbeMethod::Request(ProbeRequest { kind: RequestKind::Http { status, .. }, .. })) => {
                *status = parse_status_range(value).ok_or(ProbeSpecError::Status)?;
            }
            ("service", ProbeMethod::Request(ProbeRequest { kind: RequestKind::Grpc { service }, .. })) => {
                if !is_grpc_service(value) {
                    return Err(ProbeSpecError::Service);
                }
                *service = value.into();
            }
            // `route` replaces the health check of a gRPC probe, so it is not possible after `service=NAME`.
            ("route", ProbeMethod::Request(ProbeRequest { kind, .. }))
                if *kind == (RequestKind::Grpc { service: "".into() }) =>
            {
                if !is_grpc_route(value) {
                    return Err(ProbeSpecError::Route);
                }
                *kind = RequestKind::GrpcRoute { service: value.into() };
            }
            _ => return Err(ProbeSpecError::UnknownSetting),
        }
        Ok(())
    }
}

fn parse_port(text: &str, ports: &[Port]) -> Option<NonZeroU16> {
    let mut tcp_ports = ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let port = match text.parse::<NonZeroU16>() {
        Ok(number) => tcp_ports.find(|port| port.number == number)?,
        Err(_) => tcp_ports.find(|port| port.name.as_ref().is_some_and(|name| name.as_str() == text))?,
    };
    Some(port.number)
}

fn parse_duration_in(text: &str, range: RangeInclusive<Duration>) -> Option<Duration> {
    parse_duration(text).filter(|duration| range.contains(duration))
}

fn parse_threshold(text: &str) -> Option<NonZeroU8> {
    text.parse().ok().filter(|threshold: &NonZeroU8| threshold.get() <= 100)
}

/// Reports whether a probe may send `text` as host name. The name must contain a dot and must not end in `.localhost`. Many
/// servers grant more rights to requests for such local names, which seem to come from the same machine.
fn is_probe_host(text: &str) -> bool {
    is_host_name(text) && text.rsplit_once('.').is_some_and(|(_, last)| last != "localhost")
}

/// Reports whether `text` is a path, optionally with a query, as in a request (RFC 3986 sections 3.3 and 3.4).
pub fn is_path(text: &str) -> bool {
    text.starts_with('/')
        && text.len() <= MAX_TEXT_LENGTH
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte))
}

fn is_grpc_service(text: &str) -> bool {
    text.len() <= MAX_TEXT_LENGTH && text.bytes().all(|b| b.is_ascii_graphic())
}

/// Reports whether `text` is the full name of a gRPC service, and thus one segment of a path.
pub fn is_grpc_route(text: &str) -> bool {
    text.len() <= MAX_TEXT_LENGTH && text.split('.').all(is_identifier)
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn parse_status(text: &str) -> Option<u16> {
    text.parse().ok().filter(|status| (100..=599).contains(status))
}

fn parse_status_range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = parse_status(first)?;
    let last = parse_status(last)?;
    (first <= last).then_some((first, last))
}

/// Writes the text form that [`ProbeSpec::parse`] accepts.
impl fmt::Display for ProbeSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut host = None;
        match &self.method {
            ProbeMethod::Disabled => f.write_str("none")?,
            ProbeMethod::Connect => f.write_str("tcp")?,
            ProbeMethod::Request(ProbeRequest { tls, host: request_host, kind }) => {
                host = request_host.as_ref();
                let secure = if *tls { "s" } else { "" };
                match kind {
                    RequestKind::Http { path, status: (first, last) } => {
                        write!(f, "http{secure} path={path} status={first}")?;
                        if first != last {
                            write!(f, "-{last}")?;
                        }
                    }
                    RequestKind::Handshake => f.write_str("tls")?,
                    RequestKind::GrpcRoute { service } => write!(f, "grpc{secure} route={service}")?,
                    RequestKind::Grpc { service } => {
                        write!(f, "grpc{secure}")?;
                        if !service.is_empty() {
                            write!(f, " service={service}")?;
                        }
                    }
                }
            }
        }
        if let Some(host) = host {
            write!(f, " host={host}")?;
        }
        if let Some(port) = self.port {
            write!(f, " port={port}")?;
        }
        for (key, duration) in [("interval", self.interval), ("timeout", self.timeout)] {
            if let Some(duration) = duration {
                write!(f, " {key}={}ms", duration.as_millis())?;
            }
        }
        for (key, threshold) in [("fall", self.fall), ("rise", self.rise)] {
            if let Some(threshold) = threshold {
                write!(f, " {key}={threshold}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Label;

    fn ports() -> Vec<Port> {
        [("dns", Protocol::Udp, 53), ("http", Protocol::Tcp, 80), ("admin", Protocol::Tcp, 8443)]
            .map(|(name, protocol, number)| Port {
                name: Label::parse(name).ok(),
                protocol,
                number: NonZeroU16::new(number).unwrap(),
            })
            .to_vec()
    }

    #[test]
    fn a_probe_spec_is_parsed_and_written_in_canonical_form() {
        for (text, canonical) in [
            ("none", "none"),
            ("tcp", "tcp"),
            (" tcp  port=admin fall=1\n", "tcp port=8443 fall=1"),
            ("http", "http path=/ status=200-299"),
            ("https host=Shop.Example.com port=80", "https path=/ status=200-299 host=shop.example.com port=80"),
            ("http path=/a?b=c%20d status=204", "http path=/a?b=c%20d status=204"),
            ("http status=200-399 path=/", "http path=/ status=200-399"),
            ("tls host=db.example.com", "tls host=db.example.com"),
            ("grpc", "grpc"),
            ("grpcs route=shop.v1.Cart", "grpcs route=shop.v1.Cart"),
            (
                "grpcs service=shop.v1.Cart timeout=1s interval=10s rise=100",
                "grpcs service=shop.v1.Cart interval=10000ms timeout=1000ms rise=100",
            ),
        ] {
            let spec = ProbeSpec::parse(text, &ports()).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(spec.to_string(), canonical);
            assert_eq!(ProbeSpec::parse(canonical, &ports()), Ok(spec), "the canonical form has the same meaning");
        }
    }

    #[test]
    fn an_invalid_probe_spec_names_its_fault() {
        let long = format!("http path=/{}", "a".repeat(MAX_TEXT_LENGTH));
        for (text, error) in [
            ("", ProbeSpecError::Method),
            ("HTTP", ProbeSpecError::Method),
            ("path=/", ProbeSpecError::Method),
            ("none fall=1", ProbeSpecError::UnknownSetting),
            ("tcp path=/", ProbeSpecError::UnknownSetting),
            ("grpc path=/", ProbeSpecError::UnknownSetting),
            ("http service=a", ProbeSpecError::UnknownSetting),
            ("http paths=/", ProbeSpecError::UnknownSetting),
            ("http /", ProbeSpecError::UnknownSetting),
            ("http path=/ path=/", ProbeSpecError::DuplicateSetting),
            ("tcp port=53", ProbeSpecError::Port),
            ("tcp port=dns", ProbeSpecError::Port),
            ("tcp port=22", ProbeSpecError::Port),
            ("tcp port=0", ProbeSpecError::Port),
            ("http path=healthz", ProbeSpecError::Path),
            ("http path=/ä", ProbeSpecError::Path),
            ("http path=/\"", ProbeSpecError::Path),
            (&long, ProbeSpecError::Path),
            ("http host=169.254.169.254", ProbeSpecError::Host),
            ("http host=a_b.example", ProbeSpecError::Host),
            ("http host=localhost", ProbeSpecError::Host),
            ("http host=admin.localhost", ProbeSpecError::Host),
            ("http status=99", ProbeSpecError::Status),
            ("http status=300-200", ProbeSpecError::Status),
            ("http status=2xx", ProbeSpecError::Status),
            ("grpc service=\u{1}", ProbeSpecError::Service),
            ("grpc route=a.B/Delete?", ProbeSpecError::Route),
            ("grpc service=a route=b", ProbeSpecError::UnknownSetting),
            ("tcp interval=999ms", ProbeSpecError::Interval),
            ("tcp interval=6m", ProbeSpecError::Interval),
            ("tcp interval=5", ProbeSpecError::Interval),
            ("tcp timeout=11s", ProbeSpecError::Timeout),
            ("tcp timeout=2s interval=1s", ProbeSpecError::Timeout),
            ("tcp fall=0", ProbeSpecError::Threshold),
            ("tcp rise=101", ProbeSpecError::Threshold),
        ] {
            assert_eq!(ProbeSpec::parse(text, &ports()), Err(error), "{text}");
        }
    }
}
