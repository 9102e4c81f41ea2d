//! Settings of response rate limiting, and the clients that it does not apply to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::location::is_special_purpose;
use crate::settings::{Config, RateLimitConfig};

/// Settings of the limit for responses to each client network. `net::rate_limit` applies them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseLimit {
    /// Permitted rate of responses to one client network, for all worker threads together.
    pub rate: ResponseRate,
    /// True if responses above the limit are only counted, and still sent.
    pub log_only: bool,
    /// Client networks that are exempt from the rate limit. Clients inside clusters are always exempt.
    exempt: Box<[IpNet]>,
}

/// Permitted rate and burst size of responses to one client network, as the parameters of a token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResponseRate {
    /// Time between two responses at the permitted rate, in ticks of about 1 µs. 0 means that there is no limit.
    pub interval: u32,
    /// Burst size as a time in ticks (about 1 µs): a client network can get `capacity / interval` responses at once.
    pub capacity: u32,
}

impl ResponseRate {
    fn new(responses_per_second: u32) -> ResponseRate {
        let interval = (ResponseLimit::TICKS_PER_SECOND / responses_per_second.max(1)).max(1);
        ResponseRate { interval, capacity: ResponseLimit::TICKS_PER_SECOND.max(interval * ResponseLimit::MIN_BURST) }
    }
}

/// Reason why a client has no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitExemption {
    /// The client is inside a cluster, or in one of the networks that the configuration exempts from the rate limit.
    Client,
    /// The client's address is not globally routable, and neither are the others of its network. A forged query with
    /// such an address cannot direct responses to a victim on the Internet.
    Network,
}

impl ResponseLimit {
    /// Number of ticks per second. A tick, about one microsecond, is the unit of time of the rate limit.
    pub const TICKS_PER_SECOND: u32 = 1 << 20;
    /// Minimum burst size in responses per client network. With a smaller one, a low limit would affect networks whose
    /// queries arrive in small groups, although their average rate is below it.
    const MIN_BURST: u32 = 20;

    /// Returns `None` if the configuration has no limit.
    pub(super) fn new(config: &Config) -> Option<ResponseLimit> {
        let RateLimitConfig { responses_per_second, log_only, exempt } = config.rate_limit.as_ref()?;
        Some(ResponseLimit {
            rate: ResponseRate::new(*responses_per_second),
            log_only: *log_only,
            exempt: exempt.as_slice().into(),
        })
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

/// Network of a client: IPv4 /24 or IPv6 /56. The addresses of such a network usually have one owner and one place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientNetwork(pub u64);

impl ClientNetwork {
    /// Returns the network of `address`, which must not be IPv4-mapped.
    #[inline(always)]
    pub fn of(address: &IpAddr) -> ClientNetwork {
        ClientNetwork(match address {
            // The highest bit separates the address families.
            IpAddr::V4(address) => 1 << 63 | u64::from(address.to_bits() >> 8),
            IpAddr::V6(address) => (address.to_bits() >> 72) as u64,
        })
    }
}

impl From<ClientNetwork> for IpNet {
    fn from(ClientNetwork(number): ClientNetwork) -> IpNet {
        match number >> 63 {
            1 => IpNet::new_assert(Ipv4Addr::from_bits((number << 8) as u32).into(), 24),
            _ => IpNet::new_assert(Ipv6Addr::from_bits(u128::from(number) << 72).into(), 56),
        }
    }
}
