//! States of whole clusters. They are stored outside the entries, so that a change needs a single write.

use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use arc_swap::ArcSwap;

use super::survivors::SurvivingServices;
use crate::load::Shedding;
use crate::model::Label;
use crate::settings::{ClusterConfig, Namespaces};

/// State of a cluster as a whole.
pub(crate) struct ClusterState {
    pub name: Label,
    /// Name as a label in wire form.
    pub wire_label: Box<[u8]>,
    pub(super) synced: AtomicBool,
    pub(super) from_snapshot: AtomicBool,
    pub(super) namespaces: Namespaces,
    /// Bits of the cluster's [`Shedding`], [`UNRESPONSIVE`], [`MASS_UNREADY`] and `MASS_LOSS` (`survivors.rs`), or
    /// 0 in normal operation.
    pub(super) impairments: AtomicU16,
    /// Services that still exist while `MASS_LOSS` is set.
    pub(super) survivors: ArcSwap<SurvivingServices>,
}

/// Bit of [`ClusterState::impairments`]: the cluster's API server is unresponsive.
pub(super) const UNRESPONSIVE: u16 = 1 << 9;

/// Bit of [`ClusterState::impairments`]: most services of the cluster became unready at once. Like an overloaded
/// cluster, it is listed behind all others.
pub(super) const MASS_UNREADY: u16 = 1 << 11;
/// Bits of [`ClusterState::impairments`] for the result of [`Shedding::to_bits`].
pub(super) const SHEDDING: u16 = UNRESPONSIVE - 1;

impl ClusterState {
    pub(super) fn new(cluster: &ClusterConfig) -> ClusterState {
        ClusterState {
            name: cluster.name.clone(),
            wire_label: [&[cluster.name.as_bytes().len() as u8], cluster.name.as_bytes()].concat().into(),
            synced: AtomicBool::new(false),
            from_snapshot: AtomicBool::new(false),
            namespaces: cluster.namespaces.clone(),
            impairments: AtomicU16::new(0),
            survivors: ArcSwap::default(),
        }
    }

    #[inline]
    pub fn shedding(&self) -> Shedding {
        let bits = self.impairments.load(Ordering::Relaxed);
        let shedding = Shedding::from_bits(bits);
        Shedding { overloaded: shedding.overloaded | (bits & MASS_UNREADY != 0), ..shedding }
    }

    pub fn is_mass_unready(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & MASS_UNREADY != 0
    }

    #[inline]
    pub fn is_unresponsive(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & UNRESPONSIVE != 0
    }
}
