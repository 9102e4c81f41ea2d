//! Forecast of the loss of clusters: which clusters would get their clients, and would these have room?
//!
//! The [ladder](crate::ladder) names the receivers. Their room is the work that the maxima of their autoscalers allow at the
//! target, less their present work. docs/capacity.md has the same rules for users.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use super::Control;
use crate::dns::wire::Question;
use crate::ladder::Takeover;
use crate::load::{KEPT_SHARE, NoLoad, Scale, services_behind};
use crate::model::{
    ClusterBackend, ClusterId, FederatedKey, Label, Load, Moment, ServiceKey, View, count_of, sorted_unique,
};
use crate::table::entry::{flag, routing_flag};
use crate::table::{ClientAddress, PinnedTable, ServiceEntry, StaticMatch, Zone, owner_name, uses_autoscalers};

/// Effect of the loss of clusters on a name that one of them serves.
#[derive(Debug, Clone, PartialEq)]
pub struct NameForecast {
    pub name: FederatedKey,
    /// Worst verdict among the name's Services.
    pub verdict: LossVerdict,
    /// Clusters that would get clients of the lost ones, in the order of the configuration.
    pub receivers: Vec<ClusterId>,
    /// Ready pods of the Service that the verdict is about; `None`: some cluster's pods cannot be counted.
    pub ready_pods: Option<ReadyPods>,
}

/// Outcome for a name, worst first.
#[derive(Debug, Clone, PartialEq)]
pub enum LossVerdict {
    /// Some or all clients would have no cluster. Drained clusters and maintenance pages do not count.
    NoCluster,
    TooLittleRoom(Shortage),
    Unknown(Doubt),
    Survives,
}

/// Work of a Service in the lost clusters, which exceeds the room of the receivers.
#[derive(Debug, Clone, PartialEq)]
pub struct Shortage {
    pub service: ServiceKey,
    pub needed: f64,
    pub room: f64,
    pub unit: WorkUnit,
}

/// Unit in which the work of a Service is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkUnit {
    Millicores,
    /// Pods at their autoscaler's target. They count as equal, because the size of some is unknown.
    Pods,
}

/// Reason why a forecast cannot tell whether the room suffices.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("{0}: {1}")]
    NoLoad(Label, NoLoad),
    #[error("{0}: a published load has no size")]
    NoSize(Label),
    #[error("{0}: no Service with the same role is behind the name")]
    NoService(Label),
    #[error("{0}: its data is incomplete, from a snapshot, or no longer updated")]
    Outdated(Label),
    #[error("{0}: a gradual drain or undrain is under way")]
    Draining(Label),
    #[error("{0}: its load is 2 or more, so it may have more work than it shows")]
    Saturated(Label),
    #[error("{0} may get more clients than it can serve or pass on")]
    SmallReceiver(Label),
    #[error("the room suffices in total, but not in each order or zone, whose parts of the traffic are unknown")]
    SeveralOrders,
}

/// Numbers of the ready pods of a Service. If peers have rounded them, `lost` is a minimum and `receiving` a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadyPods {
    pub lost: u32,
    pub receiving: u32,
    pub are_exact: bool,
}

/// Clients of one order in one zone that would move.
struct MovedClients {
    takeover: Takeover,
    /// True if the autoscalers of the receivers move clients from a full one to the others.
    is_steered: bool,
    /// Receivers with a gradual drain.
    draining: Vec<ClusterId>,
}

/// Name whose clients would move, with its clusters in all orders and zones.
struct AffectedName<'a> {
    key: &'a FederatedKey,
    backends: &'a [ClusterBackend],
    moves: &'a [MovedClients],
    senders: Vec<ClusterId>,
    receivers: Vec<ClusterId>,
}

/// Load and pods of a Service in one cluster.
struct Usage {
    cluster: ClusterId,
    load: Load,
    scale: Scale,
}

impl Control {
    /// Returns the forecasts for those of `names` whose clients would move if the `lost` clusters failed now. A lost
    /// cluster that is not synced may serve further names.
    pub fn forecast_loss(&self, lost: &[ClusterId], names: &[FederatedKey], now: Moment) -> Vec<NameForecast> {
        let mut forecasts = Vec::new();
        self.index.services(names, |key, service| {
            let moves = self.moved_clients(key, lost);
            if moves.is_empty() {
                return;
            }
            let name = AffectedName {
                key,
                backends: service.map_or(&[], |service| &service.backends),
                moves: &moves,
                senders: sorted_unique(moves.iter().flat_map(|moved| moved.takeover.senders.iter().copied())),
                receivers: sorted_unique(moves.iter().flat_map(|moved| moved.takeover.receivers.iter().copied())),
            };
            let (verdict, ready_pods) = self.judge_name(&name, now);
            forecasts.push(NameForecast { name: key.clone(), verdict, receivers: name.receivers, ready_pods });
        });
        forecasts
    }

    /// Returns the clients of a name that the `lost` clusters serve, for each zone and order.
    fn moved_clients(&self, key: &FederatedKey, lost: &[ClusterId]) -> Vec<MovedClients> {
        let config = self.config();
        let mut moves = Vec::new();
        self.publisher.reader().with(|table| {
            for (zone, entry) in self.publisher.entries(key) {
                if is_replaced_by_zone_file(key, zone) || !has_remaining_clients(table, entry, lost) {
                    continue;
                }
                let is_steered = uses_autoscalers(&config.zones[zone.config_index], entry.settings(), config);
                for takeover in self.publisher.census().standings(entry).takeovers(lost) {
                    moves.push(MovedClients::new(takeover, is_steered, entry, table));
                }
            }
        });
        moves
    }

    /// Returns the worst verdict among the Services of the lost clusters, with the ready pods of that Service.
    fn judge_name(&self, name: &AffectedName<'_>, now: Moment) -> (LossVerdict, Option<ReadyPods>) {
        if name.moves.iter().any(|moved| moved.takeover.receivers.is_empty()) {
            return (LossVerdict::NoCluster, None);
        }
        let mut verdicts = Vec::new();
        for &sender in name.senders.iter().filter(|sender| name.services_in(**sender).is_empty()) {
            verdicts.push((LossVerdict::Unknown(Doubt::NoService(self.cluster_name(sender).clone())), None));
        }
        for service in sorted_unique(name.senders.iter().flat_map(|sender| name.services_in(*sender))) {
            let verdict = self.judge_service(name, service, now).unwrap_or_else(LossVerdict::Unknown);
            verdicts.push((verdict, self.ready_pods(name, service)));
        }
        // Among equal verdicts, a lack of pods is the one to report.
        let worst =
            verdicts.into_iter().min_by_key(|(verdict, pods)| (verdict.rank(), !pods.is_some_and(ReadyPods::are_few)));
        worst.expect("each sender has a verdict")
    }

    /// Compares the work of a Service in the lost clusters with the room of the receivers.
    fn judge_service(&self, name: &AffectedName<'_>, service: &ServiceKey, now: Moment) -> Result<LossVerdict, Doubt> {
        let mut senders = Vec::new();
        for (cluster, service) in name.senders_of(service) {
            senders.push(self.usage(cluster, service, now)?);
        }
        let mut receivers = Vec::new();
        let mut doubts = Vec::new();
        for &cluster in &name.receivers {
            match self.usage_of_receiver(name, cluster, service, now) {
                Ok(usage) => receivers.push(usage),
                Err(doubt) => doubts.push((cluster, doubt)),
            }
        }

        let has_sizes = senders.iter().chain(&receivers).all(|usage| usage.scale.pod_millicores.is_some());
        let unit = if has_sizes { WorkUnit::Millicores } else { WorkUnit::Pods };
        let needed: f64 = senders.iter().map(|usage| usage.work(unit)).sum();
        let room = total_room(&receivers, unit);
        if doubts.is_empty() && needed > room {
            return Ok(LossVerdict::TooLittleRoom(Shortage { service: service.clone(), needed, room, unit }));
        }

        // The clients of any order may cause all the work, and any of its receivers may be the nearest one for them.
        for moved in name.moves {
            let clusters = &moved.takeover.receivers;
            let known = Vec::from_iter(receivers.iter().filter(|usage| clusters.contains(&usage.cluster)));
            let has_room = !known.is_empty() && needed <= total_room(known.iter().copied(), unit);
            if let Some((_, doubt)) = doubts.iter().find(|(cluster, _)| clusters.contains(cluster))
                && !(has_room && moved.is_steered)
            {
                return Err(doubt.clone());
            }
            if !has_room {
                return Err(Doubt::SeveralOrders);
            }
            let kept_share = if moved.is_steered { KEPT_SHARE } else { 1.0 };
            if let Some(small) = known.iter().find(|usage| kept_share * (usage.work(unit) + needed) > usage.limit(unit))
            {
                return Err(Doubt::SmallReceiver(self.cluster_name(small.cluster).clone()));
            }
        }
        match senders.iter().chain(&receivers).find(|usage| usage.load.is_saturated()) {
            Some(usage) => Err(Doubt::Saturated(self.cluster_name(usage.cluster).clone())),
            None => Ok(LossVerdict::Survives),
        }
    }

    fn usage_of_receiver(
        &self,
        name: &AffectedName<'_>,
        cluster: ClusterId,
        service: &ServiceKey,
        now: Moment,
    ) -> Result<Usage, Doubt> {
        let label = self.cluster_name(cluster);
        if name.moves.iter().any(|moved| moved.draining.contains(&cluster)) {
            return Err(Doubt::Draining(label.clone()));
        }
        let counterpart = name.counterpart(cluster, service).ok_or_else(|| Doubt::NoService(label.clone()))?;
        self.usage(cluster, counterpart, now)
    }

    fn usage(&self, cluster: ClusterId, service: &ServiceKey, now: Moment) -> Result<Usage, Doubt> {
        let label = self.cluster_name(cluster);
        let state = self.cluster(cluster);
        if !state.is_synced || state.is_unresponsive || state.snapshot_time().is_some() {
            return Err(Doubt::Outdated(label.clone()));
        }
        let measurement = self.loads().measure(cluster, service, &self.index, now);
        let measurement = measurement.map_err(|reason| Doubt::NoLoad(label.clone(), reason))?;
        let scale = measurement.scale().ok_or_else(|| Doubt::NoSize(label.clone()))?;
        Ok(Usage { cluster, load: measurement.load, scale })
    }

    fn ready_pods(&self, name: &AffectedName<'_>, service: &ServiceKey) -> Option<ReadyPods> {
        let range_of = |cluster, service| self.index.workload(cluster, service)?.ready_pod_range;
        let mut pods = ReadyPods { lost: 0, receiving: 0, are_exact: true };
        for (cluster, service) in name.senders_of(service) {
            let (min, max) = range_of(cluster, service)?.into_inner();
            pods.lost = pods.lost.saturating_add(min);
            pods.are_exact &= min == max;
        }
        for &cluster in &name.receivers {
            let (min, max) = range_of(cluster, name.counterpart(cluster, service)?)?.into_inner();
            pods.receiving = pods.receiving.saturating_add(max);
            pods.are_exact &= min == max;
        }
        Some(pods)
    }
}

impl LossVerdict {
    /// Returns a number that is lower for worse verdicts.
    fn rank(&self) -> u8 {
        match self {
            LossVerdict::NoCluster => 0,
            LossVerdict::TooLittleRoom(_) => 1,
            LossVerdict::Unknown(_) => 2,
            LossVerdict::Survives => 3,
        }
    }
}

/// Writes the figures, such as "needs 15.00 cores, room for 0.50".
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortage { needed, room, .. } = self;
        match self.unit {
            WorkUnit::Millicores => write!(f, "needs {:.2} cores, room for {:.2}", needed / 1000.0, room / 1000.0),
            WorkUnit::Pods => write!(f, "needs {needed:.2} pods, room for {room:.2}"),
        }
    }
}

/// Writes the figures, such as "from 30 ready pods to 1".
impl fmt::Display for ReadyPods {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at_least, at_most) = if self.are_exact { ("", "") } else { ("at least ", "at most ") };
        write!(f, "from {at_least}{} to {at_most}{}", count_of(self.lost, "ready pod"), self.receiving)
    }
}

impl ReadyPods {
    /// Reports whether the work of each receiving pod would more than double, if all pods are equally busy.
    pub fn are_few(self) -> bool {
        self.receiving < self.lost
    }
}

impl MovedClients {
    /// Adds the shares and gradual drains of `entry` to a takeover. `is_steered` is the setting of the name in its zone.
    fn new(takeover: Takeover, is_steered: bool, entry: ServiceEntry<'_>, table: &PinnedTable<'_>) -> MovedClients {
        let mut moved = MovedClients { is_steered, draining: Vec::new(), takeover };
        for candidate in entry.candidates_in_order(moved.takeover.order.into()) {
            let cluster = candidate.cluster();
            if !moved.takeover.receivers.contains(&cluster) {
                continue;
            }
            moved.is_steered &= !candidate.has_routing_flag(routing_flag::SHARE);
            if candidate.drain_share() > 0 || table.cluster_states()[cluster.index()].drain_share() > 0 {
                moved.draining.push(cluster);
            }
        }
        moved
    }
}

impl<'a> AffectedName<'a> {
    /// Returns the Services behind the name in one cluster, without repetitions.
    fn services_in(&self, cluster: ClusterId) -> Vec<&'a ServiceKey> {
        let start = self.backends.partition_point(|backend| backend.cluster < cluster);
        let end = self.backends.partition_point(|backend| backend.cluster <= cluster);
        sorted_unique(services_behind(self.key, &self.backends[start..end]))
    }

    /// Returns the Service that does the work of `service` in `cluster`. The routes of a host name can lead to a Service
    /// with another name in each cluster. That is unambiguous only if the lost clusters and this one have one each.
    fn counterpart(&self, cluster: ClusterId, service: &ServiceKey) -> Option<&'a ServiceKey> {
        let services = self.services_in(cluster);
        if let [only] = services[..]
            && self.senders.iter().all(|sender| self.services_in(*sender).len() <= 1)
        {
            return Some(only);
        }
        services.into_iter().find(|other| *other == service)
    }

    /// Returns the lost clusters that have a counterpart of `service`, with that counterpart.
    fn senders_of(&self, service: &ServiceKey) -> impl Iterator<Item = (ClusterId, &'a ServiceKey)> {
        self.senders.iter().filter_map(move |&cluster| Some((cluster, self.counterpart(cluster, service)?)))
    }
}

impl Usage {
    /// Returns the present work. Pods that are not ready do none.
    fn work(&self, unit: WorkUnit) -> f64 {
        // Dividing last keeps whole numbers exact, so that a room that just suffices is not lost to rounding.
        f64::from(self.scale.ready_pods) * self.pod_size(unit) * f64::from(u8::from(self.load)) / 100.0
    }

    /// Returns the work of the highest number of replicas at the autoscaler's target.
    fn limit(&self, unit: WorkUnit) -> f64 {
        f64::from(self.scale.max_replicas) * self.pod_size(unit)
    }

    fn pod_size(&self, unit: WorkUnit) -> f64 {
        match unit {
            WorkUnit::Millicores => self.scale.pod_millicores.map_or(0.0, f64::from),
            WorkUnit::Pods => 1.0,
        }
    }
}

/// Returns the further work that these clusters can do. One that is above its limit needs some room of the others.
fn total_room<'u>(receivers: impl IntoIterator<Item = &'u Usage>, unit: WorkUnit) -> f64 {
    receivers.into_iter().map(|usage| usage.limit(unit) - usage.work(unit)).sum::<f64>().max(0.0)
}

/// Reports whether the zone file answers for a name, so that its clusters get no clients from this zone.
fn is_replaced_by_zone_file(key: &FederatedKey, zone: &Zone) -> bool {
    let mut question = Question::new();
    if owner_name(key, zone).and_then(|name| question.read_name(name.as_wire(), 0)).is_none() {
        return false;
    }
    match zone.search_static(&question, false) {
        StaticMatch::Exact(node) => node.replaces_service(),
        StaticMatch::ZoneCut { .. } | StaticMatch::Dname { .. } => true,
        StaticMatch::ClosestEncloser { .. } => false,
    }
}

/// Reports whether clients outside of the `lost` clusters can reach one of them for a name. Without a load balancer, that
/// takes a headless Service and a cluster that reaches its pods.
fn has_remaining_clients(table: &PinnedTable<'_>, entry: ServiceEntry<'_>, lost: &[ClusterId]) -> bool {
    let anywhere = IpAddr::from(Ipv4Addr::UNSPECIFIED);
    let mut candidates = entry.candidates().filter(|candidate| lost.contains(&candidate.cluster()));
    candidates.any(|candidate| {
        candidate.has(flag::EXPOSED)
            || table.clusters_with_view().filter(|(cluster, _)| !lost.contains(cluster)).any(|(cluster, _)| {
                let client = table.client_context(View::Internal(cluster), || ClientAddress::new(&anywhere, false));
                candidate.is_visible_from(client.proximities()[candidate.cluster().index()])
            })
    })
}
