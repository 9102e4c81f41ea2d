//! Events of the history. The table reports each cluster that stops or starts serving a name. This module adds the cause,
//! and merges the changes of one cluster that have the same kind of cause and follow each other closely.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tracing::{info, warn};

use super::{Action, Control};
use crate::directives::DirectivePhase;
use crate::history::{EventObject, MAX_EXAMPLES, TrafficEvent};
use crate::model::directive::{Directive, DirectiveAction};
use crate::model::{ClusterBackend, ClusterId, FederatedKey, Health, Label, Moment, Reason};
use crate::table::{Fitness, ServingChange};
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

/// Event that still collects changes.
pub(super) struct OpenEvent {
    event: TrafficEvent,
    last: ServingChange,
    changes: usize,
    causes: BTreeSet<String>,
    opened: Moment,
    pub closes: Moment,
}

impl OpenEvent {
    fn prolong(&mut self, now: Moment) {
        self.closes = (now + QUIET_TIME).min(self.opened + MAX_DURATION);
    }
}

impl Control {
    /// Adds the table's new changes to the open events, and reports those that are complete.
    pub(super) fn record_failovers(&mut self) {
        for change in self.publisher.take_serving_changes() {
            self.add_change(change);
        }
        let now = self.now;
        // More names with the same cause may wait for their compilation.
        if !self.compilation.backlog.is_empty() {
            self.open_events.iter_mut().for_each(|open| open.prolong(now));
        }
        self.close_events(|open| open.closes <= now);
    }

    fn add_change(&mut self, change: ServingChange) {
        let ServingChange { cluster, is_recovery, fault, .. } = change;
        let names = match &change.key {
            Some(set) if set.set_number().is_some() => self.publisher.members(set).take(MAX_EXAMPLES).collect(),
            name => Vec::from_iter(name.clone()),
        };
        // A name that fails, recovers and fails again needs three events.
        self.close_events(|open| {
            (open.last.cluster, open.last.is_recovery) == (cluster, !is_recovery)
                && names.first().is_none_or(|name| open.event.examples.contains(name))
        });
        let kind = |change: &ServingChange| (change.cluster, change.is_recovery, change.fault);
        let mut open = match self.open_events.iter().position(|open| kind(&open.last) == kind(&change)) {
            // A Service changes once for each of its zones.
            Some(index) if change.key.is_some() && self.open_events[index].last.key == change.key => return,
            Some(index) => self.open_events.remove(index),
            None => {
                let name = self.cluster_name(cluster).clone();
                let cause = general_cause(fault, is_recovery);
                let event =
                    TrafficEvent { is_standby: true, ..TrafficEvent::new(self.clock(), name, is_recovery, cause) };
                let last = change.clone();
                let opened = self.now;
                OpenEvent { event, last, changes: 0, causes: BTreeSet::new(), opened, closes: opened }
            }
        };
        if open.changes < MAX_EXAMINED_CHANGES {
            let cause = self.examine(&change, names.first(), &mut open.event);
            let cause = cause.as_deref().unwrap_or(general_cause(fault, is_recovery));
            open.causes.insert(clip(&cause.replace(char::is_control, " "), MAX_CAUSE_LENGTH));
        }
        let event = &mut open.event;
        event.examples.extend(names.into_iter().take(MAX_EXAMPLES - event.examples.len()));
        event.names += change.names;
        event.down += if change.is_down { change.names } else { 0 };
        event.is_standby &= change.is_standby;
        open.prolong(self.now);
        self.open_events.push(OpenEvent { last: change, changes: open.changes + 1, ..open });
    }

    /// Logs and reports the selected events.
    pub(super) fn close_events(&mut self, is_selected: impl Fn(&OpenEvent) -> bool) {
        for open in Vec::from_iter(self.open_events.extract_if(.., |open| is_selected(open))) {
            let OpenEvent { mut event, causes, last: ServingChange { cluster, fault, .. }, .. } = open;
            if causes.len() <= MAX_CAUSES {
                event.cause = Vec::from_iter(causes).join("; ");
            }
            event.examples.sort();
            let is_planned = matches!(fault, Fitness::Working | Fitness::Drained | Fitness::Absent);
            if event.is_recovery || is_planned && event.down == 0 {
                info!("{event}")
            } else {
                warn!("{event}")
            }
            if fault == Fitness::Drained && !event.is_recovery {
                let census = self.publisher.census();
                if let names @ 1.. = census.count(|name| name.fitness(cluster) == fault && name.is_served_by(cluster)) {
                    warn!(cluster = %event.cluster, names, "all clusters drained, failing open");
                }
            }
            self.actions.push(Action::Record(event));
        }
    }

    /// Returns the number of names that each cluster serves.
    pub(super) fn served_names(&self) -> BTreeMap<Label, usize> {
        let count = |id| self.publisher.census().count(|name| name.is_served_by(id));
        self.config().clusters_with_ids().map(|(id, cluster)| (cluster.name.clone(), count(id))).collect()
    }

    /// Reports the clusters that serve fewer or more names than `before` a change of the configuration.
    pub(super) fn record_reconfiguration(&mut self, before: &BTreeMap<Label, usize>) {
        let after = self.served_names();
        for cluster in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            let [old, new] = [before, &after].map(|counts| counts.get(cluster).copied().unwrap_or(0));
            if old != new {
                let mut event = TrafficEvent::new(self.clock(), cluster.clone(), new > old, "new configuration");
                event.names = old.abs_diff(new);
                info!("{event}");
                self.actions.push(Action::Record(event));
            }
        }
    }

    /// Returns the exact cause of the change of `name`, if there is one. Adds its object and its probe's error to `event`.
    fn examine(&self, change: &ServingChange, name: Option<&FederatedKey>, event: &mut TrafficEvent) -> Option<String> {
        let ServingChange { cluster, is_recovery, fault, .. } = *change;
        let backends = name.and_then(|name| self.index.service(name)).map(|service| service.backends);
        let backend = backends.iter().flatten().find(|backend| backend.cluster == cluster);
        if event.object.is_none() {
            event.object = name.and_then(|name| object_of(name, backend, change));
        }
        let by_directive = |verb, has_action: fn(&DirectiveAction) -> bool| {
            let Directive { author, reason, .. } = self.find_directive(cluster, name.zip(backend), has_action)?;
            let part = |prefix, text: &str| if text.is_empty() { String::new() } else { format!("{prefix}{text}") };
            Some(format!("{verb}{}{}", part(" by ", author), part(": ", reason)))
        };
        let forced_up = || by_directive("forced up", |action| *action == DirectiveAction::ForceUp);
        let probed = |is_up: bool| {
            let (name, health) = name.zip(self.health())?;
            self.probed_addresses(name).into_iter().find(|(address, state)| {
                address.cluster == *self.cluster_name(cluster)
                    && is_up == (state.health() == Health::Up)
                    && health.counts_for(name, address)
            })
        };
        match (fault, is_recovery) {
            (Fitness::Drained, false) => by_directive("drained", |own| matches!(own, DirectiveAction::Drain { .. })),
            (Fitness::Drained, true) => by_directive("undrained", |own| matches!(own, DirectiveAction::Undrain { .. })),
            (Fitness::Failing, false) => {
                let (address, state) = probed(false)?;
                event.probe_error = event.probe_error.take().or(state.failure.as_deref().map(str::to_owned));
                Some(format!("{} fails its probe", address.host_port()))
            }
            (Fitness::Failing, true) => {
                forced_up().or_else(|| Some(format!("{} passes its probe", probed(true)?.0.host_port())))
            }
            (Fitness::Unready, false) => Some(match backend?.origin.as_ref().and_then(|own| own.unready.as_ref()) {
                None | Some(Reason::NoReadyEndpoint { .. }) => "no ready pod".to_owned(),
                Some(reason) => reason.to_string(),
            }),
            (Fitness::Reserve, false) => backend?.shortfall(),
            (Fitness::Reserve, true) => forced_up(),
            (Fitness::Unready, true)
            | (Fitness::Working | Fitness::MassUnready | Fitness::WithoutAddress | Fitness::Absent, _) => None,
        }
    }

    /// Returns a current directive for a whole cluster, or for a name with this backend.
    fn find_directive(
        &self,
        cluster: ClusterId,
        name: Option<(&FederatedKey, &ClusterBackend)>,
        has_action: fn(&DirectiveAction) -> bool,
    ) -> Option<&Directive> {
        let applies_to = |target: &FederatedKey| {
            name.is_some_and(|(name, backend)| {
                target == name || matches!(backend.routed_services(), [only] if target.as_service() == Some(only))
            })
        };
        let current = self.directives().tracked(self.now).into_iter().filter(|tracked| {
            tracked.cluster == cluster && matches!(tracked.phase, DirectivePhase::Active | DirectivePhase::Shifting(_))
        });
        current
            .map(|tracked| tracked.directive)
            .find(|own| has_action(&own.action) && own.service.iter().all(applies_to))
    }
}

/// Returns a cause that fits all changes into or out of the state `fault`.
fn general_cause(fault: Fitness, is_recovery: bool) -> &'static str {
    let (failure, recovery) = match fault {
        Fitness::Working => ("priorities have changed", "priorities have changed"),
        Fitness::Reserve => ("waiting for returnAfter", "no longer in reserve"),
        Fitness::MassUnready => ("most services became unready at once", "the cluster is no longer listed last"),
        Fitness::Drained => ("drained, or weight 0", "no longer drained"),
        Fitness::Failing => ("addresses fail their probes", "addresses pass their probes"),
        Fitness::Unready => ("routes, gateways or pods are not ready", "ready"),
        Fitness::WithoutAddress => ("no load balancer address", "the load balancer has an address"),
        Fitness::Absent => ("deleted, or no longer published", "added"),
    };
    if is_recovery { recovery } else { failure }
}

/// Returns the Service or the route of a name, or its Gateway if the change concerns a whole candidate set.
fn object_of(name: &FederatedKey, backend: Option<&ClusterBackend>, change: &ServingChange) -> Option<EventObject> {
    let origin = backend.and_then(|backend| backend.origin.as_deref());
    let gateway = origin.and_then(|origin| origin.gateways.first()).filter(|_| change.key.as_ref() != Some(name));
    let (kind, namespace, name) = match (name, gateway) {
        (FederatedKey::Service(key), _) => ("Service", &key.namespace, key.name.as_str()),
        (FederatedKey::Host(_), Some(key)) => (key.kind.name(), &key.namespace, &*key.name),
        (FederatedKey::Host(_), None) => {
            origin?.routes.first().map(|key| (key.kind.name(), &key.namespace, &*key.name))?
        }
    };
    Some(EventObject { kind: kind.to_owned(), namespace: namespace.to_string(), name: name.to_owned() })
}
