//! Table of all names and the data that answers are made from.
//!
//! One [`Publisher`] writes the table, and any number of [`TableReader`]s read it. A reader takes no lock,
//! allocates no memory, and sees the old or the new state of a service, never a mixture.
//!
//! Comments write names as `H.C.S.N.Z`: hostname of a pod, cluster, service, namespace, zone. A service has the
//! name `S.N.Z`.
//!
//! A service is one entry of the name map with the key zone and `S.N` (`entry.rs`). Names below it, such as
//! `_port._proto.S.N`, are found within this entry. A namespace is an entry with the key zone
//! and `N`, which lists the views that it exists in. States of whole clusters are stored outside the entries,
//! so that a change of one needs a single write. A new configuration needs a new table, which is filled first
//! and then swapped in.
//!
//! A host name is stored like a service. Its key has the labels before the apex, of which there can be any number.
//! Host names behind gateways only refer to an entry that they share (`sets.rs`).

mod arena;
mod census;
mod challenges;
mod cluster_state;
mod compile;
pub(crate) mod entry;
mod exports;
mod geo_map;
mod ingress;
mod judged;
mod map;
mod name_checker;
mod namespaces;
mod negative_soa;
mod publisher;
mod reader;
mod ready_ports;
mod response_limit;
mod rrsets;
mod sets;
mod static_names;
mod troubles;
mod views;
mod zone;

use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use arc_swap::ArcSwap;
pub use census::{Census, ReplaceableNames, ServingChange};
pub use challenges::{CHALLENGE_LABEL, ChallengePublisher, Challenges};
pub(crate) use cluster_state::ClusterState;
pub use cluster_state::MAX_SURVIVING_SERVICES;
pub(crate) use compile::uses_autoscalers;
pub use compile::{RuntimeOverrides, facts_in_order};
pub use entry::ServiceEntry;
pub use exports::{is_exported_to, missing_export};
use foldhash::fast::FixedState;
use geo_map::view_proximities;
pub use geo_map::{ClientAddress, DatabaseLayer, GeoLayer, GeoMap, GeoMapPublisher, cluster_clients, inline_places};
pub use ingress::IngressAddresses;
use ipnet::IpNet;
use map::NameKey;
pub use negative_soa::NegativeSoa;
pub(crate) use publisher::owner_name;
pub use publisher::{ChangedServices, Publisher, Retired};
pub use reader::{ClientContext, NameHash, PinnedTable, TableReader, ZoneIndex};
pub use response_limit::{ClientNetwork, LimitExemption, ResponseLimit, ResponseRate};
pub use rrsets::{PreparedRrset, PreparedRrsets};
pub use sets::CandidateSet;
pub use static_names::{NameSource, replaces_service};
pub use troubles::Trouble;
pub use views::{backends_in_view, cluster_facts};
pub use zone::{AnswerLimits, ServicePolicy, StaticMatch, Zone, ZoneNode};

use crate::dns::dnssec::Signatures;
use crate::dns::zonefile::ZoneData;
use crate::latency::ClusterTimes;
use crate::location::{ClientTable, Proximity};
use crate::model::{CookieSecrets, View};
use crate::settings::{Config, Namespaces};

/// Minimum TTL in seconds. With lower values, resolvers cache too few answers.
pub const MIN_TTL: u32 = 5;

/// All data from which queries are answered. Only `names`, `geo_map` and the clusters' states change after creation.
pub struct AnswerTable {
    /// Served zones, sorted with more labels first, so that the first match for a name is its closest enclosing zone.
    zones: Box<[Zone]>,
    names: map::MapReader,
    /// Hash function with a random seed, which prevents attackers from choosing names that collide.
    hasher: FixedState,
    seed: u64,
    views: Box<[View]>,
    /// For each `ClusterId`, the view that answers clients inside that cluster. The default is the external view.
    internal_views: Box<[ViewIndex]>,
    /// Reachability of each cluster for the clients of each view, indexed by view and then by `ClusterId`. It decides which
    /// names exist in a view. Answers use the distance ranks in `geo_map`, which follow the measured times.
    proximities: Box<[Box<[Proximity]>]>,
    /// Map from a client's address to the cluster that it is in, built from the clusters' client CIDRs.
    clients: ClientTable,
    /// Client networks that may query the diagnostic `_explain` names, which tell how an answer was chosen.
    explain_to: Box<[IpNet]>,
    /// Map from the view and address of a client to its distance from each cluster.
    geo_map: ArcSwap<GeoMap>,
    cluster_states: Box<[ClusterState]>,
    /// Number of clusters whose objects are not loaded yet, plus 1 while the Secrets that register clusters are not listed.
    unsynced: AtomicUsize,
    /// Namespaces that clusters registered by Secrets may use. Names in them may still appear until the Secrets are read.
    /// `None` if there were no Secrets to wait for when this table was created.
    pending_registrations: Option<Namespaces>,
    /// True while the Secrets that register clusters are unread; [`Publisher::ignore_pending_registrations`] ends the wait.
    awaits_registrations: AtomicBool,
    /// Number of clusters that move clients by a ClusterLoad, are drained or unresponsive, or in which most services are lost or unready.
    impaired_clusters: AtomicUsize,
    /// Number of conditions that disable the fast path for answers: one for each cluster whose data is from a snapshot,
    /// that lost most of its services, or whose drain shortens the TTL.
    full_path_reasons: AtomicUsize,
    version: Option<Box<[u8]>>,
    server: Option<Box<[u8]>>,
    cookie_secrets: CookieSecrets,
    response_limit: Option<ResponseLimit>,
    /// Cache of signatures; `None` if no zone is signed.
    signatures: Option<Arc<Signatures>>,
    signatures_per_second: u32,
}

/// Index in `AnswerTable::views`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ViewIndex(usize);

/// External view, which always exists and comes first.
const EXTERNAL: ViewIndex = ViewIndex(0);

impl AnswerTable {
    /// Creates a table without services. It takes over the signatures of the `previous` table.
    fn new(
        config: &Config,
        zones: &[ZoneData],
        seed: u64,
        previous: Option<&AnswerTable>,
    ) -> (AnswerTable, map::MapWriter) {
        debug_assert_eq!(config.zones.len(), zones.len());
        let mut compiled: Vec<Zone> = (0..)
            .zip(&config.zones)
            .zip(zones)
            .flat_map(|((n, zone), data)| Zone::build(n, zone, &zone::with_key_records(config, zone, data), seed))
            .collect();
        compiled.sort_by_key(|zone| std::cmp::Reverse(zone.label_count()));
        // Zones below another zone come before it.
        for n in 0..compiled.len() {
            let (before, rest) = compiled.split_at_mut(n);
            rest[0].set_position(before);
        }

        let clients = config.clusters_with_ids().map(|(id, cluster)| (id, &cluster.client_cidrs[..]));
        let cluster_states = config.clusters.iter().map(ClusterState::new);
        let views = config.views();
        let internal_views = config
            .clusters_with_ids()
            .map(|(id, _)| views.binary_search(&View::Internal(id)).map_or(EXTERNAL, ViewIndex))
            .collect();
        let hasher = FixedState::with_seed(seed);
        let (names, writer) = map::new(Box::new({
            let hasher = hasher.clone();
            move |key| hash_key(&hasher, key)
        }));
        let pending_registrations = config.cluster_secrets.as_ref().filter(|secrets| !secrets.listed);
        let pending_registrations = pending_registrations.map(|secrets| secrets.namespaces.clone());
        let is_signed = config.zones.iter().any(|zone| zone.dnssec.is_some());
        let signatures = previous.and_then(|old| old.signatures.clone());

        let table = AnswerTable {
            zones: compiled.into(),
            names,
            hasher,
            seed,
            proximities: view_proximities(config, &ClusterTimes::default()),
            geo_map: ArcSwap::from_pointee(GeoMap::new(config, GeoLayer::new(), Vec::new())),
            internal_views,
            views: views.into(),
            clients: ClientTable::new(clients).expect("validation refuses overlapping client CIDRs"),
            explain_to: config.explain_to.as_slice().into(),
            cluster_states: cluster_states.collect(),
            unsynced: AtomicUsize::new(config.clusters.len() + usize::from(pending_registrations.is_some())),
            awaits_registrations: AtomicBool::new(pending_registrations.is_some()),
            pending_registrations,
            impaired_clusters: AtomicUsize::new(0),
            full_path_reasons: AtomicUsize::new(0),
            version: config.identity.version.as_deref().map(|text| text.as_bytes().into()),
            server: config.identity.server.as_deref().map(|text| text.as_bytes().into()),
            cookie_secrets: config.cookie_secrets,
            response_limit: ResponseLimit::new(config),
            signatures: is_signed.then(|| signatures.unwrap_or_else(|| Arc::new(Signatures::new(seed)))),
            signatures_per_second: config.limits.signatures_per_second,
        };
        (table, writer)
    }
}

/// Returns the hash of a name and its zone. The zone affects all bits, so equal names in different zones do not collide in
/// the hash table.
#[inline]
fn hash_key(hasher: &FixedState, key: NameKey<'_>) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(key.name);
    hasher.finish() ^ u64::from(key.zone).wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
