//! Name servers of zones without a zone file, and the records that are generated from them.

use std::collections::HashMap;
use std::net::IpAddr;

use super::values::{earlier_use, ip_address, is_not, zone_name};
use super::{Config, Key, Schema, ZoneConfig};
use crate::dns::names::Name;
use crate::location::is_special_purpose;

/// Maximum number of name servers. The root zone has 13.
const MAX_NAME_SERVERS: usize = 13;
/// Maximum number of addresses of one name server.
const MAX_ADDRESSES: usize = 8;

/// Instance of Signpost, as the NS records name it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameServer {
    pub name: Name,
    /// Addresses for A and AAAA records; empty if the name is in a zone that does not get generated records.
    pub addresses: Vec<IpAddr>,
}

impl NameServer {
    /// Reads the section `nameServers`.
    pub(super) fn read_all(at: &Key<'_>, zones: &[ZoneConfig]) -> Vec<NameServer> {
        let entries = at.list(MAX_NAME_SERVERS, "name servers");
        at.report_if(
            !entries.is_empty() && zones.iter().all(|zone| zone.file.is_some()),
            "`nameServers` only applies to zones without a `file`, but all zones have one",
        );
        let mut names = HashMap::new();
        entries.iter().filter_map(|entry| NameServer::read(entry, zones, &mut names)).collect()
    }

    /// Reads an entry of `nameServers`. `names` has the names of the earlier entries.
    fn read(at: &Key<'_>, zones: &[ZoneConfig], names: &mut HashMap<Name, String>) -> Option<NameServer> {
        let addresses = at.key("addresses").values(MAX_ADDRESSES, "addresses", ip_address);
        let key = at.key("name");
        let name = at.required("name").parse(host_name)?;
        if let Some(first) = earlier_use(names, name.clone(), &at.path) {
            key.report(format!("the name server {name} is listed twice, first as {first}"));
        }
        // In a zone without a file, nothing else can provide the address records.
        if let Some(zone) = zones.iter().find(|zone| zone.file.is_none() && name.is_at_or_below(&zone.name)) {
            let message = format_args!("{name} is in the zone {}, so it needs `addresses`", zone.name);
            key.report_if(!at.key("addresses").is_set() || at.key("addresses").is_empty_list(), message);
        }
        Some(NameServer { name, addresses })
    }

    /// Returns the NS records of `zones`, and the address records of those `servers` that are at or below `parent`. The
    /// text has the format of a zone file, with absolute names.
    pub fn records(servers: &[NameServer], zones: &[&Name], parent: &Name) -> String {
        let mut text = String::new();
        for zone in zones {
            for server in servers {
                text += &format!("{zone} 3600 IN NS {}\n", server.name);
            }
        }
        for NameServer { name, addresses } in servers.iter().filter(|server| server.name.is_at_or_below(parent)) {
            for address in addresses {
                let rtype = if address.is_ipv4() { "A" } else { "AAAA" };
                text += &format!("{name} 3600 IN {rtype} {address}\n");
            }
        }
        text
    }
}

fn host_name(text: &str) -> Result<Name, String> {
    zone_name(text).map_err(|_| is_not(text, "a host name, as in ns1.example.com"))
}

impl Config {
    /// Returns the text that stands in for the zone file of `apex`: SOA, NS and address records, and the delegations of
    /// the configured zones inside it. The serial is constant, so that all instances agree on it.
    pub fn generated_zone_file(&self, apex: &Name) -> String {
        let local = [NameServer { name: Name::parse("localhost").expect("a valid name"), addresses: Vec::new() }];
        let servers = if self.name_servers.is_empty() { &local[..] } else { &self.name_servers };
        let children = self.zones.iter().map(|zone| &zone.name).filter(|name| self.parent_zone(name) == Some(apex));
        let zones: Vec<&Name> = children.chain([apex]).collect();
        // The times are those of RIPE-203, except for the last one: negative answers must expire soon.
        let soa = format!("@ 3600 IN SOA {} hostmaster 1 86400 7200 3600000 30\n", servers[0].name);
        soa + &NameServer::records(servers, &zones, apex)
    }

    /// Returns the name of the closest configured zone above the zone `child`.
    pub fn parent_zone(&self, child: &Name) -> Option<&Name> {
        let names = self.zones.iter().map(|zone| &zone.name);
        names.filter(|name| *name != child && child.is_at_or_below(name)).max_by_key(|name| name.label_count())
    }

    /// Returns a warning if a listener may be reachable from the Internet, while a zone has the default name server.
    pub(super) fn name_server_warning(&self) -> Option<String> {
        if !self.name_servers.is_empty() {
            return None;
        }
        let external = self.listeners.iter().filter(|listener| !listener.policy.view.is_internal());
        let mut addresses = external.map(|listener| listener.address);
        let public = addresses.find(|address| address.ip().is_unspecified() || !is_special_purpose(address.ip()))?;
        // Zones of the schema mcs refuse clients outside of the clusters.
        let zone = self.zones.iter().find(|zone| zone.file.is_none() && zone.schema != Schema::Mcs)?;
        Some(format!(
            "the NS record of the zone {} is `localhost`, but resolvers on the Internet may reach {public}: list the \
             instances in `nameServers` before you delegate the zone",
            zone.name
        ))
    }
}
