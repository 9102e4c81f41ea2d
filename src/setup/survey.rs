//! Region, addresses and host names that a cluster has, from which `signpost init` proposes the configuration.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use signpost_core::dns::names::Name;
use signpost_core::index::{Object, ObjectKind, Requirement};
use signpost_core::location::is_special_purpose;
use signpost_core::model::{ClusterPlace, Gateway, HostName, Label, Route, ServiceKey};
use signpost_core::settings::ClusterConfig;
use signpost_kube::Collection;

use super::claims::UsedHosts;
use super::cluster::Cluster;
use super::error::Error;
use super::options::{ContextChoice, ContextSelection, ZoneSelection};
use super::text::{flow_list, scalar};
use super::trial::trial_config;
use crate::source::convert::{self, Converted};
use crate::source::kube::{collection, fetch_place};

/// Facts about one cluster.
#[derive(Debug, Default)]
pub(super) struct Survey {
    place: ClusterPlace,
    pub hosts: UsedHosts,
    /// Networks (/24 or /64) of the load balancers that have private addresses.
    private_networks: BTreeSet<IpNet>,
    /// True if a load balancer has a globally routable address or a host name.
    pub has_public_address: bool,
    /// Service of type LoadBalancer with an address, for an example.
    pub example: Option<ServiceKey>,
}

impl Survey {
    pub async fn read(cluster: &Cluster) -> Result<Survey, Error> {
        let place = fetch_place(&cluster.api).await.map_err(|error| cluster.request_error("list the nodes", error))?;
        let config = config_that_keeps_everything()?;
        let host_kinds = ObjectKind::ALL.into_iter().filter(|kind| kind.spec().requirement == Requirement::Hosts);
        let mut objects = Vec::new();
        for kind in host_kinds.chain([ObjectKind::Service]) {
            objects.extend(list(cluster, kind, &config).await?);
        }
        Ok(Survey::new(place, &objects))
    }

    fn new(place: ClusterPlace, objects: &[Object]) -> Survey {
        let mut survey = Survey { place, ..Survey::default() };
        let mut gateways: Vec<&Gateway> = Vec::new();
        for object in objects {
            if let Object::Gateway(gateway) = object {
                gateways.push(gateway);
                for addresses in [&gateway.addresses, &gateway.annotations.target] {
                    survey.add_load_balancer(&addresses.ips, !addresses.hostnames.is_empty());
                }
            }
        }
        for object in objects {
            if let Object::Route(route) = object {
                survey.add_route(route, &gateways);
            } else if let Object::Service(service) = object {
                if let Some(route) = &service.route {
                    survey.add_route(route, &[]);
                }
                survey.add_load_balancer(&service.ingress, !service.hostnames.is_empty());
                let has_address = !service.ingress.is_empty() || !service.hostnames.is_empty();
                // An annotation also gives addresses to Services of other types, which are not exported by default.
                let is_load_balancer = service.replaced_status.as_ref().is_none_or(|status| !status.is_empty());
                if has_address && is_load_balancer && survey.example.is_none() {
                    survey.example = Some(service.key.clone());
                }
            }
        }
        survey
    }

    /// Returns the lines for the entry of the cluster `name` in `clusters`, and adds sentences about them to `notes`.
    ///
    /// `any_is_public` is true if any cluster has a public load balancer. Private addresses are then probably internal ones,
    /// and are not published.
    pub fn settings(&self, name: &Label, any_is_public: bool, notes: &mut Vec<String>) -> String {
        let mut lines = String::new();
        if let Some(region) = &self.place.region {
            notes.push(format!("{name} is in the region {}.", region.0));
            lines += &format!("  region: {}\n", scalar(&region.0));
        } else {
            notes.push(format!(
                "The nodes of {name} have no region label. To sort clusters by distance, add the key `region`."
            ));
        }

        let zones = &self.place.availability_zones;
        if !zones.is_empty() {
            lines += &format!("  availabilityZones: {}\n", flow_list(zones.iter().map(|zone| &zone.0)));
        }

        let Some(network) = self.private_networks.first() else { return lines };
        if any_is_public {
            notes.push(format!(
                "Private addresses of {name}, such as those in {network}, are not published. See `ingressCidrs`."
            ));
        } else {
            notes.push(format!(
                "No load balancer has a public address, so answers contain private ones, such as those in {network}."
            ));
            let networks = flow_list(&self.private_networks);
            lines += &format!("  ingressCidrs: {networks}  # private addresses that all clients get\n");
        }
        lines
    }

    fn add_route(&mut self, route: &Route, gateways: &[&Gateway]) {
        for addresses in [&route.addresses, &route.annotations.target] {
            self.add_load_balancer(&addresses.ips, !addresses.hostnames.is_empty());
        }
        let mut hosts: Vec<&HostName> = route.rules.iter().flat_map(|rule| &rule.hosts).collect();
        // A route without host names has those of its listeners.
        if route.rules.iter().any(|rule| rule.hosts.is_empty()) {
            hosts.extend(listener_hosts(route, gateways));
        }
        for host in hosts {
            self.hosts.insert((host.clone(), route.key.namespace.clone()));
        }
    }

    fn add_load_balancer(&mut self, addresses: &[IpAddr], has_host_name: bool) {
        if has_host_name {
            self.has_public_address = true;
        }
        for &address in addresses {
            if is_special_purpose(address) {
                let prefix_length = if address.is_ipv4() { 24 } else { 64 };
                self.private_networks.insert(IpNet::new_assert(address, prefix_length).trunc());
            } else {
                self.has_public_address = true;
            }
        }
    }
}

/// Returns the host names of the listeners to which a route is attached.
fn listener_hosts<'g>(route: &Route, gateways: &[&'g Gateway]) -> Vec<&'g HostName> {
    let mut hosts = Vec::new();
    for parent in &route.parents {
        let named_gateways = gateways.iter().copied().filter(|gateway| gateway.key == parent.gateway);
        for listener in named_gateways.flat_map(|gateway| &gateway.listeners) {
            let is_attached = parent.listener.as_ref().is_none_or(|name| *name == listener.name);
            if is_attached && let Some(host) = &listener.host {
                hosts.push(host);
            }
        }
    }
    hosts
}

/// Returns settings with which the conversion keeps all Services and routes. Those of a trial with host names do that.
fn config_that_keeps_everything() -> Result<ClusterConfig, Error> {
    let zones = ZoneSelection { services: Vec::new(), hosts: vec![Name::parse("example").expect("a valid name")] };
    let contexts = ContextSelection { named: vec![ContextChoice::named_after("any")], kubeconfig: None };
    let loaded = trial_config(&zones, &contexts)?.load();
    let mut config = loaded.map_err(|errors| Error::InvalidConfig(errors.to_string()))?;
    Ok(config.clusters.remove(0))
}

/// Returns the valid objects of a kind, in the first API version that the cluster serves. A kind whose CRD is not installed
/// has none.
async fn list(cluster: &Cluster, kind: ObjectKind, config: &ClusterConfig) -> Result<Vec<Object>, Error> {
    let page_size = cluster.api.timing().page_size;
    let mut objects = Vec::new();
    for api_version in kind.spec().group.versions {
        let listing = cluster.api.list(Collection { api_version, ..collection(kind) }, Some(page_size), |encoded| {
            if let Converted::Object { object, .. } = convert::from_encoded(kind, &encoded, config) {
                objects.push(object);
            }
            Ok(())
        });
        match listing.await {
            Ok(_) => break,
            Err(error) if error.code() == Some(404) => {}
            Err(error) => return Err(cluster.request_error(format!("list {}", kind.spec().resource), error)),
        }
    }
    Ok(objects)
}
