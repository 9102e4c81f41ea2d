//! Division of a name's requests among its routes and their backends, by the rules of the Gateway API.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::paths::Path;
use crate::index::cluster::ClusterObjects;
use crate::index::stored::PortState;
use crate::model::{HostName, Reason, RouteBackend, RouteBranch, RouteRule};

/// Finds the rules that get the requests for `host` in one cluster, and records their faults in the `paths`.
///
/// If several routes have the same match on one listener, the oldest route gets its requests. A route that gets no requests
/// is ready only if one of the routes that take them is ready.
pub(super) fn divide_requests(host: &HostName, paths: &mut [Path<'_>], objects: &ClusterObjects) {
    if matches!(paths, [only] if only.rule.split.is_none()) {
        return;
    }
    let takes_part = |path: &Path<'_>| path.gateway.is_some() && path.is_accepted && path.rule.has_backends();
    let mut order: Vec<usize> = (0..paths.len()).filter(|at| takes_part(&paths[*at])).collect();
    // The paths are sorted by age, but a route that lists the name itself precedes those with a wildcard or without names.
    order.sort_by_key(|at| !paths[*at].rule.hosts.contains(host));
    let mut winners = BTreeMap::new();
    for at in order {
        let path = &paths[at];
        let mut rivals = Vec::new();
        let mut has_requests = false;
        let mut low_percent = None;
        let mut served = Vec::new();
        let mut failing = Vec::new();
        for (number, branch) in branches(path.rule).iter().enumerate() {
            // On each port, only one listener has the name.
            let ports = path.ports.iter().map(|(port, _)| *port).filter(|port| path.serves(*port));
            let low = ready_percent(path.rule, branch, objects).filter(|percent| *percent < 50);
            for (port, hash) in ports.flat_map(|port| branch.matches.iter().map(move |hash| (port, *hash))) {
                let winner =
                    *winners.entry((path.gateway_key(), path.route.key.kind, port, hash)).or_insert((at, number));
                if winner == (at, number) {
                    has_requests = true;
                    // A single backend for some paths or headers may be a preview that nobody needs.
                    if hash == RouteBranch::MATCH_ALL || branch.weights.len() > 1 {
                        low_percent = low_percent.or(low);
                    }
                    if hash != RouteBranch::MATCH_ALL && hash & RouteBranch::OPT_IN == 0 && !branch.weights.is_empty() {
                        let matches = if low.is_some() { &mut failing } else { &mut served };
                        matches.push(hash);
                    }
                } else if !rivals.contains(&winner.0) {
                    rivals.push(winner.0);
                }
            }
        }
        rivals.retain(|_| !has_requests);
        let best_rival = rivals.iter().map(|rival| &paths[*rival]).max_by_key(|rival| rival.grade);
        let fault = best_rival.and_then(|rival| Some((rival.grade, rival.unready.clone()?)));
        let path = &mut paths[at];
        (path.served_matches, path.failing_matches) = (served, failing);
        fault.into_iter().for_each(|(grade, reason)| path.count_against(grade, reason));
        path.failing_rule =
            low_percent.map(|percent| Reason::LowReadyWeight { route: path.route.key.to_string(), percent });
        if !rivals.is_empty() || low_percent.is_some() {
            path.profile.add((rivals, low_percent.is_some()));
        }
    }
}

fn branches(rule: &RouteRule) -> Cow<'_, [RouteBranch]> {
    let only =
        || RouteBranch { matches: vec![RouteBranch::MATCH_ALL], weights: vec![(rule.backends.first().map(|_| 0), 1)] };
    rule.split.as_ref().map_or_else(|| vec![only()].into(), |split| split.branches[..].into())
}

/// Returns the share of a branch's weight whose backends may have ready endpoints; `None` if it has no backends.
fn ready_percent(rule: &RouteRule, branch: &RouteBranch, objects: &ClusterObjects) -> Option<u64> {
    let may_work = |RouteBackend { service, port }: &RouteBackend| {
        matches!(objects.port_state(service, port.as_ref()), PortState::Ready | PortState::Unknown)
    };
    let mut ready = 0;
    let mut total = 0;
    for &(backend, weight) in &branch.weights {
        total += u64::from(weight);
        if backend.and_then(|at| rule.backends.get(at)).is_none_or(may_work) {
            ready += u64::from(weight);
        }
    }
    (100 * ready).checked_div(total)
}
