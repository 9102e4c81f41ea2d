//! Scenarios with `returnAfter`. The order lists the clusters by their numbers, so the first one is the primary.

use std::time::Duration;

use super::{Federation, MAJORITY, Outcome, STEP};
use crate::health::BALLOT_INTERVAL;
use crate::model::health::{Ballot, ListedWait};
use crate::simulator::InjectedFault::{AddressDown, NoConnection};
use crate::simulator::{InstanceSettings, Millis, SECOND, dns, label};

/// Row of the table in docs/voting.md.
pub const FALSE_WAIT: &str = "One voter lists a wait for a working cluster";

const RETURN_AFTER: Millis = 40 * SECOND;
const WAITING: InstanceSettings =
    InstanceSettings { has_regions: false, return_after: Some(Duration::from_millis(RETURN_AFTER)), ..MAJORITY };
/// Time from the repair of a load balancer until it is up in all instances.
const RECOVERY: Millis = 15 * SECOND;
const BALLOT_PAUSE: Millis = BALLOT_INTERVAL.as_millis() as Millis;

impl Federation {
    /// Checks that all survivors answer with only this cluster, now and during this time.
    fn expect_cluster(&mut self, cluster: usize, duration: Millis) -> Outcome {
        let expected = [self.simulation.targets[cluster].2.address];
        for _ in 0..duration / STEP {
            for instance in self.survivors() {
                let answer = self.simulation.instances[instance].dns.addresses(dns::ZONE, dns::UNKNOWN_CLIENT);
                if answer != expected {
                    let now = self.simulation.now;
                    return Err(format!("at {now} ms, instance {instance} answers {answer:?} instead of c{cluster}"));
                }
            }
            self.run(STEP)?;
        }
        Ok(())
    }

    /// Replaces an instance by one without snapshots.
    fn replace(&mut self, instance: usize) {
        self.simulation.stop_instance(instance);
        self.simulation.start_instance(instance);
    }

    /// Writes a ballot into the cluster `liar`, according to which the whole primary must wait for a year.
    fn list_false_wait(&mut self, liar: usize) {
        let wait = ListedWait { cluster: label(0), name: None, seconds: 365 * 86_400 };
        let ballot = Ballot { instance: "r0".into(), waits: Some([wait].into()), ..Ballot::default() };
        self.simulation.write_ballot(liar, &ballot);
    }
}

/// All load balancers fail, and that of the primary recovers last. The primary then keeps its clients, although the other
/// waits expire first. One instance has only copied the waits.
pub fn common_outage(seed: u64) -> Outcome {
    for clusters in [2, 3] {
        let mut federation = Federation::start(seed, clusters, WAITING, &[])?;
        for target in 0..clusters {
            federation.fail(AddressDown { target });
        }
        for target in (0..clusters).rev() {
            federation.run(8 * SECOND)?;
            federation.repair(AddressDown { target });
        }
        federation.run(RECOVERY)?;
        federation.replace(1);
        federation.expect_cluster(0, RETURN_AFTER + RECOVERY)?;

        // The standby works now, so the next wait of the primary lasts its whole time.
        federation.fail(AddressDown { target: 0 });
        federation.run(8 * SECOND)?;
        federation.repair(AddressDown { target: 0 });
        federation.expect_cluster(1, RETURN_AFTER)?;
        federation.run(RECOVERY)?;
        federation.expect_cluster(0, SECOND)?;
    }
    Ok(())
}

/// Each of two instances sees the other cluster fail, so each knows one wait only from the ballots of the other.
pub fn partition(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 2, WAITING, &[])?;
    let faults = [NoConnection { from: 0, to: 1 }, NoConnection { from: 1, to: 0 }];
    for fault in faults.clone() {
        federation.fail(fault);
    }
    for fault in faults {
        federation.run(15 * SECOND)?;
        federation.repair(fault);
    }
    federation.run(RECOVERY)?;
    federation.expect_cluster(0, RETURN_AFTER + RECOVERY)
}

/// Checks a cell in the row [`FALSE_WAIT`].
pub fn check_false_wait(cell: &str, seed: u64, clusters: usize) -> Outcome {
    match (cell, clusters) {
        ("in reserve", 2) => false_wait_of_the_only_other_voter(seed),
        ("no change", _) => false_wait_of_a_minority(seed, clusters),
        _ => panic!("docs/voting.md has an unknown result: {cell}"),
    }
}

/// The standby's ballots move the clients of a starting instance, but only until `returnAfter` after the last of them.
fn false_wait_of_the_only_other_voter(seed: u64) -> Outcome {
    let mut federation = Federation::start(seed, 2, WAITING, &[])?;
    federation.simulation.stop_instance(1);
    federation.replace(0);
    for _ in 0..3 {
        federation.list_false_wait(1);
        federation.run(BALLOT_PAUSE)?;
    }
    federation.expect_cluster(1, SECOND)?;
    federation.run(RETURN_AFTER - BALLOT_PAUSE)?;
    federation.expect_cluster(0, RECOVERY)
}

/// The last cluster lists a wait while other instances are replaced, first one and then two.
fn false_wait_of_a_minority(seed: u64, clusters: usize) -> Outcome {
    let mut federation = Federation::start(seed, clusters, WAITING, &[])?;
    let liar = clusters - 1;
    federation.simulation.stop_instance(liar);
    for replaced in [&[0][..], &[0, 1]] {
        for instance in replaced {
            federation.replace(*instance);
        }
        // A new instance only knows of the second voter when a ballot of it has arrived.
        federation.list_false_wait(liar);
        federation.run(BALLOT_PAUSE + 2 * STEP)?;
        for _ in 0..5 {
            federation.list_false_wait(liar);
            federation.expect_cluster(0, BALLOT_PAUSE)?;
        }
    }
    Ok(())
}
