//! Rules that must hold after every step of the simulation. The checks count the ballots that an instance has received
//! themselves, and share no code with the monitor.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::{SECOND, SERVICE_PORT, Simulation, dns};
use crate::health::ProbeState;
use crate::model::Health;
use crate::model::health::{Ballot, Vote};

/// Description of a broken rule.
pub type Violation = String;

impl Simulation {
    pub fn health(&self, instance: usize, target: usize) -> Health {
        self.instances[instance].monitor().state(&self.targets[target].1).expect("all targets are probed").health()
    }

    pub fn own_vote(&self, instance: usize, target: usize) -> Vote {
        self.instances[instance].monitor().state(&self.targets[target].1).expect("all targets are probed").vote
    }

    pub fn is_lost(&self, instance: usize, target: usize) -> bool {
        self.instances[instance].monitor().is_address_lost(&self.targets[target].1)
    }

    /// Returns the ballots from a cluster that count in an instance.
    fn valid_ballots(&self, instance: usize, cluster: usize) -> impl Iterator<Item = &Ballot> {
        let received = self.instances[instance].ballots[cluster].values();
        received.filter(|(at, _)| self.now < at + 7 * SECOND).map(|(_, ballot)| ballot)
    }

    /// Returns the vote of a cluster on a target, according to the inputs of an instance.
    fn expected_vote(&self, instance: usize, cluster: usize, target: usize) -> Vote {
        let reader = &self.instances[instance];
        let address = &self.targets[target].1;
        let text = address.to_string();
        let is_own = cluster == reader.cluster;
        let mut votes = Vec::from_iter(is_own.then(|| self.own_vote(instance, target)));
        for ballot in self.valid_ballots(instance, cluster) {
            let part = ballot.parts.iter().find(|part| part.cluster == address.cluster);
            let part = part.filter(|_| !is_own || ballot.instance != reader.replica);
            votes.extend(part.map(|part| *part.exceptions.get(&text).unwrap_or(&part.vote)));
        }
        match [Vote::Up, Vote::Down].map(|wanted| votes.iter().filter(|vote| **vote == wanted).count()) {
            [0, 0] => Vote::Abstain,
            [up, down] if down > up => Vote::Down,
            _ => Vote::Up,
        }
    }

    /// Reports whether a target must be lost for an instance, according to its inputs.
    fn is_expected_lost(&self, instance: usize, target: usize) -> bool {
        let (owner, _, probe) = &self.targets[target];
        if self.plan.settings.decides_alone || *owner != self.instances[instance].cluster {
            return false;
        }
        let socket = SocketAddr::new(probe.address, probe.port.get());
        let others = (0..self.names.len()).filter(|cluster| cluster != owner);
        let living = Vec::from_iter(others.filter(|cluster| self.valid_ballots(instance, *cluster).next().is_some()));
        !living.is_empty()
            && living.into_iter().all(|cluster| {
                self.valid_ballots(instance, cluster).any(|ballot| ballot.lost.contains(&socket))
                    && self.expected_vote(instance, cluster, target) == Vote::Down
            })
    }

    /// Returns the numbers of the clusters that vote up and down, according to the inputs of an instance.
    fn expected_tally(&self, instance: usize, target: usize) -> (usize, usize) {
        let votes = Vec::from_iter((0..self.names.len()).map(|cluster| self.expected_vote(instance, cluster, target)));
        [Vote::Up, Vote::Down].map(|wanted| votes.iter().filter(|vote| **vote == wanted).count()).into()
    }

    /// Checks the vote and the verdict of an instance on a target, which had the health `before` in the previous step.
    pub fn check_verdict(&self, instance: usize, target: usize, before: Health) -> Result<(), Violation> {
        let health = self.health(instance, target);
        let vote = self.own_vote(instance, target);
        let (up, down) = self.expected_tally(instance, target);
        let is_agreed = if self.plan.settings.decides_alone {
            vote == Vote::Down
        } else {
            down >= 2 && 2 * down > self.names.len()
        };
        let probed = self.instances[instance].probes[target].reported;
        let rules = [
            (vote != Vote::Down || probed != Some(ProbeState::Up), "a down vote needs failing probes"),
            (vote != Vote::Up || probed == Some(ProbeState::Up), "an up vote needs successful probes"),
            (health == Health::Down || !is_agreed, "a quorum removes an address"),
            (health != Health::Down || before == Health::Down || is_agreed, "only a quorum removes an address"),
            (health != Health::Suspect || vote == Vote::Down && up == 0, "a suspect address works for nobody"),
            (
                self.is_lost(instance, target) == self.is_expected_lost(instance, target),
                "an own address is lost if all other living voters have lost it",
            ),
        ];
        rules.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| {
            Err(format!("{rule}: target {target} is {health:?} in instance {instance}, with {up} up and {down} down"))
        })
    }

    /// Checks that an answer contains the addresses that are not down, or all addresses if all are down. While any
    /// address works, it omits the lost ones, and the instance's whole cluster if that has no working address besides them.
    pub fn check_answer(&mut self, instance: usize) -> Result<(), Violation> {
        let answer = BTreeSet::from_iter(self.instances[instance].dns.addresses(dns::ZONE, dns::UNKNOWN_CLIENT));
        let of_service = (0..self.targets.len()).filter(|target| self.targets[*target].2.port == SERVICE_PORT);
        let (down, mut served): (Vec<usize>, _) =
            of_service.partition(|target| self.health(instance, *target) == Health::Down);
        let up = served.iter().copied().filter(|target| self.health(instance, *target) == Health::Up);
        let (lost, working): (Vec<usize>, _) = up.partition(|target| self.is_expected_lost(instance, *target));
        let is_own = |target: &usize| self.targets[*target].0 == self.instances[instance].cluster;
        if !lost.is_empty() && !working.is_empty() {
            let yields = !working.iter().any(is_own);
            served.retain(|target| if yields { !is_own(target) } else { !lost.contains(target) });
        }
        let expected = if served.is_empty() { down } else { served };
        let expected: BTreeSet<IpAddr> = expected.iter().map(|target| self.targets[*target].2.address).collect();
        if answer == expected { Ok(()) } else { Err(format!("the answer has {answer:?} instead of {expected:?}")) }
    }

    /// Checks that a target has this health in all running instances.
    pub fn check_everywhere(&self, target: usize, expected: Health) -> Result<(), Violation> {
        let wrong: Vec<usize> = self.running().filter(|instance| self.health(*instance, target) != expected).collect();
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(format!("target {target} is not {expected:?} in instances {wrong:?}"))
        }
    }
}
