//! Check of the CNAME records that lead from host names to a zone with a `domain`.

use std::net::SocketAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use signpost_core::model::{HostName, count_of};
use signpost_core::settings::{Config, ZoneConfig};

use super::Finding;
use super::query::query_udp;
use crate::admin::client::Server;
use crate::report::services::{ServiceFilter, ServicePage};

/// Maximum number of names that are looked up for one zone.
const MAX_NAMES: usize = 200;

/// Asks `resolver` for the record of each host name that the running server has in `zone`.
pub fn check(config: &Config, zone: &ZoneConfig, resolver: Option<SocketAddr>) -> Finding {
    try_check(config, zone, resolver)
        .unwrap_or_else(|error| Finding::warned(format!("CNAME records not checked: {error}")))
}

fn try_check(config: &Config, zone: &ZoneConfig, resolver: Option<SocketAddr>) -> Result<Finding, String> {
    let resolver = resolver.ok_or("the system has no resolver")?;
    let search = zone.host_domain().to_string().trim_end_matches('.').to_owned();
    let filter = ServiceFilter { search, limit: Some(MAX_NAMES), ..ServiceFilter::default() };
    let page: ServicePage = Server::of(config).json("/services", filter)?;

    let served = page.services.iter().filter(|service| service.name_state.is_some());
    let mut found = 0_usize;
    let mut missing = Vec::new();
    for host in served.filter_map(|service| HostName::parse(&service.name).ok()) {
        if config.host_zone(&host).is_none_or(|host_zone| host_zone.name != zone.name) {
            continue;
        }
        let Some(record) = zone.alias_record(&host) else { continue };
        // Unlike the type CNAME, the type A shows a whole chain of aliases.
        let answer = query_udp(resolver, &[], &format!("{host}."), RecordType::A);
        let answer = answer.map_err(|error| format!("the resolver {resolver} does not answer ({error})"))?;
        let code = answer.metadata.response_code;
        if !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
            return Err(format!("the resolver {resolver} answers {code} for {host}"));
        }
        if answer.answers.iter().any(|alias| record.eq_ignore_ascii_case(&format!("{host}. CNAME {}", alias.data))) {
            found += 1;
        } else {
            missing.push(record);
        }
    }

    let limit = if page.complete && page.matching <= MAX_NAMES { "" } else { " (further names were not checked)" };
    if missing.is_empty() {
        let names = count_of(found, "host name");
        return Ok(Finding::passed(format!("{resolver} finds the CNAME records of {names}{limit}")));
    }
    let names = count_of(missing.len(), "host name");
    let records = missing.join("`, `");
    Ok(Finding::warned(format!("clients do not reach this zone for {names}{limit}: add `{records}`")))
}
