//! Pods of the service in one cluster, and their HorizontalPodAutoscaler.

use std::collections::VecDeque;

use signpost_core::random::Random;

use crate::scenarios::Conditions;
use crate::uniform;

/// Seconds from the creation of a pod until it is ready.
const START_TIME: u32 = 60;
/// Age of the newest metrics that an autoscaler gets, in seconds.
const METRICS_DELAY: u32 = 15;
/// Deviation from the target within which an autoscaler does nothing.
const TOLERANCE: f64 = 0.1;
/// Seconds for which an autoscaler's highest recommendation prevents scaling down.
const STABILIZATION: u32 = 300;

pub struct Cluster {
    index: usize,
    replicas: u32,
    pub ready_pods: u32,
    pub status: Status,
    /// Seconds at which the starting pods become ready, if the nodes have room.
    starting: VecDeque<u32>,
    /// CPU of a ready pod divided by its request, for each second so far. `None`: no pod was ready.
    utilization: Vec<Option<f64>>,
    /// Time and result of each run of the autoscaler.
    recommendations: Vec<(u32, u32)>,
    /// Seconds for which the demand has been more than 15 % above the capacity.
    strain: u32,
}

/// Status of an autoscaler.
#[derive(Clone, Copy)]
pub struct Status {
    /// Second at which it was written.
    pub written: u32,
    pub replicas: u32,
    /// CPU divided by its target.
    pub cpu: f64,
    /// External metric for each replica, divided by its target.
    pub external: f64,
}

impl Cluster {
    pub fn new(index: usize, conditions: &Conditions) -> Cluster {
        let replicas = conditions.initial_pods[index];
        Cluster {
            index,
            replicas,
            ready_pods: replicas,
            status: Status { written: 0, replicas, cpu: 1.0, external: 0.0 },
            starting: VecDeque::new(),
            utilization: Vec::new(),
            recommendations: Vec::new(),
            strain: 0,
        }
    }

    /// Starts and ends pods, so that their number follows the replicas and the room on the nodes.
    pub fn schedule_pods(&mut self, conditions: &Conditions, second: u32) {
        let most = self.replicas.min(conditions.room[self.index]);
        self.ready_pods = self.ready_pods.min(most);
        while self.ready_pods < most && self.starting.front().is_some_and(|ready_at| *ready_at <= second) {
            self.starting.pop_front();
            self.ready_pods += 1;
        }
        self.starting.resize((self.replicas - self.ready_pods) as usize, second + START_TIME);
    }

    /// Returns the part of `demand` that the pods serve in this second.
    pub fn serve(&mut self, demand: f64, conditions: &Conditions) -> f64 {
        let pods = f64::from(self.ready_pods);
        let requested_cpu = pods * conditions.pod_size[self.index];
        let burst = conditions.burst[self.index];
        let other_cpu = conditions.other_cpu[self.index] + pods * conditions.other_cpu_per_pod[self.index];
        let capacity = (requested_cpu * burst - other_cpu).max(0.0);
        self.utilization.push((self.ready_pods > 0).then(|| burst.min((demand + other_cpu) / requested_cpu)));

        // After 30 s of strain, a tenth of the pods crashes every 10 s.
        self.strain = if demand > 1.15 * capacity { self.strain + 1 } else { 0 };
        if conditions.has_crashes && self.strain >= 30 && self.strain.is_multiple_of(10) {
            self.ready_pods -= self.ready_pods.div_ceil(10);
        }
        demand.min(capacity)
    }

    /// Runs the autoscaler if it is due.
    pub fn autoscale(&mut self, conditions: &Conditions, second: u32, random: &mut Random) {
        let index = self.index;
        let is_due = (second + 5 * index as u32).is_multiple_of(conditions.period);
        if !is_due || self.ready_pods == 0 || !conditions.has_autoscaler[index] || conditions.is_frozen[index] {
            return;
        }
        let Some(utilization) = self.measured_utilization(conditions.period, second) else { return };
        let noise = 0.98 + 0.04 * uniform(random);
        let cpu = noise * utilization / conditions.target[index];
        let external = f64::from(conditions.external_pods[index]) / f64::from(self.replicas);
        self.status = Status { written: second, replicas: self.replicas, cpu, external };
        if conditions.is_lying[index] {
            self.status = Status { replicas: 1_000, cpu: 0.1, ..self.status };
        }

        let recommendation = self.replicas_for(cpu).max(conditions.external_pods[index]);
        self.recommendations.push((second, recommendation));
        let replicas = if recommendation > self.replicas {
            recommendation.min((2 * self.replicas).max(self.replicas + 4))
        } else {
            let recent = self.recommendations.iter().rev().take_while(|(time, _)| second - time < STABILIZATION);
            recent.map(|(_, replicas)| *replicas).max().unwrap_or(0).min(self.replicas)
        };
        self.replicas = replicas.clamp(conditions.min_replicas[index], conditions.max_replicas[index]);
    }

    /// Returns the mean utilization in the newest period for which metrics exist.
    fn measured_utilization(&self, period: u32, second: u32) -> Option<f64> {
        let end = (second + 1).saturating_sub(METRICS_DELAY);
        let window = &self.utilization[end.saturating_sub(period) as usize..end as usize];
        let count = window.iter().flatten().count();
        (count > 0).then(|| window.iter().flatten().sum::<f64>() / count as f64)
    }

    /// Returns the number of replicas that the CPU metric asks for.
    fn replicas_for(&self, cpu: f64) -> u32 {
        if (cpu - 1.0).abs() <= TOLERANCE {
            return self.replicas;
        }
        // Pods that are not ready count as idle, but they never turn a high load into a reason to scale down.
        let needed = (cpu * f64::from(self.ready_pods)).ceil() as u32;
        if cpu > 1.0 { needed.max(self.replicas) } else { needed }
    }
}
