//! Zones, and services that have their own settings.

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use signpost_core::model::{FederatedKey, HostName, Label, ServiceKey};
use signpost_core::names::{Name, NameError};
use signpost_core::settings::{
    AnswerMode, BalancerNameMode, FamilyRule, MAX_ADDRESSES_PER_SERVICE, MAX_SERVICE_OVERRIDES, MAX_ZONES, Schema,
    ServiceConfig, ZoneConfig,
};

use super::claims::KnownClusters;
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
struct ZoneDefaults<'a> {
    /// Name of the zone; `None` if it is invalid.
    zone: Option<&'a Name>,
    /// Modes for clients outside of clusters, and inside.
    modes: [RawMode; 2],
    spare: u8,
    max_answers: u8,
    hostnames: BalancerNameMode,
    schema: Schema,
}

impl From<RawSchema> for Schema {
    fn from(raw: RawSchema) -> Schema {
        match raw {
            RawSchema::Federation => Schema::Federation,
            RawSchema::Mcs => Schema::Mcs,
            RawSchema::Hosts => Schema::Hosts,
            RawSchema::Static => Schema::Static,
        }
    }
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
    pub(super) fn resolve_zones(
        &mut self,
        raw: Option<Spanned<Vec<RawZone>>>,
        clusters: KnownClusters<'_>,
    ) -> Vec<ZoneConfig> {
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
            zones.extend(self.resolve_zone(raw, &key, name, clusters));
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

    fn resolve_zone(
        &mut self,
        raw: RawZone,
        key: &str,
        name: Option<Name>,
        clusters: KnownClusters<'_>,
    ) -> Option<ZoneConfig> {
        let schema = raw.schema.map_or(Schema::Federation, Schema::from);
        if schema.has_services() && clusters.names.is_empty() && !clusters.has_secrets {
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
            self.resolve_hostnames(raw.hostnames, schema, &format!("{key}.hostnames"), BalancerNameMode::Addresses);
        let defaults = ZoneDefaults { zone: name.as_ref(), modes, spare, max_answers, hostnames, schema };
        let services_key = format!("{key}.services");
        if let Some(services) = raw.services.as_ref().filter(|_| schema == Schema::Static) {
            self.report(services, &services_key, ConfigFault::ServicesOfStatic);
        }
        let services = self.resolve_services(raw.services, &services_key, &defaults);
        if let Some(raw) = raw.https_records.as_ref().filter(|_| schema == Schema::Static) {
            self.report(raw, format!("{key}.httpsRecords"), ConfigFault::HttpsRecordsOfStatic);
        }
        let name = name?;
        let claims = self.resolve_claims(raw.claims, &format!("{key}.claims"), &name, schema, clusters);
        let acme_key = format!("{key}.acmeChallenges");
        let acme_challenges = raw.acme_challenges.and_then(|raw| self.parse_acme_domain(&raw, &acme_key, &name));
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
            claims,
            https_records: schema.has_services() && raw.https_records.is_none_or(|raw| raw.value),
            acme_challenges,
        })
    }

    /// Parses the domain to which the ACME challenges of `zone` are delegated.
    fn parse_acme_domain(&mut self, raw: &Spanned<String>, key: &str, zone: &Name) -> Option<Name> {
        // Zones for challenges often have a label such as `_acme`.
        let is_valid = |label: &[u8]| label.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'));
        let fault = match Name::parse(&raw.value.to_ascii_lowercase()) {
            Ok(domain) if domain == *zone => ConfigFault::AcmeDomainIsZone(domain),
            Ok(domain) if domain.label_count() > 0 && domain.labels().all(is_valid) => return Some(domain),
            Ok(_) | Err(_) => ConfigFault::AcmeDomain(shortened(&raw.value)),
        };
        self.report(raw, key, fault);
        None
    }

    /// Resolves `hostnames`. Aliases are possible only in the schemas `federation` and `hosts`, whose names
    /// need no other records.
    fn resolve_hostnames(
        &mut self,
        raw: Option<Spanned<RawHostnames>>,
        schema: Schema,
        key: &str,
        default: BalancerNameMode,
    ) -> BalancerNameMode {
        match raw {
            None => default,
            Some(Spanned { value: RawHostnames::Addresses, .. }) => BalancerNameMode::Addresses,
            Some(raw) => {
                if !matches!(schema, Schema::Federation | Schema::Hosts) {
                    self.report(&raw, key, ConfigFault::AliasesInSchema);
                }
                BalancerNameMode::Cname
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
        raw: Option<Spanned<Vec<Spanned<RawServiceConfig>>>>,
        key: &str,
        defaults: &ZoneDefaults<'_>,
    ) -> HashMap<FederatedKey, ServiceConfig> {
        let list = self.take_list(raw, key, "services", MAX_SERVICE_OVERRIDES);
        let mut services = HashMap::with_capacity(list.len());
        let mut first_uses = HashMap::new();
        for (i, raw) in list.into_iter().enumerate() {
            let key = format!("{key}[{i}]");
            let service_key = match defaults.schema {
                Schema::Hosts => self.parse_host_key(&raw, &key, defaults.zone).map(FederatedKey::Host),
                Schema::Federation | Schema::Mcs | Schema::Static => {
                    self.parse_service_key(&raw, &key).map(FederatedKey::Service)
                }
            };
            let raw = raw.value;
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
            let Some((service_key, name)) = service_key.zip(raw.host.or(raw.name)) else { continue };
            if let Some(first) = first_uses.insert(service_key.clone(), i) {
                let fault = ConfigFault::DuplicateService { service: service_key.to_string(), first };
                self.report(&name, &key, fault);
            }
            services.insert(service_key, service);
        }
        services
    }

    /// Parses `name` and `namespace` of an entry of `services`.
    fn parse_service_key(&mut self, raw: &Spanned<RawServiceConfig>, key: &str) -> Option<ServiceKey> {
        if let Some(host) = &raw.value.host {
            self.report(host, format!("{key}.host"), ConfigFault::NeedsHostsSchema("host"));
            return None;
        }
        let [name, namespace] = [("name", &raw.value.name), ("namespace", &raw.value.namespace)].map(|(word, text)| {
            if text.is_none() {
                self.report(raw, key, ConfigFault::MissingKey(word.to_owned()));
            }
            self.parse_label(text.as_ref()?, &format!("{key}.{word}"))
        });
        Some(ServiceKey { namespace: namespace?, name: name? })
    }

    /// Parses `host` of an entry of `services`.
    fn parse_host_key(&mut self, raw: &Spanned<RawServiceConfig>, key: &str, zone: Option<&Name>) -> Option<HostName> {
        if let Some(name) = raw.value.name.as_ref().or(raw.value.namespace.as_ref()) {
            self.report(name, key, ConfigFault::ServiceInHostsZone);
            return None;
        }
        let Some(text) = &raw.value.host else {
            self.report(raw, key, ConfigFault::MissingKey("host".to_owned()));
            return None;
        };
        let host = HostName::parse(&text.value).ok();
        let name = host.as_ref().and_then(|host| Name::parse(host.as_str()).ok());
        let fault = match (name, zone) {
            (None, _) => ConfigFault::Host(shortened(&text.value)),
            (Some(name), Some(zone)) if !name.is_at_or_below(zone) => {
                ConfigFault::OutsideZone { name, zone: zone.clone() }
            }
            (Some(_), _) => return host,
        };
        self.report(text, format!("{key}.host"), fault);
        None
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
