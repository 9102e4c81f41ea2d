//! Encoding of a candidate's [`Facts`] in 16 bits. A candidate without a fault has 0.
//!
//! An entry stores the facts and not the standing that follows from them, because readers add further ones: the state of the
//! whole cluster, the place in the client's order, and whether the client gets the load balancer at all.

use super::PerFamily;
use crate::ladder::{Facts, Pods, Probes};
use crate::model::Health;

const PODS_MISSING: u16 = 1;
const PODS_PARTIAL: u16 = 1 << 1;
const FALSE_CONDITION: u16 = 1 << 2;
const BELOW_MINIMUM: u16 = 1 << 3;
const WAITING: u16 = 1 << 4;
/// Position of the five bits of each family's [`Probes`].
const IPV4_SHIFT: u16 = 5;
const IPV6_SHIFT: u16 = 10;

// Bits of `Probes`.
const DOWN: u16 = 1;
const SUSPECT: u16 = 1 << 1;
const PORT_UP: u16 = 1 << 2;
const REQUEST_SUCCEEDS: u16 = 1 << 3;
const LOST: u16 = 1 << 4;

/// Facts that are equal for all orders and do not concern the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StoredFacts(pub u16);

impl StoredFacts {
    pub const NO_FAULT: StoredFacts = StoredFacts(0);

    pub fn new(facts: &Facts) -> StoredFacts {
        StoredFacts(
            bit(facts.pods == Pods::Missing, PODS_MISSING)
                | bit(facts.pods == Pods::Partial, PODS_PARTIAL)
                | bit(facts.has_false_condition, FALSE_CONDITION)
                | bit(facts.is_below_minimum, BELOW_MINIMUM)
                | bit(facts.is_waiting, WAITING)
                | facts.ipv4.map_or(0, encode_probes) << IPV4_SHIFT
                | facts.ipv6.map_or(0, encode_probes) << IPV6_SHIFT,
        )
    }

    /// Returns the facts of a candidate that has addresses of these `families`.
    #[inline]
    pub fn decode(self, families: PerFamily) -> Facts {
        let pods = if self.has(PODS_MISSING) {
            Pods::Missing
        } else if self.has(PODS_PARTIAL) {
            Pods::Partial
        } else {
            Pods::Ready
        };
        Facts {
            pods,
            has_false_condition: self.has(FALSE_CONDITION),
            is_below_minimum: self.has(BELOW_MINIMUM),
            is_waiting: self.has(WAITING),
            ipv4: families.ipv4.then(|| decode_probes(self.0 >> IPV4_SHIFT)),
            ipv6: families.ipv6.then(|| decode_probes(self.0 >> IPV6_SHIFT)),
            ..Facts::default()
        }
    }

    /// Returns the same as [`Facts::is_ready`].
    #[inline]
    pub fn is_ready(self) -> bool {
        !self.has(PODS_MISSING | PODS_PARTIAL | FALSE_CONDITION)
    }

    /// Returns the facts after the first pod has become ready, or the last one unready.
    #[inline]
    pub fn with_readiness(self, is_ready: bool) -> StoredFacts {
        if is_ready == self.is_ready() {
            return self;
        }
        StoredFacts(self.0 & !(PODS_MISSING | PODS_PARTIAL | FALSE_CONDITION) | bit(!is_ready, PODS_MISSING))
    }

    /// Reports whether the candidate has a fault other than having no ready pod.
    #[inline]
    pub fn has_more_than_readiness(self) -> bool {
        self.has(!PODS_MISSING)
    }

    #[inline]
    fn has(self, bits: u16) -> bool {
        self.0 & bits != 0
    }
}

#[inline]
fn bit(is_set: bool, bit: u16) -> u16 {
    if is_set { bit } else { 0 }
}

fn encode_probes(probes: Probes) -> u16 {
    bit(probes.health == Health::Down, DOWN)
        | bit(probes.health == Health::Suspect, SUSPECT)
        | bit(probes.is_port_up, PORT_UP)
        | bit(probes.request_succeeds, REQUEST_SUCCEEDS)
        | bit(probes.is_lost, LOST)
}

#[inline]
fn decode_probes(bits: u16) -> Probes {
    let health = match bits & (DOWN | SUSPECT) {
        0 => Health::Up,
        SUSPECT => Health::Suspect,
        _ => Health::Down,
    };
    Probes {
        health,
        is_port_up: bits & PORT_UP != 0,
        request_succeeds: bits & REQUEST_SUCCEEDS != 0,
        is_lost: bits & LOST != 0,
    }
}
