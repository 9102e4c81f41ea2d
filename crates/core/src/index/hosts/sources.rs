//! Objects whose annotations concern a name. They are collected only for explanations, so updates do not pay for them.

use std::collections::BTreeSet;

use super::HostRules;
use super::paths::Path;
use crate::index::cluster::ClusterRef;
use crate::index::{ObjectKey, ObjectKind};
use crate::model::{HostName, Note, Reason, Route, RouteKind};

/// Objects of one cluster on which users may put the annotations for a name.
#[derive(Debug, Default)]
pub struct AnnotationSources {
    pub objects: BTreeSet<(ObjectKind, ObjectKey)>,
    /// Reasons why valid addresses in these annotations do not apply to the name.
    pub notes: BTreeSet<Note>,
}

impl AnnotationSources {
    /// Collects the routes of `host` with their parents, their backend Services and the Services of their gateways.
    pub(in crate::index) fn of_host(host: &HostName, rules: &HostRules, cluster: ClusterRef<'_>) -> AnnotationSources {
        let routes: Vec<Route> = cluster.1.hosts().routes_of(host).collect();
        let mut sources = AnnotationSources::default();
        let mut builder = rules.builder(host, cluster);
        for route in &routes {
            sources.objects.insert((route.key.kind.into(), ObjectKey::new(&route.key.namespace, &route.key.name)));
            let paths = builder.paths(route);
            let parents = route.parents.iter().map(|parent| &parent.gateway);
            for key in parents.chain(paths.iter().filter_map(Path::gateway_key)) {
                sources.objects.insert((key.kind.into(), ObjectKey::new(&key.namespace, &key.name)));
            }
            paths.iter().for_each(|path| sources.add_path(path, &routes, cluster));
        }
        sources
    }

    /// Adds the Services of `path`, and a note for each annotated address that it does not use.
    fn add_path(&mut self, path: &Path<'_>, routes: &[Route], (id, objects): ClusterRef<'_>) {
        let mut report =
            |subject, reason| self.notes.insert(Note { cluster: Some(id), subject: Some(subject), reason });
        let is_unused = |ips: &[_], names: &[_]| {
            !(ips.iter().all(|ip| path.addresses.ips.contains(ip))
                && names.iter().all(|name| path.addresses.hostnames.contains(name)))
        };
        let route = || path.route.key.to_string();
        if let Some(gateway) = path.gateway {
            let of_route = &path.route.annotations.target;
            let of_gateway = &gateway.annotations.target;
            if is_unused(&of_route.ips, &of_route.hostnames) {
                report(route(), Reason::AddressOfPrivateGateway(gateway.key.clone()));
            } else if is_unused(&of_gateway.ips, &of_gateway.hostnames) {
                report(gateway.key.to_string(), Reason::AddressOfRoute { route: route() });
            }
        }
        let of_gateway = path.services.iter().map(|service| service.key.clone());
        for key in of_gateway.chain(path.rule.backends.iter().map(|backend| backend.service.clone())) {
            let Some(service) = objects.service_objects(&key).and_then(|objects| objects.service) else { continue };
            let has_name = routes.iter().any(|own| {
                own.key.kind == RouteKind::Service
                    && own.key.namespace == key.namespace
                    && *own.key.name == *key.name.as_str()
            });
            if service.replaced_status.is_some() && !has_name && is_unused(&service.ingress, &service.hostnames) {
                report(format!("Service {key}"), Reason::AddressOfService { route: route() });
            }
            self.objects.insert((ObjectKind::Service, ObjectKey::from(&key)));
        }
    }
}
