//! DNS lookups of load balancer hostnames. A and AAAA records are looked up separately, and a failure of one
//! lookup does not affect the other.

use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::{FuturesUnordered, StreamExt};
use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError, NoRecords};
use hickory_resolver::proto::op::ResponseCode;
use hickory_resolver::proto::rr::RecordType;
use signpost_core::control::{FamilyResult, LookupError, LookupResult, MIN_LOOKUP_TTL, ResolvedAddresses};
use signpost_core::settings::{Config, MAX_RESOLVERS};
use tokio::time::timeout;

use crate::system::read_resolver_config;

/// Timeout of a lookup including its retries.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum wait for the second of the A and AAAA lookups after the first has finished. Some resolvers and firewalls drop
/// AAAA queries, which must not delay the IPv4 addresses for long.
const SECOND_FAMILY_TIMEOUT: Duration = Duration::from_secs(3);

/// Function that resolves a hostname.
pub type BalancerNameResolver =
    Arc<dyn Fn(Arc<str>) -> Pin<Box<dyn Future<Output = LookupResult> + Send>> + Send + Sync>;

/// Returns a function that looks up hostnames with the configured resolvers, or else those of the system. If
/// there are none, each lookup fails with the reason.
pub fn hostname_resolver(config: &Config) -> BalancerNameResolver {
    match build_resolvers(config) {
        Ok(resolvers) => {
            let resolvers: Arc<[TokioResolver]> = resolvers.into();
            Arc::new(move |hostname| Box::pin(look_up(resolvers.clone(), hostname)))
        }
        Err(reason) => failing_resolver(&reason),
    }
}

/// Returns a function that fails for all hostnames.
fn failing_resolver(reason: &str) -> BalancerNameResolver {
    let error = LookupError::Failed(reason.to_owned());
    Arc::new(move |_| Box::pin(std::future::ready([Err(error.clone()), Err(error.clone())])))
}

/// Creates one resolver for each name server. A resolver with several name servers would return the first
/// response, even if it is SERVFAIL or REFUSED and another name server has the addresses.
fn build_resolvers(config: &Config) -> Result<Vec<TokioResolver>, String> {
    let (servers, mut options) = if config.resolvers.is_empty() {
        let (system, options) =
            read_resolver_config().map_err(|error| format!("the system has no resolvers: {error}"))?;
        (system.name_servers, options)
    } else {
        (config.resolvers.iter().copied().map(name_server).collect(), ResolverOpts::default())
    };
    // `BalancerNameTracker` stores the answers and repeats each lookup after its TTL.
    options.cache_size = 0;

    let mut resolvers = Vec::new();
    for server in servers.into_iter().take(MAX_RESOLVERS) {
        let config = ResolverConfig::from_name_servers(vec![server]);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        resolvers.push(builder.with_options(options.clone()).build().map_err(|error| error.to_string())?);
    }
    Ok(resolvers)
}

/// Returns the settings for a name server that listens for UDP and TCP at `address`.
fn name_server(address: SocketAddr) -> NameServerConfig {
    let mut server = NameServerConfig::udp_and_tcp(address.ip());
    for connection in &mut server.connections {
        connection.port = address.port();
    }
    server
}

async fn look_up(resolvers: Arc<[TokioResolver]>, hostname: Arc<str>) -> LookupResult {
    let ipv4 = look_up_family(&resolvers, &hostname, RecordType::A);
    let ipv6 = look_up_family(&resolvers, &hostname, RecordType::AAAA);
    join_families(ipv4, ipv6).await
}

/// Waits for the results of both families, for the second one at most [`SECOND_FAMILY_TIMEOUT`].
async fn join_families(
    ipv4: impl Future<Output = FamilyResult>,
    ipv6: impl Future<Output = FamilyResult>,
) -> LookupResult {
    match select(pin!(ipv4), pin!(ipv6)).await {
        Either::Left((ipv4, ipv6)) => [ipv4, with_timeout(SECOND_FAMILY_TIMEOUT, ipv6).await],
        Either::Right((ipv6, ipv4)) => [with_timeout(SECOND_FAMILY_TIMEOUT, ipv4).await, ipv6],
    }
}

async fn with_timeout(limit: Duration, lookup: impl Future<Output = FamilyResult>) -> FamilyResult {
    timeout(limit, lookup).await.unwrap_or_else(|_| Err(LookupError::Failed("no answer in time".to_owned())))
}

/// Asks all resolvers at the same time. Returns the first NOERROR answer, or else the first failure.
async fn look_up_family(resolvers: &[TokioResolver], hostname: &str, record_type: RecordType) -> FamilyResult {
    let mut queries = FuturesUnordered::new();
    for resolver in resolvers {
        queries.push(with_timeout(LOOKUP_TIMEOUT, query(resolver, hostname, record_type)));
    }
    let mut first_failure = None;
    while let Some(result) = queries.next().await {
        match result {
            Ok(_) | Err(LookupError::NoData) => return result,
            Err(error @ (LookupError::NxDomain | LookupError::Failed(_))) => {
                first_failure = first_failure.or(Some(error))
            }
        }
    }
    Err(first_failure.unwrap_or_else(|| LookupError::Failed("there are no resolvers".to_owned())))
}

async fn query(resolver: &TokioResolver, hostname: &str, record_type: RecordType) -> FamilyResult {
    // The final dot prevents the use of a search list.
    let lookup = resolver.lookup(format!("{hostname}."), record_type).await.map_err(lookup_error)?;
    let records = lookup.answers();
    let mut addresses: Vec<IpAddr> =
        records.iter().filter_map(|record| record.data.ip_addr()).map(|address| address.to_canonical()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.is_empty() {
        return Err(LookupError::Failed("the answer contains no address".to_owned()));
    }
    Ok(ResolvedAddresses { addresses, ttl: records.iter().map(|record| record.ttl).min().unwrap_or(MIN_LOOKUP_TTL) })
}

fn lookup_error(error: NetError) -> LookupError {
    match error {
        NetError::Dns(DnsError::NoRecordsFound(NoRecords { response_code: ResponseCode::NXDomain, .. })) => {
            LookupError::NxDomain
        }
        // A referral has no answer records either, but name servers and no SOA record (RFC 2308 section 2.2). It
        // comes from a server that does not resolve names for this client.
        NetError::Dns(DnsError::NoRecordsFound(NoRecords {
            response_code: ResponseCode::NoError,
            soa: None,
            ns: Some(_),
            ..
        })) => LookupError::Failed("the server returned a referral and does not resolve names".to_owned()),
        NetError::Dns(DnsError::NoRecordsFound(NoRecords { response_code: ResponseCode::NoError, .. })) => {
            LookupError::NoData
        }
        error => LookupError::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_family_without_an_answer_delays_the_other_one_only_briefly() {
        let found = || std::future::ready(Ok(ResolvedAddresses::default()));
        let started = Instant::now();
        let [ipv4, ipv6] = join_families(found(), std::future::pending()).await;
        assert!(ipv4.is_ok() && ipv6.is_err());
        let [ipv4, ipv6] = join_families(std::future::pending(), found()).await;
        assert!(ipv4.is_err() && ipv6.is_ok());
        assert_eq!(started.elapsed().as_secs(), 2 * SECOND_FAMILY_TIMEOUT.as_secs());
    }
}

#[cfg(test)]
mod server_tests;
