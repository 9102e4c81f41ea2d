//! Division of a name's requests among its routes and their backends, by the rules of the Gateway API.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::num::NonZeroU16;

use super::paths::{Path, may_work};
use crate::index::cluster::ClusterObjects;
use crate::model::{GatewayKey, HostName, Reason, RouteBranch, RouteKind, RouteRule};

/// Percentage of a branch's weight that must have ready endpoints for the branch to count as working.
const MIN_READY_PERCENT: u64 = 50;

/// Requests that only one branch of one route can get: those with one match, on one port of one Gateway.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RequestGroup<'a> {
    gateway: Option<&'a GatewayKey>,
    route_kind: RouteKind,
    port: NonZeroU16,
    match_hash: u32,
}

/// Branch (entry of a route's `spec.rules`) that gets a [`RequestGroup`].
#[derive(Clone, Copy, PartialEq, Eq)]
struct Receiver {
    /// Position of the route's path among the paths of the cluster.
    path: usize,
    /// Position among the branches of the route.
    branch: usize,
}

/// Requests that one path gets, and their faults.
#[derive(Default)]
struct RequestShare {
    has_requests: bool,
    /// Positions of the paths that get requests which this path also matches.
    rivals: Vec<usize>,
    /// Ready share of the weight of the first branch in which it is below [`MIN_READY_PERCENT`]. Only branches that match
    /// all requests or have several backends count.
    low_percent: Option<u64>,
    /// See [`Path::served_matches`].
    served_matches: Vec<u32>,
    /// See [`Path::failing_matches`].
    failing_matches: Vec<u32>,
}

/// Finds the rules that get the requests for `host` in one cluster, and records their faults in the `paths`, which must
/// be sorted oldest first.
///
/// If several routes have the same match on one listener, the oldest route gets its requests. A route that gets no requests
/// is ready only if one of the routes that take them is ready.
pub(super) fn divide_requests(host: &HostName, paths: &mut [Path<'_>], objects: &ClusterObjects) {
    // Most names have one route, which sends all requests to one backend.
    if matches!(paths, [only] if only.rule.split.is_none()) {
        return;
    }
    let mut positions: Vec<usize> =
        (0..paths.len()).filter(|position| competes_for_requests(&paths[*position])).collect();
    // A route that lists the name itself precedes those with a wildcard or without names. The sort keeps the order by
    // age.
    positions.sort_by_key(|position| !paths[*position].rule.hosts.contains(host));

    let mut receivers = BTreeMap::new();
    for position in positions {
        let share = take_requests(&paths[position], position, &mut receivers, objects);
        // A path without requests is only as good as the best path that gets them instead.
        let rivals = if share.has_requests { Vec::new() } else { share.rivals };
        let best_rival = rivals.iter().map(|rival| &paths[*rival]).max_by_key(|rival| rival.grade);
        let rival_fault = best_rival.and_then(|rival| Some((rival.grade, rival.unready.clone()?)));

        let path = &mut paths[position];
        if let Some((grade, reason)) = rival_fault {
            path.count_against(grade, reason);
        }
        path.served_matches = share.served_matches;
        path.failing_matches = share.failing_matches;
        path.failing_rule =
            share.low_percent.map(|percent| Reason::LowReadyWeight { route: path.route.key.to_string(), percent });
        if !rivals.is_empty() || share.low_percent.is_some() {
            path.profile.add((rivals, share.low_percent.is_some()));
        }
    }
}

/// Reports whether `path` belongs to an accepted route of the Gateway API that has backends. Ingresses and redirects
/// are not part of the division of requests.
fn competes_for_requests(path: &Path<'_>) -> bool {
    path.gateway.is_some() && path.is_accepted && path.rule.has_backends()
}

/// Gives `path` all requests that its route matches and that have no receiver yet, and enters them in `receivers`.
/// Returns what the path gets. `position` is its position among the paths of the cluster.
fn take_requests<'a>(
    path: &Path<'a>,
    position: usize,
    receivers: &mut BTreeMap<RequestGroup<'a>, Receiver>,
    objects: &ClusterObjects,
) -> RequestShare {
    let mut share = RequestShare::default();
    for (branch_position, branch) in branches(path.rule).iter().enumerate() {
        let candidate = Receiver { path: position, branch: branch_position };
        let low_percent = ready_percent(path.rule, branch, objects).filter(|percent| *percent < MIN_READY_PERCENT);
        // On each port, only one listener has the name, so the port stands for the listener.
        for &(port, _) in path.ports.iter().filter(|(port, _)| path.serves(*port)) {
            for &match_hash in &branch.matches {
                let group =
                    RequestGroup { gateway: path.gateway_key(), route_kind: path.route.key.kind, port, match_hash };
                let receiver = *receivers.entry(group).or_insert(candidate);
                if receiver == candidate {
                    share.add_match(match_hash, branch, low_percent);
                } else if !share.rivals.contains(&receiver.path) {
                    share.rivals.push(receiver.path);
                }
            }
        }
    }
    share
}

impl RequestShare {
    /// Records that `branch` gets the requests that meet the match with this hash. `low_percent` is the ready share of
    /// the branch's weight if that is too low, and `None` if the branch works.
    fn add_match(&mut self, match_hash: u32, branch: &RouteBranch, low_percent: Option<u64>) {
        self.has_requests = true;

        // A single backend for some URL paths or headers may be a preview that nobody needs. It is no fault of the
        // whole name.
        let matches_all = match_hash == RouteBranch::MATCH_ALL;
        if matches_all || branch.weights.len() > 1 {
            self.low_percent = self.low_percent.or(low_percent);
        }

        // Clusters are compared only by the matches that ordinary requests meet: those without headers or query
        // parameters.
        let is_opt_in = match_hash & RouteBranch::OPT_IN != 0;
        if matches_all || is_opt_in || branch.weights.is_empty() {
            return;
        }
        if low_percent.is_some() {
            self.failing_matches.push(match_hash);
        } else {
            self.served_matches.push(match_hash);
        }
    }
}

/// Returns the branches (entries of the route's `spec.rules`) of `rule`. A route that sends all requests to one backend
/// stores none, so its only branch is built here.
fn branches(rule: &RouteRule) -> Cow<'_, [RouteBranch]> {
    if let Some(split) = &rule.split {
        return Cow::Borrowed(&split.branches);
    }
    // `None` stands for a backend of another kind than Service.
    let backend_position = if rule.backends.is_empty() { None } else { Some(0) };
    Cow::Owned(vec![RouteBranch { matches: vec![RouteBranch::MATCH_ALL], weights: vec![(backend_position, 1)] }])
}

/// Returns the percentage of a branch's weight whose backends may have ready endpoints; `None` if it has no backends.
/// Backends of other kinds than Service count as ready, because their endpoints are unknown.
fn ready_percent(rule: &RouteRule, branch: &RouteBranch, objects: &ClusterObjects) -> Option<u64> {
    let mut ready = 0;
    let mut total = 0;
    for &(backend_position, weight) in &branch.weights {
        total += u64::from(weight);
        let backend = backend_position.and_then(|position| rule.backends.get(position));
        if backend.is_none_or(|backend| may_work(backend, objects)) {
            ready += u64::from(weight);
        }
    }
    (100 * ready).checked_div(total)
}
