//! Writing side of the table.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;

use super::census::ChangedEntry;
use super::cluster_state::{
    DRAIN_SHARE, DRAINED, FOR_FULL_PATH, MASS_LOSS, MASS_UNREADY, MAX_SURVIVING_SERVICES, PASSES, SHORT_TTL,
    SurvivingServices, TAKES, UNRESPONSIVE, share_bits,
};
use super::compile::Compiler;
use super::exports::{Exports, in_zone};
use super::map::NameKey;
use super::namespaces::NameWriter;
use super::sets::{CandidateSet, CandidateSets, SetId, resolve};
use super::static_names::{NameSource, name_sources};
use super::{
    AnswerTable, Census, ChallengePublisher, GeoMap, GeoMapPublisher, RuntimeOverrides, ServiceEntry, ServingChange,
    TableReader, Trouble, Zone, hash_key, map,
};
use crate::dns::dnssec::Signatures;
use crate::dns::names::{Name, NameError, write_service_name};
use crate::dns::zonefile::ZoneData;
use crate::ladder::{NameStandings, NameState};
use crate::load::LoadMoves;
use crate::model::{ClusterId, FederatedKey, FederatedService, Note, Reason, ServiceKey};
use crate::settings::{Config, ZoneConfig};

/// Writer of the answer table, which has no other writer.
///
/// A table has only one writer, so this does not compile:
///
/// ```compile_fail,E0277
/// fn needs_clone<T: Clone>() {}
/// needs_clone::<signpost_core::table::Publisher>();
/// ```
pub struct Publisher {
    config: Arc<Config>,
    table: Arc<AnswerTable>,
    names: NameWriter,
    /// Handle of the published table, which all readers share.
    reader: TableReader,
    compiler: Compiler,
    /// Buffer for a name in wire form.
    name: Vec<u8>,
    /// Buffer for a changed entry.
    entry_buffer: Vec<u8>,
    zone_labeler: Option<Box<ZoneLabeler>>,
    /// Changes since the last call of [`take_changes`](Publisher::take_changes); `None`: they are not recorded.
    changed: Option<ChangedServices>,
}

/// Services and host names whose answers may have changed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChangedServices {
    pub keys: BTreeSet<FederatedKey>,
    /// True if any service may have changed, for example because a whole cluster is drained.
    pub all: bool,
}

/// Function that returns the number of a zone in metrics, see [`Publisher::label_zones`].
type ZoneLabeler = dyn Fn(&str) -> u8 + Send + Sync;

impl Publisher {
    /// Creates an empty table. `zones` has the data of `config.zones` in the same order. `seed` must be
    /// random, so that attackers cannot choose names that collide.
    pub fn new(config: Arc<Config>, zones: &[ZoneData], seed: u64) -> (Publisher, TableReader) {
        let (table, names) = AnswerTable::new(&config, zones, seed, None);
        let table = Arc::new(table);
        let reader = TableReader { published: Arc::new(ArcSwap::from(table.clone())), challenges: Arc::default() };
        (Publisher::with_table(config, table, names, reader.clone()), reader)
    }

    fn with_table(
        config: Arc<Config>,
        table: Arc<AnswerTable>,
        names: map::MapWriter,
        reader: TableReader,
    ) -> Publisher {
        let namespaces = table.zones.iter().map(|_| HashMap::with_hasher(table.hasher.clone())).collect();
        let census = Census::new(config.clusters.len());
        let names = NameWriter { map: names, census, sets: CandidateSets::default(), namespaces };
        let compiler = Compiler::new(&config);
        let name = Vec::new();
        let entry_buffer = Vec::new();
        let changed = config.is_publishing.then(|| ChangedServices { all: true, ..ChangedServices::default() });
        Publisher { config, table, names, reader, compiler, name, entry_buffer, zone_labeler: None, changed }
    }

    /// Returns the services that were written since the last call, if any. Only `signpost publish` records them.
    pub fn take_changes(&mut self) -> Option<ChangedServices> {
        let changed = std::mem::take(self.changed.as_mut()?);
        (changed != ChangedServices::default()).then_some(changed)
    }

    fn record_change(&mut self, key: &FederatedKey) {
        if let Some(changed) = self.changed.as_mut().filter(|changed| !changed.all) {
            changed.keys.insert(key.clone());
        }
    }

    /// Replaces the table by a new one for `config` and returns the old one.
    ///
    /// `fill` publishes all services in the new table before it is swapped in. `synced` reports whether a
    /// cluster is already synced.
    pub fn replace(
        &mut self,
        config: Arc<Config>,
        zones: &[ZoneData],
        fill: impl FnOnce(&mut Publisher),
        synced: impl Fn(ClusterId) -> bool,
    ) -> Retired {
        let (table, names) = AnswerTable::new(&config, zones, self.table.seed, Some(&self.table));
        let mut next = Publisher::with_table(config, Arc::new(table), names, self.reader.clone());
        next.zone_labeler = self.zone_labeler.take();
        next.names.sets.last_id = self.names.sets.last_id;
        next.apply_zone_labels();
        fill(&mut next);
        for i in 0..next.config.clusters.len() {
            let id = ClusterId(i as u16);
            if synced(id) {
                next.set_synced(id);
            }
        }
        for trouble in Trouble::ALL {
            for key in self.newest_names(trouble, Trouble::MAX_ALERTS).iter().rev() {
                next.keep_alert(trouble, key);
            }
        }
        let old = next.reader.published.swap(next.table.clone());
        *self = next;
        Retired(old)
    }

    /// Makes a name the newest one with a `trouble`, if it still has that. Its alert then outlasts a new configuration.
    fn keep_alert(&mut self, trouble: Trouble, key: &FederatedKey) {
        let mut wire = Vec::new();
        for zone in self.table.zones_of(key, &self.config) {
            if self.standings_in_zone(key, zone, &mut wire).is_some_and(|name| trouble.applies_to(&name)) {
                self.names.census.troubles.renew(trouble, hash_key(&self.table.hasher, zone.key(&wire)));
            }
        }
    }

    /// Publishes a service in all zones, or removes it if `service` is `None`. Returns sorted notes on what answers omit.
    pub fn publish(&mut self, key: &FederatedKey, service: Option<&FederatedService>) -> Vec<Note> {
        self.publish_with(key, service, &RuntimeOverrides::NONE)
    }

    /// Publishes a service like [`publish`](Publisher::publish), with the load and health from `overrides`.
    pub fn publish_with(
        &mut self,
        key: &FederatedKey,
        service: Option<&FederatedService>,
        overrides: &RuntimeOverrides<'_>,
    ) -> Vec<Note> {
        self.record_change(key);
        let Publisher { config, table, names, compiler, name, .. } = self;
        let mut notes = service.map(|service| service.notes.clone()).unwrap_or_default();
        let mut exports = Exports::new(service, config);
        for zone in table.zones_of(key, config) {
            let service = if zone.is_mcs() { exports.in_mcs(&mut notes) } else { exports.in_federation() };
            let service = service.and_then(|service| in_zone(service, &config.zones[zone.config_index], config));
            let service = service.as_deref();
            if write_owner(name, key, zone).is_err() {
                // Names that are too long were never added.
                if service.is_some() {
                    notes.push(Reason::LongName { zone: zone.apex.to_string(), name: key.to_string() }.into());
                }
                continue;
            }

            // A host name with a profile is a member of a candidate set. Its entry is stored under the name of the set.
            let mut member = key.as_host().zip(overrides.profile.cloned());
            if let Some((host, profile)) = &mut member {
                let has_own_rules =
                    zone.node(name).is_some() || config.zones[zone.config_index].services.contains_key(key);
                profile.add((zone.number, has_own_rules.then_some(*host)));
            }
            let set_name = member.as_ref().map(|(_, profile)| names.sets.id_for(profile).name());
            let key = zone.key(name);
            let hash = hash_key(&table.hasher, key);
            names.map.prefetch(hash);
            let entry_key = set_name.as_ref().map_or(key, |name| NameKey { name, ..key });

            let Some(service) = service else {
                names.remove(table, hash, key);
                continue;
            };
            let compiled = match compiler.compile(service, name, entry_key, zone, config, overrides) {
                Ok(compiled) => compiled,
                Err(reason) => {
                    notes.push(reason.into());
                    names.remove(table, hash, key);
                    continue;
                }
            };
            let views = table.visible_in(compiled.entry);
            if views.is_empty() {
                // Names that no client sees anyway are not worth a warning.
                notes.extend(compiled.notes.into_iter().filter(|note| !note.category().is_omission()));
                names.remove(table, hash, key);
                continue;
            }

            notes.extend(compiled.notes);
            match member {
                Some(member) => names.insert_shared(table, member, key, compiled.entry),
                None => names.insert(table, hash, compiled.entry, &views),
            }
        }

        for backend in service.into_iter().flat_map(|service| &service.backends) {
            self.add_survivor(backend.cluster, key);
        }
        notes.sort();
        notes.dedup();
        notes
    }

    /// Updates whether `cluster` has a ready endpoint of a service in all zones, without rebuilding the service's table entry.
    /// Use it only if nothing else has changed, and the Service is neither headless in that cluster nor in a candidate set.
    pub fn set_ready(&mut self, key: &FederatedKey, cluster: ClusterId, ready: bool) {
        self.record_change(key);
        let Publisher { config, table, names, name, entry_buffer, .. } = self;
        for zone in table.zones_of(key, config) {
            if write_owner(name, key, zone).is_err() {
                // Names that are too long were never added.
                continue;
            }
            let key = zone.key(name);
            let hash = hash_key(&table.hasher, key);
            let Some(entry) = names.map.get(hash, key).and_then(ServiceEntry::new) else { continue };
            entry.write_with_readiness(entry_buffer, cluster, ready);
            if *entry_buffer != *entry.octets() {
                let changed = ChangedEntry { hash, names: 1, old: Some(entry), new: ServiceEntry::new(entry_buffer) };
                names.census.record(changed, || table.service_key(key));
                names.map.insert(hash, entry_buffer);
            }
        }
    }

    /// Stops waiting for a cluster, because it has synced or has missed its deadline. Until this call, unknown names that
    /// the cluster might have get SERVFAIL instead of NXDOMAIN.
    pub fn set_synced(&mut self, cluster: ClusterId) {
        self.names.census.update_cluster(cluster, |state| state.is_synced = true);
        let cluster_state = &self.table.cluster_states[cluster.index()];
        if !cluster_state.synced.swap(true, Ordering::AcqRel) {
            self.table.unsynced.fetch_sub(1, Ordering::Release);
        }
    }

    /// Stops waiting for the list of Secrets that register further clusters. From now on, names that only those clusters
    /// could have count as nonexistent.
    pub fn ignore_pending_registrations(&mut self) {
        if self.table.awaits_registrations.swap(false, Ordering::AcqRel) {
            self.table.unsynced.fetch_sub(1, Ordering::Release);
        }
    }

    /// Sets whether a cluster's data is from a snapshot. Its answers then have the extended error Stale
    /// Answer (RFC 8914).
    pub fn set_from_snapshot(&mut self, cluster: ClusterId, from_snapshot: bool) {
        let before = self.table.cluster_states[cluster.index()].from_snapshot.swap(from_snapshot, Ordering::AcqRel);
        self.count_full_path_reason(before, from_snapshot);
    }

    /// Updates the number of reasons that disable the fast path for answers, such as a cluster served from a snapshot.
    /// `before` says whether one such reason applied until this call, and `now` whether it applies afterwards.
    fn count_full_path_reason(&mut self, before: bool, now: bool) {
        if now && !before {
            self.table.full_path_reasons.fetch_add(1, Ordering::Release);
        } else if before && !now {
            self.table.full_path_reasons.fetch_sub(1, Ordering::Release);
        }
    }

    /// Sets the shares with which ClusterLoads move the clients of all names. This is a single write for each cluster.
    pub fn set_cluster_moves(&mut self, moves: &LoadMoves) {
        for cluster in (0..self.config.clusters.len() as u16).map(ClusterId) {
            let shares = moves.of(cluster);
            let bits = share_bits(PASSES, shares.passes) | share_bits(TAKES, shares.takes);
            self.set_impairments(cluster, PASSES | TAKES, bits);
        }
    }

    /// Sets the share of the answers that a gradual drain has moved away from a whole cluster, in 255ths.
    pub fn set_cluster_drain_share(&mut self, cluster: ClusterId, share: u8) {
        self.set_impairments(cluster, DRAIN_SHARE, share_bits(DRAIN_SHARE, share));
    }

    /// Sets whether a whole cluster is drained, and whether its names have the shortest TTL because of a drain. Answers
    /// need a single write. If a maintenance page begins or ceases to replace the cluster, all entries are also read once.
    pub fn set_drained(&mut self, cluster: ClusterId, drained: bool, short_ttl: bool) {
        if drained != self.table.cluster_states[cluster.index()].is_drained() {
            self.names.update_cluster(&self.table, cluster, |state| state.is_drained = drained);
        }
        let bits = (u32::from(drained) * DRAINED) | (u32::from(short_ttl) * SHORT_TTL);
        self.set_impairments(cluster, DRAINED | SHORT_TTL, bits);
    }

    /// Sets whether a cluster's API server is unresponsive. Its data may be outdated, so answers list it last among equally
    /// preferred clusters. This is a single write, whatever the number of services.
    pub fn set_unresponsive(&mut self, cluster: ClusterId, unresponsive: bool) {
        self.set_impairments(cluster, UNRESPONSIVE, if unresponsive { UNRESPONSIVE } else { 0 });
    }

    /// Sets whether most services of a cluster became unready at once. Answers then list it behind all other clusters. This
    /// is a single write, whatever the number of services.
    pub fn set_mass_unready(&mut self, cluster: ClusterId, unready: bool) {
        self.names.census.update_cluster(cluster, |state| state.is_mass_unready = unready);
        self.set_impairments(cluster, MASS_UNREADY, if unready { MASS_UNREADY } else { 0 });
    }

    /// Removes all services of a cluster from answers at once, except `survivors` (at most [`MAX_SURVIVING_SERVICES`]).
    /// This bridges the time after a mass deletion until each service's table entry is rebuilt. `None` ends the hiding.
    pub fn set_surviving_services(&mut self, cluster: ClusterId, survivors: Option<Vec<ServiceKey>>) {
        let cluster_state = &self.table.cluster_states[cluster.index()];
        let has_survivors = survivors.is_some();
        if let Some(mut survivors) = survivors {
            debug_assert!(survivors.len() <= MAX_SURVIVING_SERVICES);
            survivors.sort();
            survivors.dedup();
            cluster_state.survivors.store(SurvivingServices(survivors).into());
        }
        self.set_impairments(cluster, MASS_LOSS, if has_survivors { MASS_LOSS } else { 0 });
    }

    /// Keeps a newly published service visible while `set_surviving_services` hides the cluster's other services.
    fn add_survivor(&mut self, cluster: ClusterId, key: &FederatedKey) {
        let cluster_state = &self.table.cluster_states[cluster.index()];
        if !cluster_state.has_mass_loss() {
            return;
        }
        // The list cannot contain host names.
        let Some(key) = key.as_service() else { return self.set_surviving_services(cluster, None) };
        let survivors = cluster_state.survivors.load_full();
        let Err(index) = survivors.0.binary_search(key) else { return };
        // The list is full. From now on, answers are correct once their entries are updated.
        if survivors.0.len() >= MAX_SURVIVING_SERVICES {
            return self.set_surviving_services(cluster, None);
        }
        let mut survivors = SurvivingServices::clone(&survivors);
        survivors.0.insert(index, key.clone());
        cluster_state.survivors.store(survivors.into());
    }

    /// Sets the bits in `mask` of the cluster's `impairments` (such as a drain or unresponsiveness) to `bits`.
    fn set_impairments(&mut self, cluster: ClusterId, mask: u32, bits: u32) {
        let impairments = &self.table.cluster_states[cluster.index()].impairments;
        let before = impairments.load(Ordering::Relaxed);
        let after = before & !mask | bits;
        if after == before {
            return;
        }
        impairments.store(after, Ordering::Release);
        self.count_full_path_reason(before & FOR_FULL_PATH != 0, after & FOR_FULL_PATH != 0);
        if let Some(changed) = &mut self.changed {
            changed.all = true;
        }
        if before == 0 {
            self.table.impaired_clusters.fetch_add(1, Ordering::Release);
        } else if after == 0 {
            self.table.impaired_clusters.fetch_sub(1, Ordering::Release);
        }
    }

    /// Reserves space for this total number of services. Growing once is faster than growing repeatedly.
    pub fn reserve(&mut self, services: usize) {
        // A host name is in only one zone.
        let zones = self.table.zones.iter().filter(|zone| zone.has_services()).count().max(1);
        self.names.map.reserve(services * zones);
    }

    /// Sets the function that maps a zone's configured name to its index in the metrics. It stays in effect after the
    /// configuration is reloaded.
    pub fn label_zones(&mut self, label: impl Fn(&str) -> u8 + Send + Sync + 'static) {
        self.zone_labeler = Some(Box::new(label));
        self.apply_zone_labels();
    }

    fn apply_zone_labels(&self) {
        let Some(label) = &self.zone_labeler else { return };
        for zone in &self.table.zones {
            zone.set_label(label(&self.config.zones[zone.config_index].name.to_string()));
        }
    }

    /// Sets the geo map, which must match the clusters of the current configuration.
    pub fn set_geo_map(&mut self, geo_map: GeoMap) {
        self.table.geo_map.store(Arc::new(geo_map));
    }

    /// Returns a handle for updating the map of client locations. It is valid until [`replace`](Publisher::replace).
    pub fn geo_map_publisher(&self) -> GeoMapPublisher {
        GeoMapPublisher { table: Arc::downgrade(&self.table) }
    }

    /// Returns the cache of DNSSEC signatures, or `None` if no zone is signed.
    pub fn signatures(&self) -> Option<&Signatures> {
        self.table.signatures.as_deref()
    }

    pub fn challenge_publisher(&self) -> ChallengePublisher {
        ChallengePublisher(self.reader.clone())
    }

    /// Returns where the addresses of the host name `name` can come from, in the order in which they apply. Returns `None`
    /// if another server is responsible for the name.
    pub fn name_sources(&self, name: &str) -> Option<Vec<NameSource>> {
        let name = Name::parse(name).ok()?;
        let zone = self.table.zones.iter().find(|zone| name.is_at_or_below(&zone.apex))?;
        (!zone.is_occluded(&name)).then(|| name_sources(&name, zone, &self.config))
    }

    /// Returns the names of a service or host name in all zones that can have it.
    pub fn names_of(&self, key: &FederatedKey) -> Vec<Name> {
        self.table.zones_of(key, &self.config).filter_map(|zone| owner_name(key, zone)).collect()
    }

    pub fn census(&self) -> &Census {
        &self.names.census
    }

    /// Returns the worst state of a service or host name in its zones, or `None` if no cluster publishes it.
    pub fn name_state(&self, key: &FederatedKey) -> Option<NameState> {
        self.standings(key).filter_map(|name| name.state()).min()
    }

    /// Returns the standings of the clusters of a service or host name, for each zone that has it.
    pub fn standings(&self, key: &FederatedKey) -> impl Iterator<Item = NameStandings> {
        let mut wire = Vec::new();
        self.table.zones_of(key, &self.config).filter_map(move |zone| self.standings_in_zone(key, zone, &mut wire))
    }

    /// Returns the standings in one zone. `wire` is a buffer for the name.
    fn standings_in_zone(&self, key: &FederatedKey, zone: &Zone, wire: &mut Vec<u8>) -> Option<NameStandings> {
        Some(self.names.census.standings(self.entry_in_zone(key, zone, wire)?))
    }

    /// Returns the complete entry of a service or host name in each zone that has it.
    pub(crate) fn entries(&self, key: &FederatedKey) -> Vec<(&Zone, ServiceEntry<'_>)> {
        let mut wire = Vec::new();
        let zones = self.table.zones_of(key, &self.config);
        zones.filter_map(|zone| Some((zone, self.entry_in_zone(key, zone, &mut wire)?.complete()))).collect()
    }

    /// Returns the entry with the candidates of a name in one zone. `wire` is a buffer for the name.
    fn entry_in_zone(&self, key: &FederatedKey, zone: &Zone, wire: &mut Vec<u8>) -> Option<ServiceEntry<'_>> {
        write_owner(wire, key, zone).ok()?;
        let key = zone.key(wire);
        let entry = self.names.map.get(hash_key(&self.table.hasher, key), key)?;
        ServiceEntry::new(resolve(&self.names.map, entry))
    }

    /// Returns up to `limit` names that have a `trouble`, those that got it last first. A Service appears once, although the
    /// census counts it for each zone.
    pub fn newest_names(&self, trouble: Trouble, limit: usize) -> Vec<FederatedKey> {
        self.names.newest_names(&self.table, trouble, limit)
    }

    /// Returns up to `limit` names whose clusters meet a condition. If there are some, this can read the whole table.
    pub fn find_names(&self, limit: usize, condition: impl Fn(&NameStandings) -> bool) -> Vec<FederatedKey> {
        self.names.find_names(&self.table, limit, condition)
    }

    /// Returns the clusters that have stopped or started serving names since the last call. The first call for a table starts
    /// their recording.
    pub fn take_serving_changes(&mut self) -> Vec<ServingChange> {
        self.names.census.changes.replace(Vec::new()).unwrap_or_default()
    }

    pub fn reader(&self) -> &TableReader {
        &self.reader
    }

    pub fn config(&self) -> &Arc<Config> {
        &self.config
    }

    /// Returns the number of services and namespaces in all zones.
    pub fn name_count(&self) -> usize {
        self.names.map.len() - self.names.sets.by_id.len()
    }
}

/// Candidate sets.
impl Publisher {
    pub fn sets(&self) -> impl Iterator<Item = &CandidateSet> {
        self.names.sets.by_id.values()
    }

    /// Returns the set with this [key](CandidateSet::key), or `None` if it has no members any more.
    pub fn set(&self, key: &FederatedKey) -> Option<&CandidateSet> {
        self.names.sets.by_id.get(&SetId(key.set_number()?))
    }

    /// Returns the set of which a name is a member.
    pub fn set_of(&self, name: &FederatedKey) -> Option<&CandidateSet> {
        let host = name.as_host()?;
        let zone = self.table.zones_of(name, &self.config).next()?;
        let owner = self.config.zones[zone.config_index].owner_of(host)?;
        let key = zone.key(owner.as_wire());
        let entry = self.names.map.get(hash_key(&self.table.hasher, key), key)?;
        self.names.sets.by_id.get(&SetId::of(entry)?)
    }

    /// Returns the members of the set with this key in no particular order.
    pub fn members(&self, set: &FederatedKey) -> impl Iterator<Item = FederatedKey> {
        self.set(set)
            .into_iter()
            .flat_map(|set| &set.members)
            .filter_map(|hash| self.table.service_key(self.names.map.key_with_hash(*hash)?))
    }
}

impl AnswerTable {
    /// Returns the zones that publish this service or host name. A host name is in at most one.
    fn zones_of<'t>(&'t self, key: &FederatedKey, config: &Config) -> impl Iterator<Item = &'t Zone> + use<'t> {
        let host_zone = key.as_host().map(|host| ZoneConfig::position_for(&config.zones, host));
        self.zones.iter().filter(move |zone| match host_zone {
            None => zone.has_services(),
            Some(position) => position == Some(zone.config_index),
        })
    }
}

/// Returns the name of a service or host in a zone, or `None` if it is too long.
pub(crate) fn owner_name(key: &FederatedKey, zone: &Zone) -> Option<Name> {
    let mut wire = Vec::new();
    write_owner(&mut wire, key, zone).ok()?;
    Name::from_wire(&wire).ok()
}

/// Writes the name of a service or host in a zone to `wire`.
fn write_owner(wire: &mut Vec<u8>, key: &FederatedKey, zone: &Zone) -> Result<(), NameError> {
    match key {
        FederatedKey::Service(key) => write_service_name(wire, &key.name, &key.namespace, &zone.apex),
        FederatedKey::Host(host) => {
            let owner = Name::parse(host.as_str())?.replace_suffix(&zone.host_domain, &zone.apex);
            owner.ok_or(NameError::LongName)?.as_wire().clone_into(wire);
            Ok(())
        }
    }
}

/// Replaced data that readers may still use for a moment.
///
/// Freeing it takes milliseconds. The owner therefore waits until it [is unused](Retired::is_unused) before
/// dropping it. Otherwise, the last worker that uses it would free it between queries.
#[must_use = "if dropped immediately, a worker may have to free it"]
pub struct Retired(pub(super) Arc<dyn Send + Sync>);

impl Retired {
    /// Reports whether all readers have finished using the data.
    pub fn is_unused(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}
