//! Faults and the random plan of a run.

use serde_json::json;

use super::{ACTIVE_TIME, MINUTE, Millis, Random, SECOND, Simulation, Step};
use crate::model::{Kind, ObjectRef};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// An instance stops, and starts again without memory.
    Crash {
        instance: usize,
    },
    /// Another instance becomes the leader, but the old one does not notice. Its requests and watches are slow.
    Deposed,
    /// Nobody reaches the API server of a member. After five minutes, the majority considers the member dead.
    MemberDown {
        cluster: usize,
    },
    /// One instance does not reach the API server of a member. The majority does.
    MemberCutOff {
        instance: usize,
        cluster: usize,
    },
    /// Requests to a member take up to 40 s. Some are executed although the client has given up.
    MemberSlow {
        cluster: usize,
    },
    /// A quota of a member prevents new objects.
    MemberFull {
        cluster: usize,
    },
    FederationDown,
    /// The etcd of the federation API loses all data. At the end of the fault, an operator confirms the loss.
    FederationEmptied,
    /// The etcd of the federation API returns to a backup. At the end of the fault, an operator confirms this.
    FederationRestored,
}

/// Fault with its start and end.
#[derive(Debug, Clone)]
pub struct Incident {
    pub from: Millis,
    pub until: Millis,
    pub fault: Fault,
}

/// Clusters and faults of a run.
#[derive(Debug, Clone)]
pub struct FederationPlan {
    pub seed: u64,
    /// Number of pods of each workload that a member can run, by member.
    pub capacities: Vec<u32>,
    /// Server whose admission control rewrites images.
    pub mirror: Option<usize>,
    /// Server that lacks the definition of the custom resource.
    pub without_widgets: Option<usize>,
    pub incidents: Vec<Incident>,
}

impl FederationPlan {
    pub fn random(seed: u64) -> FederationPlan {
        // Another sequence than that of the run itself.
        let mut random = Random(!seed);
        let clusters = random.between(2, 5) as usize;
        let has_limits = random.percent(20);
        let capacities = (0..clusters).map(|_| if has_limits && random.percent(50) { 1 } else { 100 }).collect();
        let mut incidents = Vec::new();
        for _ in 0..random.below(5) {
            let from = random.between(MINUTE, ACTIVE_TIME - 2 * MINUTE);
            let cluster = random.between(1, clusters as u64 + 1) as usize;
            let instance = random.below(2) as usize;
            let (fault, longest) = match random.below(12) {
                0 => (Fault::Crash { instance }, 5 * MINUTE),
                1 => (Fault::Deposed, MINUTE),
                2..5 => (Fault::MemberDown { cluster }, 20 * MINUTE),
                5 => (Fault::MemberCutOff { instance, cluster }, 20 * MINUTE),
                6 | 7 => (Fault::MemberSlow { cluster }, 10 * MINUTE),
                8 => (Fault::MemberFull { cluster }, 5 * MINUTE),
                9 => (Fault::FederationDown, 5 * MINUTE),
                10 => (Fault::FederationEmptied, 15 * MINUTE),
                _ => (Fault::FederationRestored, 15 * MINUTE),
            };
            let until = (from + random.between(10 * SECOND, longest)).min(ACTIVE_TIME);
            incidents.push(Incident { from, until, fault });
        }
        let [mirror, without_widgets] = [(); 2].map(|()| random.percent(30).then(|| random.between(1, 3) as usize));
        FederationPlan { seed, capacities, mirror, without_widgets, incidents }
    }

    /// Returns the number of pods of each workload that a member can run.
    pub fn capacity(&self, server: usize) -> u32 {
        server.checked_sub(1).map_or(0, |member| self.capacities[member])
    }

    /// Reports whether a matching fault occurs in this period.
    pub fn has_fault(&self, from: Millis, until: Millis, matches: impl Fn(&Fault) -> bool) -> bool {
        self.incidents.iter().any(|one| one.from <= until && one.until >= from && matches(&one.fault))
    }
}

impl Simulation {
    pub(super) fn start_fault(&mut self, n: usize) {
        self.active.insert(n);
        let fault = self.plan.incidents[n].fault.clone();
        self.trace(|_| format!("fault starts: {fault:?}"));
        match fault {
            Fault::Crash { instance } => self.stop_instance(instance),
            Fault::Deposed => self.push(self.now, Step::ElectLeader),
            Fault::MemberDown { cluster } => {
                self.push_within(5 * MINUTE, 5 * MINUTE + 10 * SECOND, Step::Vote { cluster });
            }
            Fault::FederationEmptied => self.replace_federation(super::Backup::default()),
            Fault::FederationRestored => {
                let backup = self.backup.clone();
                self.replace_federation(backup);
            }
            Fault::MemberCutOff { .. }
            | Fault::MemberSlow { .. }
            | Fault::MemberFull { .. }
            | Fault::FederationDown => {}
        }
        self.update_connections();
    }

    pub(super) fn end_fault(&mut self, n: usize) {
        self.active.remove(&n);
        let fault = self.plan.incidents[n].fault.clone();
        self.trace(|_| format!("fault ends: {fault:?}"));
        match fault {
            Fault::Crash { instance } => {
                if !self.is_active(|other| *other == fault) {
                    self.start_instance(instance);
                }
            }
            Fault::Deposed => self.push(self.now, Step::ElectLeader),
            Fault::MemberDown { cluster } => self.push_within(SECOND, 10 * SECOND, Step::Vote { cluster }),
            Fault::FederationEmptied | Fault::FederationRestored => self.push(self.now + MINUTE, Step::ConfirmRestore),
            Fault::MemberCutOff { .. }
            | Fault::MemberSlow { .. }
            | Fault::MemberFull { .. }
            | Fault::FederationDown => {}
        }
        self.update_connections();
    }

    /// Replaces the content of the federation API. All watches of it end.
    fn replace_federation(&mut self, backup: super::Backup) {
        let is_empty = backup.revision == 0;
        self.servers[0].restore(backup);
        self.published[0] = 0;
        if is_empty {
            for name in ["default", super::NAMESPACE] {
                let created = self.servers[0].create(&ObjectRef::new(Kind::Namespace, "", name), json!({}));
                created.expect("the server is empty");
            }
        }
        self.rules.record_restore(&self.servers);
        for instance in 0..self.instances.len() {
            self.disconnect(instance, 0);
        }
    }

    /// Confirms the loss of data as the controller describes it, until the controller continues.
    pub(super) fn confirm_restore(&mut self) {
        if self.is_restoring() {
            return;
        }
        if let Some(reason) = self.instances[self.leader].controller.paused() {
            let revision: String = reason.chars().rev().take_while(char::is_ascii_digit).collect();
            let revision: String = revision.chars().rev().collect();
            self.rules.record_confirmation(self.now);
            self.trace(|_| format!("an operator confirms revision {revision}: {reason}"));
            let own = ObjectRef::new(Kind::Namespace, "", super::NAMESPACE);
            self.servers[0].change(&own, |object| {
                object["metadata"]["annotations"][crate::controller::CONFIRMATION_ANNOTATION] = json!(revision);
            });
        }
        self.push(self.now + MINUTE, Step::ConfirmRestore);
    }

    fn is_restoring(&self) -> bool {
        self.is_active(|fault| matches!(fault, Fault::FederationEmptied | Fault::FederationRestored))
    }
}
