//! Reports about the current state, for the status page, `explain` and dumps. Nothing here changes that state.

mod client;
mod cluster_directives;
mod failures;
mod hosts;
mod obstacles;
mod problems;
mod server_status;
mod service_details;
mod summaries;

use signpost_core::control::{Control, ControlMemory, TrackedDirective};
use signpost_core::model::{ClusterBackend, ClusterId, FederatedKey, FederatedService, Moment};

pub use self::client::{InspectorClient, InspectorRequest};
use super::ClusterHandle;
use crate::explain::DirectiveStatus;

/// Read access to the state machine and the status of the sources.
pub struct Inspector<'a> {
    pub(super) control: &'a Control,
    pub(super) handles: &'a [ClusterHandle],
    now: Moment,
}

impl<'a> Inspector<'a> {
    pub fn new(control: &'a Control, handles: &'a [ClusterHandle], now: Moment) -> Inspector<'a> {
        Inspector { control, handles, now }
    }

    /// Returns the state that a successor needs in addition to the snapshots.
    pub(super) fn control_memory(&self) -> ControlMemory {
        self.control.memory(|cluster| self.handles[cluster.index()].status.last_contact(), self.now)
    }

    fn services(&self, keys: &[FederatedKey]) -> Vec<FederatedService> {
        let mut services = Vec::with_capacity(keys.len());
        self.control.index().services(keys, |_, service| services.extend(service.cloned()));
        services
    }

    /// Returns the backends of a service, with the addresses of resolved host names.
    fn backends(&self, key: &FederatedKey) -> Vec<ClusterBackend> {
        let mut backends = self.control.index().service(key).map(|service| service.backends).unwrap_or_default();
        self.control.hostnames().add_addresses(&mut backends);
        backends
    }

    fn contact_age_seconds(&self, cluster: ClusterId, now: Moment) -> Option<f64> {
        let last_contact = self.handles[cluster.index()].status.last_contact()?;
        Some(now.0.saturating_sub(last_contact.0).as_secs_f64())
    }

    /// Converts a directive for the admin interface.
    fn directive_status(&self, tracked: &TrackedDirective<'_>) -> DirectiveStatus {
        let directive = tracked.directive;
        DirectiveStatus {
            cluster: self.control.config().cluster(tracked.cluster).name.to_string(),
            service: directive.service.as_ref().map(ToString::to_string),
            action: directive.action.as_str().to_owned(),
            phase: tracked.phase.label().to_owned(),
            from: directive.from.as_ref().map(ToString::to_string),
            until: directive.until.as_ref().map(ToString::to_string),
            reason: directive.reason.to_string(),
            lost: tracked.is_lost,
        }
    }
}

#[cfg(test)]
mod tests;
