//! Faults that the simulator injects, and random plans of them.

use super::{FaultPlan, MINUTE, Millis, SECOND};
use crate::random::Random;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InjectedFault {
    /// An address refuses connections.
    AddressDown { target: usize },
    /// Instances of one cluster cannot connect to addresses of another one. The other direction still works.
    NoConnection { from: usize, to: usize },
    /// The clusters in the bit mask and the other ones can reach neither addresses nor API servers of each other.
    Partition { mask: u32 },
    /// A cluster's instances reach no other cluster, and no other cluster reaches its API server. Its
    /// addresses still work.
    CutOff { cluster: usize },
    /// The API server of a cluster is unreachable for all instances.
    ApiDown { cluster: usize },
    /// Instances of one cluster cannot read the API server of another one.
    ApiUnreachable { from: usize, to: usize },
    /// The API server of a cluster rejects writes.
    ReadOnlyApi { cluster: usize },
    /// The watch of one instance delivers no events.
    StalledWatch { instance: usize, cluster: usize },
    /// Events from the API server of cluster `to` reach the instances of cluster `from` seconds late.
    SlowWatch { from: usize, to: usize },
    /// An instance stops. It starts again when the fault ends.
    Crash { instance: usize },
    /// Arbitrary ballots are written in a cluster.
    ForgedBallots { cluster: usize },
    /// Ballots are written in a cluster that report all addresses as down and lost.
    LyingVoter { cluster: usize },
    /// All addresses, instances and the API server of a cluster are unreachable.
    ClusterDown { cluster: usize },
    /// An address refuses connections for a moment again and again.
    ShortOutages { target: usize },
    /// An address does not respond.
    AddressSilent { target: usize },
    /// Connections inside a cluster bypass its load balancers, so they always succeed.
    Bypass { cluster: usize },
    /// One of a hundred packets is lost, in each direction.
    PacketLoss,
    /// All connections have this round-trip time.
    Latency { round_trip: Millis },
}

impl InjectedFault {
    /// Returns a random fault in a federation of this size.
    fn random(below: &mut impl FnMut(u64) -> u64, clusters: usize, instances: usize, targets: usize) -> InjectedFault {
        let cluster = below(clusters as u64) as usize;
        let to = below(clusters as u64) as usize;
        let instance = below(instances as u64) as usize;
        match below(13) {
            0 | 1 => InjectedFault::AddressDown { target: below(targets as u64) as usize },
            2 => InjectedFault::NoConnection { from: cluster, to },
            3 => InjectedFault::Partition { mask: below(1 << clusters) as u32 },
            4 => InjectedFault::CutOff { cluster },
            5 => InjectedFault::ApiDown { cluster },
            6 => InjectedFault::ApiUnreachable { from: cluster, to },
            7 => InjectedFault::ReadOnlyApi { cluster },
            8 => InjectedFault::AddressSilent { target: below(targets as u64) as usize },
            9 => InjectedFault::StalledWatch { instance, cluster },
            10 => InjectedFault::SlowWatch { from: cluster, to },
            11 => InjectedFault::Crash { instance },
            _ => InjectedFault::ForgedBallots { cluster },
        }
    }

    /// Reports whether the fault prevents connections from cluster `from` to addresses of cluster `to`.
    pub fn blocks_connection(&self, from: usize, to: usize) -> bool {
        match *self {
            InjectedFault::NoConnection { from: f, to: t } => (f, t) == (from, to),
            InjectedFault::Partition { mask } => (mask >> from) & 1 != (mask >> to) & 1,
            InjectedFault::CutOff { cluster } => cluster == from && from != to,
            InjectedFault::ClusterDown { cluster } => cluster == from || cluster == to,
            _ => false,
        }
    }

    /// Reports whether the fault prevents instances of cluster `from` from using the API server of cluster `to`.
    pub fn blocks_api(&self, from: usize, to: usize) -> bool {
        match *self {
            InjectedFault::ApiDown { cluster } => cluster == to,
            InjectedFault::ApiUnreachable { from: f, to: t } => (f, t) == (from, to),
            InjectedFault::Partition { mask } => (mask >> from) & 1 != (mask >> to) & 1,
            InjectedFault::CutOff { cluster } => from != to && (cluster == from || cluster == to),
            InjectedFault::ClusterDown { cluster } => cluster == from || cluster == to,
            _ => false,
        }
    }
}

/// Fault with its duration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident {
    pub month: usize,
    /// Start and end, counted from the start of the month.
    pub from: Millis,
    pub until: Millis,
    pub fault: InjectedFault,
    /// True if the month contains no other fault, so the times until detection and recovery can be checked.
    pub is_single: bool,
}

impl FaultPlan {
    /// Returns a random plan for this number of months.
    pub fn random(seed: u64, months: usize) -> FaultPlan {
        let mut random = Random::new(seed);
        let mut below = move |n: u64| random.draw() % n;
        let clusters = 2 + below(6) as usize;
        let replicas: Vec<usize> = (0..clusters).map(|_| 1 + below(3) as usize).collect();
        let (addresses, others) = if below(3) == 0 { (1, 4) } else { (1 + below(4) as usize, 0) };
        let targets = clusters * (addresses + others);
        let instances = replicas.iter().sum::<usize>();
        let mut incidents = Vec::new();
        for month in 0..months {
            let mut push = |from, until, fault, is_single| {
                incidents.push(Incident { month, from, until, fault, is_single });
            };
            match below(10) {
                // A single address is down.
                0 | 1 => {
                    let target = below(targets as u64) as usize;
                    push(SECOND, 10 * SECOND + below(20 * SECOND), InjectedFault::AddressDown { target }, true);
                }
                // One cluster is cut off during an outage.
                2 => {
                    let cluster = below(clusters as u64) as usize;
                    let target = below(targets as u64) as usize;
                    push(0, 40 * SECOND + below(MINUTE), InjectedFault::AddressDown { target }, false);
                    push(25 * SECOND, MINUTE + below(MINUTE), InjectedFault::CutOff { cluster }, false);
                }
                // An address flaps.
                3 => {
                    let target = below(targets as u64) as usize;
                    for (from, until) in flapping_periods(&mut below) {
                        push(from, until, InjectedFault::AddressDown { target }, false);
                    }
                }
                // Many addresses fail at about the same time, or all of a small service.
                4 => {
                    let until = below(20 * SECOND);
                    for target in 0..targets {
                        let is_of_service = target % (addresses + others) < addresses;
                        if if others > 0 { is_of_service } else { below(2) == 0 } {
                            push(
                                SECOND + below(20 * SECOND),
                                until + 30 * SECOND,
                                InjectedFault::AddressDown { target },
                                false,
                            );
                        }
                    }
                }
                _ => {
                    for _ in 0..1 + below(5) {
                        let from = below(30 * SECOND);
                        let until = from + 5 * SECOND + below(MINUTE);
                        push(from, until, InjectedFault::random(&mut below, clusters, instances, targets), false);
                    }
                }
            }
        }
        FaultPlan {
            seed,
            clusters,
            replicas,
            addresses,
            others,
            additional: 0,
            settings: Default::default(),
            is_skewed: false,
            incidents,
            months,
        }
    }

    /// Returns the simulated time, summed over all clusters.
    pub fn cluster_years(&self) -> f64 {
        self.months as f64 / 12.0 * self.clusters as f64
    }
}

/// Returns the start and the end of each outage of a flapping address.
fn flapping_periods(below: &mut impl FnMut(u64) -> u64) -> Vec<(Millis, Millis)> {
    let down = 2 * SECOND + below(6 * SECOND);
    let up = 2 * SECOND + below(20 * SECOND);
    (0..5).map(|n| SECOND + n * (down + up)).map(|from| (from, from + down)).collect()
}
