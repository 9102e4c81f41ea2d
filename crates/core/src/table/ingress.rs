//! Addresses of load balancers that may be published.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::location::is_special_purpose;
use crate::model::{ClusterBackend, ClusterId, Note, Reason};
use crate::settings::{BalancerNameMode, ClusterConfig, Visibility};

/// Load balancer addresses of a service in one cluster, split by who may get them in answers. Only globally routable
/// addresses and those in the address ranges configured for the cluster are published.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IngressAddresses {
    /// Addresses for external clients, in the order of the Kubernetes object and without duplicates.
    pub external: Vec<IpAddr>,
    /// Addresses for internal clients. They include all external ones.
    pub internal: Vec<IpAddr>,
    /// Addresses that answers omit, because they are outside the ingress ranges configured for the cluster.
    pub undeclared: Vec<IpAddr>,
}

/// Number of addresses up to which duplicates are found by linear search. Further addresses are looked up in a set.
const DIRECTLY_COMPARED: usize = 32;

impl IngressAddresses {
    pub fn new(backend: &ClusterBackend, cluster: &ClusterConfig) -> IngressAddresses {
        let mut ingress = IngressAddresses::default();
        ingress.set(backend, cluster);
        ingress
    }

    /// Recomputes the addresses for `backend` like [`new`](IngressAddresses::new), but reuses the allocated vectors.
    pub fn set(&mut self, backend: &ClusterBackend, cluster: &ClusterConfig) {
        let IngressAddresses { external, internal, undeclared } = self;
        external.clear();
        internal.clear();
        undeclared.clear();

        // Most backends have a few addresses, which are compared directly. Host names can resolve to over a thousand.
        let mut seen = BTreeSet::new();
        for (n, &address) in backend.ingress.iter().enumerate() {
            if n == DIRECTLY_COMPARED {
                seen.extend(&backend.ingress[..n]);
            }
            let is_repeated =
                if n < DIRECTLY_COMPARED { backend.ingress[..n].contains(&address) } else { !seen.insert(address) };
            if is_repeated {
                continue;
            }
            match cluster.ingress.visibility_of(address, backend.is_internal) {
                Visibility::Everywhere => {
                    external.push(address);
                    internal.push(address);
                }
                Visibility::InsideClusters => internal.push(address),
                Visibility::Nowhere => undeclared.push(address),
            }
        }
    }

    /// Returns a diagnostic note for each address that answers omit because it is outside the configured ranges.
    pub(super) fn undeclared_notes(&self, cluster: ClusterId) -> impl Iterator<Item = Note> {
        self.undeclared.iter().map(move |&address| {
            let reason = Reason::UndeclaredAddress { address, is_special_purpose: is_special_purpose(address) };
            Note::in_cluster(cluster, reason)
        })
    }

    /// Returns a diagnostic note that explains why a cluster's load balancer or gateway has no address for external
    /// clients. Returns `None` if no note is needed: answers use a CNAME instead, or the route is already known to be
    /// unready.
    pub(super) fn no_external_address(&self, backend: &ClusterBackend, mode: BalancerNameMode) -> Option<Note> {
        let origin = backend.origin.as_deref().filter(|origin| origin.is_behind_gateway);
        let mut subject = origin.map(|origin| match &origin.gateways[..] {
            [] => origin.routes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
            gateways => gateways.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        });
        let names = backend.hostnames.join(", ");
        let reason = match (&self.internal[..], &self.undeclared[..]) {
            (&[address, ..], _) if backend.is_internal && !is_special_purpose(address) => Reason::InternalLoadBalancer,
            (&[address, ..], _) => Reason::OnlyInsideClusters { address },
            (_, &[address, ..]) => Reason::Withheld { address, is_special_purpose: is_special_purpose(address) },
            _ if names.is_empty() && origin.is_some_and(|origin| origin.unready.is_some()) => return None,
            _ if names.is_empty() => {
                subject.take().map_or(Reason::PendingLoadBalancer, |object| Reason::NoAddress { object })
            }
            _ if mode == BalancerNameMode::Cname && backend.is_internal => Reason::InternalLoadBalancer,
            _ if mode == BalancerNameMode::Cname => return None,
            _ => match subject.take() {
                Some(object) => Reason::UnresolvedGateway { names, object },
                None => Reason::UnresolvedLoadBalancer { names },
            },
        };
        Some(Note { cluster: Some(backend.cluster), subject, reason })
    }
}
