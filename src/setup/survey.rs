//! Region, addresses and host names that a cluster has, from which `signpost init` proposes the configuration.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use signpost_core::index::{Object, ObjectKind, Requirement};
use signpost_core::location::is_special_purpose;
use signpost_core::model::{ClusterPlace, Gateway, HostName, Label, Route, ServiceKey};
use signpost_core::settings::ClusterConfig;
use signpost_kube::Collection;

use super::text::{list as yaml_list, scalar};
use super::{Cluster, ContextChoice, ContextSelection};
use crate::source::convert::{self, Converted};
use crate::source::kube::{collection, fetch_place};

/// Facts about one cluster.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub place: ClusterPlace,
    /// Host names of routes, Ingresses and annotated Services, each with a namespace that uses it.
    pub hosts: BTreeSet<(HostName, Label)>,
    /// Networks (/24 or /64) of the load balancers that have private addresses.
    pub private_networks: BTreeSet<IpNet>,
    /// True if a load balancer has a globally routable address or a host name.
    pub has_public_address: bool,
    /// Service of type LoadBalancer with an address, for an example.
    pub example: Option<ServiceKey>,
}

impl Survey {
    pub async fn read(cluster: &Cluster) -> Result<Survey, String> {
        let place = fetch_place(&cluster.api).await.map_err(|error| cluster.failure("list the nodes", &error))?;
        // These settings make the conversion keep all Services and routes.
        let hosts = vec![signpost_core::dns::names::Name::parse("example").expect("a valid name")];
        let trial = ContextSelection {
            hosts,
            contexts: vec![ContextChoice::named_after("any")],
            ..ContextSelection::default()
        };
        let config = trial.trial()?.load().map_err(|errors| errors.to_string())?.clusters.remove(0);
        let mut objects = Vec::new();
        let has_hosts = |kind: &ObjectKind| kind.spec().requirement == Requirement::Hosts;
        for kind in ObjectKind::ALL.into_iter().filter(has_hosts).chain([ObjectKind::Service]) {
            list(cluster, kind, &config, &mut objects).await?;
        }
        Ok(Survey::new(place, &objects))
    }

    fn new(place: ClusterPlace, objects: &[Object]) -> Survey {
        let mut survey = Survey { place, ..Survey::default() };
        let gateways: Vec<&Gateway> = objects
            .iter()
            .filter_map(|object| if let Object::Gateway(gateway) = object { Some(&**gateway) } else { None })
            .collect();
        for gateway in &gateways {
            for addresses in [&gateway.addresses, &gateway.annotations.target] {
                survey.add_load_balancer(&addresses.ips, !addresses.hostnames.is_empty());
            }
        }
        for object in objects {
            if let Object::Route(route) = object {
                survey.add_route(route, &gateways);
            }
            let Object::Service(service) = object else { continue };
            service.route.iter().for_each(|route| survey.add_route(route, &[]));
            survey.add_load_balancer(&service.ingress, !service.hostnames.is_empty());
            // An annotation also gives addresses to Services of other types, which are not exported by default.
            let is_assigned = service.replaced_status.as_ref().is_none_or(|status| !status.is_empty());
            if is_assigned && (!service.ingress.is_empty() || !service.hostnames.is_empty()) {
                survey.example.get_or_insert_with(|| service.key.clone());
            }
        }
        survey
    }

    /// Returns the lines for the entry of the cluster `name` in `clusters`, and adds sentences about them to `notes`.
    ///
    /// `has_public_address` is true if any cluster has a public load balancer. Private addresses are then probably internal
    /// ones, and are not published.
    pub fn settings(&self, name: &Label, has_public_address: bool, notes: &mut Vec<String>) -> String {
        let ClusterPlace { region, availability_zones } = &self.place;
        notes.push(match region {
            Some(region) => format!("{name} is in the region {}.", region.0),
            None => {
                format!("The nodes of {name} have no region label. To sort clusters by distance, add the key `region`.")
            }
        });
        let mut lines = region.as_ref().map(|region| format!("  region: {}\n", scalar(&region.0))).unwrap_or_default();
        if !availability_zones.is_empty() {
            lines += &format!("  availabilityZones: {}\n", yaml_list(availability_zones.iter().map(|zone| &zone.0)));
        }
        match self.private_networks.first() {
            None => {}
            Some(network) if has_public_address => notes.push(format!(
                "Private addresses of {name}, such as those in {network}, are not published. See `ingressCidrs`."
            )),
            Some(network) => {
                notes.push(format!(
                    "No load balancer has a public address, so answers contain private ones, such as those in {network}."
                ));
                let networks = yaml_list(&self.private_networks);
                lines += &format!("  ingressCidrs: {networks}  # private addresses that all clients get\n");
            }
        }
        lines
    }

    fn add_route(&mut self, route: &Route, gateways: &[&Gateway]) {
        for addresses in [&route.addresses, &route.annotations.target] {
            self.add_load_balancer(&addresses.ips, !addresses.hostnames.is_empty());
        }
        let mut hosts: Vec<&HostName> = route.rules.iter().flat_map(|rule| &rule.hosts).collect();
        // A route without host names has those of its listeners.
        for parent in if route.rules.iter().any(|rule| rule.hosts.is_empty()) { &route.parents[..] } else { &[] } {
            let listeners = gateways.iter().filter(|gateway| gateway.key == parent.gateway).flat_map(|g| &g.listeners);
            let listeners =
                listeners.filter(|listener| parent.listener.as_ref().is_none_or(|name| *name == listener.name));
            hosts.extend(listeners.filter_map(|listener| listener.host.as_ref()));
        }
        self.hosts.extend(hosts.into_iter().map(|host| (host.clone(), route.key.namespace.clone())));
    }

    fn add_load_balancer(&mut self, addresses: &[IpAddr], has_host_name: bool) {
        self.has_public_address |= has_host_name || !addresses.iter().all(|address| is_special_purpose(*address));
        let network = |address: &IpAddr| IpNet::new_assert(*address, if address.is_ipv4() { 24 } else { 64 }).trunc();
        self.private_networks.extend(addresses.iter().filter(|address| is_special_purpose(**address)).map(network));
    }
}

/// Appends the valid objects of a kind to `objects`. A kind whose CRD is not installed has none.
async fn list(
    cluster: &Cluster,
    kind: ObjectKind,
    config: &ClusterConfig,
    objects: &mut Vec<Object>,
) -> Result<(), String> {
    for api_version in kind.spec().group.versions {
        let add = |encoded| {
            let converted = convert::from_encoded(kind, &encoded, config);
            objects.extend(if let Converted::Object { object, .. } = converted { Some(object) } else { None });
            Ok(())
        };
        match cluster
            .api
            .list(Collection { api_version, ..collection(kind) }, Some(cluster.api.timing().page_size), add)
            .await
        {
            Ok(_) => break,
            Err(error) if error.code() == Some(404) => {}
            Err(error) => return Err(cluster.failure(&format!("list {}", kind.spec().resource), &error)),
        }
    }
    Ok(())
}
