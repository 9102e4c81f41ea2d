//! Warnings about listeners that could show internal addresses to everybody.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::location::is_special_purpose;
use crate::model::{View, ViewRule};

/// Listener that answers with cluster-internal addresses although clients outside of the clusters may reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExposedListener {
    /// Path of the listener's address in the configuration file, for example `listeners[0].addresses[1]`.
    pub key: String,
    pub address: SocketAddr,
    /// Way in which a client outside gets internal addresses.
    pub leak: Leak,
}

/// Way in which a client outside of the clusters gets internal addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leak {
    /// The listener answers every client with cluster-internal addresses, wherever the client is.
    EveryClient,
    /// The source address decides who gets internal addresses. An outside client can forge it, or NAT can make it internal.
    SourceAddress,
}

impl Leak {
    /// Returns how clients outside the clusters could get internal addresses from the listener on `address`, or `None` if
    /// they probably cannot. `view` is the listener's rule for choosing between internal and external answers.
    ///
    /// `in_pod` is true if this process runs in a Pod. A listener on `0.0.0.0` or `::` that serves only internal answers is
    /// then assumed to be unreachable from outside.
    pub fn find(address: IpAddr, view: ViewRule, in_pod: bool) -> Option<Leak> {
        let is_internal_only = in_pod && view != ViewRule::BySource;
        let is_reachable = if address.is_unspecified() { !is_internal_only } else { !is_special_purpose(address) };
        let leak = match view {
            ViewRule::Fixed(View::External) | ViewRule::ByCertificate => return None,
            ViewRule::Fixed(View::Internal(_)) => Leak::EveryClient,
            ViewRule::BySource => Leak::SourceAddress,
        };
        is_reachable.then_some(leak)
    }
}

impl fmt::Display for ExposedListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ExposedListener { key, address, leak } = self;
        let clients = match leak {
            Leak::EveryClient => "clients outside of the clusters",
            Leak::SourceAddress => "clients with a forged or translated source address",
        };
        write!(
            f,
            "{key}: {clients} may reach {address} and get internal addresses: listen on a private address, or set \
             `protected: true` for the listener if a firewall prevents this"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ClusterId;

    #[test]
    fn internal_views_are_exposed_on_public_and_unspecified_addresses() {
        let internal = ViewRule::Fixed(View::Internal(ClusterId(0)));
        for (address, outside_of_pods, in_pod) in [
            ("0.0.0.0", true, false),
            ("::", true, false),
            ("104.16.0.1", true, true),
            ("2600::1", true, true),
            ("127.0.0.1", false, false),
            ("10.20.0.53", false, false),
            ("100.64.0.1", false, false),
            ("fd00::53", false, false),
        ] {
            let address: IpAddr = address.parse().unwrap();
            for (runs_in_pod, is_exposed) in [(false, outside_of_pods), (true, in_pod)] {
                let find = |view| Leak::find(address, view, runs_in_pod);
                assert_eq!(find(internal), is_exposed.then_some(Leak::EveryClient), "{address} {runs_in_pod}");
                let is_exposed = is_exposed || address.is_unspecified();
                assert_eq!(find(ViewRule::BySource), is_exposed.then_some(Leak::SourceAddress), "{address}");
                assert_eq!(find(ViewRule::Fixed(View::External)), None);
            }
        }
    }
}
