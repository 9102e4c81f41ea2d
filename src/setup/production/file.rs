//! Configuration file that all clusters share. It is also the values of the chart.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde_json::Value;
use signpost_core::dns::names::Name;
use signpost_core::model::Label;
use signpost_core::settings::NameServer;

use super::load_balancers::LoadBalancers;
use crate::config::KeyFile;
use crate::setup::error::{Error, FileError, UsageError};
use crate::setup::files::{self, FileChange};
use crate::setup::options::ContextChoice;
use crate::setup::text::{domain, flow_list, items, scalar};
use crate::setup::yaml_list::YamlList;
use crate::setup::zone_keys::ZoneKey;

/// Port of the Service signpost-peer.
const PEER_PORT: u16 = 8057;

/// Number of name servers after which further clusters get none. More would only enlarge the referrals.
const MAX_NAME_SERVERS: usize = 8;

/// Text of the file in memory. Edits reach the disk through [`take_edits`](Self::take_edits).
#[derive(Clone)]
pub struct ProductionFile {
    pub path: PathBuf,
    /// Text before the pending edits; `None` if the file does not exist yet.
    unedited: Option<String>,
    text: String,
    /// Parsed form of `text`.
    content: Value,
}

/// Reading and editing.
impl ProductionFile {
    /// Returns a file that does not exist on the disk yet.
    pub fn new(path: &Path, text: String) -> Result<ProductionFile, FileError> {
        Ok(ProductionFile { path: path.to_owned(), unedited: None, content: parse(path, &text)?, text })
    }

    pub fn read(path: &Path) -> Result<ProductionFile, Error> {
        let Some(text) = files::read(path)? else {
            return Err(UsageError::NoSetup { config: path.to_owned() }.into());
        };
        let content = parse(path, &text)?;
        if content.pointer("/chart/clusters").is_none() {
            return Err(FileError::NoChartClusters { path: path.to_owned() }.into());
        }
        Ok(ProductionFile { path: path.to_owned(), unedited: Some(text.clone()), text, content })
    }

    /// Returns the edits since the last call as one change. Even without edits, the change fails if somebody else has
    /// changed the file.
    pub fn take_edits(&mut self) -> FileChange {
        let old = self.unedited.replace(self.text.clone());
        FileChange::Edit { path: self.path.clone(), old, new: Some(self.text.clone()) }
    }

    /// Adds the lines `entry` to a list, unless it has an entry with the same name.
    pub fn add(&mut self, list: YamlList, entry: &str) -> Result<(), FileError> {
        let edited = list.add(&self.text, entry).ok_or_else(|| self.not_editable(list))?;
        self.set_text(edited)
    }

    /// Removes the entry `name` from a list, if it has one.
    pub fn remove(&mut self, list: YamlList, name: &str) -> Result<(), FileError> {
        let edited = list.remove(&self.text, name).ok_or_else(|| self.not_editable(list))?;
        self.set_text(edited)
    }

    fn set_text(&mut self, text: String) -> Result<(), FileError> {
        self.content = parse(&self.path, &text)?;
        self.text = text;
        Ok(())
    }

    fn not_editable(&self, list: YamlList) -> FileError {
        FileError::NotEditable { path: self.path.clone(), key: list.key() }
    }

    pub fn content(&self) -> &Value {
        &self.content
    }

    pub fn entry(&self, list: YamlList, name: &str) -> Option<&Value> {
        list.entries(&self.content).iter().find(|entry| entry["name"] == name)
    }
}

/// Clusters and their name servers.
impl ProductionFile {
    /// Returns the context of each cluster in `chart.clusters`: a `recorded` one, or else the cluster's name.
    pub fn contexts(&self, recorded: &[ContextChoice]) -> Result<Vec<ContextChoice>, FileError> {
        let mut contexts = Vec::new();
        for entry in YamlList::CHART_CLUSTERS.entries(&self.content) {
            let name = Label::parse(entry["name"].as_str().unwrap_or_default())
                .map_err(|cause| FileError::InvalidClusterName { path: self.path.clone(), cause })?;
            contexts.push(match recorded.iter().find(|choice| choice.name == name) {
                Some(choice) => choice.clone(),
                None => ContextChoice { context: name.to_string(), name, kubeconfig: None },
            });
        }
        Ok(contexts)
    }

    /// Returns the chart's setting at a JSON pointer for one cluster, or null.
    pub fn chart_value(&self, cluster: &Label, pointer: &str) -> &Value {
        chart_value(&self.content, cluster, pointer)
    }

    /// Reports whether `clusters` has an entry for a cluster.
    pub fn has_peer(&self, cluster: &Label) -> bool {
        self.entry(YamlList::CLUSTERS, cluster.as_str()).is_some()
    }

    /// Returns the name of the cluster that has a public key.
    pub fn owner_of(&self, public_key: &str) -> Option<&str> {
        let clusters = YamlList::CLUSTERS.entries(&self.content);
        let owner = clusters.iter().find(|entry| items(&entry["peer"]["keys"]).iter().any(|key| key == public_key))?;
        owner["name"].as_str()
    }

    /// Adds advice to an error: how to remove `cluster` from this file if it no longer exists.
    pub fn suggest_lost(&self, cluster: &Label, cause: Error) -> Error {
        Error::LostRelease { cause: Box::new(cause), cluster: cluster.clone(), config: self.path.clone() }
    }

    /// Lists a cluster as a peer and as a name server. `settings` are further lines of its entry in `clusters`.
    pub fn add_peer(
        &mut self,
        cluster: &Label,
        public_key: &str,
        addresses: &LoadBalancers,
        settings: &str,
    ) -> Result<(), FileError> {
        let name = scalar(cluster);
        let address = scalar(with_peer_port(&addresses.peer));
        let entry = format!("- name: {name}\n  peer: {{address: {address}, keys: [{public_key}]}}\n{settings}");
        self.add(YamlList::CLUSTERS, &entry)?;
        if self.has_room_for_name_server() {
            self.add_name_server(cluster, &addresses.public)?;
        }
        Ok(())
    }

    /// Lists a cluster in `nameServers`, if its public load balancer has `addresses`.
    fn add_name_server(&mut self, cluster: &Label, addresses: &[String]) -> Result<(), FileError> {
        let ips: Vec<&String> = addresses.iter().filter(|address| address.parse::<IpAddr>().is_ok()).collect();
        let fields = if !ips.is_empty() {
            format!("name: {}, addresses: {}", self.name_server_name(cluster), flow_list(ips))
        } else if let Some(host_name) = addresses.first() {
            // The addresses behind the name of a load balancer can change, so the NS record gets that name.
            format!("name: {}", scalar(host_name))
        } else {
            return Ok(());
        };
        self.add(YamlList::NAME_SERVERS, &format!("- {{{fields}}} # in {cluster}\n"))
    }

    /// Returns the name for the name server of a cluster whose load balancer has IP addresses.
    fn name_server_name(&self, cluster: &Label) -> String {
        let zone = self.zones().first().map(domain).unwrap_or_default();
        format!("ns-{cluster}.{zone}")
    }

    /// Returns the name of a cluster's entry in `nameServers`. `addresses` are those of its public load balancer.
    pub fn find_name_server(&self, cluster: &Label, addresses: &[String]) -> Option<String> {
        // The rest of the name is the zone that was first in the file when the cluster was added.
        let first_label = format!("ns-{cluster}.");
        let servers = YamlList::NAME_SERVERS.entries(&self.content);
        let mut names = servers.iter().filter_map(|server| server["name"].as_str().map(str::to_owned));
        names.find(|name| name.starts_with(&first_label) || addresses.contains(name))
    }

    /// Reports whether an entry in `nameServers` is not named after a cluster, such as the host name of a load balancer.
    pub fn has_name_server_of_unknown_cluster(&self) -> bool {
        let servers = YamlList::NAME_SERVERS.entries(&self.content);
        servers.iter().filter_map(|server| server["name"].as_str()).any(|name| !name.starts_with("ns-"))
    }

    /// Reports whether a further cluster should become a name server. Without the key `nameServers`, none should.
    fn has_room_for_name_server(&self) -> bool {
        self.content.get("nameServers").is_some_and(|servers| items(servers).len() < MAX_NAME_SERVERS)
    }

    /// Returns the addresses of a cluster's load balancers that the file should contain, but does not.
    pub fn unlisted<'a>(&self, addresses: &'a LoadBalancers) -> Vec<&'a String> {
        let mut unlisted = Vec::new();
        if self.has_room_for_name_server() {
            unlisted.extend(addresses.public.iter().filter(|address| !self.has_name_server_at(address)));
        }
        let peer_address = with_peer_port(&addresses.peer);
        let clusters = YamlList::CLUSTERS.entries(&self.content);
        if clusters.iter().all(|cluster| cluster["peer"]["address"] != peer_address) {
            unlisted.push(&addresses.peer);
        }
        unlisted
    }

    /// Reports whether `nameServers` has an IP address or host name.
    fn has_name_server_at(&self, address: &str) -> bool {
        let servers = YamlList::NAME_SERVERS.entries(&self.content);
        servers
            .iter()
            .any(|server| server["name"] == address || items(&server["addresses"]).iter().any(|ip| ip == address))
    }
}

/// Zones and the files that they name.
impl ProductionFile {
    fn zones(&self) -> Vec<Name> {
        YamlList::ZONES.entries(&self.content).iter().filter_map(|zone| parse_name(&zone["name"])).collect()
    }

    /// Returns the zones that the DNS server of a cluster forwards, sorted and without their final dots.
    pub fn forwarded_zones(&self, cluster: &Label) -> Result<Vec<String>, FileError> {
        let mut forwarded = BTreeSet::new();
        for value in items(self.chart_value(cluster, "/forwardedZones")) {
            let Some(zone) = parse_name(value).filter(|zone| self.zones().contains(zone)) else {
                return Err(FileError::UnknownForwardedZone { path: self.path.clone(), zone: value.to_string() });
            };
            forwarded.insert(domain(&zone));
        }
        Ok(forwarded.into_iter().collect())
    }

    /// Returns the zones that the Internet resolves through `nameServers`, without their final dots.
    pub fn public_zones(&self) -> Vec<String> {
        if YamlList::NAME_SERVERS.entries(&self.content).is_empty() {
            return Vec::new();
        }
        let delegated = self.delegated_zones();
        let mut zones = self.zones();
        zones.retain(|zone| delegated.iter().any(|outer| zone.is_at_or_below(outer)));
        zones.iter().map(domain).collect()
    }

    /// Returns the path on this machine for a relative path in the file. An absolute path leads to a volume of the pods.
    fn local_path(&self, value: &Value) -> Option<PathBuf> {
        let path = value.as_str()?;
        if path.starts_with('/') { None } else { Some(self.path.with_file_name(path)) }
    }

    /// Returns the key files of the zones whose keys belong on this machine, without their content.
    pub fn zone_keys(&self) -> Vec<ZoneKey> {
        let mut keys = Vec::new();
        for entry in YamlList::ZONES.entries(&self.content) {
            if let Some(zone) = parse_name(&entry["name"])
                && let Some(directory) = self.local_path(&entry["dnssec"]["keys"])
            {
                keys.push(ZoneKey { zone, directory, text: None });
            }
        }
        keys
    }

    /// Returns the other files that the pods need, such as zone files. Each has its key in `chart.files`, and its path on
    /// this machine.
    pub fn named_files(&self) -> BTreeSet<(String, PathBuf)> {
        let root = &self.content;
        let mut sections = vec![&root["location"]["latency"], &root["cookies"]];
        for list in [&root["zones"], &root["location"]["places"], &root["acme"]["keys"]] {
            sections.extend(items(list));
        }
        let mut named = BTreeSet::new();
        for value in sections.into_iter().flat_map(|section| [&section["file"], &section["secretFile"]]) {
            if let Some(relative) = value.as_str()
                && let Some(path) = self.local_path(value)
            {
                named.insert((relative.replace('/', "_"), path));
            }
        }
        named
    }

    /// Returns the values that Helm gets for the release in `cluster`.
    pub fn helm_values(&self, cluster: &Label) -> Value {
        let mut values = self.content.clone();
        values["cluster"] = cluster.as_str().into();
        let mut files = values["chart"]["files"].as_object().cloned().unwrap_or_default();
        for (key, path) in self.named_files() {
            // The check of the configuration reports a file that cannot be read.
            let content = fs::read(path).unwrap_or_default();
            files.insert(key, String::from_utf8_lossy(&content).into());
        }
        if !files.is_empty() {
            values["chart"]["files"] = files.into();
        }
        values
    }

    /// Returns the NS, address and DS records that the parent zones need.
    pub fn parent_records(&self) -> Result<String, Error> {
        let zones = self.delegated_zones();
        let entries = YamlList::NAME_SERVERS.entries(&self.content);
        let servers: Vec<NameServer> = entries.iter().filter_map(parse_name_server).collect();
        let mut records = NameServer::records(&servers, &Vec::from_iter(&zones), &Name::root());
        for key in self.zone_keys().iter().filter(|key| zones.contains(&key.zone)) {
            // During a rollover, `signpost keys` says when to change this record.
            let (_, keys) = KeyFile::read(&key.directory, &key.zone).map_err(Error::KeyFile)?;
            records += &keys.active.ds_record(&key.zone);
            records.push('\n');
        }
        Ok(records)
    }

    /// Returns the zones that a parent outside of Signpost delegates to `nameServers`.
    fn delegated_zones(&self) -> Vec<Name> {
        let all = self.zones();
        let mut delegated = Vec::new();
        for entry in YamlList::ZONES.entries(&self.content) {
            let Some(zone) = parse_name(&entry["name"]) else { continue };
            let is_nested = all.iter().any(|outer| *outer != zone && zone.is_at_or_below(outer));
            // A zone file has its own NS records, and clusterset.local has no parent.
            if !is_nested && entry["file"].is_null() && entry["schema"] != "mcs" {
                delegated.push(zone);
            }
        }
        delegated
    }
}

/// Returns the chart's setting at a JSON pointer in the configuration `values`, or null. The entry of `cluster` in
/// `chart.clusters` takes precedence over the section `chart`.
pub fn chart_value<'a>(values: &'a Value, cluster: &Label, pointer: &str) -> &'a Value {
    let entry = YamlList::CHART_CLUSTERS.entries(values).iter().find(|entry| entry["name"] == cluster.as_str());
    entry.and_then(|entry| entry.pointer(pointer)).or(values["chart"].pointer(pointer)).unwrap_or(&Value::Null)
}

fn parse(path: &Path, text: &str) -> Result<Value, FileError> {
    serde_saphyr::from_str(text).map_err(|error| FileError::Syntax { path: path.to_owned(), cause: Box::new(error) })
}

pub fn parse_name(value: &Value) -> Option<Name> {
    Name::parse(&value.as_str()?.to_ascii_lowercase()).ok()
}

fn parse_name_server(entry: &Value) -> Option<NameServer> {
    let addresses = items(&entry["addresses"]).iter().filter_map(|ip| ip.as_str()?.parse().ok()).collect();
    Some(NameServer { name: parse_name(&entry["name"])?, addresses })
}

/// Adds the port for peers to an IP address or host name. An IPv6 address gets brackets.
fn with_peer_port(address: &str) -> String {
    match address.parse() {
        Ok(ip) => SocketAddr::new(ip, PEER_PORT).to_string(),
        Err(_) => format!("{address}:{PEER_PORT}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::production::first_file::{DEFAULT_LOCATIONS, Image, ORDERED_MODE, first_text};

    #[test]
    fn only_zones_below_a_delegation_to_the_name_servers_are_public() {
        let zones = "zones: [{name: fed.example}, {name: hosts.fed.example}, {name: own.example, file: own.zone}, \
                     {name: clusterset.local, schema: mcs}]\n";
        let private = ProductionFile::new(Path::new("a"), format!("{zones}nameServers:\n")).unwrap();
        assert!(private.public_zones().is_empty());
        let public =
            ProductionFile::new(Path::new("a"), format!("{zones}nameServers: [{{name: ns.example}}]\n")).unwrap();
        assert_eq!(public.public_zones(), ["fed.example", "hosts.fed.example"]);
    }

    #[test]
    fn load_balancers_with_names_or_ipv6_give_a_valid_file() {
        let directory = tempfile::tempdir().unwrap();
        let zones = [Name::parse("fed.example.com").unwrap()];
        let first = first_text(&zones, ORDERED_MODE, &Image::parse("a:1.10"), DEFAULT_LOCATIONS);
        let mut file = ProductionFile::new(&directory.path().join("signpost.yaml"), first.clone()).unwrap();
        let clusters = [("no", "1a.elb.example.net"), ("1", "2001:db8::1")]
            .map(|(name, address)| (Label::parse(name).unwrap(), address.to_owned()));
        for (name, address) in &clusters {
            let key = crate::config::peer_key::read_or_create(&directory.path().join(name.as_str())).unwrap().public;
            let addresses = LoadBalancers { peer: address.clone(), public: vec![address.clone()] };
            file.add_peer(name, &key, &addresses, "").unwrap();
            assert!(file.unlisted(&addresses).is_empty());
        }
        file.take_edits().carry_out().unwrap();
        crate::config::check_for_pods(&file.path, "no").unwrap();
        assert_eq!(
            file.parent_records().unwrap(),
            "fed.example.com. 3600 IN NS 1a.elb.example.net.\nfed.example.com. 3600 IN NS ns-1.fed.example.com.\n\
             ns-1.fed.example.com. 3600 IN AAAA 2001:db8::1\n"
        );
        for (path, is_valid) in [("/in/the/pod", true), ("missing", false)] {
            std::fs::write(&file.path, format!("{}cookies: {{secretFile: {path}}}\n", file.text)).unwrap();
            assert_eq!(crate::config::check_for_pods(&file.path, "1").is_ok(), is_valid);
        }
        assert!(matches!(file.take_edits().carry_out(), Err(FileError::Changed { .. })));
        let found = LoadBalancers { peer: "2001:db8::1".into(), public: vec!["2001:db8::".into()] };
        assert_eq!(file.unlisted(&found), ["2001:db8::"]);
        for (name, address) in clusters {
            let server = file.find_name_server(&name, &[address]).unwrap();
            file.remove(YamlList::NAME_SERVERS, &server).unwrap();
            file.remove(YamlList::CLUSTERS, name.as_str()).unwrap();
        }
        assert_eq!(file.text, first);

        file.add(YamlList::NAME_SERVERS, "- {name: ns-tokyo.former.example, addresses: [192.0.2.1]}\n").unwrap();
        let server = file.find_name_server(&Label::parse("tokyo").unwrap(), &[]);
        assert_eq!(server.as_deref(), Some("ns-tokyo.former.example"));
    }
}
