//! The ladder: does this cluster serve this name, and if not, why?
//!
//! 1. [`Facts`] are what Kubernetes objects, probes and operators say about one cluster for one name.
//! 2. [`Facts::standing`] puts each address family on one of five [steps](Step), and names the [`Cause`].
//! 3. [`ActiveGroup`] picks the group of the name's `order` that gets the traffic. An answer has the best-ranked addresses of
//!    that group.
//! 4. [`NameStandings`] says whether the name as a whole is served, has failed over, or is down.
//!
//! No other module builds a [`Rank`]. Answers, the history, metrics, waits, `drain` and `publish` all ask this one.
//! docs/reference/answers.md has the same rules for users.

mod name;

use serde::{Deserialize, Serialize};

pub use self::name::{Member, NameStandings, NameState, Takeover};
use crate::model::{ClusterBackend, Grade, Health};

/// Ability of a cluster to take the traffic of a name, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    #[default]
    Working,
    /// Requests succeed, but the cluster only gets traffic if no other one is working. A drained cluster is an example.
    Reserve,
    /// The gateway accepts connections and the application has ready pods, but requests probably fail.
    Degraded,
    /// No probe reaches the load balancer, but too few clusters have confirmed that.
    Suspect,
    /// The load balancer is down, or no pod is ready.
    Failing,
}

impl Step {
    /// Reports whether requests succeed at this step.
    #[inline]
    pub fn can_serve(self) -> bool {
        self <= Step::Reserve
    }

    /// Returns the words for messages.
    pub fn label(self) -> &'static str {
        match self {
            Step::Working => "working",
            Step::Reserve => "in reserve",
            Step::Degraded => "degraded",
            Step::Suspect => "suspect",
            Step::Failing => "failing",
        }
    }
}

/// Reason why a cluster is not working, from the mildest to the most severe. [`Facts`] and [`Probes`] explain them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Waiting,
    BelowMinimum,
    Lost,
    MaintenancePage,
    Held,
    Drained,
    FalseCondition,
    FailedProbe,
    MissingPods,
    NoAddress,
    /// The cluster does not have the name.
    Absent,
}

/// Everything that decides the standing of one cluster for one name, as one kind of client sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Facts {
    pub pods: Pods,
    /// True if the status of a route or Gateway reports a fault, such as `Programmed: False`.
    pub has_false_condition: bool,
    /// True if the cluster has fewer pods than `min-ready`, or lacks a part of the application that another one has.
    pub is_below_minimum: bool,
    /// True if the cluster works again after a failure, but `returnAfter` has not passed.
    pub is_waiting: bool,
    /// True if most services of the cluster became unready at once, so that their earlier readiness is kept.
    pub is_held: bool,
    /// True for a maintenance page: a cluster in a last group of only `addresses`.
    pub is_maintenance_page: bool,
    /// True if a directive, a weight or a share of 0 drains the cluster.
    pub is_drained: bool,
    /// Results for the [best](Probes::preference) address of each family; `None`: the cluster has no such address.
    pub ipv4: Option<Probes>,
    pub ipv6: Option<Probes>,
}

/// Ready pods of the application and of its gateway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pods {
    #[default]
    Ready,
    /// There are ready pods, but a port or the rule for most requests has none.
    Partial,
    Missing,
}

/// Results of the probes of one address. The default describes an address that is up, or that needs no probe.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probes {
    pub health: Health,
    /// True if the address is not up, but its TCP probe is. Only the name's own probe fails then.
    pub is_port_up: bool,
    /// True if the name's HTTP or gRPC probe succeeds, here or for a voter. It is only set beside a false condition.
    pub request_succeeds: bool,
    /// True if the address is up for its own cluster, but no other voter reaches it any more.
    pub is_lost: bool,
}

impl Probes {
    /// Returns the key that orders the addresses of one family. The lowest one speaks for the family.
    pub fn preference(&self) -> impl Ord + use<> {
        let is_up = self.health == Health::Up;
        (!is_up, !is_up && !self.is_port_up, self.health, self.is_lost, !self.request_succeeds)
    }
}

impl From<Health> for Probes {
    fn from(health: Health) -> Probes {
        Probes { health, ..Probes::default() }
    }
}

impl Facts {
    /// Returns the facts that follow from the Kubernetes objects of a backend. They have no address yet.
    pub fn of(backend: &ClusterBackend) -> Facts {
        let origin = backend.origin.as_deref();
        let pods = match backend.grade() {
            Grade::WithoutEndpoints => Pods::Missing,
            Grade::Doubtful if origin.is_some_and(|origin| origin.has_failing_part) => Pods::Partial,
            Grade::Doubtful | Grade::Ready => Pods::Ready,
        };
        let has_false_condition = pods != Pods::Missing && origin.is_some_and(|origin| origin.has_false_condition);
        Facts { pods, has_false_condition, is_below_minimum: backend.is_below_minimum, ..Facts::default() }
    }

    /// Returns the facts for a client that gets a clusterIP or pods instead of the load balancer. These have no probes.
    #[inline]
    pub fn without_load_balancer(self) -> Facts {
        Facts { ipv4: Some(Probes::default()), ipv6: Some(Probes::default()), ..self }
    }

    /// Returns the facts that count for a cluster whose clients inside and outside of clusters get different addresses: the
    /// worse ones, unless they have no address.
    pub fn of_both_views(self, other: Facts) -> Facts {
        std::cmp::max_by_key(self, other, |facts| (facts.has_address(), facts.standing().rank(Family::Ipv4)))
    }

    fn has_address(&self) -> bool {
        self.ipv4.is_some() || self.ipv6.is_some()
    }

    /// Reports whether the Kubernetes objects show no fault.
    #[inline]
    pub fn is_ready(&self) -> bool {
        self.pods == Pods::Ready && !self.has_false_condition
    }

    /// Reports whether the cluster has a failure after which it must wait for `returnAfter`. A false condition is one even
    /// while requests succeed. Like the state of a name, this follows IPv4 if the cluster has it.
    pub fn starts_wait(&self) -> bool {
        !self.is_ready() || self.ipv4.or(self.ipv6).is_some_and(|probes| probes.health != Health::Up)
    }

    pub fn standing(&self) -> Standing {
        // A family without addresses gets the standing of the other one.
        let Some(probes) = self.ipv4.or(self.ipv6) else { return Standing::worst(Cause::NoAddress) };
        let ipv4 = self.judge(probes);
        let ipv6 = self.ipv6.filter(|ipv6| *ipv6 != probes).map_or(ipv4, |ipv6| self.judge(ipv6));
        Standing::new(ipv4, ipv6)
    }

    /// Returns the standing of the address family whose best address has these results.
    fn judge(&self, probes: Probes) -> FamilyStanding {
        let Some(cause) = self.cause(probes) else { return FamilyStanding::WORKING };
        let tier = self.tier(probes);

        // A false condition in all clusters must not hide that one of them has another fault.
        let has_other_fault = Facts { has_false_condition: false, is_drained: false, ..*self }.cause(probes).is_some();
        let comes_last = self.is_maintenance_page || (self.has_false_condition && has_other_fault);
        let rank = Rank::new(tier, self.is_drained, comes_last && tier <= Tier::Degraded);

        // Held and suspect addresses may well work, so clients that try all addresses get them last.
        let is_wanted = self.is_ready() && !self.is_drained;
        let gives_way = self.is_below_minimum || self.is_waiting || self.is_maintenance_page || probes.is_lost;
        let is_available = is_wanted && !gives_way && probes.health != Health::Down;
        let is_spare = is_available || (is_wanted && probes.health == Health::Suspect);
        let spare_up_to = if is_spare { Rank::LAST_THAT_SERVES } else { Rank::BEFORE_ALL };
        FamilyStanding { rank, cause: Some(cause), is_available, spare_up_to }
    }

    /// Returns the most severe reason why a family is not working, or `None` if it is.
    fn cause(&self, probes: Probes) -> Option<Cause> {
        match self {
            Facts { pods: Pods::Partial | Pods::Missing, .. } => Some(Cause::MissingPods),
            _ if probes.health != Health::Up => Some(Cause::FailedProbe),
            Facts { has_false_condition: true, .. } => Some(Cause::FalseCondition),
            Facts { is_drained: true, .. } => Some(Cause::Drained),
            Facts { is_held: true, .. } => Some(Cause::Held),
            Facts { is_maintenance_page: true, .. } => Some(Cause::MaintenancePage),
            _ if probes.is_lost => Some(Cause::Lost),
            Facts { is_below_minimum: true, .. } => Some(Cause::BelowMinimum),
            Facts { is_waiting: true, .. } => Some(Cause::Waiting),
            _ => None,
        }
    }

    /// Returns how far down the ladder a family is that is not working.
    fn tier(&self, probes: Probes) -> Tier {
        let is_up = probes.health == Health::Up;
        // A controller can report a fault while the gateway serves on with its old configuration.
        let is_condition_refuted = self.pods == Pods::Ready && probes.request_succeeds;
        if is_up && (self.is_ready() || is_condition_refuted) {
            return Tier::Reserve;
        }
        if self.pods != Pods::Missing && (is_up || probes.is_port_up) {
            return Tier::Degraded;
        }
        match (self.is_ready(), probes.health) {
            (true, Health::Up | Health::Suspect) => Tier::Suspect,
            (true, Health::Down) => Tier::Down,
            (false, Health::Up) => Tier::UnreadyAndUp,
            (false, Health::Suspect) => Tier::UnreadyAndSuspect,
            (false, Health::Down) => Tier::UnreadyAndDown,
        }
    }
}

/// [Steps](Step) after the first, with the last one divided. Ready clusters come before unready ones, because a load balancer
/// that works again stays down for a hold time. Probes still order the unready ones, because Services without EndpointSlices
/// are unready everywhere.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Tier {
    Reserve = 1,
    Degraded,
    Suspect,
    Down,
    UnreadyAndUp,
    UnreadyAndSuspect,
    UnreadyAndDown,
}

/// Address family for which a [`Standing`] is asked. A cluster with only one family has that one's standing for all three.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    Ipv4,
    Ipv6,
    /// The better one of both. SRV targets, HTTPS records and aliases stand for both families.
    Better,
}

impl Family {
    #[inline]
    pub fn new(v4: bool) -> Family {
        if v4 { Family::Ipv4 } else { Family::Ipv6 }
    }
}

/// Place of one cluster on the ladder of one name, for each [`Family`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing([FamilyStanding; 3]);

/// Place of one address family on the ladder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FamilyStanding {
    rank: Rank,
    cause: Option<Cause>,
    is_available: bool,
    /// Limit for listing this family as a spare, at the end of answers whose best addresses have this rank or a better one.
    spare_up_to: Rank,
}

impl FamilyStanding {
    const WORKING: FamilyStanding =
        FamilyStanding { rank: Rank::WORKING, cause: None, is_available: true, spare_up_to: Rank::LAST_THAT_SERVES };

    /// Returns a standing whose addresses are only in answers if no others are better.
    fn unavailable(rank: Rank, cause: Option<Cause>) -> FamilyStanding {
        FamilyStanding { rank, cause, is_available: false, spare_up_to: Rank::BEFORE_ALL }
    }
}

impl Standing {
    /// Standing of a cluster that has an address and no fault.
    pub const WORKING: Standing = Standing([FamilyStanding::WORKING; 3]);

    fn new(ipv4: FamilyStanding, ipv6: FamilyStanding) -> Standing {
        let better = if ipv6.rank < ipv4.rank { ipv6 } else { ipv4 };
        Standing([ipv4, ipv6, FamilyStanding { spare_up_to: ipv4.spare_up_to.max(ipv6.spare_up_to), ..better }])
    }

    fn worst(cause: Cause) -> Standing {
        Standing([FamilyStanding::unavailable(Rank::WORST, Some(cause)); 3])
    }

    /// Returns the standing of a cluster of which only the steps for IPv4 and IPv6 are known, as from an object that
    /// `signpost publish` has stored. `precedence`, from 0 to 2, orders the clusters of a step.
    pub fn of_steps(steps: [Step; 2], precedence: u8) -> Standing {
        let [ipv4, ipv6] = steps.map(|step| FamilyStanding::unavailable(Rank::of_step(step, precedence), None));
        Standing::new(ipv4, ipv6)
    }

    #[inline]
    pub fn rank(&self, family: Family) -> Rank {
        self.0[family as usize].rank
    }

    /// Returns the step that counts for the name's state and for reports: that of IPv4, if the cluster has this family.
    pub fn step(&self) -> Step {
        self.rank(Family::Ipv4).step()
    }

    /// Returns the reason why a family is not working, if it is not.
    #[inline]
    pub fn cause(&self, family: Family) -> Option<Cause> {
        self.0[family as usize].cause
    }

    /// Reports whether clients are meant to use a family: it is working, or only held or suspect.
    #[inline]
    pub fn is_available(&self, family: Family) -> bool {
        self.0[family as usize].is_available
    }

    /// Reports whether an answer whose best addresses have the rank `best` includes those of this cluster.
    #[inline(always)]
    pub fn is_listed(&self, family: Family, best: Rank) -> bool {
        let standing = &self.0[family as usize];
        standing.rank <= best || best <= standing.spare_up_to
    }

    /// Makes answers include the cluster behind any other one.
    pub fn list_always(&mut self) {
        for family in &mut self.0 {
            family.spare_up_to = Rank::WORST;
        }
    }
}

/// Exact place on the ladder; lower is better. Within a step, drained clusters come last. Before them come maintenance pages,
/// and clusters that have a false condition and a second fault. So each [`Tier`] has four numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank(u8);

impl Rank {
    /// Value that is better than the rank of every cluster.
    const BEFORE_ALL: Rank = Rank(0);
    pub const WORKING: Rank = Rank(1);
    const LAST_THAT_SERVES: Rank = Rank::new(Tier::Reserve, true, true);
    /// Rank of a cluster without an address. No rank is worse.
    const WORST: Rank = Rank::new(Tier::UnreadyAndDown, true, true);

    const fn new(tier: Tier, is_drained: bool, comes_last: bool) -> Rank {
        Rank(4 * tier as u8 + 2 * is_drained as u8 + comes_last as u8)
    }

    fn of_step(step: Step, precedence: u8) -> Rank {
        Rank(4 * step as u8 + Rank::WORKING.0 + precedence.min(2))
    }

    #[inline]
    pub fn step(self) -> Step {
        match self.0 / 4 {
            0 => Step::Working,
            1 => Step::Reserve,
            2 => Step::Degraded,
            3 => Step::Suspect,
            _ => Step::Failing,
        }
    }
}

/// Set of ranks. Answers use it to find the best one without branches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ranks(u32);

impl Ranks {
    #[inline]
    pub fn insert_if(&mut self, condition: bool, rank: Rank) {
        self.0 |= u32::from(condition) << (rank.0 % 32);
    }

    #[inline]
    pub fn contains(self, rank: Rank) -> bool {
        self.0 >> (rank.0 % 32) & 1 != 0
    }

    /// Returns the best rank of the set, or the worst possible one if the set is empty.
    #[inline]
    pub fn best(self) -> Rank {
        Rank((self.0 | 1 << Rank::WORST.0).trailing_zeros() as u8)
    }
}

/// Cluster that has an address, and that the name's `order` lists.
#[derive(Debug, Clone, Copy)]
pub struct Contender {
    pub standing: Standing,
    /// Position in the `order`. Lower groups get the traffic first.
    pub group: u16,
    pub has_ipv4: bool,
}

/// Group of an `order` that gets the traffic, for all record types: the first one with a cluster of the best rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveGroup {
    pub group: u16,
    pub rank: Rank,
    /// Family by which the clusters were compared.
    pub family: Family,
}

impl ActiveGroup {
    /// Returns the active group, or `None` without contenders. IPv4 decides, because clients with IPv6 fall back to IPv4, but
    /// not the reverse. Only if no IPv4 address can serve does each cluster compete with its better family.
    #[inline]
    pub fn among(contenders: impl Iterator<Item = Contender> + Clone) -> Option<ActiveGroup> {
        let can_ipv4_serve = contenders.clone().any(|cluster| cluster.has_ipv4 && cluster.standing.step().can_serve());
        let family = if can_ipv4_serve { Family::Ipv4 } else { Family::Better };
        let (rank, group) = contenders.map(|cluster| (cluster.standing.rank(family), cluster.group)).min()?;
        Some(ActiveGroup { group, rank, family })
    }
}

/// Reports whether a name has no AAAA records, given the best rank of each family in its active group. Clients try IPv6
/// first, so failing IPv6 addresses would delay or fail requests that IPv4 can serve.
#[inline]
pub fn withholds_failing_ipv6(ipv4: Rank, ipv6: Rank) -> bool {
    ipv4 <= Rank::LAST_THAT_SERVES && ipv6 > Rank::LAST_THAT_SERVES
}

#[cfg(test)]
mod tests;
