//! Zones with their static data from zone files, in the form that answers are made from.
//!
//! `S.N.Z` is the name of the service S in the namespace N and the zone Z.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use foldhash::fast::FixedState;

use super::map::NameKey;
use super::rrsets::{AdditionalRrset, RrsetBuilder};
use super::static_names::{StaticChildren, replaces_service};
use super::{NegativeSoa, PreparedRrsets};
use crate::dns::dnssec::ZoneKeys;
use crate::dns::names::{Name, NameLabels, names_equal};
use crate::dns::wire::record::ARecordHeader;
use crate::dns::wire::{Question, rtype};
use crate::dns::zonefile::{RrSet, ZoneData};
use crate::model::{FederatedKey, HostName, Label, ServiceKey};
use crate::settings::{self, AnswerMode, BalancerNameMode, FamilyRule, Schema};

/// Rules for the services of a zone.
#[derive(Debug, Clone, Copy)]
pub struct ServicePolicy {
    /// TTL in seconds.
    pub ttl: u32,
    /// Answer mode and maximum number of addresses for clients outside of clusters; `internal` is for those inside.
    pub external: AnswerLimits,
    pub internal: AnswerLimits,
    /// Maximum number of pods of a headless service in one answer. It also limits the number of SRV records.
    pub max_pods: u16,
    pub families: FamilyRule,
    pub load_balancer_names: BalancerNameMode,
    /// True if services have HTTPS and SVCB records.
    pub https_records: bool,
}

/// Limits of the number of addresses in an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnswerLimits {
    pub mode: AnswerMode,
    /// Maximum number of addresses in one answer.
    pub max_addresses: u8,
}

/// Zone in the answer table. A configured zone for Multi-Cluster Services (MCS) becomes two: `ZONE` and `svc.ZONE`.
pub struct Zone {
    /// Index in the table's zones, of which there are at most 256.
    pub(super) number: u8,
    /// Index in the configuration's zones.
    pub(crate) config_index: usize,
    /// Index under which the metrics count this zone; see [`Publisher::label_zones`](super::Publisher::label_zones).
    label: AtomicU8,
    pub(super) apex: Name,
    label_count: usize,
    /// True if the zone contains no apex of another zone, so all its names belong to it.
    pub(super) is_innermost: bool,
    /// True if a query for `SERVICE.NAMESPACE.ZONE` needs only one lookup of the service. This holds if the zone serves
    /// names of this form, and its zone file cannot override them. Other zones may take the place of whole namespaces.
    pub(super) allows_fast_path: bool,
    /// Name of the configured zone, which owns the SOA record. It differs from `apex` only if the apex is `svc.ZONE`.
    name: Name,
    /// [Domain](settings::ZoneConfig::host_domain) of the routes' host names.
    pub(super) host_domain: Name,
    schema: ZoneSchema,
    pub(crate) policy: ServicePolicy,
    /// Prepared A record, without the address, for answers at the names of services.
    pub(crate) a_record_header: ARecordHeader,
    /// Names in the zone file, including empty non-terminals, by owner name in wire form.
    nodes: HashMap<Box<[u8]>, ZoneNode, FixedState>,
    soa: NegativeSoa,
    nodata_ttl: u32,
    nxdomain_ttl: u32,
    /// True if the zone file may have records, delegations or DNAMEs that override or occlude names of services.
    has_deep_names: bool,
    has_wildcards: bool,
    /// True if the zone can answer for names that are not stored: by wildcards of the zone file or of routes, or by
    /// records for ACME challenges.
    has_synthesized_names: bool,
    acme_challenges: Option<Name>,
    /// True if ACME clients may store challenges in the zone.
    pub(crate) accepts_updates: bool,
    /// Keys that sign the answers; `None`: the zone is not signed.
    pub(crate) keys: Option<Arc<ZoneKeys>>,
    /// Types of the records that the zone file has at wildcards.
    pub(crate) wildcard_types: BTreeSet<u16>,
    /// Names in the zone file, which wildcard hosts of Ingresses and routes must not match. Empty in other kinds of zones.
    pub(super) static_children: StaticChildren,
}

/// Form of the names that services have in a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ZoneSchema {
    StaticOnly,
    Federation,
    /// Zone for Multi-Cluster Services (MCS), without its subtree `svc.ZONE`. It contains no services.
    McsParent,
    /// Subtree `svc.ZONE` of a zone for Multi-Cluster Services (MCS), which contains the services. Negative answers have
    /// the SOA record of `ZONE`.
    McsServices,
    /// Host names of Ingresses and routes. They can be the apex or any number of labels below it.
    Hosts,
}

/// Label `svc` in the names of Multi-Cluster Services: `SERVICE.NAMESPACE.svc.ZONE`.
const SVC: &[u8] = b"svc";
/// First label of the TXT record that states the schema version (Multi-Cluster Services DNS specification, section 2.2).
const DNS_VERSION: &[u8] = b"dns-version";
const SCHEMA_VERSION: &[u8] = b"\x051.0.0";
const SCHEMA_VERSION_TTL: u32 = 28_800;

/// Name in the zone file with its RRsets. An empty non-terminal is a node without RRsets.
#[derive(Default)]
pub struct ZoneNode {
    pub rrsets: PreparedRrsets,
    kind: NodeKind,
    /// True if the name has a child `*`.
    has_wildcard_child: bool,
    replaces_service: bool,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum NodeKind {
    #[default]
    Plain,
    /// The name is delegated: it has NS records and is not the apex. `mandatory_glue` is true if one of the name servers is
    /// inside the delegated zone, so that a referral must include its addresses (RFC 9471).
    ZoneCut { mandatory_glue: bool },
    /// The name has a DNAME record (RFC 6672).
    Dname,
}

/// Result of a search in the zone file's records, from the apex to a name (RFC 1034 section 4.3.2 step 3).
pub enum StaticMatch<'a> {
    /// The name itself exists.
    Exact(&'a ZoneNode),
    /// The name is at or below the zone cut `node`, whose owner name has `labels` labels.
    ZoneCut { node: &'a ZoneNode, labels: usize, mandatory_glue: bool },
    /// A DNAME record is above the name. `labels` is the number of its owner's labels.
    Dname { node: &'a ZoneNode, labels: usize },
    /// The name does not exist. `labels` is the number of the closest encloser's labels.
    ClosestEncloser { labels: usize },
}

impl ZoneNode {
    pub fn has_rrsets(&self) -> bool {
        !self.rrsets.is_empty()
    }

    /// Reports whether the name is delegated to another zone.
    pub fn is_zone_cut(&self) -> bool {
        matches!(self.kind, NodeKind::ZoneCut { .. })
    }

    /// Reports whether an RRset [replaces](replaces_service) the records of a service with this name.
    pub fn replaces_service(&self) -> bool {
        self.replaces_service
    }
}

impl Zone {
    /// Returns the index under which the metrics count this zone's queries.
    #[inline]
    pub fn label(&self) -> u8 {
        self.label.load(Ordering::Relaxed)
    }

    pub(super) fn set_label(&self, label: u8) {
        self.label.store(label, Ordering::Relaxed);
    }

    /// Builds the table's zones for a configured zone: `ZONE` and `svc.ZONE` for Multi-Cluster Services, otherwise one.
    pub(super) fn build(config_index: usize, config: &settings::ZoneConfig, data: &ZoneData, seed: u64) -> Vec<Zone> {
        let new_zone = |schema, apex: &Name| Zone::new(config_index, config, data, seed, schema, apex);
        match config.schema {
            Schema::Federation => vec![new_zone(ZoneSchema::Federation, &config.name)],
            Schema::Hosts => vec![new_zone(ZoneSchema::Hosts, &config.name)],
            Schema::Static => vec![new_zone(ZoneSchema::StaticOnly, &config.name)],
            Schema::Mcs => {
                let mut parent = new_zone(ZoneSchema::McsParent, &config.name);
                // Validation limits the length of the zone's name accordingly.
                let services = config.name.child(SVC).expect("the zone's name leaves space for the label");
                parent.nodes.entry(services.as_wire().into()).or_default();
                let version = config.name.child(DNS_VERSION).expect("the zone's name leaves space for the label");
                if !parent.has_rrsets(&version) {
                    let rdatas = vec![SCHEMA_VERSION.to_vec()];
                    let rrset = RrSet { rtype: rtype::TXT, ttl: SCHEMA_VERSION_TTL, rdatas };
                    parent.add(&version, &[rrset], data, &[]);
                }
                vec![parent, new_zone(ZoneSchema::McsServices, &services)]
            }
        }
    }

    fn new(
        config_index: usize,
        config: &settings::ZoneConfig,
        data: &ZoneData,
        seed: u64,
        schema: ZoneSchema,
        apex: &Name,
    ) -> Zone {
        let (nodata_ttl, nxdomain_ttl, minimum) = match config.schema {
            // RFC 2308 section 5: resolvers use the lower of the SOA's TTL and its MINIMUM field. MINIMUM
            // must therefore not be below the TTL for NODATA or that for NXDOMAIN.
            Schema::Federation | Schema::Mcs | Schema::Hosts => {
                (config.ttl, config.negative_ttl, config.ttl.max(config.negative_ttl))
            }
            Schema::Static => {
                let negative_ttl = data.soa.ttl.min(data.soa.minimum);
                (negative_ttl, negative_ttl, data.soa.minimum)
            }
        };
        let mut soa_rdata = data.soa.rdata.clone();
        let minimum_at = soa_rdata.len() - 4;
        soa_rdata[minimum_at..].copy_from_slice(&minimum.to_be_bytes());
        let soa = NegativeSoa::new(&config.name, &soa_rdata);

        let label_count = apex.label_count();
        let mut zone = Zone {
            number: 0,
            config_index,
            label: AtomicU8::new(0),
            apex: apex.clone(),
            label_count,
            is_innermost: false,
            allows_fast_path: false,
            name: config.name.clone(),
            host_domain: config.host_domain().clone(),
            schema,
            policy: ServicePolicy {
                ttl: config.ttl,
                external: AnswerLimits { mode: config.external_mode, max_addresses: config.max_answers },
                internal: AnswerLimits { mode: config.internal_mode, max_addresses: config.max_answers },
                max_pods: config.max_pods,
                families: config.families,
                load_balancer_names: config.load_balancer_names,
                https_records: config.https_records,
            },
            a_record_header: ARecordHeader::new(config.ttl),
            nodes: HashMap::with_hasher(FixedState::with_seed(seed)),
            soa,
            nodata_ttl,
            nxdomain_ttl,
            has_deep_names: schema == ZoneSchema::Hosts,
            has_wildcards: false,
            has_synthesized_names: schema == ZoneSchema::Hosts
                || config.acme_challenges.is_some()
                || config.accepts_updates,
            accepts_updates: config.accepts_updates,
            keys: config.dnssec.as_ref().map(|dnssec| dnssec.keys.clone()),
            wildcard_types: BTreeSet::new(),
            acme_challenges: config.acme_challenges.clone(),
            static_children: if schema == ZoneSchema::Hosts { StaticChildren::new(data) } else { Default::default() },
        };
        // The apex exists even if it has no data.
        zone.nodes.entry(apex.as_wire().into()).or_default();
        for (owner, rrsets) in data.sets.iter().filter(|(owner, _)| owner.is_at_or_below(apex)) {
            zone.add(owner, rrsets, data, &soa_rdata);
        }
        zone
    }

    /// Adds the RRsets of an owner name and the empty non-terminals above it.
    fn add(&mut self, owner: &Name, rrsets: &[RrSet], data: &ZoneData, soa_rdata: &[u8]) {
        let mut builder = RrsetBuilder::default();
        let mut kind = NodeKind::Plain;
        for rrset in rrsets {
            let soa = [soa_rdata.to_vec()];
            let rdatas = if rrset.rtype == rtype::SOA { &soa[..] } else { &rrset.rdatas[..] };
            let additional = additional_addresses(rrset, data);
            let omitted = builder.add(rrset.rtype, rrset.ttl, rdatas, &additional);
            debug_assert_eq!(omitted, 0, "the zone file parser rejects RRsets that exceed a message");
            if rrset.rtype == rtype::NS && *owner != self.name {
                let mandatory_glue = target_names(rrset).iter().any(|target| target.is_at_or_below(owner));
                kind = NodeKind::ZoneCut { mandatory_glue };
            } else if rrset.rtype == rtype::DNAME {
                kind = NodeKind::Dname;
            }
        }

        let depth = owner.label_count() - self.label_count;
        let wildcard = owner.labels().next() == Some(b"*") && depth > 0;
        if wildcard {
            self.has_wildcards = true;
            self.has_synthesized_names = true;
            self.wildcard_types.extend(rrsets.iter().map(|rrset| rrset.rtype));
        }
        self.has_deep_names |= depth >= 2 || kind != NodeKind::Plain;
        let node = self.nodes.entry(owner.as_wire().into()).or_default();
        node.rrsets = builder.finish();
        node.kind = kind;
        node.replaces_service = rrsets.iter().any(|rrset| replaces_service(rrset.rtype));

        // All names above an existing name exist (RFC 8020).
        let mut name = owner.clone();
        let mut is_parent = true;
        while name != self.apex {
            name = name.parent().expect("an owner is at or below the apex");
            let node = self.nodes.entry(name.as_wire().into()).or_default();
            node.has_wildcard_child |= is_parent && wildcard;
            is_parent = false;
        }
    }

    pub fn name(&self) -> &Name {
        &self.name
    }

    /// Returns the number of labels of the SOA record's owner.
    pub fn soa_label_count(&self) -> usize {
        self.name.label_count()
    }

    /// Reports whether external clients are refused.
    pub fn is_internal_only(&self) -> bool {
        matches!(self.schema, ZoneSchema::McsParent | ZoneSchema::McsServices)
    }

    #[inline]
    pub(crate) fn is_mcs(&self) -> bool {
        self.schema == ZoneSchema::McsServices
    }

    #[inline]
    pub fn label_count(&self) -> usize {
        self.label_count
    }

    /// Returns the hash table key of `name` (wire form): the zone's number and the labels before the apex.
    pub(super) fn key<'n>(&self, name: &'n [u8]) -> NameKey<'n> {
        NameKey { zone: self.number, name: &name[..name.len() - self.apex.as_wire().len()] }
    }

    /// Returns the Service or host name that has these labels before the apex, in wire form.
    pub(crate) fn service_key(&self, labels: &[u8]) -> Option<FederatedKey> {
        if self.has_hosts() {
            let name = Name::from_wire(&[labels, self.host_domain.as_wire()].concat()).ok()?;
            return HostName::parse(&name.to_string()).ok().map(FederatedKey::Host);
        }
        let mut labels = NameLabels::new(labels).map(Label::from_valid);
        Some(ServiceKey { name: labels.next()?, namespace: labels.next()? }.into())
    }

    /// Reports whether the name is at or below the apex.
    #[inline]
    pub(super) fn contains(&self, query: &Question) -> bool {
        self.label_count <= query.label_count() && names_equal(query.suffix(self.label_count), self.apex.as_wire())
    }

    pub fn apex(&self) -> &Name {
        &self.apex
    }

    /// Reports whether this zone contains services with names of the form `SERVICE.NAMESPACE.ZONE`.
    #[inline]
    pub fn has_services(&self) -> bool {
        matches!(self.schema, ZoneSchema::Federation | ZoneSchema::McsServices)
    }

    /// Reports whether the zone serves the host names of Ingresses and routes (`schema: hosts`).
    #[inline]
    pub fn has_hosts(&self) -> bool {
        self.schema == ZoneSchema::Hosts
    }

    /// Sets the zone's index in the table. `before` are the zones that precede it, which include all zones nested in it.
    pub(super) fn set_position(&mut self, before: &[Zone]) {
        // Validation allows at most 256 zones.
        self.number = before.len() as u8;
        let nested =
            Vec::from_iter(before.iter().map(|zone| &zone.apex).filter(|apex| apex.is_at_or_below(&self.apex)));
        self.is_innermost = nested.is_empty();
        self.allows_fast_path = self.schema == ZoneSchema::Federation
            && nested.iter().all(|apex| self.is_above_services(apex))
            && self.nodes.iter().all(|(wire, node)| self.leaves_services_alone(wire, node, &nested));
    }

    /// Reports whether `name` has fewer labels than `SERVICE.NAMESPACE.ZONE`.
    fn is_above_services(&self, name: &Name) -> bool {
        name.label_count() <= self.label_count + 1
    }

    /// Reports whether the `node` at the name `wire` cannot override or occlude a service. `nested` has the apexes of the
    /// zones below this one.
    fn leaves_services_alone(&self, wire: &[u8], node: &ZoneNode, nested: &[&Name]) -> bool {
        let Ok(name) = Name::from_wire(wire) else { return false };
        if self.is_above_services(&name) && node.kind == NodeKind::Plain {
            return true;
        }
        // Queries for names in a nested zone go to that zone, so its delegation overrides nothing here.
        nested.iter().any(|apex| name.is_at_or_below(apex))
    }

    /// Reports whether a query for `SERVICE.NAMESPACE.ZONE` can be answered without searching the zone file or other zones.
    #[inline]
    pub fn allows_fast_path(&self) -> bool {
        self.allows_fast_path
    }

    /// Reports whether the zone file may have records, delegations or DNAMEs that override or occlude names of services.
    pub fn has_deep_names(&self) -> bool {
        self.has_deep_names
    }

    #[inline]
    pub fn has_wildcards(&self) -> bool {
        self.has_wildcards
    }

    #[inline]
    pub fn has_synthesized_names(&self) -> bool {
        self.has_synthesized_names
    }

    /// Returns the domain to which ACME challenges are [delegated](settings::ZoneConfig::acme_challenges), if any.
    #[inline]
    pub fn acme_challenges(&self) -> Option<&Name> {
        self.acme_challenges.as_ref()
    }

    #[inline]
    pub fn nodata_ttl(&self) -> u32 {
        self.nodata_ttl
    }

    #[inline]
    pub fn nxdomain_ttl(&self) -> u32 {
        self.nxdomain_ttl
    }

    #[inline]
    pub fn soa(&self) -> &NegativeSoa {
        &self.soa
    }

    /// Searches the zone file's records from the apex down to the queried name. `at_parent` is true for DS queries, which
    /// belong to the parent side of a zone cut.
    pub fn search_static(&self, query: &Question, at_parent: bool) -> StaticMatch<'_> {
        let count = query.label_count();
        let mut found = None;
        for labels in self.label_count..=count {
            let Some(node) = self.nodes.get(query.suffix(labels)) else {
                return StaticMatch::ClosestEncloser { labels: labels.saturating_sub(1).max(self.label_count) };
            };
            match node.kind {
                NodeKind::ZoneCut { mandatory_glue } if !(at_parent && labels == count) => {
                    return StaticMatch::ZoneCut { node, labels, mandatory_glue };
                }
                NodeKind::Dname if labels < count => return StaticMatch::Dname { node, labels },
                NodeKind::Plain | NodeKind::ZoneCut { .. } | NodeKind::Dname => {}
            }
            found = Some(node);
        }
        found.map_or(StaticMatch::ClosestEncloser { labels: self.label_count }, StaticMatch::Exact)
    }

    /// Returns the wildcard below the closest encloser (RFC 4592 section 3.3.1).
    pub fn wildcard(&self, query: &Question, encloser_labels: usize) -> Option<&ZoneNode> {
        let encloser = query.suffix(encloser_labels);
        if !self.nodes.get(encloser)?.has_wildcard_child {
            return None;
        }
        let mut name = [0u8; crate::dns::names::MAX_NAME_LENGTH];
        name[..2].copy_from_slice(b"\x01*");
        let target = name.get_mut(2..2 + encloser.len())?;
        target.copy_from_slice(encloser);
        self.nodes.get(&name[..2 + encloser.len()])
    }

    /// Reports whether the name is occluded by a zone cut at or above it or by a DNAME above it.
    pub(super) fn is_occluded(&self, name: &Name) -> bool {
        if !self.has_deep_names {
            return false;
        }
        let mut next = Some(name.clone());
        while let Some(current) = next.filter(|ancestor| ancestor.is_at_or_below(&self.apex)) {
            let kind = self.nodes.get(current.as_wire()).map_or(NodeKind::Plain, |node| node.kind);
            match kind {
                NodeKind::ZoneCut { .. } => return true,
                NodeKind::Dname if current != *name => return true,
                NodeKind::Dname | NodeKind::Plain => {}
            }
            next = current.parent();
        }
        false
    }

    /// Returns the node of an absolute name in wire form, whether or not a zone cut occludes it.
    pub fn node(&self, name: &[u8]) -> Option<&ZoneNode> {
        self.nodes.get(name)
    }

    pub(super) fn has_rrsets(&self, name: &Name) -> bool {
        self.node(name.as_wire()).is_some_and(ZoneNode::has_rrsets)
    }
}

/// Returns `data` with the records that follow from the current keys: those at the apex, and the DS records of generated
/// delegations. The DS record names the active key, so that it changes in the second stage of a rollover.
pub(super) fn with_key_records<'a>(
    config: &settings::Config,
    zone: &settings::ZoneConfig,
    data: &'a ZoneData,
) -> Cow<'a, ZoneData> {
    let Some(dnssec) = &zone.dnssec else { return Cow::Borrowed(data) };
    let mut signed = data.clone();
    let apex = signed.sets.entry(zone.name.clone()).or_default();
    apex.retain(|set| set.rtype != rtype::DNSKEY);
    apex.extend(dnssec.keys.rrsets(&zone.name, data.foreign_keys()));
    for child in config.zones.iter().filter(|child| zone.file.is_none() && data.is_delegation(&child.name)) {
        let Some(settings::DnssecConfig { keys, .. }) = &child.dnssec else { continue };
        let ds = RrSet { rtype: rtype::DS, ttl: keys.ttl, rdatas: vec![keys.active.ds(&child.name)] };
        signed.sets.entry(child.name.clone()).or_default().push(ds);
    }
    Cow::Owned(signed)
}

/// Returns the names that NS or SRV records refer to.
fn target_names(rrset: &RrSet) -> Vec<Name> {
    let skip = match rrset.rtype {
        rtype::NS => 0,
        rtype::SRV => 6,
        _ => return Vec::new(),
    };
    rrset.rdatas.iter().filter_map(|rdata| Name::from_wire(rdata.get(skip..)?).ok()).collect()
}

/// Returns the addresses of the names that an RRset refers to, as far as the zone file has them.
fn additional_addresses(rrset: &RrSet, data: &ZoneData) -> Vec<AdditionalRrset> {
    let mut additional = Vec::new();
    for target in target_names(rrset) {
        for (rtype, v4) in [(rtype::A, true), (rtype::AAAA, false)] {
            let Some(rrset) = data.set(&target, rtype) else { continue };
            let addresses: Vec<IpAddr> = rrset.rdatas.iter().filter_map(|rdata| parse_address(rdata)).collect();
            if let Some(encoded) = AdditionalRrset::new(target.as_wire(), &addresses, v4, rrset.ttl) {
                additional.push(encoded);
            }
        }
    }
    additional
}

pub(super) fn parse_address(rdata: &[u8]) -> Option<IpAddr> {
    match rdata.len() {
        4 => <[u8; 4]>::try_from(rdata).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(rdata).ok().map(IpAddr::from),
        _ => None,
    }
}
