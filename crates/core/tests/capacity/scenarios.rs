//! Demand, pods and faults over time. Faults happen in Virginia, the first cluster, and Ireland is its nearest neighbour.

use crate::{CLUSTERS, EVENT};

/// Course of events, as changes of the [usual conditions](Conditions::USUAL).
pub struct Scenario {
    pub name: &'static str,
    pub expect: Expect,
    change: fn(&mut Conditions),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// Another cluster has room, so few requests may fail.
    Mended,
    /// No cluster can help, or nothing fails anyway. Load must not make it worse.
    NoHarm,
}

/// Places of the clusters, and the clusters that clients may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    ThreeRegions,
    /// The first two clusters, and their clients, are in Virginia.
    Pair,
    /// The clients in Virginia and Ireland must not use Tokyo, and those in Tokyo must use nothing else.
    Fence,
}

/// State of the world in one second. The unit of CPU and demand is the CPU request of a pod of size 1.
#[derive(Clone, Copy)]
pub struct Conditions {
    second: u32,
    pub layout: Layout,
    /// Demand of the clients in each region.
    pub demand: [f64; CLUSTERS],
    /// CPU request of a pod.
    pub pod_size: [f64; CLUSTERS],
    /// CPU limit of a pod as a multiple of its request. Demand above it fails.
    pub burst: [f64; CLUSTERS],
    /// Target utilization of the autoscaler.
    pub target: [f64; CLUSTERS],
    pub initial_pods: [u32; CLUSTERS],
    pub min_replicas: [u32; CLUSTERS],
    pub max_replicas: [u32; CLUSTERS],
    /// Number of pods for which the nodes have room.
    pub room: [u32; CLUSTERS],
    pub has_autoscaler: [bool; CLUSTERS],
    /// True if the autoscaler's controller has stopped, so that its status stays.
    pub is_frozen: [bool; CLUSTERS],
    /// True if the autoscaler reports 1,000 idle pods.
    pub is_lying: [bool; CLUSTERS],
    pub is_drained: [bool; CLUSTERS],
    /// CPU that no request causes.
    pub other_cpu: [f64; CLUSTERS],
    pub other_cpu_per_pod: [f64; CLUSTERS],
    /// Number of pods that an External metric asks for.
    pub external_pods: [u32; CLUSTERS],
    /// Seconds between two runs of an autoscaler.
    pub period: u32,
    /// True if overloaded pods crash.
    pub has_crashes: bool,
    pub restarts_instance: bool,
    /// Number of services that each request passes.
    pub chain_length: usize,
}

impl Conditions {
    /// Each cluster has 30 pods at their target of 60 %.
    const USUAL: Conditions = Conditions {
        second: 0,
        layout: Layout::ThreeRegions,
        demand: [18.0; CLUSTERS],
        pod_size: [1.0; CLUSTERS],
        burst: [1.0; CLUSTERS],
        target: [0.6; CLUSTERS],
        initial_pods: [30; CLUSTERS],
        min_replicas: [2; CLUSTERS],
        max_replicas: [60; CLUSTERS],
        room: [200; CLUSTERS],
        has_autoscaler: [true; CLUSTERS],
        is_frozen: [false; CLUSTERS],
        is_lying: [false; CLUSTERS],
        is_drained: [false; CLUSTERS],
        other_cpu: [0.0; CLUSTERS],
        other_cpu_per_pod: [0.0; CLUSTERS],
        external_pods: [0; CLUSTERS],
        period: 15,
        has_crashes: false,
        restarts_instance: false,
        chain_length: 1,
    };

    /// Returns `before` until the event, and `after` from then on.
    fn switch<T>(&self, before: T, after: T) -> T {
        if self.second < EVENT { before } else { after }
    }

    /// Returns a value that changes from `before` to `after` in the minute after the event.
    fn ramp(&self, before: f64, after: f64) -> f64 {
        before + (after - before) * (f64::from(self.since_event()) / 60.0).min(1.0)
    }

    fn since_event(&self) -> u32 {
        self.second.saturating_sub(EVENT)
    }

    /// Leaves room for only `pods` in Virginia after the event.
    fn lose_nodes(&mut self, pods: u32) {
        self.room[0] = self.switch(60, pods);
    }

    /// Keeps all clusters at 30 pods, and raises their demand.
    fn fixed_size(&mut self, demand: [f64; CLUSTERS]) {
        self.min_replicas = [30; CLUSTERS];
        self.max_replicas = [30; CLUSTERS];
        self.demand = demand.map(|demand| self.ramp(18.0, demand));
    }

    /// Fills Virginia and Ireland, so that only Tokyo has room.
    fn fill_neighbours(&mut self, virginia: f64, ireland: f64) {
        self.fixed_size([virginia, ireland, 18.0]);
        self.initial_pods[2] = 90;
        self.min_replicas[2] = 90;
        self.max_replicas[2] = 90;
    }

    /// Gives the pods requests that are far below their limits, so that a high load is harmless.
    fn small_requests(&mut self, demand: [f64; CLUSTERS]) {
        self.burst = [10.0; CLUSTERS];
        self.max_replicas = [10; CLUSTERS];
        self.initial_pods = [10; CLUSTERS];
        self.demand = demand;
    }

    /// Gives Virginia harmless CPU, while the others are at 80 % of their limits.
    fn tight_neighbours(&mut self) {
        self.fixed_size([18.0; CLUSTERS]);
        self.target = [0.8; CLUSTERS];
        self.demand = [24.0; CLUSTERS];
        self.burst[0] = 4.0;
        self.other_cpu[0] = self.switch(0.0, 40.0);
    }

    /// Lets Virginia cope at its maximum, beside an Ireland with this demand and these pods.
    fn warm_beside(&mut self, demand: f64, pods: u32) {
        self.max_replicas[0] = 30;
        self.demand = [self.ramp(18.0, 28.0), demand, 18.0];
        self.initial_pods[1] = pods;
    }
}

impl Scenario {
    pub fn at(&self, second: u32) -> Conditions {
        let mut conditions = Conditions { second, ..Conditions::USUAL };
        (self.change)(&mut conditions);
        conditions
    }
}

const fn mended(name: &'static str, change: fn(&mut Conditions)) -> Scenario {
    Scenario { name, expect: Expect::Mended, change }
}

const fn no_harm(name: &'static str, change: fn(&mut Conditions)) -> Scenario {
    Scenario { name, expect: Expect::NoHarm, change }
}

pub const SCENARIOS: &[Scenario] = &[
    mended("surge", |c| c.demand[0] = c.ramp(18.0, 72.0)),
    mended("pods-lost", |c| c.lose_nodes(10)),
    mended("most-pods-lost", |c| c.lose_nodes(3)),
    REGION_LOST,
    mended("return", |c| {
        c.initial_pods[1] = 60;
        c.min_replicas[0] = 30;
        c.max_replicas[1] = 90;
        c.room[0] = if c.second < 30 { 60 } else { c.switch(0, 1 + c.since_event() / 10) };
    }),
    mended("undrain-at-minimum", |c| {
        c.initial_pods = [2, 60, 30];
        c.max_replicas[1] = 90;
        c.is_drained[0] = c.switch(true, false);
    }),
    mended("neighbour-full", |c| c.fill_neighbours(45.0, 27.0)),
    mended("same-region", |c| {
        c.lose_nodes(10);
        c.layout = Layout::Pair;
    }),
    mended("target-80", |c| {
        c.target = [0.8; CLUSTERS];
        c.demand = [24.0; CLUSTERS];
        c.lose_nodes(15);
    }),
    mended("mixed-sizes", |c| {
        c.lose_nodes(10);
        c.target = [0.6, 0.8, 0.4];
        c.pod_size = [1.0, 4.0, 0.5];
        c.initial_pods = [30, 6, 90];
        c.max_replicas = [60, 7, 200];
    }),
    mended("slow-metrics", |c| {
        c.lose_nodes(10);
        c.period = 60;
    }),
    mended("restarts", |c| {
        c.fill_neighbours(45.0, 27.0);
        c.restarts_instance = [900, 930, 960, 1500].contains(&c.second);
    }),
    mended("crashes", |c| {
        c.demand[0] = c.ramp(18.0, 45.0);
        c.max_replicas[0] = 30;
        c.has_crashes = true;
    }),
    mended("cpu-loop", |c| c.other_cpu_per_pod[0] = c.switch(0.0, 0.85)),
    mended("chain-of-3", |c| {
        c.lose_nodes(10);
        c.chain_length = 3;
    }),
    // No cluster that the clients may use shows room.
    no_harm("all-busy", |c| c.fixed_size([34.0, 24.0, 23.0])),
    no_harm("all-full", |c| c.fixed_size([33.0; CLUSTERS])),
    no_harm("fence", |c| {
        c.fill_neighbours(33.0, 25.0);
        c.layout = Layout::Fence;
    }),
    no_harm("crashes-all-busy", |c| {
        c.fixed_size([33.0, 26.0, 26.0]);
        c.has_crashes = true;
    }),
    // The limit of a pod is below 1.15 times its target, so it never looks overloaded.
    no_harm("target-90", |c| {
        c.target = [0.9; CLUSTERS];
        c.demand = [27.0; CLUSTERS];
        c.lose_nodes(18);
    }),
    // Nothing fails unless clients move.
    no_harm("quiet", |c| c.demand[0] += 12.0 * (f64::from(c.since_event()) / 1146.0).sin()),
    no_harm("scale-down", |c| {
        c.demand = [c.switch(18.0, 3.0), 3.0, 3.0];
        c.initial_pods = [30, 5, 5];
    }),
    no_harm("rolling-update", |c| {
        c.demand = [1.8; CLUSTERS];
        c.initial_pods = [3; CLUSTERS];
        c.min_replicas = [3; CLUSTERS];
        c.room[0] = if c.second % 300 < 90 { c.switch(9, 2) } else { 9 };
    }),
    no_harm("jvm-warm-up", |c| {
        c.burst = [4.0; CLUSTERS];
        c.other_cpu[0] = if (300..390).contains(&(c.second % 900)) { 45.0 } else { 0.0 };
    }),
    no_harm("small-requests", |c| c.small_requests([c.ramp(6.0, 24.0), 6.0, 3.0])),
    no_harm("small-requests-all", |c| c.small_requests([30.0, 18.0, 12.0])),
    no_harm("batch-in-pods", |c| {
        c.burst = [4.0; CLUSTERS];
        c.max_replicas[0] = 30;
        c.other_cpu[0] = c.switch(0.0, 40.0);
    }),
    no_harm("queue-metric", |c| {
        c.fixed_size([18.0; CLUSTERS]);
        c.external_pods[0] = c.switch(0, 150);
    }),
    no_harm("cron-scaler", |c| {
        c.demand = [3.0; CLUSTERS];
        c.initial_pods = [5; CLUSTERS];
        c.external_pods[0] = c.switch(0, 30);
        c.room[0] = 15;
    }),
    no_harm("frozen-sender", |c| {
        c.demand[0] = if (EVENT..420).contains(&c.second) { 27.0 } else { 18.0 };
        c.is_frozen[0] = c.second > 350;
    }),
    no_harm("frozen-receiver", |c| {
        c.warm_beside(3.0, 5);
        c.is_frozen[1] = c.second > 30;
    }),
    no_harm("freezes-at-event", |c| {
        c.warm_beside(3.0, 5);
        c.is_frozen[1] = c.switch(false, true);
    }),
    no_harm("tight-neighbour", Conditions::tight_neighbours),
    no_harm("fragile-neighbour", |c| {
        c.tight_neighbours();
        c.has_crashes = true;
    }),
    no_harm("idle-neighbour", |c| c.warm_beside(0.5, 2)),
    no_harm("small-neighbour", |c| {
        c.warm_beside(1.2, 2);
        c.max_replicas[1] = 3;
    }),
    no_harm("no-autoscaler", |c| {
        c.warm_beside(3.0, 5);
        c.has_autoscaler[1] = false;
    }),
    no_harm("liar", |c| {
        c.small_requests([30.0, 18.0, 1.0]);
        c.is_lying[2] = true;
    }),
];

/// Virginia loses all its pods. The nodes of Ireland are full, but Tokyo can grow.
pub const REGION_LOST: Scenario = mended("region-lost", |c| {
    c.demand[0] = 24.0;
    c.initial_pods[0] = 40;
    c.room = [c.switch(60, 0), 30, 90];
    c.max_replicas[2] = 90;
});

/// Loss of a region as in [`REGION_LOST`], with each autoscaler already at its `maxReplicas`.
pub const REGION_LOST_WITHOUT_ROOM: Scenario = no_harm("region-lost-without-room", |c| {
    (REGION_LOST.change)(c);
    c.max_replicas = c.initial_pods;
});
