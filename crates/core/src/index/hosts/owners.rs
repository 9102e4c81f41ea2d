//! Decision among the claims of all clusters on a host name.
//!
//! A [`Claim`] is a route's request for a name. The zone's setting `claims` is a list of permissions for such requests.
//!
//! Among the routes that this setting allows, the oldest one decides which namespace owns the name. Routes of this
//! namespace count in all clusters ("namespace sameness"). The status of a route has no effect on ownership, so that the
//! failure of an application or Gateway never passes a name to another namespace.
//!
//! Routes without backends, such as redirects and the routes of ACME solvers, count only if the name has no other route.
//! The annotation `hostname` on a gateway's own Service counts only if no route with backends has the name. The pods of that
//! Service are those of the gateway, so they do not show whether the application works.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::backend::BackendBuilder;
use super::gateway_services::has_gateway_label;
use super::parts::{Part, PartElsewhere};
use super::paths::{Path, rule_for};
use super::requests::divide_requests;
use crate::dns::names::Name;
use crate::index::cluster::{ClusterObjects, ClusterRef};
use crate::model::{
    ClusterId, FederatedService, Gateway, GatewayKey, Grade, HostName, Label, NameProfile, Note, Reason, Route,
    RouteKind, ServiceKey, sorted_unique,
};
use crate::settings::{Claimant, Config, IngressRanges, Namespaces, ZoneConfig, check_claim};

/// Maximum number of notes (explanations of ignored routes or addresses) that are reported for one host name.
const MAX_NOTES: usize = 20;

/// Configured rules that restrict which routes may publish a given host name.
#[derive(Debug, Default)]
pub(in crate::index) struct HostRules {
    /// All DNS zones, without the settings of single services.
    zones: Vec<ZoneConfig>,
    /// Settings of each cluster, by [`ClusterId`].
    clusters: Vec<ClusterRules>,
}

/// Settings of a cluster that affect its host names.
#[derive(Debug)]
pub(super) struct ClusterRules {
    name: Label,
    /// True if a Secret has added the cluster, instead of the configuration file.
    is_registered: bool,
    pub namespaces: Namespaces,
    pub ingress: IngressRanges,
}

impl HostRules {
    /// Copies the settings of zones and clusters that decide about host names from `config`.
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
    /// Routes that may not use the name only add notes.
    pub fn join(&self, host: &HostName, clusters: &[ClusterRef<'_>]) -> Option<FederatedService> {
        let mut claims = collect_claims(host, clusters);
        if claims.is_empty() {
            return None;
        }
        let mut service = FederatedService::new(host.clone(), Vec::new());
        let has_annotated_service = claims.iter().any(Claim::is_service);

        // The placeholder for routes without a name is in no zone and has no owner. It only collects their problems.
        let mut zone = None;
        if *host != HostName::unnamed() {
            zone = ZoneConfig::position_for(&self.zones, host).map(|position| &self.zones[position]);
            self.retain_owners(host, zone, &mut claims, &mut service.notes);
        }
        let zone_probe = zone.and_then(|zone| zone.probe.as_ref());
        let has_application = claims.iter().any(|claim| claim.has_backends);

        // The paths of all clusters come first, because a cluster is also judged by what the others serve.
        let mut candidates = Vec::with_capacity(clusters.len());
        for &(id, objects) in clusters {
            let routes: Vec<&Route> =
                claims.iter().filter(|claim| claim.cluster == id).map(|claim| &claim.route).collect();
            let mut builder = BackendBuilder { zone_probe, has_application, ..self.builder(host, (id, objects)) };
            let mut paths = Vec::new();
            for route in &routes {
                paths.extend(builder.paths(route));
            }
            divide_requests(host, &mut paths, objects);
            candidates.push(ClusterPaths { builder, routes, paths });
        }
        let mut profile = NameProfile::default();
        let path_count: usize = candidates.iter().map(|cluster| cluster.paths.len()).sum();
        profile.add((has_application, path_count));
        compare_ports(&mut candidates);
        compare_parts(&mut candidates, &mut profile);

        for ClusterPaths { mut builder, routes, paths } in candidates {
            for path in &paths {
                profile.add((builder.id.0, &path.profile));
            }
            service.backends.extend(builder.build(&routes, &paths));
            service.notes.extend(builder.notes);
        }

        // Names with equal profiles share one table entry. A Service with the annotation `hostname` has addresses and
        // pods of its own, so the name itself makes its profile unique.
        profile.add(has_annotated_service.then_some(host));
        if service.backends.iter().any(|backend| backend.is_behind_gateway()) {
            service.profile = Some(profile);
        }
        service.notes.sort();
        service.notes.dedup();
        service.notes.truncate(MAX_NOTES);
        Some(service)
    }

    /// Returns a builder for the backends of `host` in one cluster. Its fields about the zone and the other clusters
    /// are empty, which suffices to find the paths of a route.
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

    /// Removes the claims that may not use `host`, and explains why in `notes`. Sorts the others, oldest first. `zone`
    /// is the zone that would publish the name.
    ///
    /// The oldest permitted route decides which namespace owns the name. Only the claims of that namespace remain.
    fn retain_owners(
        &self,
        host: &HostName,
        zone: Option<&ZoneConfig>,
        claims: &mut Vec<Claim<'_>>,
        notes: &mut Vec<Note>,
    ) {
        let domain_name = Name::parse(host.as_str()).expect("a host name is a valid domain name");
        let mut refused = Vec::new();
        claims.retain_mut(|claim| match self.restrict_to_permitted(claim, host, &domain_name, zone) {
            Ok(()) => true,
            Err(reason) => {
                refused.push((claim.has_backends, claim.note(reason)));
                false
            }
        });
        self.remove_gateway_services(host, claims, notes);

        // Routes with backends come first. A cluster could forge the age of its routes, so clusters that a Secret has
        // added come after those of the configuration file. Names break ties, so that all instances agree.
        claims.sort_by_cached_key(|Claim { cluster, route, has_backends, .. }| {
            let cluster = &self.clusters[cluster.index()];
            let age = (cluster.is_registered, route.created_at);
            (!has_backends, age, route.key.namespace.clone(), &cluster.name, route.key.clone())
        });

        // If the name leads to an application, refused redirects and routes of ACME solvers are not worth a note.
        let has_application = claims.first().is_some_and(|claim| claim.has_backends);
        for (has_backends, note) in refused {
            if has_backends || !has_application {
                notes.push(note);
            }
        }

        let Some(oldest) = claims.first() else { return };
        let owner = oldest.route.key.clone();
        let owner_cluster = &self.clusters[oldest.cluster.index()].name;
        for claim in claims.extract_if(.., |claim| claim.route.key.namespace != owner.namespace) {
            if claim.has_backends || !has_application {
                notes.push(
                    claim.note(Reason::ClaimConflict { cluster: owner_cluster.clone(), owner: owner.to_string() }),
                );
            }
        }
    }

    /// Removes from the route of `claim` the parents through which it may not publish `host`. Fails if an annotation, a
    /// class or the zone's setting `claims` forbids the route to publish it at all. `domain_name` is `host` in parsed form.
    fn restrict_to_permitted(
        &self,
        claim: &mut Claim<'_>,
        host: &HostName,
        domain_name: &Name,
        zone: Option<&ZoneConfig>,
    ) -> Result<(), Reason> {
        if claim.route.annotations.excludes(host) {
            return Err(Reason::Excluded { object: claim.route.key.to_string() });
        }
        let Some(zone) = zone else { return Err(Reason::OutsideZones) };
        if claim.route.key.kind == RouteKind::Ingress && !is_class_allowed(&zone.ingress_classes, &claim.route.class) {
            return Err(Reason::OtherClass { object: claim.route.key.to_string(), key: "ingressClasses" });
        }
        claim.remove_excluded_parents(host, zone)?;
        let cluster = &self.clusters[claim.cluster.index()].name;
        let namespace = &claim.route.key.namespace;
        let permissions = &zone.claims;
        check_claim(permissions, &zone.name, domain_name, Claimant { cluster, namespace })
    }

    /// Removes the claims that a gateway's own Service makes with the annotation `hostname`, if a route or Ingress with
    /// backends also claims `host`. The pods of such a Service are the gateway, so they do not show whether the
    /// application works.
    fn remove_gateway_services(&self, host: &HostName, claims: &mut Vec<Claim<'_>>, notes: &mut Vec<Note>) {
        if !claims.iter().any(Claim::is_service) || !claims.iter().any(Claim::is_route_with_backends) {
            return;
        }
        let mut gateway_services = BTreeSet::new();
        for claim in claims.iter().filter(|claim| claim.is_route_with_backends()) {
            for path in self.builder(host, (claim.cluster, claim.objects)).paths(&claim.route) {
                gateway_services.extend(path.services.iter().map(|service| service.key.clone()));
            }
        }
        let removed = claims.extract_if(.., |claim| {
            let Some(service) = claim.annotated_service(host) else { return false };
            gateway_services.contains(service) || has_gateway_label(service, claim.objects)
        });
        for claim in removed {
            notes.push(claim.note(Reason::ServiceOfGateway));
        }
    }
}

/// Routes and paths of one cluster for a host name, with the builder that turns them into backends.
struct ClusterPaths<'a> {
    builder: BackendBuilder<'a>,
    routes: Vec<&'a Route>,
    paths: Vec<Path<'a>>,
}

/// Returns the grade from which a path shows what its cluster serves. Only ready paths count while the application has one.
/// Otherwise, a false condition in all clusters would hide that one of them lacks a port or a part.
fn serving_grade(clusters: &[ClusterPaths<'_>]) -> Grade {
    let to_application = clusters.iter().flat_map(|cluster| &cluster.paths).filter(|path| path.rule.has_backends());
    to_application.map(|path| path.grade).max().map_or(Grade::Ready, |best| best.max(Grade::Doubtful))
}

/// Tells each cluster that has a broken port on which ports the other clusters serve the host name.
fn compare_ports(clusters: &mut [ClusterPaths<'_>]) {
    let serving_grade = serving_grade(clusters);
    let mut ready_ports = Vec::new();
    for cluster in clusters.iter() {
        for path in cluster.paths.iter().filter(|path| path.grade >= serving_grade) {
            ready_ports.extend(path.served_ports().map(|port| (cluster.builder.id, port)));
        }
    }
    for ClusterPaths { builder, paths, .. } in clusters {
        if paths.iter().any(|path| !path.broken_ports.is_empty()) {
            let elsewhere = ready_ports.iter().filter(|(id, _)| *id != builder.id);
            builder.ports_elsewhere = sorted_unique(elsewhere.map(|(_, port)| *port));
        }
    }
}

/// Finds the [parts](Part) of the requests that some cluster lacks, and tells each cluster which of them the other
/// clusters serve. The `profile` of the host name records which path serves or lacks which of these
/// parts.
fn compare_parts(clusters: &mut [ClusterPaths<'_>], profile: &mut NameProfile) {
    let all_paths = clusters.iter().flat_map(|cluster| &cluster.paths);
    let missing = sorted_unique(all_paths.flat_map(Part::missing_in));
    profile.add(missing.len());
    if missing.is_empty() {
        return;
    }

    let serving_grade = serving_grade(clusters);
    let mut served = Vec::new();
    for ClusterPaths { builder, paths, .. } in clusters.iter() {
        for path in paths {
            // The profile gets positions in `missing` instead of hashes, so that names with different rules can share
            // it.
            for matches in [&path.served_matches, &path.failing_matches] {
                let positions = matches.iter().filter_map(|hash| missing.binary_search(&Part::Match(*hash)).ok());
                profile.add(Vec::from_iter(positions));
            }
            if path.grade < serving_grade {
                continue;
            }
            for part in Part::served_by(path).filter(|part| missing.binary_search(part).is_ok()) {
                served.push((builder.id, PartElsewhere { part, may_be_public: builder.may_be_public(path) }));
            }
        }
    }
    for ClusterPaths { builder, .. } in clusters {
        let elsewhere = served.iter().filter(|(id, _)| *id != builder.id);
        builder.parts_elsewhere = sorted_unique(elsewhere.map(|(_, part)| *part));
    }
}

/// Returns the routes of all `clusters` that ask for `host`, whether they may use the name or not.
fn collect_claims<'a>(host: &HostName, clusters: &[ClusterRef<'a>]) -> Vec<Claim<'a>> {
    let mut claims = Vec::new();
    for &(cluster, objects) in clusters {
        for route in objects.hosts().routes_claiming(host) {
            let has_backends = rule_for(&route, host).has_backends();
            claims.push(Claim { cluster, objects, route, has_backends });
        }
    }
    claims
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
    /// Reports whether the claim comes from the annotation `hostname` of a Service, instead of a route or Ingress.
    fn is_service(&self) -> bool {
        self.route.key.kind == RouteKind::Service
    }

    /// Reports whether the claim comes from a route or Ingress that leads to an application.
    fn is_route_with_backends(&self) -> bool {
        !self.is_service() && self.has_backends
    }

    /// Returns the Service whose annotation claims `host`; `None` if the claim comes from a route or Ingress.
    fn annotated_service(&self, host: &HostName) -> Option<&ServiceKey> {
        if !self.is_service() {
            return None;
        }
        // The route that stands for the annotation has the Service as its only backend.
        rule_for(&self.route, host).backends.first().map(|backend| &backend.service)
    }

    /// Returns a note that tells users why the route of this claim is ignored.
    fn note(&self, reason: Reason) -> Note {
        Note { cluster: Some(self.cluster), subject: Some(self.route.key.to_string()), reason }
    }

    /// Removes the parents through which the route may not publish `host` in `zone`. Fails with the reason for the last
    /// one if this removes all parents.
    fn remove_excluded_parents(&mut self, host: &HostName, zone: &ZoneConfig) -> Result<(), Reason> {
        let mut last_reason = None;
        let mut parents = std::mem::take(&mut self.route.parents);
        parents.retain(|parent| match self.check_parent(&parent.gateway, host, zone) {
            Ok(()) => true,
            Err(reason) => {
                last_reason = Some(reason);
                false
            }
        });
        self.route.parents = parents;
        match last_reason {
            Some(reason) if self.route.parents.is_empty() => Err(reason),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks whether the route may publish `host` through the Gateway or ListenerSet `key`. For a ListenerSet, its
    /// Gateway is checked too. Missing objects pass, because the search for paths reports them.
    fn check_parent(&self, key: &GatewayKey, host: &HostName, zone: &ZoneConfig) -> Result<(), Reason> {
        let gateways = &self.objects.hosts().gateways.by_key;
        let Some(parent) = gateways.get(key) else { return Ok(()) };
        self.check_gateway(parent, host, zone)?;
        match parent.parent.as_ref().and_then(|key| gateways.get(key)) {
            Some(gateway_of_set) => self.check_gateway(gateway_of_set, host, zone),
            None => Ok(()),
        }
    }

    /// Checks that no annotation of a Gateway or ListenerSet excludes `host`. A Gateway also needs a class that `zone`
    /// allows, and must be reachable from outside its cluster.
    fn check_gateway(&self, gateway: &Gateway, host: &HostName, zone: &ZoneConfig) -> Result<(), Reason> {
        if gateway.annotations.excludes(host) {
            return Err(Reason::Excluded { object: gateway.key.to_string() });
        }
        // A ListenerSet has neither a class nor addresses.
        if gateway.parent.is_some() {
            return Ok(());
        }
        if !is_class_allowed(&zone.gateway_classes, &gateway.class) {
            return Err(Reason::OtherClass { object: gateway.key.to_string(), key: "gatewayClasses" });
        }
        // The route's annotation `target` can give an address to a Gateway that has no external one.
        if self.route.annotations.target.is_empty() && self.objects.hosts().unexposed.contains(&gateway.key) {
            return Err(Reason::UnexposedGateway(gateway.key.clone()));
        }
        Ok(())
    }
}

/// Reports whether a zone's list of `allowed` Ingress or Gateway classes contains `class`. Without a list, all objects
/// are allowed, even those without a class.
fn is_class_allowed(allowed: &Option<Vec<Arc<str>>>, class: &Option<Arc<str>>) -> bool {
    let Some(allowed) = allowed else { return true };
    class.as_ref().is_some_and(|class| allowed.contains(class))
}
