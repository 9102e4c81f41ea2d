//! Names under which clients may reach the server.
//!
//! A web site can let its own name resolve to the address of the admin interface (DNS rebinding). The browser of
//! a visitor then treats the interface as a part of this site, whose scripts may read everything. The `Host` header
//! still contains the name of the site.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::header::HOST;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use signpost_core::text::clip;

/// Maximum number of bytes of a refused host name that the error response repeats.
const MAX_SHOWN: usize = 100;

/// Names that the `Host` header of a request may contain, besides `localhost` and IP addresses.
pub struct AllowedHosts(Box<dyn Fn(&str) -> bool + Send + Sync>);

/// Request for another server, according to its `Host` header.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RefusedHost(String);

impl AllowedHosts {
    /// Accepts fixed names, which must be in lower case and without a final dot.
    pub fn new(names: Vec<String>) -> AllowedHosts {
        AllowedHosts::from_fn(move |name| names.iter().any(|known| known == name))
    }

    /// Accepts the host names for which `accepts` returns true. It gets each name in lower case, without a final dot.
    pub fn from_fn(accepts: impl Fn(&str) -> bool + Send + Sync + 'static) -> AllowedHosts {
        AllowedHosts(Box::new(accepts))
    }

    /// Adds the check of the `Host` header to all routes. `on_refusal` is called for each refused request.
    pub fn protect(self: Arc<Self>, router: Router, on_refusal: impl Fn() + Clone + Send + Sync + 'static) -> Router {
        router.layer(from_fn(move |request: Request, next: Next| {
            let checked = self.check(request.uri(), request.headers());
            if checked.is_err() {
                on_refusal();
            }
            async move {
                match checked {
                    Ok(()) => next.run(request).await,
                    Err(refused) => refused.into_response(),
                }
            }
        }))
    }

    /// Checks the target and the headers of a request. Browsers always send a `Host` header, so a request without one
    /// is harmless.
    fn check(&self, target: &Uri, headers: &HeaderMap) -> Result<(), RefusedHost> {
        let hosts = headers.get_all(HOST).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
        let target = target.authority().map(|authority| authority.as_str().into());
        match hosts.chain(target).find(|host| !self.allows(host)) {
            Some(refused) => Err(RefusedHost(clip(&refused, MAX_SHOWN))),
            None => Ok(()),
        }
    }

    /// Reports whether requests for this host, which may include a port, are accepted.
    fn allows(&self, host: &str) -> bool {
        if host.is_empty() {
            return true;
        }
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let name = authority.host().to_ascii_lowercase();
        let address = name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(&name);
        if address.parse::<IpAddr>().is_ok() {
            return true;
        }
        let name = name.strip_suffix('.').unwrap_or(&name);
        name == "localhost" || (self.0)(name)
    }
}

impl fmt::Display for RefusedHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} is not a known name of this server: use its IP address, or add the name to `admin.hosts` in the \
             configuration",
            self.0
        )
    }
}

impl IntoResponse for RefusedHost {
    fn into_response(self) -> Response {
        (StatusCode::MISDIRECTED_REQUEST, format!("{self}\n")).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(hosts: &AllowedHosts, target: &str, headers: &[&str]) -> Result<(), RefusedHost> {
        let headers = headers.iter().map(|host| (HOST, host.parse().unwrap())).collect();
        hosts.check(&target.parse().unwrap(), &headers)
    }

    #[test]
    fn only_addresses_and_known_names_are_accepted() {
        let hosts = AllowedHosts::new(vec!["signpost.dns.svc".to_owned()]);
        for host in [
            "127.0.0.1:8055",
            "10.1.2.3",
            "[::1]:8055",
            "[fd00::1]",
            "localhost",
            "LocalHost:8055",
            "localhost.",
            "signpost.dns.svc:8055",
            "Signpost.dns.svc.",
            "",
        ] {
            assert_eq!(check(&hosts, "/status", &[host]), Ok(()), "{host:?}");
        }
        for host in [
            "evil.example:8055",
            "127.0.0.1.evil.example",
            "localhost.evil.example",
            "x.signpost.dns.svc",
            "signpost.dns",
            "127.0.0.1@evil.example",
            "a b",
            "[::1",
        ] {
            assert_eq!(check(&hosts, "/status", &[host]), Err(RefusedHost(host.to_owned())), "{host:?}");
        }
        let hosts = AllowedHosts::from_fn(|name| name == "evil.example");
        assert_eq!(check(&hosts, "/", &["evil.example"]), Ok(()));
        assert!(check(&hosts, "/", &["signpost.dns.svc"]).is_err());
    }

    #[test]
    fn every_host_of_a_request_is_checked() {
        let hosts = AllowedHosts::new(Vec::new());
        assert_eq!(check(&hosts, "/", &[]), Ok(()), "HTTP/1.0 permits requests without a host");
        assert!(check(&hosts, "/", &["localhost", "evil.example"]).is_err());
        assert!(check(&hosts, "http://evil.example/", &["localhost"]).is_err());
        assert_eq!(check(&hosts, "http://127.0.0.1:8055/", &["localhost"]), Ok(()));
    }

    #[test]
    fn the_response_names_the_key_and_a_part_of_the_host() {
        let long = "a".repeat(5000);
        let refused = check(&AllowedHosts::new(Vec::new()), "/", &[&long]).unwrap_err();
        assert!(refused.to_string().contains("`admin.hosts`") && refused.to_string().len() < 300, "{refused}");
        assert_eq!(refused.into_response().status(), StatusCode::MISDIRECTED_REQUEST);
    }
}
