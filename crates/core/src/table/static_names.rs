//! Rules for names that both the zone file and a cluster have.

use std::collections::HashMap;
use std::iter::successors;
use std::net::IpAddr;
use std::sync::Arc;

use super::Zone;
use super::entry::address_size;
use super::zone::parse_address;
use crate::dns::names::Name;
use crate::dns::wire::record::RR_HEADER;
use crate::dns::wire::rtype;
use crate::dns::zonefile::ZoneData;
use crate::model::{ClusterId, FederatedKey, HostName, Label, ServiceKey};
use crate::settings::Config;

/// Place from which a name in one of the zones can get its addresses.
pub enum NameSource {
    /// A and AAAA records of the zone file, or the target of its CNAME record.
    Static { addresses: Vec<IpAddr>, alias: Option<Arc<str>> },
    /// Service or host name, if it exists. `cluster` is set if the name stands for only one of its clusters.
    Generated { key: FederatedKey, cluster: Option<ClusterId> },
}

/// Returns the sources of `name` in `zone` in the order in which they apply: those of the name itself, then wildcards.
pub(super) fn name_sources(name: &Name, zone: &Zone, config: &Config) -> Vec<NameSource> {
    let parents = successors(name.parent(), Name::parent).take_while(|parent| parent.is_at_or_below(&zone.apex));
    let owners = [name.clone()].into_iter().chain(parents.filter_map(|parent| parent.child(b"*").ok()));
    owners.filter_map(|owner| static_source(&owner, zone).or_else(|| generated_source(&owner, zone, config))).collect()
}

fn static_source(owner: &Name, zone: &Zone) -> Option<NameSource> {
    let rrsets = &zone.node(owner.as_wire()).filter(|node| node.replaces_service())?.rrsets;
    let addresses = [(rtype::A, true), (rtype::AAAA, false)].into_iter().flat_map(|(rtype, v4)| {
        let records = rrsets.find(rtype, false).map_or(&[][..], |rrset| rrsets.body(rrset));
        records.chunks(RR_HEADER + address_size(v4)).filter_map(|record| parse_address(&record[RR_HEADER..]))
    });
    let alias = rrsets.find(rtype::CNAME, false).and_then(|rrset| Name::from_wire(rrsets.first_rdata(rrset)).ok());
    let alias = alias.and_then(|alias| HostName::parse(&alias.to_string()).ok()).map(|alias| alias.as_str().into());
    Some(NameSource::Static { addresses: addresses.collect(), alias })
}

fn generated_source(owner: &Name, zone: &Zone, config: &Config) -> Option<NameSource> {
    if zone.has_hosts() {
        return Some(NameSource::Generated { key: zone.service_key(zone.key(owner.as_wire()).name)?, cluster: None });
    }
    if !zone.has_services() || zone.is_mcs() {
        return None;
    }
    let labels = owner.labels().take(owner.label_count() - zone.label_count());
    let labels: Option<Vec<Label>> = labels.map(|label| Label::parse(std::str::from_utf8(label).ok()?).ok()).collect();
    let (cluster, name, namespace) = match &labels?[..] {
        [name, namespace] => (None, name.clone(), namespace.clone()),
        [cluster, name, namespace] => (Some(config.find_cluster(cluster)?.0), name.clone(), namespace.clone()),
        _ => return None,
    };
    Some(NameSource::Generated { key: ServiceKey { namespace, name }.into(), cluster })
}

/// Reports whether zone file records of this type replace all records of a service with the same name. These types say
/// where clients connect. Others, such as CAA, HTTPS, MX and TXT, are served beside the records of the service.
pub fn replaces_service(rtype: u16) -> bool {
    matches!(rtype, rtype::A | rtype::AAAA | rtype::CNAME | rtype::DNAME | rtype::SRV)
}

/// Names in a zone file, by parent name. They exist, so a route's wildcard `*.PARENT` must not match them (RFC 4592).
#[derive(Default)]
pub(super) struct StaticChildren(HashMap<Name, Vec<Name>, foldhash::fast::FixedState>);

impl StaticChildren {
    pub fn new(data: &ZoneData) -> StaticChildren {
        let mut children = StaticChildren::default();
        // Empty non-terminals count, too.
        let names = data.sets.keys().flat_map(|owner| successors(Some(owner.clone()), Name::parent));
        for name in names.filter(|name| name.labels().next().is_some_and(crate::model::is_label)) {
            children.0.entry(name.parent().expect("a name with a label has a parent")).or_default().push(name);
        }
        for names in children.0.values_mut() {
            names.sort();
            names.dedup();
        }
        children
    }

    pub fn of(&self, parent: &Name) -> &[Name] {
        self.0.get(parent).map_or(&[], Vec::as_slice)
    }
}
