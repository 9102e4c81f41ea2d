//! Checks that compare zone files with the DNSSEC keys of the configuration.

use signpost_core::dns::dnssec::{check_zone_data, ds_record, is_ds_of, key_tag};
use signpost_core::dns::wire::rtype;
use signpost_core::dns::zonefile::ZoneData;
use signpost_core::settings::{Config, ZoneConfig};

/// Checks that the records of a zone can be served with its setting of `dnssec`.
pub fn check_records(zone: &ZoneConfig, data: &ZoneData) -> Result<(), String> {
    match zone.dnssec {
        Some(_) => check_zone_data(data),
        None if data.foreign_keys().is_empty() => Ok(()),
        None => {
            Err(format!("the zone {} has DNSKEY records, but is not signed: set `dnssec`, or remove them", zone.name))
        }
    }
}

/// Returns a sentence for each reason why validating resolvers reject a zone. `zones` has the order of `config.zones`.
///
/// These problems do not stop the server, because the other zones work, and because keys change without a reload.
pub fn validation_problems(config: &Config, zones: &[ZoneData]) -> Vec<String> {
    let mut problems = Vec::new();
    for (zone, data) in config.zones.iter().zip(zones) {
        if let Some((parent, parent_data)) = closest_parent(zone, config, zones)
            && parent.dnssec.is_some()
        {
            problems.extend(wrong_ds(zone, parent_data));
        }
        problems.extend(foreign_algorithm(zone, data));
    }
    problems
}

/// Returns the nearest zone above `child` that this server has, with its records.
fn closest_parent<'a>(
    child: &ZoneConfig,
    config: &'a Config,
    zones: &'a [ZoneData],
) -> Option<(&'a ZoneConfig, &'a ZoneData)> {
    let all = config.zones.iter().zip(zones);
    let ancestors = all.filter(|(zone, _)| zone.name != child.name && child.name.is_at_or_below(&zone.name));
    ancestors.max_by_key(|(zone, _)| zone.name.label_count())
}

/// Describes the DS records for `child` in the file of its `parent`, if there are some and none matches a key of `child`.
fn wrong_ds(child: &ZoneConfig, parent: &ZoneData) -> Option<String> {
    let name = &child.name;
    let records = &parent.set(&child.name, rtype::DS)?.rdatas;
    let reason = match child.dnssec.as_ref().map(|dnssec| &dnssec.keys) {
        Some(keys) if keys.all().any(|key| records.iter().any(|ds| is_ds_of(ds, name, &key.dnskey))) => return None,
        Some(keys) => format!("which matches no key; replace it by `{}`", keys.active.ds_record(name)),
        None => format!("but {name} is not signed; remove the record, or set `dnssec`"),
    };
    let found = ds_record(name, &records[0]);
    Some(format!("validating resolvers reject the zone {name}: the file of {} has `{found}`, {reason}", parent.apex))
}

/// Describes a key of another signer with whose algorithm the zone is not signed (RFC 8901 section 4).
fn foreign_algorithm(zone: &ZoneConfig, data: &ZoneData) -> Option<String> {
    let keys = &zone.dnssec.as_ref()?.keys;
    let foreign = data.foreign_keys().iter().find(|dnskey| keys.all().all(|key| key.algorithm as u8 != dnskey[3]))?;
    Some(format!(
        "validating resolvers may reject the zone {}: the DNSKEY record {} in its file has the algorithm {}, but Signpost \
         signs with {}; both signers need the same algorithm",
        zone.name,
        key_tag(foreign),
        foreign[3],
        keys.active.algorithm as u8
    ))
}
