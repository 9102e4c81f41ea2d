//! Events of the history. The table reports each cluster that stops or starts serving a name. This module adds the cause,
//! and merges the changes of one cluster that have the same kind of cause and follow each other closely.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tracing::{info, warn};

use super::{Action, Control};
use crate::directives::DirectivePhase;
use crate::health::AddressState;
use crate::history::{EventObject, MAX_EXAMPLES, TrafficEvent};
use crate::ladder::Cause;
use crate::model::directive::{Directive, DirectiveAction};
use crate::model::health::ProbedAddress;
use crate::model::{ClusterBackend, ClusterId, FederatedKey, Health, Label, Moment, Reason};
use crate::table::ServingChange;
use crate::text::clip;

/// Time without a further change after which an event is complete.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// Longest time for which an event collects changes.
const MAX_DURATION: Duration = Duration::from_secs(60);
/// Number of an event's changes whose causes are looked up. A lookup takes as long as the compilation of the name.
const MAX_EXAMINED_CHANGES: usize = 100;
/// Maximum number of different causes that an event lists. With more, it only names their kind.
const MAX_CAUSES: usize = 3;
/// Maximum length of one cause, which can contain an operator's free text.
const MAX_CAUSE_LENGTH: usize = 300;

/// Time after the start in which an instance resolves the host names of load balancers, and gets its first probe results.
const START_TIME: Duration = Duration::from_secs(60);

/// Event that still collects changes.
pub(super) struct OpenEvent {
    event: TrafficEvent,
    /// Latest change. All changes of the event have its cluster, direction and fault.
    last: ServingChange,
    /// Number of changes so far.
    changes: usize,
    causes: BTreeSet<String>,
    /// Clusters that serve the names of the changes.
    destinations: BTreeSet<Label>,
    opened: Moment,
    pub closes: Moment,
}

impl OpenEvent {
    /// Keeps the event open for another [`QUIET_TIME`], but not for more than [`MAX_DURATION`] in total.
    fn prolong(&mut self, now: Moment) {
        self.closes = (now + QUIET_TIME).min(self.opened + MAX_DURATION);
    }

    /// Reports whether `change` has the cluster, the direction and the fault of this event.
    fn includes(&self, change: &ServingChange) -> bool {
        self.last.cluster == change.cluster
            && self.last.is_recovery == change.is_recovery
            && self.last.cause == change.cause
    }
}

impl Control {
    /// Adds the table's new changes to the open events, and reports those that are complete.
    pub(super) fn record_failovers(&mut self) {
        for change in self.publisher.take_serving_changes() {
            if !self.is_part_of_start(&change) {
                self.add_change(change);
            }
        }
        let now = self.now;
        // More names with the same cause may wait for their compilation.
        if !self.compilation.backlog.is_empty() {
            for open in &mut self.open_events {
                open.prolong(now);
            }
        }
        self.close_events(|open| open.closes <= now);
    }

    /// Reports whether a cluster only begins to serve because this instance has learned its address, or has found that
    /// requests succeed despite a false condition.
    fn is_part_of_start(&self, change: &ServingChange) -> bool {
        let is_learned = match change.cause {
            Some(Cause::NoAddress) => true,
            Some(Cause::FalseCondition) => change.is_same_cause,
            _ => false,
        };
        change.is_recovery && is_learned && self.now < Moment(START_TIME)
    }

    /// Adds a change to the open event with the same cluster, direction and fault, or opens a new event for it.
    fn add_change(&mut self, change: ServingChange) {
        let ServingChange { cluster, is_recovery, .. } = change;
        let names = match &change.key {
            Some(set) if set.set_number().is_some() => self.publisher.members(set).take(MAX_EXAMPLES).collect(),
            Some(name) => vec![name.clone()],
            None => Vec::new(),
        };
        // A name that fails, recovers and fails again needs three events.
        self.close_events(|open| {
            let is_opposite = open.last.cluster == cluster && open.last.is_recovery != is_recovery;
            is_opposite && names.first().is_none_or(|name| open.event.examples.contains(name))
        });

        let mut open = match self.open_events.iter().position(|open| open.includes(&change)) {
            // A Service changes once for each of its zones.
            Some(index) if change.key.is_some() && self.open_events[index].last.key == change.key => return,
            Some(index) => self.open_events.remove(index),
            None => self.open_event(&change),
        };
        if open.changes < MAX_EXAMINED_CHANGES {
            let cause = self.examine(&change, names.first(), &mut open.event);
            let cause = cause.as_deref().unwrap_or(general_cause(&change));
            open.causes.insert(clip(&cause.replace(char::is_control, " "), MAX_CAUSE_LENGTH));
        }

        let event = &mut open.event;
        event.examples.extend(names.into_iter().take(MAX_EXAMPLES - event.examples.len()));
        event.names += change.names;
        if change.is_down {
            event.down += change.names;
        }
        event.is_standby &= change.is_standby;
        if let Some(page) = change.maintenance_page {
            event.maintenance_page = Some(self.cluster_name(page).clone());
        }
        open.destinations.extend(change.destinations.iter().map(|id| self.cluster_name(*id).clone()));
        open.prolong(self.now);
        self.open_events.push(OpenEvent { last: change, changes: open.changes + 1, ..open });
    }

    /// Returns an event for changes like `change`. It contains no change yet.
    fn open_event(&self, change: &ServingChange) -> OpenEvent {
        let cluster = self.cluster_name(change.cluster).clone();
        let cause = general_cause(change);
        let event = TrafficEvent::new(self.clock(), cluster, change.is_recovery, cause);
        OpenEvent {
            // The first change of a cluster that gets traffic clears the flag.
            event: TrafficEvent { is_standby: true, ..event },
            last: change.clone(),
            changes: 0,
            causes: BTreeSet::new(),
            destinations: BTreeSet::new(),
            opened: self.now,
            closes: self.now,
        }
    }

    /// Logs and reports the selected events.
    pub(super) fn close_events(&mut self, is_selected: impl Fn(&OpenEvent) -> bool) {
        for open in self.open_events.extract_if(.., |open| is_selected(open)) {
            let OpenEvent { mut event, causes, destinations, last: ServingChange { cluster, cause, .. }, .. } = open;
            if causes.len() <= MAX_CAUSES {
                event.cause = Vec::from_iter(causes).join("; ");
            }
            event.examples.sort();
            event.destinations = Vec::from_iter(destinations);
            let is_planned = matches!(cause, None | Some(Cause::Drained | Cause::Absent));
            if event.is_recovery || (is_planned && event.down == 0) {
                info!("{event}")
            } else {
                warn!("{event}")
            }
            if cause == Some(Cause::Drained) && !event.is_recovery {
                let census = self.publisher.census();
                // A drained cluster serves a name only if no other cluster can.
                let names = census.count(|name| !name.is_expected_from(cluster) && name.served_orders(cluster) > 0);
                if names > 0 {
                    warn!(cluster = %event.cluster, names, "all clusters drained, failing open");
                }
            }
            self.actions.push(Action::Record(event));
        }
    }

    /// Returns the number of names that each cluster serves.
    pub(super) fn served_names(&self) -> BTreeMap<Label, usize> {
        let mut counts = BTreeMap::new();
        for (id, cluster) in self.config().clusters_with_ids() {
            counts.insert(cluster.name.clone(), self.publisher.census().count(|name| name.served_orders(id) > 0));
        }
        counts
    }

    /// Reports the clusters that serve fewer or more names than `before` a change of the configuration.
    pub(super) fn record_reconfiguration(&mut self, before: &BTreeMap<Label, usize>) {
        let after = self.served_names();
        // The clients go to clusters that serve more names, or else to those that have served the same names all along.
        let mut destinations =
            Vec::from_iter(after.keys().filter(|cluster| after.get(*cluster) > before.get(*cluster)));
        destinations.retain(|cluster| after[*cluster] > 0);
        if destinations.is_empty() {
            destinations.extend(
                after.keys().filter(|cluster| after[*cluster] > 0 && after.get(*cluster) == before.get(*cluster)),
            );
        }
        for cluster in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            let old = before.get(cluster).copied().unwrap_or(0);
            let new = after.get(cluster).copied().unwrap_or(0);
            if old != new {
                let mut event = TrafficEvent::new(self.clock(), cluster.clone(), new > old, "new configuration");
                event.names = old.abs_diff(new);
                event.destinations = destinations.iter().copied().cloned().collect();
                info!("{event}");
                self.actions.push(Action::Record(event));
            }
        }
    }

    /// Returns the exact cause of the change of `name`, if there is one. Adds its object and its probe's error to `event`.
    fn examine(&self, change: &ServingChange, name: Option<&FederatedKey>, event: &mut TrafficEvent) -> Option<String> {
        let ServingChange { cluster, is_recovery, cause, .. } = *change;
        let backends = name.and_then(|name| self.index.service(name)).map(|service| service.backends);
        let backend = backends.iter().flatten().find(|backend| backend.cluster == cluster);
        if event.object.is_none() {
            event.object = name.and_then(|name| object_of(name, backend, change));
        }

        let subject = name.zip(backend);
        match (cause?, is_recovery) {
            (Cause::Drained, false) => {
                let drain =
                    self.find_directive(cluster, subject, |action| matches!(action, DirectiveAction::Drain { .. }))?;
                Some(directive_cause("drained", drain))
            }
            (Cause::Drained, true) => {
                let undrain =
                    self.find_directive(cluster, subject, |action| matches!(action, DirectiveAction::Undrain { .. }))?;
                Some(directive_cause("undrained", undrain))
            }
            (Cause::FailedProbe, false) => {
                let (address, state) = self.find_probed_address(cluster, name?, |health| health != Health::Up)?;
                if event.probe_error.is_none() {
                    event.probe_error = state.failure.as_deref().map(str::to_owned);
                }
                Some(format!("{} fails its probe", address.host_port()))
            }
            (Cause::FailedProbe, true) => {
                if let Some(cause) = self.forced_up_cause(cluster, subject) {
                    return Some(cause);
                }
                let (address, _) = self.find_probed_address(cluster, name?, |health| health == Health::Up)?;
                Some(format!("{} passes its probe", address.host_port()))
            }
            (Cause::Lost, false) => {
                let monitor = self.health()?;
                let mut addresses = self.probed_addresses(name?).into_iter();
                let (address, _) = addresses.find(|(address, _)| monitor.is_address_lost(address))?;
                Some(format!("no other cluster reaches {}", address.host_port()))
            }
            (Cause::MissingPods | Cause::FalseCondition, false) => {
                match backend?.origin.as_ref().and_then(|origin| origin.unready.as_ref()) {
                    None | Some(Reason::NoReadyEndpoint { .. }) => Some("no ready pod".to_owned()),
                    Some(reason) => Some(reason.to_string()),
                }
            }
            (Cause::BelowMinimum, false) => backend?.shortfall(),
            (Cause::Waiting | Cause::Lost, true) => self.forced_up_cause(cluster, subject),
            (Cause::MissingPods | Cause::FalseCondition | Cause::BelowMinimum, true)
            | (Cause::Waiting, false)
            | (Cause::MaintenancePage | Cause::Held | Cause::NoAddress | Cause::Absent, _) => None,
        }
    }

    /// Returns the cause "forced up" if such a directive applies to the whole cluster, or to a name with this backend.
    fn forced_up_cause(&self, cluster: ClusterId, subject: Option<(&FederatedKey, &ClusterBackend)>) -> Option<String> {
        let directive = self.find_directive(cluster, subject, |action| *action == DirectiveAction::ForceUp)?;
        Some(directive_cause("forced up", directive))
    }

    /// Returns an address of `name` in `cluster` whose verdict counts for the name, and whose health `is_wanted`.
    fn find_probed_address(
        &self,
        cluster: ClusterId,
        name: &FederatedKey,
        is_wanted: fn(Health) -> bool,
    ) -> Option<(&ProbedAddress, &AddressState)> {
        let monitor = self.health()?;
        self.probed_addresses(name).into_iter().find(|(address, state)| {
            address.cluster == *self.cluster_name(cluster)
                && is_wanted(state.health())
                && monitor.counts_for(name, address)
        })
    }

    /// Returns a directive that is in effect for the whole cluster, or for a name with this backend (`subject`).
    fn find_directive(
        &self,
        cluster: ClusterId,
        subject: Option<(&FederatedKey, &ClusterBackend)>,
        has_action: fn(&DirectiveAction) -> bool,
    ) -> Option<&Directive> {
        for tracked in self.directives().tracked(self.now) {
            let is_in_effect = matches!(tracked.phase, DirectivePhase::Active | DirectivePhase::Shifting(_));
            if tracked.cluster != cluster || !is_in_effect || !has_action(&tracked.directive.action) {
                continue;
            }
            let Some(target) = &tracked.directive.service else { return Some(tracked.directive) };
            let Some((name, backend)) = subject else { continue };
            // A directive for a Service also applies to a host name that routes only to this Service.
            if target == name || matches!(backend.routed_services(), [only] if target.as_service() == Some(only)) {
                return Some(tracked.directive);
            }
        }
        None
    }
}

/// Returns a cause such as "drained by alice: upgrade". An empty author or reason is omitted.
fn directive_cause(verb: &str, directive: &Directive) -> String {
    let mut cause = verb.to_owned();
    if !directive.author.is_empty() {
        cause.push_str(" by ");
        cause.push_str(&directive.author);
    }
    if !directive.reason.is_empty() {
        cause.push_str(": ");
        cause.push_str(&directive.reason);
    }
    cause
}

/// Returns a text that fits all changes with the direction and the cause of `change`.
fn general_cause(change: &ServingChange) -> &'static str {
    let (failure, recovery) = match change.cause {
        None | Some(Cause::MaintenancePage) => ("priorities have changed", "priorities have changed"),
        Some(Cause::Waiting) => ("waiting for returnAfter", "no longer in reserve"),
        Some(Cause::BelowMinimum) => ("too few ready pods", "no longer in reserve"),
        Some(Cause::Lost) => ("no other cluster reaches its load balancer", "its load balancer is no longer lost"),
        Some(Cause::Held) => ("most services became unready at once", "the cluster is no longer listed last"),
        Some(Cause::Drained) => ("drained, or weight 0", "no longer drained"),
        Some(Cause::FalseCondition) if change.is_same_cause => {
            ("routes or gateways are not ready", "requests succeed despite a false condition")
        }
        Some(Cause::FalseCondition) => ("routes or gateways are not ready", "ready"),
        Some(Cause::FailedProbe) => ("addresses fail their probes", "addresses pass their probes"),
        Some(Cause::MissingPods) => ("pods of the application or its gateway are not ready", "ready"),
        Some(Cause::NoAddress) => ("no load balancer address", "the load balancer has an address"),
        Some(Cause::Absent) => ("deleted, or no longer published", "added"),
    };
    if change.is_recovery { recovery } else { failure }
}

/// Returns the Service or the route of a name, or its Gateway if the change concerns a whole candidate set.
fn object_of(name: &FederatedKey, backend: Option<&ClusterBackend>, change: &ServingChange) -> Option<EventObject> {
    let origin = backend.and_then(|backend| backend.origin.as_deref());
    let concerns_only_name = change.key.as_ref() == Some(name);
    let gateway = if concerns_only_name { None } else { origin.and_then(|origin| origin.gateways.first()) };
    let (kind, namespace, name) = match (name, gateway) {
        (FederatedKey::Service(key), _) => return Some(EventObject::of_service(key)),
        (FederatedKey::Host(_), Some(key)) => (key.kind.name(), &key.namespace, &*key.name),
        (FederatedKey::Host(_), None) => {
            let route = origin?.routes.first()?;
            (route.kind.name(), &route.namespace, &*route.name)
        }
    };
    Some(EventObject { kind: kind.to_owned(), namespace: namespace.to_string(), name: name.to_owned() })
}
