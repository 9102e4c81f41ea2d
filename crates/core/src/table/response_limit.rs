//! Settings of response rate limiting, and the clients that it does not apply to.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::location::is_special_purpose;
use crate::settings::{Config, RateLimitConfig};

/// Settings of the limit for responses to each client network. `net::rate_limit` applies them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseLimit {
    responses_per_second: u32,
    /// Limit for all workers together.
    pub rate: ResponseRate,
    /// One in this many limited responses is sent in a short form; the others are dropped.
    pub slip: u32,
    /// True if limited responses are only counted.
    pub log_only: bool,
    /// Clients without a limit, in addition to those inside clusters.
    exempt: Box<[IpNet]>,
}

/// Rate of responses to a client network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResponseRate {
    /// Time between two responses at the limit, in ticks. 0: there is no limit.
    pub interval: u32,
    /// Time in ticks whose responses a client network can use at once.
    pub capacity: u32,
}

impl ResponseRate {
    fn share(responses_per_second: u32, queues: u16) -> ResponseRate {
        let ticks = u64::from(ResponseLimit::TICKS_PER_SECOND);
        let interval = ticks * u64::from(queues.max(1)) / u64::from(responses_per_second.max(1));
        let interval = interval.clamp(1, ticks) as u32;
        ResponseRate { interval, capacity: ResponseLimit::TICKS_PER_SECOND.max(interval * ResponseLimit::MIN_BURST) }
    }
}

/// Reason why a client has no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitExemption {
    /// The client is inside a cluster or in the configured list.
    Client,
    /// The client's address is not globally routable, and neither are the others of its network. A forged query with
    /// such an address cannot direct responses to a victim on the Internet.
    Network,
}

impl ResponseLimit {
    /// Number of ticks per second: about one microsecond each.
    pub const TICKS_PER_SECOND: u32 = 1 << 20;
    /// Minimum number of responses that a client network can use at once. With fewer, a low limit would affect
    /// networks whose queries arrive in small groups, although their average rate is below it.
    const MIN_BURST: u32 = 20;

    /// Returns `None` if the configuration has no limit.
    pub(super) fn new(config: &Config) -> Option<ResponseLimit> {
        let RateLimitConfig { responses_per_second, slip, log_only, exempt } = config.rate_limit.as_ref()?;
        Some(ResponseLimit {
            responses_per_second: *responses_per_second,
            rate: ResponseRate::share(*responses_per_second, 1),
            slip: (*slip).max(1),
            log_only: *log_only,
            exempt: exempt.as_slice().into(),
        })
    }

    /// Returns the share of each receive queue, for the XDP cache, but at least one response per second. The cache passes
    /// further queries to the workers.
    pub fn among(&self, queues: u16) -> ResponseRate {
        ResponseRate::share(self.responses_per_second, queues)
    }

    /// Reports why a client has no limit. `is_cluster_client` states whether it is inside a cluster.
    pub(super) fn exemption(&self, client: IpAddr, is_cluster_client: bool) -> Option<LimitExemption> {
        let client = client.to_canonical();
        if is_special_purpose(client) {
            Some(LimitExemption::Network)
        } else if is_cluster_client || self.exempt.iter().any(|cidr| cidr.contains(&client)) {
            Some(LimitExemption::Client)
        } else {
            None
        }
    }
}
