//! States of whole clusters. They are stored outside the entries, so that a change needs a single write.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use arc_swap::ArcSwap;

use super::entry::{CandidateEntry, ServiceEntry, flag};
use super::map;
use crate::dns::names::NameLabels;
use crate::load::LoadShares;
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
    /// Conditions that affect all services of the cluster: [`UNRESPONSIVE`], [`MASS_UNREADY`], [`MASS_LOSS`], [`DRAINED`],
    /// [`SHORT_TTL`], and the shares [`DRAIN_SHARE`], [`PASSES`] and [`TAKES`]. 0 in normal operation.
    pub(super) impairments: AtomicU32,
    /// Services that the cluster still has after losing most of them. Only used while [`MASS_LOSS`] is set.
    pub(super) survivors: ArcSwap<SurvivingServices>,
}

/// Bit of [`ClusterState::impairments`]: the cluster's API server is unresponsive.
pub(super) const UNRESPONSIVE: u32 = 1;
/// Bit of [`ClusterState::impairments`]: the cluster lost most of its services, but the answer table still lists some.
pub(super) const MASS_LOSS: u32 = 1 << 1;
/// Bit of [`ClusterState::impairments`]: most services of the cluster became unready at once. It is listed behind all others.
pub(super) const MASS_UNREADY: u32 = 1 << 2;
/// Bit of [`ClusterState::impairments`]: a directive drains the cluster, so its weight counts as 0.
pub(super) const DRAINED: u32 = 1 << 3;
/// Bit of [`ClusterState::impairments`]: a drain will start soon or is gradual, so the cluster's names have the shortest TTL.
pub(super) const SHORT_TTL: u32 = 1 << 4;
/// Octet of [`ClusterState::impairments`]: the share of answers that a gradual drain has moved away, in 255ths.
pub(super) const DRAIN_SHARE: u32 = 0xff << 8;
/// Octet of [`ClusterState::impairments`]: [`LoadShares::passes`] according to the ClusterLoad.
pub(super) const PASSES: u32 = 0xff << 16;
/// Octet of [`ClusterState::impairments`]: [`LoadShares::takes`] according to the ClusterLoad.
pub(super) const TAKES: u32 = 0xff << 24;
/// Impairments that only the full path applies.
pub(super) const FOR_FULL_PATH: u32 = MASS_LOSS | SHORT_TTL | DRAIN_SHARE | PASSES;

/// Returns the bits of [`ClusterState::impairments`] that store `share` in one of its octets.
pub(super) fn share_bits(octet: u32, share: u8) -> u32 {
    u32::from(share) << octet.trailing_zeros()
}

impl ClusterState {
    pub(super) fn new(cluster: &ClusterConfig) -> ClusterState {
        ClusterState {
            name: cluster.name.clone(),
            wire_label: [&[cluster.name.as_bytes().len() as u8], cluster.name.as_bytes()].concat().into(),
            synced: AtomicBool::new(false),
            from_snapshot: AtomicBool::new(false),
            namespaces: cluster.namespaces.clone(),
            impairments: AtomicU32::new(0),
            survivors: ArcSwap::default(),
        }
    }

    /// Returns the shares that follow from the cluster's ClusterLoad.
    pub fn load_shares(&self) -> LoadShares {
        LoadShares { passes: self.share(PASSES), takes: self.share(TAKES), is_autoscaled: false }
    }

    pub fn drain_share(&self) -> u8 {
        self.share(DRAIN_SHARE)
    }

    #[inline]
    fn share(&self, octet: u32) -> u8 {
        (self.impairments.load(Ordering::Relaxed) >> octet.trailing_zeros()) as u8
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
