//! Addresses and host names of load balancers, which Services, Ingresses and Gateways have.

use std::net::IpAddr;

use prost::Message;
use serde::Deserialize;
use signpost_core::model::{GatewayAddresses, Reason, is_host_name};

use super::controllers::{is_internal_name, requests_internal};
use super::conversion::omit;
use super::fields::{HOST_NAMES, address, first_entries, is_unusable};
use crate::source::problem::Fault;
use crate::source::raw::RawMeta;

/// Maximum number of a load balancer's `ingress` entries. Clouds give 1 to 3, large load balancers some dozens.
pub const MAX_INGRESS: usize = 100;
/// Maximum number of `ingress` entries with a host name but no address. Each of these names is resolved regularly.
pub const MAX_HOSTNAMES: usize = 8;

/// `status` of a Service or an Ingress.
#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawStatus {
    #[prost(message, required, tag = 1)]
    load_balancer: RawLoadBalancer,
}

#[derive(Message, Deserialize)]
#[serde(default)]
struct RawLoadBalancer {
    #[prost(message, repeated, tag = 1)]
    ingress: Vec<RawIngressEntry>,
}

#[derive(Message, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RawIngressEntry {
    #[prost(string, tag = 1)]
    ip: String,
    #[prost(string, tag = 2)]
    hostname: String,
}

impl RawStatus {
    /// Returns the addresses and host names of the load balancer, in their order. An unusable entry is added to `omitted`
    /// and does not make the object invalid, because the other addresses still work.
    pub(super) fn addresses(&self, omitted: &mut Vec<Reason>) -> Result<GatewayAddresses, Reason> {
        const PATH: &str = "status.loadBalancer.ingress";
        let entries = first_entries(PATH, &self.load_balancer.ingress, MAX_INGRESS, "entries", omitted);
        let mut addresses = GatewayAddresses::default();
        for (i, RawIngressEntry { ip, hostname }) in entries.iter().enumerate() {
            if !ip.is_empty() {
                let path = || format!("{PATH}[{i}].ip");
                let address = address(path, ip)?;
                let is_usable = add_ip(&mut addresses, address);
                if !is_usable {
                    omitted.push(Fault::UNUSABLE_INGRESS_ADDRESS.at(path(), address));
                }
            } else if !hostname.is_empty() {
                let is_valid = add_hostname(&mut addresses, hostname, PATH, omitted);
                if !is_valid {
                    omitted.push(Fault::INVALID_INGRESS_HOSTNAME.at(format!("{PATH}[{i}].hostname"), hostname));
                }
            }
        }
        Ok(addresses)
    }
}

/// Adds a load balancer's IP address, unless it is a duplicate. Returns false, adding nothing, if it is unusable.
pub(super) fn add_ip(addresses: &mut GatewayAddresses, address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_usable = !is_unusable(address);
    if is_usable && !addresses.ips.contains(&address) {
        addresses.ips.push(address);
    }
    is_usable
}

/// Adds the name of a load balancer, unless it is a duplicate. Returns false if the name is invalid.
pub(super) fn add_hostname(
    addresses: &mut GatewayAddresses,
    text: &str,
    path: &str,
    omitted: &mut Vec<Reason>,
) -> bool {
    // The name is stored in the form in which it is resolved: lower case, without the final dot.
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    if !is_host_name(&name) {
        return false;
    }
    if is_internal_name(&name) {
        addresses.is_internal = Some(true);
    }
    let name = name.into();
    let names = &mut addresses.hostnames;
    if !names.contains(&name) {
        names.push(name);
        let permitted = first_entries(path, names, MAX_HOSTNAMES, HOST_NAMES, omitted).len();
        names.truncate(permitted);
    }
    true
}

/// Returns what `signpost.dev/internal` says about the object's load balancer, or `None` without this annotation.
pub(super) fn declared_internal(meta: &RawMeta, omitted: &mut Vec<Reason>) -> Option<bool> {
    let annotation = meta.annotation("internal")?;
    let Ok(is_internal) = annotation.value.parse() else {
        omit(omitted, Fault::INVALID_INTERNAL.at(annotation.path(), &annotation.value));
        // A typing error must not publish the addresses.
        return Some(true);
    };
    Some(is_internal)
}

/// Records in the addresses from an object's `status` whether the object's annotations make them internal.
pub(super) fn mark_internal(status: &mut GatewayAddresses, meta: &RawMeta, omitted: &mut Vec<Reason>) {
    let requested = requests_internal(meta.annotations()).then_some(true);
    status.is_internal = declared_internal(meta, omitted).or(requested).or(status.is_internal);
}
