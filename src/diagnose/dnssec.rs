//! Comparison of a zone's keys with those of its name servers, and with the DS records of its parent.

use std::iter::successors;
use std::net::SocketAddr;

use hickory_proto::rr::{Record, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use signpost_core::dns::dnssec::{self, SigningKey, ZoneKeys, key_tag};
use signpost_core::dns::names::Name;
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::settings::ZoneConfig;

use super::Finding;
use super::lookup::{ask, check_is_parent, find_name_servers, response};
use super::own_parent::OwnParent;
use crate::config::transfer::PublishedKeys;

/// Checks a zone. `servers` are the addresses of its name servers in the zone file.
pub(super) fn check(
    zone: &ZoneConfig,
    data: &ZoneData,
    own_parent: Option<OwnParent<'_>>,
    mut servers: Vec<SocketAddr>,
    resolver: Option<SocketAddr>,
) -> Vec<Finding> {
    let name = &zone.name;
    let resolver = resolver.ok_or_else(|| "the system has no resolver".to_owned());
    let Some(dnssec) = &zone.dnssec else {
        let records = resolver.and_then(|resolver| ask(resolver, &name.to_string(), RecordType::DS));
        if records.unwrap_or_default().is_empty() {
            return Vec::new();
        }
        let text =
            "the parent has a DS record, so validating resolvers reject this unsigned zone: remove it, or set `dnssec`";
        return vec![Finding::failed(text)];
    };

    if let Ok(resolver) = resolver {
        servers.extend(find_name_servers(resolver, [name.clone()]).unwrap_or_default());
    }
    servers.sort();
    servers.dedup();
    let mut findings = Vec::new();
    for server in servers {
        findings.push(match check_keys(server, name, &dnssec.keys, data.foreign_keys()) {
            Ok(()) => Finding::passed(format!("{} has the keys of this instance", server.ip())),
            // A server that does not answer at all cannot serve wrong keys.
            Err(error) if ask(server, &name.to_string(), RecordType::SOA).is_err() => Finding::warned(error),
            Err(error) => Finding::failed(error),
        });
    }

    if let Some(parent) = own_parent {
        findings.push(check_own_parent(parent, data, &dnssec.keys));
        return findings;
    }
    match resolver.and_then(|resolver| parent_ds(resolver, name)) {
        Ok(parents) => {
            for (server, records) in parents {
                let server = format!("the parent's name server {}", server.ip());
                findings.push(check_ds(&server, &Vec::from_iter(records.iter().map(rdata)), data, &dnssec.keys));
            }
        }
        Err(error) => findings.push(Finding::warned(format!("DS record not checked: {error}"))),
    }
    findings
}

/// Checks the DS records that a configured zone has for its child `data`.
fn check_own_parent(parent: OwnParent<'_>, data: &ZoneData, keys: &ZoneKeys) -> Finding {
    let name = format!("Signpost's zone {}", parent.zone.name);
    if parent.zone.dnssec.is_none() {
        return Finding::warned(format!("{name} is not signed, so nobody validates this zone: set `dnssec` there"));
    }
    let generated = [keys.active.ds(&data.apex)];
    check_ds(&name, parent.written_ds(&data.apex).unwrap_or(&generated), data, keys)
}

/// Checks the RDATA of the DS records that `server` has for the zone `data`.
fn check_ds(server: &str, records: &[Vec<u8>], data: &ZoneData, keys: &ZoneKeys) -> Finding {
    let zone = &data.apex;
    let wanted = keys.active.ds_record(zone);
    match keys.all().find(|key| records.iter().any(|ds| dnssec::is_ds_of(ds, zone, &key.dnskey))) {
        Some(key) if *key == keys.active => {
            Finding::passed(format!("{server} has the DS record of the key {}", key.tag))
        }
        Some(key) => {
            Finding::warned(format!("{server} has the DS record of the key {}: replace it by {wanted}", key.tag))
        }
        None if records.is_empty() => {
            Finding::warned(format!("{server} has no DS record, so nobody validates: add {wanted}"))
        }
        None if records.iter().any(|ds| is_foreign_ds(ds, data)) => {
            Finding::failed(format!("{server} has only the DS record of the other signer: keep it, and add {wanted}"))
        }
        None => Finding::failed(format!(
            "{server} has a DS record of an unknown key, so validating resolvers reject the zone: replace it by {wanted}"
        )),
    }
}

/// Reports whether a DS record belongs to a key of another signer, which the zone file lists.
fn is_foreign_ds(ds: &[u8], data: &ZoneData) -> bool {
    data.foreign_keys().iter().any(|key| dnssec::is_ds_of(ds, &data.apex, key))
}

/// Checks that a name server publishes `keys` and the `foreign` keys of another signer, and is in the same stage of a rollover.
pub fn check_keys(server: SocketAddr, zone: &Name, keys: &ZoneKeys, foreign: &[Vec<u8>]) -> Result<(), String> {
    // The active key comes first.
    let wanted = Vec::from_iter(keys.all().map(|key| &key.dnskey).chain(foreign).cloned());
    let found = ask_rdata(server, zone, RecordType::DNSKEY)?;
    let difference = if let Some(key) = wanted.iter().find(|key| !found.contains(key)) {
        format!("it lacks {}", key_tag(key))
    } else if let Some(key) = found.iter().find(|key| !wanted.contains(key)) {
        format!("it also has {}", key_tag(key))
    } else if keys.other.is_some() && ask_rdata(server, zone, RecordType::CDNSKEY)? != wanted[..1] {
        format!("it has no CDNSKEY record for {}", keys.active.tag)
    } else {
        return Ok(());
    };
    let advice = match keys.other {
        Some(_) => "a rollover also needs a zone file without DNSKEY records",
        None => "during a move, each signer also needs the DNSKEY records of the other",
    };
    let server = server.ip();
    Err(format!(
        "the name server {server} has other keys ({difference}): give all instances the same key file; {advice}"
    ))
}

/// Returns the RDATA of the records with one type at the apex of a zone.
fn ask_rdata(server: SocketAddr, zone: &Name, rtype: RecordType) -> Result<Vec<Vec<u8>>, String> {
    Ok(ask(server, &zone.to_string(), rtype)?.iter().map(rdata).collect())
}

/// Returns the DNSKEY and DS records that a resolver has for a zone.
pub fn published_keys(resolver: SocketAddr, zone: &Name) -> Result<PublishedKeys, String> {
    let dnskeys = ask_rdata(resolver, zone, RecordType::DNSKEY)?;
    let ds = ask_rdata(resolver, zone, RecordType::DS)?;
    Ok(PublishedKeys { dnskeys, ds })
}

fn rdata(record: &Record) -> Vec<u8> {
    record.data.to_bytes().unwrap_or_default()
}

/// Returns true if a DS record belongs to `key`.
pub fn is_ds_of(record: &Record, zone: &Name, key: &SigningKey) -> bool {
    dnssec::is_ds_of(&rdata(record), zone, &key.dnskey)
}

/// Returns the DS records at each name server of the parent zone. A resolver could have old ones.
pub fn parent_ds(resolver: SocketAddr, zone: &Name) -> Result<Vec<(SocketAddr, Vec<Record>)>, String> {
    let mut parents = Vec::new();
    for server in find_name_servers(resolver, successors(zone.parent(), Name::parent))? {
        let mut response = response(server, &zone.to_string(), RecordType::DS)?;
        // A referral has no DS records for the zone either, but does not show that the parent has none.
        check_is_parent(server, &response, zone)?;
        response.answers.retain(|record| record.record_type() == RecordType::DS);
        parents.push((server, response.answers));
    }
    Ok(parents)
}
