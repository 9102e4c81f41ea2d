//! Clusters that are registered by Secrets, shared by the task that follows the Secrets, the application and metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use signpost_core::model::Label;
use signpost_core::settings::{Config, Registration, RegistrationConflict};
use tokio::sync::Notify;

use super::validation::SecretError;
use crate::source::status::SourceStatus;

/// Clusters that are registered through Secrets (`clusterSecrets`) instead of the configuration file, and their state.
#[derive(Debug)]
pub struct Registrations {
    state: Mutex<RegistrationState>,
    /// Status of the connection to the API server that has the Secrets.
    pub status: Arc<SourceStatus>,
    /// Notification that the registered clusters or their data have changed.
    pub changed: Notify,
}

#[derive(Debug)]
struct RegistrationState {
    /// True if the configuration has `clusterSecrets`.
    is_enabled: bool,
    /// True if the Secrets were listed, or if there are none to wait for.
    listed: bool,
    registered: BTreeMap<Label, Registration>,
    /// Rejected Secrets by name.
    rejected: BTreeMap<String, SecretError>,
    /// Registered clusters that could not be added to the configuration at the last attempt, each with the reason.
    conflicts: Vec<(Label, RegistrationConflict)>,
    held_deletions: usize,
}

impl Default for RegistrationState {
    fn default() -> RegistrationState {
        RegistrationState {
            is_enabled: false,
            listed: true,
            registered: BTreeMap::new(),
            rejected: BTreeMap::new(),
            conflicts: Vec::new(),
            held_deletions: 0,
        }
    }
}

/// Numbers of the Secrets that register clusters, by state, for the metrics.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegistrationCounts {
    pub registered: usize,
    /// Number of rejected Secrets for each of [`SecretError::REASONS`].
    pub rejected: Vec<(&'static str, usize)>,
    /// Number of clusters that stay registered although their Secrets were deleted. When many Secrets disappear at once, a
    /// later list must confirm the deletions.
    pub held_deletions: usize,
}

impl Registrations {
    pub fn new(started: Instant) -> Registrations {
        Registrations { state: Mutex::default(), status: Arc::new(SourceStatus::new(started)), changed: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, RegistrationState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Restores the registered clusters that an earlier process knew. They count as incomplete until Secrets are listed.
    pub fn restore(&self, registered: BTreeMap<Label, Registration>) {
        *self.state() =
            RegistrationState { is_enabled: true, listed: false, registered, ..RegistrationState::default() };
    }

    pub fn enable(&self) {
        self.state().is_enabled = true;
    }

    /// Replaces the registered clusters and rejected Secrets with the state after a list or watch event of the Secrets.
    pub fn set_all(
        &self,
        registered: BTreeMap<Label, Registration>,
        rejected: BTreeMap<String, SecretError>,
        held_deletions: usize,
    ) {
        let mut state = self.state();
        let has_changed = !state.listed || state.registered != registered;
        let conflicts = std::mem::take(&mut state.conflicts);
        *state = RegistrationState { is_enabled: true, listed: true, registered, rejected, conflicts, held_deletions };
        drop(state);
        if has_changed {
            self.changed.notify_one();
        }
    }

    /// Removes all registrations, because `clusterSecrets` was removed from the configuration.
    pub fn clear(&self) {
        *self.state() = RegistrationState::default();
    }

    /// Adds the registered clusters to the configuration. Returns those that conflict with it, except for conflicts that
    /// the previous call already found.
    pub fn apply_to(&self, config: &mut Config) -> Vec<(Label, RegistrationConflict)> {
        let mut state = self.state();
        let conflicts = config.set_registered(&state.registered);
        if let Some(secrets) = &mut config.cluster_secrets {
            secrets.listed = state.listed;
        }
        let new_conflicts = conflicts.iter().filter(|conflict| !state.conflicts.contains(conflict)).cloned().collect();
        state.conflicts = conflicts;
        new_conflicts
    }

    /// Returns the numbers of Secrets by state for the metrics, or `None` without `clusterSecrets`.
    pub fn counts(&self) -> Option<RegistrationCounts> {
        let state = self.state();
        if !state.is_enabled {
            return None;
        }
        let conflicts = state.conflicts.iter().map(|(_, conflict)| SecretError::from(*conflict).reason());
        let reasons: Vec<&str> = state.rejected.values().map(SecretError::reason).chain(conflicts).collect();
        Some(RegistrationCounts {
            registered: state.registered.len().saturating_sub(state.conflicts.len()),
            rejected: SecretError::REASONS
                .map(|reason| (reason, reasons.iter().filter(|found| **found == reason).count()))
                .into(),
            held_deletions: state.held_deletions,
        })
    }

    /// Returns the registered clusters, or `None` if the Secrets were not listed yet.
    pub fn registered(&self) -> Option<BTreeMap<Label, Registration>> {
        let state = self.state();
        state.listed.then(|| state.registered.clone())
    }

    /// Returns the registered clusters for the next process. Credentials are removed, because they must not
    /// be stored on disk. `None`: the Secrets were not listed yet.
    pub fn without_credentials(&self) -> Option<BTreeMap<Label, Registration>> {
        let mut registered = self.registered()?;
        for registration in registered.values_mut() {
            registration.credentials = None;
        }
        Some(registered)
    }
}
