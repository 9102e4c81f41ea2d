//! API servers through which the simulated instances exchange their ballots.

use super::{InjectedFault, SECOND, Simulation, SimulatorEvent, Violation};
use crate::control::Event;
use crate::health::summarize_votes;
use crate::index::{Object, Update};
use crate::model::ClusterId;
use crate::model::health::{Ballot, Vote};

impl Simulation {
    fn can_read(&self, instance: usize, cluster: usize) -> bool {
        let from = self.instances[instance].cluster;
        !self.is_active(|fault| {
            fault.blocks_api(from, cluster) || *fault == InjectedFault::StalledWatch { instance, cluster }
        })
    }

    /// Writes a ballot into a cluster, unless a fault prevents that, and adds it to the watches of all instances.
    pub fn write_ballot(&mut self, cluster: usize, ballot: &Ballot) {
        if self
            .is_active(|fault| fault.blocks_api(cluster, cluster) || *fault == InjectedFault::ReadOnlyApi { cluster })
        {
            return;
        }
        for instance in self.running().collect::<Vec<_>>() {
            let from = self.instances[instance].cluster;
            let epoch = self.instances[instance].epoch;
            let is_slow = self.is_active(|fault| *fault == InjectedFault::SlowWatch { from, to: cluster });
            let at = self.now + 10 + self.below(if is_slow { 3 * SECOND } else { 150 });
            self.instances[instance].watches[cluster].push_back(ballot.clone());
            self.push(at, SimulatorEvent::ReadBallot { instance, cluster, epoch });
        }
    }

    /// Delivers the waiting events of a watch. After an interruption, these are all ballots that were written meanwhile.
    pub fn read_ballot(&mut self, instance: usize, cluster: usize) -> Result<(), Violation> {
        self.catch_up(instance)?;
        while self.can_read(instance, cluster)
            && let Some(ballot) = self.instances[instance].watches[cluster].pop_front()
        {
            self.instances[instance].ballots[cluster].insert(ballot.instance.clone(), (self.now, ballot.clone()));
            let update = Update::Apply(Object::Ballot(ballot));
            self.handle(instance, Event::ClusterUpdate(ClusterId(cluster as u16), update))?;
        }
        Ok(())
    }

    /// Writes a ballot with these votes on the targets into a cluster. It lists each target with a down vote as lost.
    pub fn write_votes(&mut self, cluster: usize, name: &str, votes: &[Vote]) {
        let votes = self.targets.iter().map(|(_, address, _)| address).zip(votes.iter().copied());
        let down = votes.clone().filter(|(_, vote)| *vote == Vote::Down);
        let lost = down.filter_map(|(address, _)| address.shared_socket()).collect();
        let (parts, _) = summarize_votes(votes);
        self.write_ballot(cluster, &Ballot { instance: name.into(), parts, lost, ..Ballot::default() });
    }

    /// Writes the next false ballot of an incident. Some of them have the name of a real instance.
    pub fn forge_ballot(&mut self, incident: usize) {
        if !self.active.contains(&incident) {
            return;
        }
        match self.plan.incidents[incident].fault {
            InjectedFault::ForgedBallots { cluster } => {
                let votes: Vec<Vote> = (0..self.targets.len()).map(|_| Vote::ALL[self.below(3) as usize]).collect();
                let name = format!("r{}", self.below(8));
                let at = self.now + 200 + self.below(2 * SECOND);
                self.write_votes(cluster, &name, &votes);
                self.push(at, SimulatorEvent::ForgeBallot { incident });
            }
            InjectedFault::LyingVoter { cluster } => {
                self.write_votes(cluster, "r0", &vec![Vote::Down; self.targets.len()]);
                self.push(self.now + 5 * SECOND, SimulatorEvent::ForgeBallot { incident });
            }
            _ => unreachable!("other faults forge no ballots"),
        }
    }
}
