//! State of a name as a whole. It follows IPv4 in each cluster that has this family.

use serde::{Deserialize, Serialize};

use super::{Cause, Facts, Family, Rank, Standing};
use crate::model::ClusterId;

/// State of a name, worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NameState {
    /// No cluster can serve some or all clients, or a maintenance page has replaced the clusters.
    Down,
    /// A cluster that would get traffic has failed or is drained, and another one has taken over.
    FailedOver,
    Serving,
}

impl NameState {
    pub const ALL: [NameState; 3] = [NameState::Down, NameState::FailedOver, NameState::Serving];

    pub fn label(self) -> &'static str {
        match self {
            NameState::Down => "down",
            NameState::FailedOver => "failed_over",
            NameState::Serving => "serving",
        }
    }
}

/// Cluster that has a name, in one of the name's orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// Number of the order: 0 for the key `order`, then one for each entry of `clients`.
    pub order: u8,
    pub cluster: ClusterId,
    /// Position in that order. Lower groups get the traffic first.
    pub group: u16,
    pub facts: Facts,
}

/// Standings of all clusters of one name, in all its orders.
#[derive(Debug, Clone, Default)]
pub struct NameStandings {
    /// Members, sorted by order and cluster.
    ranked: Vec<RankedMember>,
    order_count: usize,
}

/// Move of the clients of one order after the loss of clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Takeover {
    pub order: u8,
    /// Lost clusters that serve the order now.
    pub senders: Vec<ClusterId>,
    /// Clusters that would serve it then; empty if only drained or failing clusters and maintenance pages remain.
    pub receivers: Vec<ClusterId>,
}

#[derive(Debug, Clone, Copy)]
struct RankedMember {
    member: Member,
    standing: Standing,
    /// True if the clients of the member's order get it, and their requests succeed.
    gets_traffic: bool,
}

impl RankedMember {
    fn is_maintenance_page(&self) -> bool {
        self.member.facts.is_maintenance_page
    }

    /// Reports whether the application could take requests in this cluster, whether it gets some or not.
    fn can_serve(&self) -> bool {
        self.standing.step().can_serve() && !self.is_maintenance_page()
    }

    /// Reports whether the application takes requests in this cluster now.
    fn serves(&self) -> bool {
        self.gets_traffic && !self.is_maintenance_page()
    }

    /// Returns the key by which the members of an order compete for the traffic. The lowest one wins.
    fn place(&self) -> (Rank, u16) {
        (self.standing.rank(Family::Ipv4), self.member.group)
    }
}

impl NameStandings {
    /// Replaces the content. `members` must be sorted by order and cluster. `order_count` includes the orders without members.
    pub fn set(&mut self, members: impl Iterator<Item = Member>, order_count: usize) {
        self.order_count = order_count;
        self.ranked.clear();
        for member in members {
            self.ranked.push(RankedMember { member, standing: member.facts.standing(), gets_traffic: false });
        }
        for order in self.ranked.chunk_by_mut(is_same_order) {
            let best = order.iter().map(RankedMember::place).min();
            for ranked in order {
                ranked.gets_traffic = Some(ranked.place()) == best && ranked.standing.step().can_serve();
            }
        }
    }

    /// Returns the members of each order in which a cluster has the name. A maintenance page alone does not count.
    fn orders(&self) -> impl Iterator<Item = &[RankedMember]> {
        self.ranked.chunk_by(is_same_order).filter(|order| !order.iter().all(RankedMember::is_maintenance_page))
    }

    /// Returns the worst state among the orders, or `None` if no order lists a cluster that has the name.
    pub fn state(&self) -> Option<NameState> {
        match self.orders().map(state_of_order).min() {
            // No cluster has the name any more, so all its clients get the maintenance page.
            None if self.ranked.iter().any(RankedMember::is_maintenance_page) => Some(NameState::Down),
            state => state,
        }
    }

    /// Reports whether the name exists, but one of its orders lists no cluster that has it.
    pub fn has_empty_order(&self) -> bool {
        self.orders().count() < self.order_count
    }

    /// Reports whether the name is not down, but only one of the several clusters of an order could serve it.
    pub fn is_on_last_cluster(&self) -> bool {
        let has_last_cluster = self.orders().any(|order| {
            order.iter().filter(|ranked| !ranked.is_maintenance_page()).count() > 1
                && order.iter().filter(|ranked| ranked.can_serve()).count() == 1
        });
        has_last_cluster && self.state() != Some(NameState::Down)
    }

    /// Returns the moves after the loss of these clusters, one for each order that some of them serve.
    pub fn takeovers(&self, lost: &[ClusterId]) -> Vec<Takeover> {
        let mut takeovers = Vec::new();
        for order in self.orders() {
            let serving = order.iter().filter(|ranked| ranked.serves()).map(|ranked| ranked.member.cluster);
            let senders = Vec::from_iter(serving.filter(|cluster| lost.contains(cluster)));
            if senders.is_empty() {
                continue;
            }
            let remaining = order.iter().filter(|ranked| !lost.contains(&ranked.member.cluster));
            let usable = remaining.filter(|ranked| ranked.can_serve() && !ranked.member.facts.is_drained);
            let best = usable.clone().map(RankedMember::place).min();
            let receivers = usable.filter(|ranked| Some(ranked.place()) == best).map(|ranked| ranked.member.cluster);
            takeovers.push(Takeover { order: order[0].member.order, senders, receivers: receivers.collect() });
        }
        takeovers
    }

    /// Reports whether a cluster other than `cluster` can serve the name.
    pub fn has_alternative_to(&self, cluster: ClusterId) -> bool {
        self.ranked.iter().any(|ranked| ranked.member.cluster != cluster && ranked.can_serve())
    }

    /// Returns the number of orders whose clients `cluster` serves.
    pub fn served_orders(&self, cluster: ClusterId) -> usize {
        self.of(cluster).filter(|ranked| ranked.serves()).count()
    }

    /// Reports whether `cluster` serves the clients of one order. Returns `None` if it does not have the name in that order.
    pub fn serves_order(&self, cluster: ClusterId, order: u8) -> Option<bool> {
        self.find(order.into(), cluster).map(RankedMember::serves)
    }

    /// Returns the best standing of a cluster among the orders. A share of 0 can drain it in only some of them.
    pub fn standing(&self, cluster: ClusterId) -> Standing {
        let standings = self.of(cluster).map(|ranked| ranked.standing);
        standings.min_by_key(|standing| standing.rank(Family::Ipv4)).unwrap_or(Standing::worst(Cause::Absent))
    }

    /// Reports whether `cluster` has the name, and is not drained in all its orders.
    pub fn is_expected_from(&self, cluster: ClusterId) -> bool {
        self.of(cluster).any(|ranked| !ranked.member.facts.is_drained)
    }

    /// Returns the members without the maintenance pages.
    pub fn clusters(&self) -> impl Iterator<Item = &Member> {
        self.ranked.iter().filter(|ranked| !ranked.is_maintenance_page()).map(|ranked| &ranked.member)
    }

    /// Returns the clusters and maintenance pages that get traffic and can serve it.
    pub fn destinations(&self) -> impl Iterator<Item = &Member> {
        self.ranked.iter().filter(|ranked| ranked.gets_traffic).map(|ranked| &ranked.member)
    }

    fn of(&self, cluster: ClusterId) -> impl Iterator<Item = &RankedMember> {
        (0..self.order_count).filter_map(move |order| self.find(order, cluster))
    }

    /// Returns a cluster in one order, unless it is the maintenance page there.
    fn find(&self, order: usize, cluster: ClusterId) -> Option<&RankedMember> {
        let key = (order, cluster);
        let index =
            self.ranked.binary_search_by_key(&key, |ranked| (ranked.member.order.into(), ranked.member.cluster));
        Some(&self.ranked[index.ok()?]).filter(|ranked| !ranked.is_maintenance_page())
    }
}

fn is_same_order(left: &RankedMember, right: &RankedMember) -> bool {
    left.member.order == right.member.order
}

fn state_of_order(order: &[RankedMember]) -> NameState {
    let Some(serving) = order.iter().find(|ranked| ranked.serves()) else { return NameState::Down };
    let (best_rank, active_group) = serving.place();
    let has_moved =
        order.iter().map(RankedMember::place).any(|(rank, group)| group <= active_group && rank > best_rank);
    if has_moved { NameState::FailedOver } else { NameState::Serving }
}
