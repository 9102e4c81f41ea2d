//! Configuration file that all clusters share. It is also the values of the chart.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use serde_json::Value;
use signpost_core::dns::names::Name;
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;
use signpost_core::model::{HostName, Label};
use signpost_core::settings::NameServer;

use super::ProductionOptions;
use super::site::SiteAddresses;
use super::zone_keys::SharedKeys;
use crate::setup::files::{FileChange, read};
use crate::setup::record::{CREDENTIALS, Record, STATE};
use crate::setup::text::{domain, items, list, scalar, with_entry, without_entry};
use crate::setup::{ContextChoice, ContextSelection};

const DEFAULT_LOCATIONS: &str = "https://download.db-ip.com/free/dbip-city-lite-{month}.mmdb.gz";

/// Port of the Service signpost-peer.
const PEER_PORT: u16 = 8057;

/// Number of name servers after which further clusters get none. More would only enlarge the referrals.
const MAX_NAME_SERVERS: usize = 8;

/// Maximum number of existing host names of a domain that are reserved for their namespaces.
const MAX_RESERVED_NAMES: usize = 200;

pub struct ProductionFile {
    pub path: PathBuf,
    /// Text on the disk; `None` if the file does not exist yet.
    saved: Option<String>,
    text: String,
    content: Value,
}

impl ProductionFile {
    pub fn read(path: &Path) -> Result<ProductionFile, String> {
        let mut file =
            ProductionFile { path: path.into(), saved: read(path)?, text: String::new(), content: Value::Null };
        if let Some(text) = file.saved.clone() {
            file.set_text(text)?;
            if file.content.pointer("/chart/clusters").is_none() {
                return Err(format!(
                    "{} exists, and has no `chart.clusters`: move it, or use another directory",
                    path.display()
                ));
            }
        }
        Ok(file)
    }

    fn set_text(&mut self, text: String) -> Result<(), String> {
        self.content = serde_saphyr::from_str(&text).map_err(|error| format!("{}: {error}", self.path.display()))?;
        self.text = text;
        Ok(())
    }

    /// Writes the edits, unless somebody else has changed the file.
    pub fn save(&mut self) -> Result<(), String> {
        if read(&self.path)? != self.saved {
            return Err(format!("{} has changed since the plan was shown", self.path.display()));
        }
        self.saved = Some(self.text.clone());
        FileChange::new(self.path.clone(), self.saved.clone())?.iter().try_for_each(FileChange::apply)
    }

    /// Makes the text of a new file, or checks that the options do not contradict the existing one.
    pub fn apply_options(
        &mut self,
        selection: &ContextSelection,
        options: &ProductionOptions,
        is_signed: bool,
    ) -> Result<(), String> {
        let image = options.image.as_deref().map(split_image);
        if self.saved.is_none() {
            selection.check_complete()?;
            selection.zones.first().ok_or("--zone is needed: name the zone that you will delegate")?;
            let image = image.ok_or(
                "--image is needed, because no image is published yet (docs/production.md). For a trial on this machine, \
                 add --local instead",
            )?;
            if image[1] == "latest" {
                return Err("--image: latest can change at any time; use a version".to_owned());
            }
            let locations = options.locations.as_deref().unwrap_or(DEFAULT_LOCATIONS);
            return self.set_text(first_text(&selection.zones, is_signed, image, locations));
        }
        let zones = items(&self.content["zones"]);
        let has = |key, names: &[Name]| names.iter().all(|name| zones.iter().any(|zone| zone[key] == domain(name)));
        let own = ["repository", "tag"].map(|key| self.content["chart"]["image"][key].as_str().unwrap_or_default());
        let agreements = [
            ("--zone", has("name", &selection.zones)),
            ("--hosts", has("domain", &selection.hosts)),
            ("--dnssec", !is_signed || zones.iter().any(|zone| zone["dnssec"].is_object())),
            ("--image", image.is_none_or(|image| image == own)),
            ("--locations", options.locations.as_ref().is_none_or(|url| self.text.contains(url))),
        ];
        agreements.iter().find(|(_, agrees)| !agrees).map_or(Ok(()), |(option, _)| {
            Err(format!("{option} differs from {}: edit the file, and omit the option", self.path.display()))
        })
    }

    /// Gives a new file one zone for each domain of host names, and describes the file in `notes`. `routes` has the host
    /// names of all clusters, each with a namespace that uses it.
    pub fn add_host_zones(
        &mut self,
        selection: &ContextSelection,
        routes: &BTreeSet<(HostName, Label)>,
        notes: &mut Vec<String>,
    ) -> Result<(), String> {
        let Some(first) = selection.zones.first().filter(|_| self.saved.is_none()) else { return Ok(()) };
        notes.push(format!("Services get the names SERVICE.NAMESPACE.{first}"));
        let parent = first.parent().filter(|parent| parent.label_count() >= 2 && selection.hosts.is_empty());
        let hosts = Vec::from_iter(selection.hosts.iter().cloned().chain(parent));
        let domains = ContextSelection { zones: selection.zones.clone(), hosts, ..ContextSelection::default() };
        let claims = Record::new(&domains, routes).hosts;
        let dnssec = dnssec_line(!self.signed_zones().is_empty());
        for (number, name) in domains.hosts.iter().map(domain).enumerate() {
            let zone =
                format!("{}.{}", if number == 0 { "hosts".into() } else { name.replace('.', "-") }, domain(first));
            let reserved = claims[&name].iter().filter(|(suffix, _)| **suffix != name).take(MAX_RESERVED_NAMES);
            let claim =
                |(suffix, users)| format!("    - {{suffix: {}, namespaces: {}}}\n", scalar(suffix), list(users));
            let reserved: String = reserved.map(claim).collect();
            let entry = format!(
                "# Host names of routes and Ingresses. Each needs the record NAME.{name} CNAME NAME.{zone}\n\
                 - name: {zone}\n  schema: hosts\n  domain: {name}\n  probe: {RECOMMENDED_PROBE}\n{dnssec}  \
                 # Namespaces that may use a name and the names below it. The longest suffix decides.\n  \
                 claims:\n    - {{suffix: {name}, namespaces: all}}\n{reserved}"
            );
            self.add("/zones", &entry)?;
            notes.push(format!("Host names in {name} get the names NAME.{zone}. Review their `claims`."));
        }
        if self.text.contains(DEFAULT_LOCATIONS) {
            notes.push("The pods download the locations of clients from DB-IP.com (licence: CC BY 4.0).".to_owned());
        }
        Ok(())
    }

    /// Adds an entry to the list at a JSON pointer, unless it has one with that name.
    pub fn add(&mut self, list: &str, entry: &str) -> Result<(), String> {
        self.set_text(with_entry(&self.text, list, entry).ok_or_else(|| self.not_editable(list))?)
    }

    pub fn remove(&mut self, list: &str, name: &str) -> Result<(), String> {
        self.set_text(without_entry(&self.text, list, name).ok_or_else(|| self.not_editable(list))?)
    }

    fn not_editable(&self, list: &str) -> String {
        let path = self.path.display();
        let key = list[1..].replace('/', ".");
        format!("{path}: `{key}` cannot be edited: begin each of its entries on a new line with `- `, without anchors")
    }

    /// Lists a cluster as a peer and as a name server. `settings` are further lines of its entry.
    pub fn add_peer(&mut self, name: &Label, key: &str, found: &SiteAddresses, settings: &str) -> Result<(), String> {
        let address = match found.peer.parse() {
            Ok(ip) => SocketAddr::new(ip, PEER_PORT).to_string(),
            Err(_) => format!("{}:{PEER_PORT}", found.peer),
        };
        let peer = format!("  peer: {{address: {}, keys: [{key}]}}\n", scalar(address));
        self.add("/clusters", &format!("- name: {}\n{peer}{settings}", scalar(name)))?;
        let ips = Vec::from_iter(found.public.iter().filter(|address| address.parse::<IpAddr>().is_ok()));
        let server = match found.public.first().filter(|_| self.has_room_for_name_server()) {
            None => return Ok(()),
            // The addresses behind the name of a load balancer can change.
            Some(host) if ips.is_empty() => scalar(host),
            Some(_) => {
                let zone = self.zones().first().map(domain).unwrap_or_default();
                format!("ns-{name}.{zone}, addresses: {}", list(ips))
            }
        };
        self.add("/nameServers", &format!("- {{name: {server}}} # in {name}\n"))
    }

    /// Removes the name server that [`add_peer`](Self::add_peer) has listed.
    pub fn remove_name_server(&mut self, name: &Label) -> Result<(), String> {
        let line = self.text.lines().find(|line| line.ends_with(&format!("}} # in {name}"))).unwrap_or_default();
        let server: Value = serde_saphyr::from_str(line).unwrap_or_default();
        let usual = format!("ns-{name}.{}", self.zones().first().map(domain).unwrap_or_default());
        self.remove("/nameServers", server[0]["name"].as_str().unwrap_or(&usual))
    }

    /// Returns the names in a list such as `zones` that `deployed` has, and this file lacks.
    pub fn lacks<'a>(&self, deployed: &'a Value, list: &str) -> Vec<&'a str> {
        let names = items(&deployed[list]).iter().filter_map(|entry| entry["name"].as_str());
        names.filter(|name| items(&self.content[list]).iter().all(|entry| entry["name"] != *name)).collect()
    }

    /// Returns the addresses of a cluster's load balancers that the file does not contain.
    pub fn unlisted<'a>(&self, found: &'a SiteAddresses) -> Vec<&'a String> {
        let known = format!("{}{}", self.content["clusters"], self.content["nameServers"]);
        let known = known.replace(&format!(":{PEER_PORT}"), "").replace(['[', ']'], "");
        let public = found.public.iter().filter(|_| self.has_room_for_name_server());
        public.chain([&found.peer]).filter(|address| !known.contains(&format!("\"{address}\""))).collect()
    }

    fn has_room_for_name_server(&self) -> bool {
        self.content.get("nameServers").is_some_and(|all| items(all).len() < MAX_NAME_SERVERS)
    }

    pub fn advice_for_lost(&self, name: &Label) -> String {
        let path = self.path.display();
        format!(
            "if {name} or its key is lost, delete its entries in `clusters`, `nameServers` and `chart.clusters` of {path}"
        )
    }

    /// Returns the context of each cluster in `chart.clusters`: a `recorded` one, or else the cluster's name.
    pub fn contexts(&self, recorded: &[ContextChoice]) -> Result<Vec<ContextChoice>, String> {
        let choose = |entry: &Value| {
            let name = Label::parse(entry["name"].as_str().unwrap_or_default());
            let name = name.map_err(|error| format!("{}: chart.clusters: name: {error}", self.path.display()))?;
            let known = recorded.iter().find(|known| known.name == name).cloned();
            Ok(known.unwrap_or(ContextChoice { context: name.to_string(), name, kubeconfig: None }))
        };
        items(&self.content["chart"]["clusters"]).iter().map(choose).collect()
    }

    /// Returns the entry of a cluster in `clusters`.
    pub fn entry(&self, name: &Label) -> Option<&Value> {
        items(&self.content["clusters"]).iter().find(|entry| entry["name"] == name.as_str())
    }

    /// Returns the name of the cluster that has a public key.
    pub fn owner_of(&self, key: &str) -> Option<&str> {
        let mut entries = items(&self.content["clusters"]).iter();
        entries.find(|entry| items(&entry["peer"]["keys"]).iter().any(|own| own == key))?["name"].as_str()
    }

    /// Returns the value at a JSON pointer below `chart` that applies to a cluster, or null.
    pub fn chart_value(&self, name: &Label, pointer: &str) -> &Value {
        let chart = &self.content["chart"];
        let own = items(&chart["clusters"]).iter().find(|entry| entry["name"] == name.as_str());
        own.and_then(|own| own.pointer(pointer)).or(chart.pointer(pointer)).unwrap_or(&Value::Null)
    }

    fn zones(&self) -> Vec<Name> {
        items(&self.content["zones"]).iter().filter_map(|zone| name_in(&zone["name"])).collect()
    }

    /// Returns the zones that the DNS server of a cluster forwards, without their final dots.
    pub fn forwarded_zones(&self, name: &Label) -> Result<Vec<String>, String> {
        let check = |zone: &Value| match name_in(zone).filter(|zone| self.zones().contains(zone)) {
            Some(zone) => Ok(domain(&zone)),
            None => Err(format!("{}: chart.forwardedZones: {zone} is not in `zones`", self.path.display())),
        };
        let zones: Result<BTreeSet<_>, _> =
            items(self.chart_value(name, "/forwardedZones")).iter().map(check).collect();
        zones.map(Vec::from_iter)
    }

    /// Returns the path on this machine for a relative path in the file.
    fn local_path(&self, path: &Value) -> Option<PathBuf> {
        path.as_str().filter(|path| !path.starts_with('/')).map(|path| self.path.with_file_name(path))
    }

    /// Returns the zones whose keys are on this machine, with the directories.
    pub fn signed_zones(&self) -> Vec<(Name, PathBuf)> {
        let zones = items(&self.content["zones"]).iter();
        zones.filter_map(|zone| name_in(&zone["name"]).zip(self.local_path(&zone["dnssec"]["keys"]))).collect()
    }

    /// Returns the other files that the pods need: the key in `chart.files`, and the path on this machine.
    pub fn named_files(&self) -> BTreeSet<(String, PathBuf)> {
        let root = &self.content;
        let location = &self.content["location"];
        let lists = [&root["zones"], &location["places"], &root["acme"]["keys"]].into_iter().flat_map(items);
        let paths =
            lists.chain([&location["latency"], &root["cookies"]]).flat_map(|at| [&at["file"], &at["secretFile"]]);
        paths.filter_map(|path| Some((path.as_str()?.replace('/', "_"), self.local_path(path)?))).collect()
    }

    /// Returns the NS, address and DS records that the parent zones need.
    pub fn delegation(&self, keys: &SharedKeys) -> Result<String, String> {
        let zones = self.zones();
        let is_outermost = |zone: &Name| !zones.iter().any(|other| other != zone && zone.is_at_or_below(other));
        // A zone file has its own NS records, and clusterset.local has no parent.
        let public =
            items(&self.content["zones"]).iter().filter(|zone| zone["file"].is_null() && zone["schema"] != "mcs");
        let outermost = Vec::from_iter(public.filter_map(|zone| name_in(&zone["name"])).filter(is_outermost));
        let server = |entry: &Value| {
            let addresses = items(&entry["addresses"]).iter().filter_map(|ip| ip.as_str()?.parse().ok()).collect();
            Some(NameServer { name: name_in(&entry["name"])?, addresses })
        };
        let servers = Vec::from_iter(items(&self.content["nameServers"]).iter().filter_map(server));
        let mut records = NameServer::records(&servers, &Vec::from_iter(&outermost), &Name::root());
        for zone in &outermost {
            records.extend(keys.ds_record(zone)?.map(|record| record + "\n"));
        }
        Ok(records)
    }
}

fn name_in(value: &Value) -> Option<Name> {
    Name::parse(&value.as_str()?.to_ascii_lowercase()).ok()
}

/// Splits an image into repository and tag, which may be empty. The registry can have a port.
fn split_image(image: &str) -> [&str; 2] {
    let name = image.rfind('/').unwrap_or_default();
    image[name..].find(':').map_or([image, ""], |colon| [&image[..name + colon], &image[name + colon + 1..]])
}

fn dnssec_line(is_signed: bool) -> String {
    if is_signed { format!("  dnssec: {{keys: {CREDENTIALS}/keys}}\n") } else { String::new() }
}

/// Returns a file without clusters.
fn first_text(zones: &[Name], is_signed: bool, image: [&str; 2], locations: &str) -> String {
    let entry = |zone| format!("- name: {}\n{}", scalar(domain(zone)), dnssec_line(is_signed));
    let entries: String =
        zones.iter().map(entry).collect::<String>().lines().map(|line| format!("  {line}\n")).collect();
    let [repository, tag] = image.map(scalar);
    let url = scalar(locations);
    let forwarded = list(zones.iter().map(domain));
    format!(
        "\
# Configuration of all clusters. It has no secrets, so commit it. `signpost init` applies your edits.
# config/reference.yaml explains all keys.
zones:
  # Services of type LoadBalancer, as SERVICE.NAMESPACE.ZONE
{entries}\
# Load balancers of the Services signpost-public
nameServers:
# `peer` has the load balancer of the Service signpost-peer, and the public key of the cluster.
clusters:
# All clusters probe the load balancers, and vote on which ones are down.
health: {{quorum: majority}}
location:
  databases:
    - url: {url}
      file: {STATE}/locations.mmdb
# Settings of the Helm chart. {STATE}/chart/values.yaml explains them.
chart:
  image: {{repository: {repository}, tag: {tag}}}
  publicService: {{create: true}}
  # Zones that the DNS server of each cluster forwards to its own pods of Signpost
  forwardedZones: {forwarded}
  # Clusters in which `signpost init` installs the chart, with the settings that differ there
  clusters:
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_registry_is_no_tag() {
        assert_eq!(
            ["a:1/b", "a:1/b:2", "b:2@sha256:0"].map(split_image),
            [["a:1/b", ""], ["a:1/b", "2"], ["b", "2@sha256:0"]]
        );
    }

    #[test]
    fn load_balancers_with_names_or_ipv6_give_a_valid_file() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = ProductionFile::read(&directory.path().join("signpost.yaml")).unwrap();
        let first = first_text(&[Name::parse("fed.example.com").unwrap()], false, ["a", "1.10"], DEFAULT_LOCATIONS);
        file.set_text(first.clone()).unwrap();
        let names = ["no", "1"].map(|name| Label::parse(name).unwrap());
        for (name, address) in names.iter().zip(["1a.elb.example.net", "2001:db8::1"]) {
            let key = crate::config::peer_key::read_or_create(&directory.path().join(name.as_str())).unwrap().public;
            file.add_peer(name, &key, &SiteAddresses { peer: address.into(), public: vec![address.into()] }, "")
                .unwrap();
        }
        file.save().unwrap();
        crate::config::check_for_pods(&file.path, "no").unwrap();
        assert_eq!(
            file.delegation(&SharedKeys::default()).unwrap(),
            "fed.example.com. 3600 IN NS 1a.elb.example.net.\nfed.example.com. 3600 IN NS ns-1.fed.example.com.\n\
             ns-1.fed.example.com. 3600 IN AAAA 2001:db8::1\n"
        );
        for (path, is_valid) in [("/in/the/pod", true), ("missing", false)] {
            std::fs::write(&file.path, format!("{}cookies: {{secretFile: {path}}}\n", file.text)).unwrap();
            assert_eq!(crate::config::check_for_pods(&file.path, "1").is_ok(), is_valid);
        }
        let found = SiteAddresses { peer: "2001:db8::1".into(), public: vec!["2001:db8::".into()] };
        assert_eq!(file.unlisted(&found), ["2001:db8::"]);
        for name in &names {
            file.remove_name_server(name).and_then(|()| file.remove("/clusters", name.as_str())).unwrap();
        }
        assert_eq!(file.text, first);
    }
}
