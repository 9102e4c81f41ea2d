//! Reasons why the answers for a service contain no address of a cluster that has the Service.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// Reason why a cluster's Service has no address in answers, or none for other clusters and external clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    // Reasons why the cluster does not export the Service.
    /// The cluster exports only Services of type LoadBalancer.
    NotALoadBalancer,
    /// The cluster exports only Services with the annotation `signpost.dev/export: "true"`.
    NotAnnotated,
    NoServiceExport,
    ExternalName,
    BeingDeleted,
    /// The configuration does not allow the cluster to export this namespace.
    OtherNamespace,
    /// The object is invalid. The text names the invalid field.
    Invalid(String),
    // Reasons why an exported Service has no external address.
    /// The status of the load balancer is empty.
    PendingLoadBalancer,
    UnresolvedHostnames(Vec<Arc<str>>),
    /// A special-purpose address (RFC 6890) that is not declared in the configuration.
    UndeclaredPrivate(IpAddr),
    /// A globally routable address outside of the declared ranges.
    UndeclaredGlobal(IpAddr),
    /// An address that only clients inside clusters get.
    OnlyInsideClusters(IpAddr),
}

impl Obstacle {
    /// Reports whether the cluster does not export the Service at all.
    pub fn prevents_export(&self) -> bool {
        match self {
            Obstacle::NotALoadBalancer
            | Obstacle::NotAnnotated
            | Obstacle::NoServiceExport
            | Obstacle::ExternalName
            | Obstacle::BeingDeleted
            | Obstacle::OtherNamespace
            | Obstacle::Invalid(_) => true,
            Obstacle::PendingLoadBalancer
            | Obstacle::UnresolvedHostnames(_)
            | Obstacle::UndeclaredPrivate(_)
            | Obstacle::UndeclaredGlobal(_)
            | Obstacle::OnlyInsideClusters(_) => false,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::NotALoadBalancer => {
                f.write_str("the Service is not of type LoadBalancer, which `export: loadBalancer` requires")
            }
            Obstacle::NotAnnotated => f.write_str(
                "the Service lacks the annotation signpost.dev/export: \"true\", which `export: annotated` requires",
            ),
            Obstacle::NoServiceExport => f.write_str("the Service has no ServiceExport"),
            Obstacle::ExternalName => f.write_str("the Service is of type ExternalName and has no address"),
            Obstacle::BeingDeleted => f.write_str("the Service is being deleted"),
            Obstacle::OtherNamespace => f.write_str("the cluster's `namespaces` does not contain this namespace"),
            Obstacle::Invalid(problem) => write!(f, "the Service is invalid: {problem}"),
            Obstacle::PendingLoadBalancer => f.write_str("the load balancer has no address yet"),
            Obstacle::UnresolvedHostnames(names) => {
                write!(f, "the load balancer's host name {} is not resolved", names.join(", "))
            }
            Obstacle::UndeclaredPrivate(address) => {
                write!(
                    f,
                    "{address} is withheld, because it is special-purpose (RFC 6890) and not in the cluster's ingressCidrs"
                )
            }
            Obstacle::UndeclaredGlobal(address) => {
                write!(f, "{address} is withheld, because it is not in the cluster's globalIngressCidrs")
            }
            Obstacle::OnlyInsideClusters(address) => {
                write!(f, "{address} is only for clients inside clusters (insideIngressCidrs)")
            }
        }
    }
}
