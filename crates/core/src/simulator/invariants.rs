//! Rules that must hold after every step of the simulation. The checks count the ballots that an instance has received
//! themselves, and share no code with the monitor.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::{SECOND, SERVICE_PORT, Simulation, dns};
use crate::health::ProbeState;
use crate::model::Health;
use crate::model::health::Vote;

/// Description of a broken rule.
pub type Violation = String;

impl Simulation {
    pub fn health(&self, instance: usize, target: usize) -> Health {
        self.instances[instance].monitor().state(&self.targets[target].1).expect("all targets are probed").health()
    }

    pub fn own_vote(&self, instance: usize, target: usize) -> Vote {
        self.instances[instance].monitor().state(&self.targets[target].1).expect("all targets are probed").vote
    }

    /// Returns the numbers of the clusters that vote up and down, according to the inputs of an instance.
    fn expected_tally(&self, instance: usize, target: usize) -> (usize, usize) {
        let reader = &self.instances[instance];
        let address = &self.targets[target].1;
        let text = address.to_string();
        let mut tally = (0, 0);
        for (cluster, ballots) in reader.ballots.iter().enumerate() {
            let is_own = cluster == reader.cluster;
            let mut votes = Vec::from_iter(is_own.then(|| self.own_vote(instance, target)));
            for (_, ballot) in ballots.values().filter(|(at, _)| self.now < at + 7 * SECOND) {
                let part = ballot.parts.iter().find(|part| part.cluster == address.cluster);
                let part = part.filter(|_| !is_own || ballot.instance != reader.replica);
                votes.extend(part.map(|part| *part.exceptions.get(&text).unwrap_or(&part.vote)));
            }
            let [up, down] = [Vote::Up, Vote::Down].map(|wanted| votes.iter().filter(|vote| **vote == wanted).count());
            tally = (tally.0 + usize::from(up >= down.max(1)), tally.1 + usize::from(down > up));
        }
        tally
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
        ];
        rules.iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| {
            Err(format!("{rule}: target {target} is {health:?} in instance {instance}, with {up} up and {down} down"))
        })
    }

    /// Checks that an answer contains the addresses that are not down, or all addresses if all are down.
    pub fn check_answer(&mut self, instance: usize) -> Result<(), Violation> {
        let answer = BTreeSet::from_iter(self.instances[instance].dns.addresses(dns::ZONE, dns::UNKNOWN_CLIENT));
        let of_service = (0..self.targets.len()).filter(|target| self.targets[*target].2.port == SERVICE_PORT);
        let (down, served): (Vec<usize>, _) =
            of_service.partition(|target| self.health(instance, *target) == Health::Down);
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
