//! Selection of the backends that each kind of zone includes.
//!
//! Zones with the schema `federation` follow the export rules of the clusters. Zones with the schema `mcs`
//! follow the ServiceExports, which can contradict each other.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroU16;

use crate::model::{ClusterAddress, ClusterBackend, FederatedService, Label, MAX_PORTS, Note, Port, Protocol, Reason};
use crate::settings::{Config, ExportRule, Schema, ZoneConfig};

/// Reports whether a service in one cluster (`backend`) is published in zones with the naming scheme `schema`.
pub fn is_exported_to(backend: &ClusterBackend, schema: Schema) -> bool {
    match schema {
        Schema::Mcs => backend.export_created_at.is_some(),
        Schema::Federation | Schema::Hosts | Schema::Static => backend.exported,
    }
}

/// Returns the reason why a cluster's export rule does not select a Service.
pub fn missing_export(rule: ExportRule) -> Reason {
    match rule {
        ExportRule::LoadBalancer => Reason::NotALoadBalancer,
        ExportRule::Annotated => Reason::NotAnnotated,
        ExportRule::ServiceExport | ExportRule::All | ExportRule::Nothing => Reason::NoServiceExport,
    }
}

/// Builder of the versions of a service that zones publish. They omit the clusters that do not export the service. Ordinary
/// zones and Multi-Cluster Services zones get different versions, each computed on first use.
pub(super) struct Exports<'a> {
    service: Option<&'a FederatedService>,
    config: &'a Config,
    federation: Option<Option<Cow<'a, FederatedService>>>,
    mcs: Option<Option<FederatedService>>,
}

impl<'a> Exports<'a> {
    pub fn new(service: Option<&'a FederatedService>, config: &'a Config) -> Exports<'a> {
        Exports { service, config, federation: None, mcs: None }
    }

    /// Returns the service with only its exported clusters, for `SERVICE.NAMESPACE.ZONE` names; `None` if there are none.
    pub fn in_federation(&mut self) -> Option<&FederatedService> {
        let service = self.service;
        self.federation.get_or_insert_with(|| exported_service(service?)).as_deref()
    }

    /// Returns the service as zones of the Multi-Cluster Services (MCS) API publish it, or `None` if no cluster exports or
    /// imports it. Adds conflicts between ServiceExports to `notes`.
    pub fn in_mcs(&mut self, notes: &mut Vec<Note>) -> Option<&FederatedService> {
        let service = self.service;
        let config = self.config;
        self.mcs.get_or_insert_with(|| merged_exports(service?, config, notes)).as_ref()
    }
}

/// Returns the service without the clusters with `addresses` that only other zones list for it. Returns `None` if it then
/// does not exist in `zone`.
pub(super) fn in_zone<'a>(
    service: &'a FederatedService,
    zone: &ZoneConfig,
    config: &Config,
) -> Option<Cow<'a, FederatedService>> {
    if !service.backends.iter().any(|backend| is_fixed(backend, config)) {
        return Some(Cow::Borrowed(service));
    }
    let mut service = service.clone();
    let FederatedService { key, backends, .. } = &mut service;
    backends.retain(|backend| !is_fixed(backend, config) || zone.lists(key, &config.cluster(backend.cluster).name));

    // Clusters with `addresses` alone only create a name that the zone's configuration lists.
    let has_only_fixed = backends.iter().all(|backend| is_fixed(backend, config));
    let exists = !has_only_fixed || !backends.is_empty() && zone.services.contains_key(key);
    exists.then_some(Cow::Owned(service))
}

/// Reports whether the backend belongs to a cluster with `addresses`.
fn is_fixed(backend: &ClusterBackend, config: &Config) -> bool {
    config.cluster(backend.cluster).source.has_addresses()
}

fn exported_service(service: &FederatedService) -> Option<Cow<'_, FederatedService>> {
    if service.imports.is_empty() && service.backends.iter().all(|backend| backend.exported) {
        return Some(Cow::Borrowed(service));
    }
    let backends: Vec<ClusterBackend> = service.backends.iter().filter(|backend| backend.exported).cloned().collect();
    let service = FederatedService::new(service.key.clone(), backends);
    (!service.backends.is_empty()).then_some(Cow::Owned(service))
}

/// Merges ServiceExports by the rules of the MCS API ("Constraints and Conflict Resolution").
///
/// The oldest export decides whether the service is headless, and the number of a port if exports disagree.
/// The service has the ports of all exports, up to [`MAX_PORTS`].
///
/// Each cluster states the age of its own export. Registered clusters could therefore claim to have the oldest one, so
/// the exports of configured clusters come first.
fn merged_exports(service: &FederatedService, config: &Config, notes: &mut Vec<Note>) -> Option<FederatedService> {
    let mut backends: Vec<ClusterBackend> =
        service.backends.iter().filter(|backend| is_exported_to(backend, Schema::Mcs)).cloned().collect();
    // The cluster name breaks ties, so that all instances agree whatever the order in their configurations.
    backends.sort_by_cached_key(|backend| {
        let cluster = config.cluster(backend.cluster);
        (cluster.is_registered(), backend.export_created_at, cluster.name.clone())
    });

    if let Some(oldest) = backends.first() {
        let headless = oldest.cluster_address == ClusterAddress::Headless;
        backends.retain(|backend| {
            let agrees = (backend.cluster_address == ClusterAddress::Headless) == headless;
            if !agrees {
                notes.push(Note::in_cluster(backend.cluster, Reason::HeadlessConflict));
            }
            agrees
        });
        let all_ports = merged_ports(&backends, notes);
        for backend in &mut backends {
            backend.ports.clone_from(&all_ports);
            // All clusters share one SRV target, so the readiness of single ports has no effect.
            backend.unready_ports.clear();
        }
    }

    backends.sort_by_key(|backend| backend.cluster);
    let imports: Vec<_> = service.imports.iter().filter(|(_, import)| !import.addresses.is_empty()).cloned().collect();
    let exists = !backends.is_empty() || !imports.is_empty();
    exists.then(|| FederatedService { imports, ..FederatedService::new(service.key.clone(), backends) })
}

/// Returns the ports of all `backends`. If they disagree about the number of a port, the first backend decides.
fn merged_ports(backends: &[ClusterBackend], notes: &mut Vec<Note>) -> Vec<Port> {
    let mut all_ports: Vec<Port> = Vec::new();
    let mut numbers: BTreeMap<(&Option<Label>, Protocol), NonZeroU16> = BTreeMap::new();
    for backend in backends {
        let mut omitted_ports = 0;
        for port in &backend.ports {
            match numbers.get(&(&port.name, port.protocol)) {
                None if all_ports.len() == MAX_PORTS => omitted_ports += 1,
                None => {
                    numbers.insert((&port.name, port.protocol), port.number);
                    all_ports.push(port.clone());
                }
                Some(number) if *number == port.number => {}
                Some(_) => {
                    let port = port.name.as_ref().map(ToString::to_string).unwrap_or_default();
                    notes.push(Note::in_cluster(backend.cluster, Reason::PortConflict { port }));
                }
            }
        }
        if omitted_ports > 0 {
            notes.push(Note::in_cluster(backend.cluster, Reason::TooManyPorts { omitted: omitted_ports }));
        }
    }
    all_ports
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ClusterId, ServiceKey};
    use crate::settings::{ClusterConfig, ClusterSource};

    fn config() -> Config {
        let registered = ClusterSource::Registered(None);
        Config::with_clusters(vec![
            ClusterConfig { source: registered.clone(), ..ClusterConfig::named("a") },
            ClusterConfig::named("b"),
            ClusterConfig { source: registered, ..ClusterConfig::named("c") },
        ])
    }

    /// Returns a backend with the ports `p0`, `p1` and so on, whose numbers start at `first`.
    fn export(cluster: u16, created_at: u64, address: ClusterAddress, first: u16, ports: u16) -> ClusterBackend {
        let port = |n| Port {
            name: Label::parse(&format!("p{n}")).ok(),
            protocol: Protocol::Tcp,
            number: NonZeroU16::new(first + n).unwrap(),
        };
        ClusterBackend {
            cluster_address: address,
            ports: (0..ports).map(port).collect(),
            export_created_at: Some(created_at),
            ..ClusterBackend::empty(ClusterId(cluster))
        }
    }

    fn merge(backends: Vec<ClusterBackend>) -> (Vec<ClusterBackend>, Vec<Note>) {
        let key: ServiceKey = "shop/cart".parse().unwrap();
        let service = FederatedService::new(key, backends);
        let mut notes = Vec::new();
        let merged = merged_exports(&service, &config(), &mut notes).expect("the service is exported");
        (merged.backends, notes)
    }

    #[test]
    fn a_registered_cluster_never_wins_a_conflict() {
        let virtual_address = || ClusterAddress::Virtual(vec!["10.0.0.1".parse().unwrap()]);
        let (backends, notes) = merge(vec![
            export(0, 0, ClusterAddress::Headless, 80, 1),
            export(1, 20_260_101_000_000, virtual_address(), 80, 1),
        ]);
        assert_eq!(backends.iter().map(|backend| backend.cluster).collect::<Vec<_>>(), [ClusterId(1)]);
        let conflict = |reason| Note::in_cluster(ClusterId(0), reason);
        assert_eq!(notes, [conflict(Reason::HeadlessConflict)]);

        let (backends, notes) = merge(vec![
            export(0, 0, virtual_address(), 8080, 1),
            export(1, 20_260_101_000_000, virtual_address(), 80, 1),
        ]);
        assert!(backends.iter().all(|backend| backend.ports[0].number.get() == 80), "{backends:?}");
        assert_eq!(notes, [conflict(Reason::PortConflict { port: "p0".to_owned() })]);
    }

    #[test]
    fn the_ports_of_all_exports_together_are_limited() {
        let limit = MAX_PORTS as u16;
        let backends = vec![
            export(0, 2, ClusterAddress::Headless, 1, limit),
            export(1, 3, ClusterAddress::Headless, 1, 60),
            export(2, 1, ClusterAddress::Headless, 1, 70),
        ];
        let (backends, notes) = merge(backends);
        assert!(backends.iter().all(|backend| backend.ports.len() == MAX_PORTS));
        assert_eq!(notes, []);
        let (backends, notes) = merge(vec![
            export(0, 1, ClusterAddress::Headless, 1, limit + 7),
            export(1, 2, ClusterAddress::Headless, 1, 3),
        ]);
        assert!(backends.iter().all(|backend| backend.ports.len() == MAX_PORTS));
        assert_eq!(notes, [Note::in_cluster(ClusterId(0), Reason::TooManyPorts { omitted: 7 })]);
    }
}
