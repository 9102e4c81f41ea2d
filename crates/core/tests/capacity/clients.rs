//! Resolvers that cache, and clients that stay with an address.

use signpost_core::random::Random;

use crate::CLUSTERS;
use crate::instance::Instance;

/// Mean number of seconds after which a client leaves a cluster without pods.
const RECONNECT_TIME: f64 = 5.0;

/// Resolvers and clients of each region.
#[derive(Clone, Copy)]
pub struct Population {
    pub name: &'static str,
    resolvers: usize,
    /// True if a third of the resolvers raise TTLs to 30 s, and a tenth to 300 s.
    raises_ttls: bool,
    kinds: [ClientKind; 3],
}

#[derive(Clone, Copy)]
struct ClientKind {
    /// Share of the region's demand.
    share: f64,
    /// Mean number of seconds until a client resolves the name again.
    stay: f64,
}

const fn kind(share: f64, stay: f64) -> ClientKind {
    ClientKind { share, stay }
}

impl Population {
    pub const FEW_RESOLVERS: Population = Population {
        name: "8 resolvers",
        resolvers: 8,
        raises_ttls: false,
        kinds: [kind(0.3, 1.0), kind(0.55, 60.0), kind(0.15, 600.0)],
    };
    pub const PODS: Population = Population { name: "2 resolvers", resolvers: 2, ..Population::FEW_RESOLVERS };
    pub const INTERNET: Population =
        Population { name: "60 resolvers", resolvers: 60, raises_ttls: true, ..Population::FEW_RESOLVERS };
    pub const STICKY: Population = Population {
        name: "sticky clients",
        kinds: [kind(0.1, 1.0), kind(0.8, 300.0), kind(0.1, 3_600.0)],
        ..Population::INTERNET
    };

    /// Returns the relative popularity of a resolver. The two of a cluster are equal, and others follow Zipf's law.
    fn popularity(self, resolver: usize) -> f64 {
        if self.resolvers == 2 { 1.0 } else { 1.0 / (resolver + 1) as f64 }
    }

    fn min_ttl(self, resolver: usize) -> u32 {
        match resolver {
            _ if !self.raises_ttls => 0,
            _ if resolver % 10 == 9 => 300,
            _ if resolver % 3 == 1 => 30,
            _ => 0,
        }
    }
}

/// Share of something that each cluster has.
type Shares = [f64; CLUSTERS];

struct Resolver {
    /// Share of the region's clients.
    share: f64,
    min_ttl: u32,
    answer: Shares,
    expires: u32,
}

/// Clients of one region, with their resolvers.
pub struct Region {
    index: usize,
    resolvers: Vec<Resolver>,
    /// Clusters that a client gets if it resolves the name now.
    cached: Shares,
    /// Clusters to which the clients of each kind are connected.
    connections: [(ClientKind, Shares); 3],
}

impl Region {
    /// Returns a region whose clients all use the answer of `instance`.
    pub fn new(index: usize, population: Population, instance: &mut Instance, random: &mut Random) -> Region {
        let (answer, ttl) = instance.query(index);
        let total: f64 = (0..population.resolvers).map(|number| population.popularity(number)).sum();
        let resolvers = (0..population.resolvers).map(|number| Resolver {
            share: population.popularity(number) / total,
            min_ttl: population.min_ttl(number),
            answer,
            expires: random.below(ttl),
        });
        Region {
            index,
            resolvers: resolvers.collect(),
            cached: answer,
            connections: population.kinds.map(|kind| (kind, answer)),
        }
    }

    /// Lets the resolvers whose answers expire ask a random instance.
    pub fn resolve(&mut self, second: u32, instances: &mut [Instance], random: &mut Random) {
        for resolver in self.resolvers.iter_mut().filter(|resolver| resolver.expires == second) {
            let (answer, ttl) = instances[random.below(instances.len() as u32) as usize].query(self.index);
            for (cluster, cached) in self.cached.iter_mut().enumerate() {
                *cached += resolver.share * (answer[cluster] - resolver.answer[cluster]);
            }
            resolver.answer = answer;
            // Caches count whole seconds.
            resolver.expires = second + ttl.max(resolver.min_ttl) + 1;
        }
    }

    /// Lets some clients connect again. Returns the share of the region's demand that each cluster gets in this second.
    pub fn connect(&mut self, has_pods: [bool; CLUSTERS]) -> Shares {
        let mut demand = [0.0; CLUSTERS];
        for (kind, connections) in &mut self.connections {
            let mut reconnecting = 0.0;
            for (connected, has_pods) in connections.iter_mut().zip(has_pods) {
                let leaving = *connected / if has_pods { kind.stay } else { kind.stay.min(RECONNECT_TIME) };
                *connected -= leaving;
                reconnecting += leaving;
            }
            for (cluster, connected) in connections.iter_mut().enumerate() {
                *connected += reconnecting * self.cached[cluster];
                demand[cluster] += kind.share * *connected;
            }
        }
        demand
    }
}
