//! Lookup of a load balancer's hostname, and its result.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::Label;

/// Running DNS lookup of a load balancer's hostname.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    pub hostname: Arc<str>,
    /// Cluster to which this lookup is charged, so that concurrent lookups are shared fairly among clusters.
    pub(super) cluster: Label,
}

/// IPv4 or IPv6 addresses that the DNS lookup of a load balancer's hostname has returned.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ResolvedAddresses {
    /// Addresses from the DNS answer, sorted and without duplicates.
    pub addresses: Vec<IpAddr>,
    /// Lowest TTL of the answer in seconds.
    pub ttl: u32,
}

/// IPv4 and IPv6 addresses of load balancers, by hostname.
pub type ResolvedHostnames = BTreeMap<String, [ResolvedAddresses; 2]>;

/// Reason why a lookup found no address of a family.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("the name has no records of this type (NODATA)")]
    NoData,
    #[error("the name does not exist (NXDOMAIN)")]
    NxDomain,
    #[error("{0}")]
    Failed(String),
}

impl LookupError {
    /// Reports whether the error is a negative response (RFC 2308), as opposed to a lookup without a usable response.
    pub(super) fn is_negative(&self) -> bool {
        matches!(self, LookupError::NoData | LookupError::NxDomain)
    }
}

pub type FamilyResult = Result<ResolvedAddresses, LookupError>;

/// Results for IPv4 and IPv6.
pub type LookupResult = [FamilyResult; 2];
