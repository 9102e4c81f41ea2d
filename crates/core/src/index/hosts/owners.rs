//! Decision among the claims of all clusters on a host name.
//!
//! Among the routes that the zone's `claims` allow, the oldest one decides which namespace owns the name. Routes of this
//! namespace count in all clusters ("namespace sameness"). The status of a route has no effect on ownership, so that the
//! failure of an application or Gateway never passes a name to another namespace.
//!
//! Routes without backends, such as redirects and the routes of ACME solvers, count only if the name has no other route.
//! The annotation `hostname` on a gateway's own Service counts only if no route with backends has the name. The pods of that
//! Service are those of the gateway, so they do not show whether the application works.

use std::sync::Arc;

use super::backend::BackendBuilder;
use super::gateway_services::has_gateway_label;
use super::parts::Part;
use super::paths::{Path, rule_for};
use super::requests::divide_requests;
use crate::dns::names::Name;
use crate::index::cluster::{ClusterObjects, ClusterRef};
use crate::model::{
    ClusterId, FederatedService, Gateway, Grade, HostName, Label, NameProfile, Note, Reason, Route, RouteKind,
    sorted_unique,
};
use crate::settings::{Claimant, Config, IngressRanges, Namespaces, ZoneConfig, check_claim};

/// Maximum number of notes (explanations of ignored routes or addresses) that are reported for one host name.
const MAX_NOTES: usize = 20;

/// Configured rules that restrict which routes may publish a given host name.
#[derive(Debug, Default)]
pub(in crate::index) struct HostRules {
    /// All DNS zones, without the settings of single services.
    zones: Vec<ZoneConfig>,
    clusters: Vec<ClusterRules>,
}

/// Settings of a cluster that affect its host names.
#[derive(Debug)]
pub(super) struct ClusterRules {
    name: Label,
    is_registered: bool,
    pub namespaces: Namespaces,
    pub ingress: IngressRanges,
}

impl HostRules {
    pub fn new(config: &Config) -> HostRules {
        let zones = config.zones.iter().map(|zone| ZoneConfig { services: Default::default(), ..zone.clone() });
        let clusters = config.clusters.iter().map(|cluster| ClusterRules {
            name: cluster.name.clone(),
            is_registered: cluster.is_registered(),
            namespaces: cluster.namespaces.clone(),
            ingress: cluster.ingress.clone(),
        });
        HostRules { zones: zones.collect(), clusters: clusters.collect() }
    }

    /// Merges the routes for `host` from all `clusters` into one service to answer from; `None` if there are none.
    pub fn join(&self, host: &HostName, clusters: &[ClusterRef<'_>]) -> Option<FederatedService> {
        let mut claims: Vec<Claim<'_>> = Vec::new();
        for &(cluster, objects) in clusters {
            let claim = |route| Claim { cluster, objects, has_backends: rule_for(&route, host).has_backends(), route };
            claims.extend(objects.hosts().routes_of(host).map(claim));
        }
        if claims.is_empty() {
            return None;
        }
        let mut service = FederatedService::new(host.clone(), Vec::new());
        let has_service = claims.iter().any(Claim::is_service);
        let is_named = *host != HostName::unnamed();
        let zone = is_named.then(|| self.retain_owners(host, &mut claims, &mut service.notes)).flatten();
        let has_application = claims.iter().any(|claim| claim.has_backends);
        let mut builders = Vec::with_capacity(clusters.len());
        for &(id, objects) in clusters {
            let routes: Vec<&Route> =
                claims.iter().filter(|claim| claim.cluster == id).map(|claim| &claim.route).collect();
            let zone_probe = zone.and_then(|zone| zone.probe.as_ref());
            let mut builder = BackendBuilder { zone_probe, has_application, ..self.builder(host, (id, objects)) };
            let mut paths: Vec<_> = routes.iter().flat_map(|route| builder.paths(route)).collect();
            divide_requests(host, &mut paths, objects);
            builders.push((builder, routes, paths));
        }
        let working = sorted_unique(builders.iter().flat_map(|(builder, _, paths)| {
            let paths = paths.iter().filter(|path| path.grade == Grade::Ready);
            paths.flat_map(|path| &path.ports).map(|(port, _)| (*port, builder.id))
        }));
        let mut profile = NameProfile::default();
        profile.add((has_application, builders.iter().map(|(_, _, paths)| paths.len()).sum::<usize>()));
        compare_parts(&mut builders, &mut profile);
        for (mut builder, routes, paths) in builders {
            paths.iter().for_each(|path| profile.add((builder.id.0, &path.profile)));
            if paths.iter().any(|path| !path.broken_ports.is_empty()) {
                builder.ports_elsewhere =
                    working.iter().filter(|(_, id)| *id != builder.id).map(|(port, _)| *port).collect();
            }
            service.backends.extend(builder.build(&routes, &paths));
            service.notes.extend(builder.notes);
        }
        // A Service with the annotation `hostname` has addresses and pods of its own.
        profile.add(has_service.then_some(host));
        service.profile = service.backends.iter().any(|backend| backend.is_behind_gateway()).then_some(profile);
        service.notes.sort();
        service.notes.dedup();
        service.notes.truncate(MAX_NOTES);
        Some(service)
    }

    /// Returns a builder that knows nothing about the zone and the other clusters.
    pub(super) fn builder<'a>(&'a self, host: &'a HostName, (id, objects): ClusterRef<'a>) -> BackendBuilder<'a> {
        BackendBuilder {
            host,
            id,
            cluster: &self.clusters[id.index()],
            objects,
            zone_probe: None,
            has_application: false,
            ports_elsewhere: Vec::new(),
            parts_elsewhere: Vec::new(),
            notes: Vec::new(),
        }
    }

    /// Removes the routes that may not use `host`, and explains why in `notes`. Sorts the others, oldest first. Returns the
    /// zone that publishes the name.
    fn retain_owners(
        &self,
        host: &HostName,
        claims: &mut Vec<Claim<'_>>,
        notes: &mut Vec<Note>,
    ) -> Option<&ZoneConfig> {
        let name = Name::parse(host.as_str()).expect("a host name is a valid domain name");
        let zone = ZoneConfig::position_for(&self.zones, host).map(|at| &self.zones[at]);
        let mut refused = Vec::new();
        claims.retain_mut(|claim| {
            let reason = match zone {
                _ if claim.route.annotations.excludes(host) => {
                    Some(Reason::Excluded { object: claim.route.key.to_string() })
                }
                None => Some(Reason::OutsideZones),
                Some(zone) => claim.remove_excluded(host, zone).or_else(|| {
                    let cluster = &self.clusters[claim.cluster.index()].name;
                    let namespace = &claim.route.key.namespace;
                    check_claim(&zone.claims, &zone.name, &name, Claimant { cluster, namespace }).err()
                }),
            };
            reason.map(|reason| refused.push((claim.has_backends, claim.note(reason)))).is_none()
        });
        self.remove_gateway_services(host, claims, notes);
        // Each cluster states the age of its own routes, so registered clusters come after configured ones. Names break
        // ties, so that all instances agree.
        claims.sort_by_cached_key(|Claim { cluster, route, has_backends, .. }| {
            let cluster = &self.clusters[cluster.index()];
            let age = (cluster.is_registered, route.created_at);
            (!has_backends, age, route.key.namespace.clone(), &cluster.name, route.key.clone())
        });
        let has_application = claims.first().is_some_and(|claim| claim.has_backends);
        let counts = |has_backends: bool| has_backends || !has_application;
        notes.extend(refused.into_iter().filter(|(has_backends, _)| counts(*has_backends)).map(|(_, note)| note));
        if let Some((cluster, owner)) = claims.first().map(|claim| (claim.cluster, claim.route.key.clone())) {
            let foreign = claims.extract_if(.., |claim| claim.route.key.namespace != owner.namespace);
            notes.extend(foreign.filter(|claim| counts(claim.has_backends)).map(|claim| {
                let cluster = self.clusters[cluster.index()].name.clone();
                let owner = owner.to_string();
                claim.note(Reason::ClaimConflict { cluster, owner })
            }));
        }
        zone
    }

    /// Removes the claims of the gateways' own Services, if a route or Ingress leads to the application.
    fn remove_gateway_services(&self, host: &HostName, claims: &mut Vec<Claim<'_>>, notes: &mut Vec<Note>) {
        let is_route = |claim: &&Claim<'_>| !claim.is_service() && claim.has_backends;
        if !claims.iter().any(Claim::is_service) || !claims.iter().any(|claim| is_route(&claim)) {
            return;
        }
        let paths = claims
            .iter()
            .filter(is_route)
            .flat_map(|claim| self.builder(host, (claim.cluster, claim.objects)).paths(&claim.route));
        let services = sorted_unique(paths.flat_map(|path| path.services).map(|service| service.key.clone()));
        let removed = claims.extract_if(.., |claim| {
            let own = rule_for(&claim.route, host).backends.first().filter(|_| claim.is_service());
            own.is_some_and(|own| {
                services.binary_search(&own.service).is_ok() || has_gateway_label(&own.service, claim.objects)
            })
        });
        notes.extend(removed.map(|claim| claim.note(Reason::ServiceOfGateway)));
    }
}

/// Finds the missing [parts](Part), and records for each cluster which of them the other clusters serve.
fn compare_parts(clusters: &mut [(BackendBuilder<'_>, Vec<&Route>, Vec<Path<'_>>)], profile: &mut NameProfile) {
    let all = || clusters.iter().flat_map(|(builder, _, paths)| paths.iter().map(move |path| (builder, path)));
    let missing = sorted_unique(all().flat_map(|(_, path)| Part::missing_in(path)));
    profile.add(missing.len());
    if missing.is_empty() {
        return;
    }
    // Only the positions of missing parts enter the profile, so that names with different rules can share it.
    let position = |part| missing.binary_search(&part).ok();
    let mut served = Vec::new();
    for (builder, path) in all() {
        for matches in [&path.served_matches, &path.failing_matches] {
            profile.add(Vec::from_iter(matches.iter().filter_map(|hash| position(Part::Match(*hash)))));
        }
        let parts = Part::served_by(path).filter(|part| path.grade == Grade::Ready && position(*part).is_some());
        served.extend(parts.map(|part| (builder.id, (part, builder.may_be_public(path)))));
    }
    for (builder, ..) in clusters {
        builder.parts_elsewhere =
            sorted_unique(served.iter().filter(|(id, _)| *id != builder.id).map(|(_, part)| *part));
    }
}

/// Route of one cluster that asks for a host name.
struct Claim<'a> {
    cluster: ClusterId,
    objects: &'a ClusterObjects,
    route: Route,
    /// True if the route leads to an application for this name.
    has_backends: bool,
}

impl Claim<'_> {
    fn is_service(&self) -> bool {
        self.route.key.kind == RouteKind::Service
    }

    fn note(&self, reason: Reason) -> Note {
        Note { cluster: Some(self.cluster), subject: Some(self.route.key.to_string()), reason }
    }

    /// Removes the parents that are unexposed, or that annotations or classes exclude. Returns a reason if the whole route is excluded.
    fn remove_excluded(&mut self, host: &HostName, zone: &ZoneConfig) -> Option<Reason> {
        let Claim { route, objects, .. } = self;
        let is_listed = |classes: &Option<Vec<Arc<str>>>, class: &Option<Arc<str>>| {
            classes.as_ref().is_none_or(|classes| class.as_ref().is_some_and(|class| classes.contains(class)))
        };
        if route.key.kind == RouteKind::Ingress && !is_listed(&zone.ingress_classes, &route.class) {
            return Some(Reason::OtherClass { object: route.key.to_string(), key: "ingressClasses" });
        }
        let exclusion = |gateway: &Gateway| match gateway.parent {
            _ if gateway.annotations.excludes(host) => Some(Reason::Excluded { object: gateway.key.to_string() }),
            None if !is_listed(&zone.gateway_classes, &gateway.class) => {
                Some(Reason::OtherClass { object: gateway.key.to_string(), key: "gatewayClasses" })
            }
            None if route.annotations.target.is_empty() && objects.hosts().unexposed.contains(&gateway.key) => {
                Some(Reason::UnexposedGateway(gateway.key.clone()))
            }
            None | Some(_) => None,
        };
        let gateways = &objects.hosts().gateways.by_key;
        let mut reason = None;
        route.parents.retain(|parent| {
            let Some(direct) = gateways.get(&parent.gateway) else { return true };
            let own = exclusion(direct).or_else(|| exclusion(gateways.get(direct.parent.as_ref()?)?));
            own.map(|own| reason = Some(own)).is_none()
        });
        reason.filter(|_| route.parents.is_empty())
    }
}
