//! Warnings about listeners that could show internal addresses to everybody.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use crate::location::is_special_purpose;
use crate::model::{View, ViewRule};

/// Listener with internal addresses in its answers that clients outside of the clusters may reach.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExposedListener {
    /// Key of the address, for example `listeners[0].addresses[1]`.
    pub key: String,
    pub address: SocketAddr,
    /// Way in which a client outside gets internal addresses.
    pub leak: Leak,
}

/// Way in which a client outside of the clusters gets internal addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leak {
    /// All clients get the internal view.
    EveryClient,
    /// The source address selects the view. Outside, it can be forged, and NAT can replace it by one of a cluster.
    SourceAddress,
}

impl Leak {
    /// Returns `None` if the listener probably shows no internal addresses to clients outside. With `in_pod`, the process
    /// runs in a Pod. All addresses of the host are then those of the Pod, which only its cluster can reach directly. A
    /// Service can pass on queries from outside, which is likely if clients inside and outside share the listener.
    pub fn find(address: IpAddr, view: ViewRule, in_pod: bool) -> Option<Leak> {
        let is_internal_only = in_pod && view != ViewRule::BySource;
        let is_reachable = if address.is_unspecified() { !is_internal_only } else { !is_special_purpose(address) };
        let leak = match view {
            ViewRule::Fixed(View::External) => return None,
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
