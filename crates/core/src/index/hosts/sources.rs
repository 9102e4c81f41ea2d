//! Objects whose annotations concern a name. They are collected only for explanations, so updates do not pay for them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::paths::Path;
use super::{HostRules, service_route_key};
use crate::index::cluster::ClusterRef;
use crate::index::{ObjectKey, ObjectKind};
use crate::model::{ClusterId, HostName, Note, Reason, Route};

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
        let (id, objects) = cluster;
        let routes: Vec<Route> = objects.hosts().routes_claiming(host).collect();
        let mut sources = AnnotationSources::default();
        let mut builder = rules.builder(host, cluster);
        for route in &routes {
            sources.objects.insert((route.key.kind.into(), ObjectKey::new(&route.key.namespace, &route.key.name)));
            let paths = builder.paths(route);
            // A parent can be a ListenerSet. Only the paths have its Gateway.
            let parents = route.parents.iter().map(|parent| &parent.gateway);
            for key in parents.chain(paths.iter().filter_map(Path::gateway_key)) {
                sources.objects.insert((key.kind.into(), ObjectKey::new(&key.namespace, &key.name)));
            }
            for path in &paths {
                sources.note_unused_targets(path, id);
                sources.add_services(path, &routes, cluster);
            }
        }
        sources
    }

    /// Adds a note if `path` does not publish the addresses in the annotation `target` of its route or of its Gateway.
    fn note_unused_targets(&mut self, path: &Path<'_>, cluster: ClusterId) {
        let Some(gateway) = path.gateway else { return };
        let route_target = &path.route.annotations.target;
        let gateway_target = &gateway.annotations.target;
        let route = path.route.key.to_string();
        if !publishes_all(path, &route_target.ips, &route_target.hostnames) {
            // The target of a route does not replace the addresses of a private gateway if the route also has a public
            // one.
            self.add_note(cluster, route, Reason::AddressOfPrivateGateway(gateway.key.clone()));
        } else if !publishes_all(path, &gateway_target.ips, &gateway_target.hostnames) {
            // The target of the route has replaced that of the Gateway.
            self.add_note(cluster, gateway.key.to_string(), Reason::AddressOfRoute { route });
        }
    }

    /// Adds the gateway's Services and the backend Services of `path`, and a note for each one whose annotated
    /// addresses the path does not publish. `routes` are all routes of the cluster that claim the host name.
    fn add_services(&mut self, path: &Path<'_>, routes: &[Route], (id, objects): ClusterRef<'_>) {
        let of_gateway = path.services.iter().map(|service| service.key);
        let of_route = path.rule.backends.iter().map(|backend| &backend.service);
        for key in of_gateway.chain(of_route) {
            let Some(service) = objects.service_objects(key).and_then(|found| found.service) else { continue };
            let has_annotated_addresses = service.replaced_status.is_some();
            // The addresses do apply if the Service claims the host name with an annotation of its own.
            let route_key = service_route_key(key);
            let claims_name = routes.iter().any(|route| route.key == route_key);
            if has_annotated_addresses && !claims_name && !publishes_all(path, &service.ingress, &service.hostnames) {
                let reason = Reason::AddressOfService { route: path.route.key.to_string() };
                self.add_note(id, format!("Service {key}"), reason);
            }
            self.objects.insert((ObjectKind::Service, ObjectKey::from(key)));
        }
    }

    /// Records why the annotated addresses of the object `subject` do not apply to the name.
    fn add_note(&mut self, cluster: ClusterId, subject: String, reason: Reason) {
        self.notes.insert(Note { cluster: Some(cluster), subject: Some(subject), reason });
    }
}

/// Reports whether all these IP addresses and load balancer host names are among the addresses that `path` publishes.
fn publishes_all(path: &Path<'_>, ips: &[IpAddr], hostnames: &[Arc<str>]) -> bool {
    ips.iter().all(|ip| path.addresses.ips.contains(ip))
        && hostnames.iter().all(|name| path.addresses.hostnames.contains(name))
}
