//! Comparison of a zone's keys with those of its name servers, and with the DS records of its parent.

use std::iter::successors;
use std::net::SocketAddr;

use hickory_proto::rr::{Record, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use signpost_core::dns::dnssec::{SigningKey, ZoneKeys};
use signpost_core::dns::names::Name;
use signpost_core::settings::ZoneConfig;

use super::Finding;
use super::lookup::{ask, find_name_servers};

/// Checks a zone. `servers` are the addresses of its name servers in the zone file.
pub(super) fn check(zone: &ZoneConfig, mut servers: Vec<SocketAddr>, resolver: Option<SocketAddr>) -> Vec<Finding> {
    let (name, resolver) = (&zone.name, resolver.ok_or_else(|| "the system has no resolver".to_owned()));
    let Some(dnssec) = &zone.dnssec else {
        let records = resolver.and_then(|resolver| ask(resolver, &name.to_string(), RecordType::DS));
        let text =
            "the parent has a DS record, so validating resolvers reject this unsigned zone: remove it, or set `dnssec`";
        return Vec::from_iter(records.is_ok_and(|records| !records.is_empty()).then(|| Finding::failed(text)));
    };
    servers
        .extend(resolver.clone().and_then(|resolver| find_name_servers(resolver, [name.clone()])).unwrap_or_default());
    servers.sort();
    servers.dedup();
    let check_server = |server: SocketAddr| match check_keys(server, name, &dnssec.keys) {
        Ok(()) => Finding::passed(format!("{} has the keys of this instance", server.ip())),
        Err(error) if ask(server, &name.to_string(), RecordType::SOA).is_err() => Finding::warned(error),
        Err(error) => Finding::failed(error),
    };
    let mut findings = Vec::from_iter(servers.into_iter().map(check_server));
    match resolver.and_then(|resolver| parent_ds(resolver, name)) {
        Ok(parents) => findings.extend(parents.iter().map(|(server, ds)| check_ds(*server, ds, name, &dnssec.keys))),
        Err(error) => findings.push(Finding::warned(format!("DS record not checked: {error}"))),
    }
    findings
}

fn check_ds(server: SocketAddr, records: &[Record], zone: &Name, keys: &ZoneKeys) -> Finding {
    let (server, wanted) = (format!("the parent's name server {}", server.ip()), keys.active.ds_record(zone));
    match keys.all().find(|key| records.iter().any(|record| is_ds_of(record, zone, key))) {
        Some(key) if *key == keys.active => {
            Finding::passed(format!("{server} has the DS record of the key {}", key.tag))
        }
        Some(key) => {
            Finding::warned(format!("{server} has the DS record of the key {}: replace it by {wanted}", key.tag))
        }
        None if records.is_empty() => {
            Finding::warned(format!("{server} has no DS record, so nobody validates: add {wanted}"))
        }
        None => Finding::failed(format!(
            "{server} has a DS record of an unknown key, so validating resolvers reject the zone: replace it by {wanted}"
        )),
    }
}

/// Checks that a name server publishes these keys, and signs with the same one.
pub fn check_keys(server: SocketAddr, zone: &Name, keys: &ZoneKeys) -> Result<(), String> {
    let published = Vec::from_iter(keys.all().map(|key| &key.dnskey));
    for (rtype, wanted) in [(RecordType::DNSKEY, &published[..]), (RecordType::CDNSKEY, &published[..1])] {
        let found = ask(server, &zone.to_string(), rtype)?;
        let is_wanted = |record: &Record| record.data.to_bytes().is_ok_and(|rdata| wanted.contains(&&rdata));
        if found.len() != wanted.len() || !found.iter().all(is_wanted) {
            return Err(format!(
                "the name server {} has other keys: give all instances the same key file",
                server.ip()
            ));
        }
    }
    Ok(())
}

/// Returns true if a DS record belongs to `key`. Parents may use another digest type, for which only the tag is compared.
pub fn is_ds_of(record: &Record, zone: &Name, key: &SigningKey) -> bool {
    let (found, own) = (record.data.to_bytes().unwrap_or_default(), key.ds(zone));
    found == own || found.get(..3) == own.get(..3) && found.get(3) != own.get(3)
}

/// Returns the DS records at each name server of the parent zone. A resolver could have old ones.
pub fn parent_ds(resolver: SocketAddr, zone: &Name) -> Result<Vec<(SocketAddr, Vec<Record>)>, String> {
    let servers = find_name_servers(resolver, successors(zone.parent(), Name::parent))?;
    servers.into_iter().map(|server| Ok((server, ask(server, &zone.to_string(), RecordType::DS)?))).collect()
}
