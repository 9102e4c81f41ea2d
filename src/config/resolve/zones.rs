//! Zones, and services that have their own settings.

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use signpost_core::model::{Label, ServiceKey};
use signpost_core::names::{Name, NameError};
use signpost_core::settings::{
    AnswerMode, FamilyRule, HostnameMode, MAX_ADDRESSES_PER_SERVICE, MAX_SERVICE_OVERRIDES, MAX_ZONES, Schema,
    ServiceConfig, ZoneConfig,
};

use super::{ConfigResolver, shortened};
use crate::config::error::ConfigFault;
use crate::config::raw::{RawFamilies, RawHostnames, RawMode, RawSchema, RawServiceConfig, RawZone, Spanned, position};
use crate::config::special::check_service_address;

const DEFAULT_TTL: u32 = 30;
const DEFAULT_NEGATIVE_TTL: u32 = 5;
/// Default maximum number of addresses in an answer. Eight AAAA records fit into 512 octets with any name.
const DEFAULT_MAX_ANSWERS: u8 = 8;
/// Default maximum number of pods in an answer. BIND resolvers return SERVFAIL for RRsets with more records.
const DEFAULT_MAX_PODS: u16 = 100;
/// Range of `maxPods`. The fast path returns up to eight SRV records, and more than 4000 addresses do not fit into a
/// DNS message.
const MAX_PODS: RangeInclusive<u64> = 10..=4000;
const DEFAULT_SPARE: u8 = 0;
/// Longest label that the schema `mcs` puts in front of a zone's name.
const LONGEST_MCS_LABEL: &[u8] = b"dns-version";

/// Settings of a zone that apply to services without their own settings.
struct ZoneDefaults {
    /// Modes for clients outside of clusters, and inside.
    modes: [RawMode; 2],
    spare: u8,
    max_answers: u8,
    hostnames: HostnameMode,
    schema: Schema,
}

impl RawMode {
    fn with_spare(self, spare: u8) -> AnswerMode {
        match self {
            RawMode::Ordered => AnswerMode::Ordered,
            RawMode::Nearest => AnswerMode::Nearest { spare },
            RawMode::Single => AnswerMode::Single,
        }
    }
}

impl ConfigResolver<'_> {
    pub(super) fn resolve_zones(&mut self, raw: Option<Spanned<Vec<RawZone>>>, no_clusters: bool) -> Vec<ZoneConfig> {
        let position = raw.as_ref().and_then(|list| position(list.referenced));
        let raw = self.take_list(raw, "zones", "zones", MAX_ZONES);
        if raw.is_empty() {
            self.report_at(position, "zones", ConfigFault::NoZones);
        }
        let mut first_uses = HashMap::new();
        let mut zones = Vec::with_capacity(raw.len());
        for (i, raw) in raw.into_iter().enumerate() {
            let key = format!("zones[{i}]");
            let name_key = format!("{key}.name");
            let name = self.parse_zone_name(&raw.name, &name_key);
            if let Some(name) = &name {
                let first = *first_uses.entry(name.clone()).or_insert(i);
                if first != i {
                    self.report(&raw.name, name_key, ConfigFault::DuplicateZone { name: name.to_string(), first });
                }
            }
            zones.extend(self.resolve_zone(raw, &key, name, no_clusters));
        }
        // The schema `mcs` takes two places in the table of zones.
        let count = zones.len() + zones.iter().filter(|zone| zone.schema == Schema::Mcs).count();
        if count > MAX_ZONES {
            self.report_at(
                position,
                "zones",
                ConfigFault::too_many("zones, with those of the schema mcs twice", count, MAX_ZONES),
            );
        }
        zones
    }

    fn resolve_zone(&mut self, raw: RawZone, key: &str, name: Option<Name>, no_clusters: bool) -> Option<ZoneConfig> {
        let schema = match raw.schema.unwrap_or(RawSchema::Federation) {
            RawSchema::Federation => Schema::Federation,
            RawSchema::Mcs => Schema::Mcs,
            RawSchema::Static => Schema::Static,
        };
        if schema.has_services() && no_clusters {
            self.report(&raw.name, format!("{key}.schema"), ConfigFault::NoClusters);
        }
        let file = self.readable_file(&raw.file, &format!("{key}.file"), "the zone file");
        let ttl = self.number_in_range(raw.ttl, &format!("{key}.ttl"), 5..=86_400, "s", DEFAULT_TTL);
        // RFC 2308 section 5: negative answers are cached for one to three hours at most.
        let negative_key = format!("{key}.negativeTtl");
        let negative_ttl = self.number_in_range(raw.negative_ttl, &negative_key, 1..=10_800, "s", DEFAULT_NEGATIVE_TTL);
        let max_key = format!("{key}.maxAnswers");
        let max_answers = self.number_in_range(raw.max_answers, &max_key, 1..=255, "addresses", DEFAULT_MAX_ANSWERS);
        let max_pods =
            self.number_in_range(raw.max_pods, &format!("{key}.maxPods"), MAX_PODS, "pods", DEFAULT_MAX_PODS);
        let modes = [raw.external_mode.unwrap_or(RawMode::Nearest), raw.internal_mode.unwrap_or(RawMode::Ordered)];
        let spare = self.resolve_spare(raw.spare, &modes, &format!("{key}.spare"), DEFAULT_SPARE);
        let [external_mode, internal_mode] = modes.map(|mode| mode.with_spare(spare));
        // The MCS DNS specification requires a record for each ready endpoint, independent of other
        // endpoints' families.
        let default_rule = if schema == Schema::Mcs { RawFamilies::Any } else { RawFamilies::Common };
        let families = match raw.families.unwrap_or(default_rule) {
            RawFamilies::Common => FamilyRule::Common,
            RawFamilies::Any => FamilyRule::Any,
        };
        let hostnames =
            self.resolve_hostnames(raw.hostnames, schema, &format!("{key}.hostnames"), HostnameMode::Addresses);
        let defaults = ZoneDefaults { modes, spare, max_answers, hostnames, schema };
        let services_key = format!("{key}.services");
        if let Some(services) = raw.services.as_ref().filter(|_| schema == Schema::Static) {
            self.report(services, &services_key, ConfigFault::ServicesOfStatic);
        }
        let services = self.resolve_services(raw.services, &services_key, &defaults);
        let name = name?;
        if schema == Schema::Mcs && name.child(LONGEST_MCS_LABEL).is_err() {
            let fault = ConfigFault::ZoneName { name: shortened(&raw.name.value), error: NameError::LongName };
            self.report(&raw.name, format!("{key}.name"), fault);
            return None;
        }
        Some(ZoneConfig {
            name,
            schema,
            file,
            ttl,
            negative_ttl,
            max_answers,
            max_pods,
            external_mode,
            internal_mode,
            families,
            hostnames,
            services,
        })
    }

    /// Resolves `hostnames`. Aliases are possible only in the schema `federation`, whose service names have
    /// no other records.
    fn resolve_hostnames(
        &mut self,
        raw: Option<Spanned<RawHostnames>>,
        schema: Schema,
        key: &str,
        default: HostnameMode,
    ) -> HostnameMode {
        match raw {
            None => default,
            Some(Spanned { value: RawHostnames::Addresses, .. }) => HostnameMode::Addresses,
            Some(raw) => {
                if schema != Schema::Federation {
                    self.report(&raw, key, ConfigFault::AliasesInSchema);
                }
                HostnameMode::Cname
            }
        }
    }

    /// Resolves `spare`, which applies only to the mode `nearest`.
    fn resolve_spare(&mut self, raw: Option<Spanned<u64>>, modes: &[RawMode], key: &str, default: u8) -> u8 {
        if let Some(spare) = &raw
            && !modes.contains(&RawMode::Nearest)
        {
            self.report(spare, key, ConfigFault::SpareWithoutNearest);
        }
        self.number_in_range(raw, key, 0..=255, "addresses", default)
    }

    /// Resolves the services that have their own settings. The zone's settings replace missing ones.
    fn resolve_services(
        &mut self,
        raw: Option<Spanned<Vec<RawServiceConfig>>>,
        key: &str,
        defaults: &ZoneDefaults,
    ) -> HashMap<ServiceKey, ServiceConfig> {
        let list = self.take_list(raw, key, "services", MAX_SERVICE_OVERRIDES);
        let mut services = HashMap::with_capacity(list.len());
        let mut first_uses = HashMap::new();
        for (i, raw) in list.into_iter().enumerate() {
            let key = format!("{key}[{i}]");
            let name = self.parse_label(&raw.name, &format!("{key}.name"));
            let namespace = self.parse_label(&raw.namespace, &format!("{key}.namespace"));
            let [external, internal] = defaults.modes;
            let modes = [raw.external_mode.unwrap_or(external), raw.internal_mode.unwrap_or(internal)];
            let spare = self.resolve_spare(raw.spare, &modes, &format!("{key}.spare"), defaults.spare);
            let [external_mode, internal_mode] = modes.map(|mode| mode.with_spare(spare));
            let service = ServiceConfig {
                ttl: raw
                    .ttl
                    .map(|ttl| self.number_in_range(Some(ttl), &format!("{key}.ttl"), 5..=86_400, "s", DEFAULT_TTL)),
                max_answers: self.number_in_range(
                    raw.max_answers,
                    &format!("{key}.maxAnswers"),
                    1..=255,
                    "addresses",
                    defaults.max_answers,
                ),
                external_mode,
                internal_mode,
                hostnames: self.resolve_hostnames(
                    raw.hostnames,
                    defaults.schema,
                    &format!("{key}.hostnames"),
                    defaults.hostnames,
                ),
                addresses: self.resolve_addresses(raw.addresses, &format!("{key}.addresses")),
            };
            let Some((name, namespace)) = name.zip(namespace) else { continue };
            let service_key = ServiceKey { namespace, name };
            if let Some(first) = first_uses.insert(service_key.clone(), i) {
                let fault = ConfigFault::DuplicateService { service: service_key.to_string(), first };
                self.report(&raw.name, &key, fault);
            }
            services.insert(service_key, service);
        }
        services
    }

    fn resolve_addresses(&mut self, raw: Option<Spanned<Vec<Spanned<String>>>>, key: &str) -> Vec<IpAddr> {
        let list = self.take_list(raw, key, "addresses", MAX_ADDRESSES_PER_SERVICE);
        let mut addresses = Vec::with_capacity(list.len());
        for (key, raw) in self.without_duplicates(list, key) {
            match raw
                .value
                .parse()
                .map_err(|_| ConfigFault::IpAddress(shortened(&raw.value)))
                .and_then(check_service_address)
            {
                Ok(address) => addresses.push(address),
                Err(fault) => self.report(&raw, key, fault),
            }
        }
        addresses
    }

    pub(super) fn parse_zone_name(&mut self, raw: &Spanned<String>, key: &str) -> Option<Name> {
        let text = raw.value.to_ascii_lowercase();
        let ldh = text.strip_suffix('.').unwrap_or(&text).split('.').all(|label| Label::parse(label).is_ok());
        let fault = match Name::parse(&text) {
            Ok(name) if ldh => return Some(name),
            Ok(_) => ConfigFault::ZoneLabels(shortened(&raw.value)),
            Err(error) => ConfigFault::ZoneName { name: shortened(&raw.value), error },
        };
        self.report(raw, key, fault);
        None
    }
}
