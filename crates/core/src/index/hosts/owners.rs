//! Decision among the claims of all clusters on a host name.
//!
//! Among the routes that the zone's `claims` allow, the oldest one decides which namespace owns the name. Routes of this
//! namespace count in all clusters ("namespace sameness"). The status of a route has no effect on ownership, so that the
//! failure of an application or Gateway never passes a name to another namespace.

use super::backend::BackendBuilder;
use crate::index::cluster::ClusterRef;
use crate::model::{ClusterId, FederatedService, HostName, Label, Note, Reason, Route};
use crate::names::Name;
use crate::settings::{ClaimRule, Claimant, Config, Namespaces, Schema, check_claim};

/// Maximum number of notes (explanations of ignored routes or addresses) that are reported for one host name.
const MAX_NOTES: usize = 20;

/// Configured rules that restrict which routes may publish a given host name.
#[derive(Debug, Default)]
pub(in crate::index) struct HostRules {
    /// All DNS zones. Each zone that serves host names of Ingresses and routes has rules that restrict who may use them.
    zones: Vec<(Name, Option<Vec<ClaimRule>>)>,
    clusters: Vec<ClusterRules>,
}

#[derive(Debug)]
struct ClusterRules {
    name: Label,
    is_registered: bool,
    namespaces: Namespaces,
}

impl HostRules {
    pub fn new(config: &Config) -> HostRules {
        let zones = config.zones.iter();
        let clusters = config.clusters.iter().map(|cluster| ClusterRules {
            name: cluster.name.clone(),
            is_registered: cluster.is_registered(),
            namespaces: cluster.namespaces.clone(),
        });
        HostRules {
            zones: zones
                .map(|zone| (zone.name.clone(), (zone.schema == Schema::Hosts).then(|| zone.claims.clone())))
                .collect(),
            clusters: clusters.collect(),
        }
    }

    /// Merges the routes for `host` from all `clusters` into one service to answer from; `None` if there are none.
    pub fn join(&self, host: &HostName, clusters: &[ClusterRef<'_>]) -> Option<FederatedService> {
        let mut claims: Vec<(ClusterId, Route)> = Vec::new();
        for (id, cluster) in clusters {
            claims.extend(cluster.hosts().routes_of(host).map(|route| (*id, route)));
        }
        if claims.is_empty() {
            return None;
        }
        let mut service = FederatedService::new(host.clone(), Vec::new());
        if *host != HostName::unnamed() {
            self.retain_owners(host, &mut claims, &mut service.notes);
        }
        for (id, objects) in clusters {
            let routes: Vec<&Route> =
                claims.iter().filter(|(cluster, _)| cluster == id).map(|(_, route)| route).collect();
            let (namespaces, notes) = (&self.clusters[id.index()].namespaces, &mut service.notes);
            service.backends.extend(BackendBuilder { host, cluster: *id, objects, namespaces, notes }.build(&routes));
        }
        service.notes.sort();
        service.notes.dedup();
        service.notes.truncate(MAX_NOTES);
        Some(service)
    }

    /// Removes the routes that may not use `host`, and explains why in `notes`. Sorts the others, oldest first.
    fn retain_owners(&self, host: &HostName, claims: &mut Vec<(ClusterId, Route)>, notes: &mut Vec<Note>) {
        let mut retain = |claims: &mut Vec<(ClusterId, Route)>, check: &dyn Fn(ClusterId, &Route) -> Option<Reason>| {
            claims.retain(|(cluster, route)| {
                let Some(reason) = check(*cluster, route) else { return true };
                notes.push(Note { cluster: Some(*cluster), subject: Some(route.key.to_string()), reason });
                false
            });
        };
        let name = Name::parse(host.as_str()).expect("a host name is a valid domain name");
        let zones = self.zones.iter().filter(|(zone, _)| name.is_at_or_below(zone));
        let Some((zone, Some(rules))) = zones.max_by_key(|(zone, _)| zone.as_wire().len()) else {
            return retain(claims, &|_, _| Some(Reason::OutsideZones));
        };
        retain(claims, &|cluster, route| {
            let claimant = Claimant { cluster: &self.clusters[cluster.index()].name, namespace: &route.key.namespace };
            check_claim(rules, zone, &name, claimant).err()
        });
        // Each cluster states the age of its own routes, so registered clusters come after configured ones. Names break
        // ties, so that all instances agree.
        claims.sort_by_cached_key(|(cluster, route)| {
            let cluster = &self.clusters[cluster.index()];
            (cluster.is_registered, route.created_at, route.key.namespace.clone(), &cluster.name, route.key.clone())
        });
        let Some((cluster, owner)) = claims.first().map(|(cluster, route)| (*cluster, route.key.clone())) else {
            return;
        };
        let conflict =
            Reason::ClaimConflict { cluster: self.clusters[cluster.index()].name.clone(), owner: owner.to_string() };
        retain(claims, &|_, route| (route.key.namespace != owner.namespace).then(|| conflict.clone()));
    }
}
