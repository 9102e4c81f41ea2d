//! States of whole clusters. They are stored outside the entries, so that a change needs a single write.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, Ordering};

use arc_swap::ArcSwap;

use super::entry::{CandidateEntry, ServiceEntry, flag};
use super::map;
use crate::dns::names::NameLabels;
use crate::load::Shedding;
use crate::model::{Label, ServiceKey};
use crate::settings::{ClusterConfig, Namespaces};

/// State of a cluster as a whole.
pub(crate) struct ClusterState {
    pub name: Label,
    /// Name as a label in wire form.
    pub wire_label: Box<[u8]>,
    pub(super) synced: AtomicBool,
    pub(super) from_snapshot: AtomicBool,
    pub(super) namespaces: Namespaces,
    /// Conditions that affect all services of the cluster: the bits of its [`Shedding`], [`UNRESPONSIVE`], [`MASS_UNREADY`],
    /// [`MASS_LOSS`], [`DRAINED`] and [`SHORT_TTL`]. 0 in normal operation.
    pub(super) impairments: AtomicU16,
    /// Part of the shedding that a gradual drain of the whole cluster causes, in 255ths.
    pub(super) drain_share: AtomicU8,
    /// Services that the cluster still has after losing most of them. Only used while [`MASS_LOSS`] is set.
    pub(super) survivors: ArcSwap<SurvivingServices>,
}

/// Bit of [`ClusterState::impairments`]: the cluster's API server is unresponsive.
pub(super) const UNRESPONSIVE: u16 = 1 << 9;
/// Bit of [`ClusterState::impairments`]: the cluster lost most of its services, but the answer table still lists some.
pub(super) const MASS_LOSS: u16 = 1 << 10;
/// Bit of [`ClusterState::impairments`]: most services of the cluster became unready at once. Like an overloaded
/// cluster, it is listed behind all others.
pub(super) const MASS_UNREADY: u16 = 1 << 11;
/// Bit of [`ClusterState::impairments`]: a directive drains the cluster, so its weight counts as 0.
pub(super) const DRAINED: u16 = 1 << 12;
/// Bit of [`ClusterState::impairments`]: a drain will start soon or is gradual, so the cluster's names have the shortest TTL.
pub(super) const SHORT_TTL: u16 = 1 << 13;
/// Mask of the bits in [`ClusterState::impairments`] that hold the cluster's load shedding ([`Shedding::to_bits`]).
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
            drain_share: AtomicU8::new(0),
            survivors: ArcSwap::default(),
        }
    }

    #[inline]
    pub fn shedding(&self) -> Shedding {
        let bits = self.impairments.load(Ordering::Relaxed);
        let shedding = Shedding::from_bits(bits);
        Shedding { overloaded: shedding.overloaded | (bits & MASS_UNREADY != 0), ..shedding }
    }

    pub fn drain_share(&self) -> u8 {
        self.drain_share.load(Ordering::Relaxed)
    }

    pub fn is_drained(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & DRAINED != 0
    }

    pub fn has_short_ttl(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & SHORT_TTL != 0
    }

    pub fn is_mass_unready(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & MASS_UNREADY != 0
    }

    #[inline]
    pub fn is_unresponsive(&self) -> bool {
        self.impairments.load(Ordering::Relaxed) & UNRESPONSIVE != 0
    }

    #[inline]
    pub(super) fn has_mass_loss(&self) -> bool {
        // `Acquire` makes the list visible that was stored before this bit.
        self.impairments.load(Ordering::Acquire) & MASS_LOSS != 0
    }

    /// Reports whether answers must skip this cluster (`candidate`) although the service's table `entry` still lists it.
    /// This happens just after the cluster lost most of its services, until the table is updated.
    #[inline]
    pub fn has_lost(&self, candidate: CandidateEntry, entry: ServiceEntry<'_>) -> bool {
        // An import is no backend of the cluster.
        self.has_mass_loss() && !candidate.has(flag::IMPORT) && self.has_lost_service(entry)
    }

    #[cold]
    #[inline(never)]
    fn has_lost_service(&self, entry: ServiceEntry<'_>) -> bool {
        !self.survivors.load().contains(entry)
    }
}

/// Maximum number of services in [`SurvivingServices`].
pub const MAX_SURVIVING_SERVICES: usize = 256;

/// Services that a cluster still has after it lost most of them, sorted and without duplicates.
///
/// Removing the cluster from the table entries of all lost services takes time. Meanwhile, answers use the cluster only for
/// the services in this list. In the benchmark `cluster_loss`, answers are thus correct after 0.24 s, not 1.3 s.
#[derive(Debug, Clone, Default)]
pub(super) struct SurvivingServices(pub Vec<ServiceKey>);

impl SurvivingServices {
    /// Reports whether the list contains the service that `entry` describes.
    fn contains(&self, entry: ServiceEntry<'_>) -> bool {
        let mut labels = NameLabels::new(map::entry_key(entry.octets()).name);
        let name = labels.next();
        let namespace = labels.next();
        let position = self.0.binary_search_by(|key| {
            (Some(key.namespace.as_bytes()), Some(key.name.as_bytes())).cmp(&(namespace, name))
        });
        position.is_ok()
    }
}
