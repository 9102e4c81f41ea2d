//! Configuration file that the first `signpost init` derives from its options.

use std::path::Path;

use serde_json::Value;
use signpost_core::dns::names::Name;
use signpost_core::model::probe_spec::RECOMMENDED_PROBE;

use super::file::ProductionFile;
use crate::setup::claims::{Claims, UsedHosts, claims_by_zone, parent_domain};
use crate::setup::error::{Error, FileError, UsageError};
use crate::setup::files::{CREDENTIALS, STATE};
use crate::setup::options::{InitOptions, check_complete};
use crate::setup::text::{domain, flow_list, indent, items, scalar};
use crate::setup::yaml_list::YamlList;

pub const DEFAULT_LOCATIONS: &str = "https://download.db-ip.com/free/dbip-city-lite-{month}.mmdb.gz";

/// Setting for a zone whose answers reach the pods in their order. A pod then fails over without waiting for the TTL.
pub const ORDERED_MODE: &str = concat!(
    "  # Pods get their own cluster first, and then the others. Clients that use all addresses at the same time need\n",
    "  # `nearest`, such as Envoy's STRICT_DNS and gRPC's round_robin (docs/clients.md).\n",
    "  internalMode: ordered\n",
);

/// Maximum number of existing host names of a domain that are reserved for their namespaces.
const MAX_RESERVED_NAMES: usize = 200;

#[derive(Debug, PartialEq)]
pub struct Image<'a> {
    repository: &'a str,
    /// Tag with an optional digest. Without one, the chart uses its own version.
    tag: &'a str,
}

impl<'a> Image<'a> {
    pub fn parse(text: &'a str) -> Image<'a> {
        // A colon before the last slash belongs to the port of the registry.
        let last_part = text.rfind('/').unwrap_or(0);
        match text[last_part..].find(':').map(|offset| last_part + offset) {
            Some(colon) => Image { repository: &text[..colon], tag: &text[colon + 1..] },
            None => Image { repository: text, tag: "" },
        }
    }

    /// Returns the image in the parsed configuration file `config`.
    fn of_config(config: &'a Value) -> Image<'a> {
        let image = &config["chart"]["image"];
        Image {
            repository: image["repository"].as_str().unwrap_or_default(),
            tag: image["tag"].as_str().unwrap_or_default(),
        }
    }
}

/// Returns a file without clusters and without zones for host names. It is not written yet. `mode_lines` is
/// [`ORDERED_MODE`] or nothing.
pub fn create(path: &Path, options: &InitOptions, mode_lines: &str) -> Result<ProductionFile, Error> {
    check_complete(&options.zones, &options.contexts)?;
    if options.zones.services.is_empty() {
        return Err(UsageError::NoServiceZone.into());
    }
    let image = Image::parse(options.image.as_deref().ok_or(UsageError::NoImage)?);
    if image.tag == "latest" {
        return Err(UsageError::LatestImage.into());
    }
    let locations = options.locations.as_deref().unwrap_or(DEFAULT_LOCATIONS);
    let zone_lines = dnssec_line(options) + mode_lines;
    let text = first_text(&options.zones.services, &zone_lines, &image, locations);
    Ok(ProductionFile::new(path, text)?)
}

/// Checks that the options of a later run do not contradict the existing file. They would be ignored otherwise.
pub fn check_agrees(file: &ProductionFile, options: &InitOptions) -> Result<(), UsageError> {
    let zones = YamlList::ZONES.entries(file.content());
    let databases = items(&file.content()["location"]["databases"]);
    let option = if !options.zones.services.iter().all(|name| zones.iter().any(|zone| zone["name"] == domain(name))) {
        "--zone"
    } else if !options.zones.hosts.iter().all(|name| zones.iter().any(|zone| zone["domain"] == domain(name))) {
        "--hosts"
    } else if options.dnssec && !zones.iter().any(|zone| zone["dnssec"].is_object()) {
        "--dnssec"
    } else if options.image.as_deref().is_some_and(|image| Image::parse(image) != Image::of_config(file.content())) {
        "--image"
    } else if options.locations.as_ref().is_some_and(|url| databases.iter().all(|database| database["url"] != *url)) {
        "--locations"
    } else {
        return Ok(());
    };
    Err(UsageError::DiffersFromFile { option, config: file.path.clone() })
}

/// Gives a new file one zone for each domain of host names, and describes the file in `notes`. Without `--hosts`, the domain
/// is the parent of the first zone.
pub fn add_host_zones(
    file: &mut ProductionFile,
    options: &InitOptions,
    hosts: &UsedHosts,
    notes: &mut Vec<String>,
) -> Result<(), FileError> {
    let service_zones = &options.zones.services;
    let first_zone = service_zones.first().expect("a new file has a zone for Services");
    notes.push(format!("Services get the names SERVICE.NAMESPACE.{first_zone}"));

    let mut domains = options.zones.hosts.clone();
    if domains.is_empty() {
        domains = Vec::from_iter(parent_domain(service_zones));
    }
    let claims = claims_by_zone(&domains, service_zones, hosts);
    for (position, host_domain) in domains.iter().map(domain).enumerate() {
        // The zones are below the first one, so that they need no delegation of their own.
        let label = if position == 0 { "hosts".to_owned() } else { host_domain.replace('.', "-") };
        let zone = format!("{label}.{}", domain(first_zone));
        let entry = host_zone_entry(&zone, &host_domain, &dnssec_line(options), &claims[&host_domain]);
        file.add(YamlList::ZONES, &entry)?;
        notes.push(format!("Host names in {host_domain} get the names NAME.{zone}. Review their `claims`."));
    }

    if options.locations.as_deref().is_none_or(|url| url == DEFAULT_LOCATIONS) {
        notes.push("The pods download the locations of clients from DB-IP.com (licence: CC BY 4.0).".to_owned());
    }
    Ok(())
}

/// Returns the entry of `zone`, which serves the host names in `host_domain`. Names without a claim are open to all namespaces.
fn host_zone_entry(zone: &str, host_domain: &str, dnssec_line: &str, claims: &Claims) -> String {
    let mut entry = format!(
        "\
# Host names of routes and Ingresses. Each needs the record NAME.{host_domain} CNAME NAME.{zone}
- name: {zone}
  schema: hosts
  domain: {host_domain}
  probe: {RECOMMENDED_PROBE}
{dnssec_line}  # Namespaces that may use a name and the names below it. The longest suffix decides.
  claims:
    - {{suffix: {host_domain}, namespaces: all}}
"
    );
    let reserved = claims.iter().filter(|(suffix, _)| *suffix != host_domain);
    for (suffix, namespaces) in reserved.take(MAX_RESERVED_NAMES) {
        entry += &format!("    - {{suffix: {}, namespaces: {}}}\n", scalar(suffix), flow_list(namespaces));
    }
    entry
}

/// Returns the line that signs a zone with `--dnssec`, or nothing.
fn dnssec_line(options: &InitOptions) -> String {
    if options.dnssec { format!("  dnssec: {{keys: {CREDENTIALS}/keys}}\n") } else { String::new() }
}

/// Returns the text of a file that has the zones for Services, each with `zone_lines`, and no clusters.
pub fn first_text(zones: &[Name], zone_lines: &str, image: &Image<'_>, locations: &str) -> String {
    let entries: String = zones.iter().map(|zone| format!("- name: {}\n{zone_lines}", scalar(domain(zone)))).collect();
    let entries = indent(&entries, 2);
    let repository = scalar(image.repository);
    let tag = scalar(image.tag);
    let url = scalar(locations);
    let forwarded = flow_list(zones.iter().map(domain));
    format!(
        "\
# Configuration of all clusters. It has no secrets, so commit it. `signpost apply` applies your edits.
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
        for (text, repository, tag) in
            [("a:1/b", "a:1/b", ""), ("a:1/b:2", "a:1/b", "2"), ("b:2@sha256:0", "b", "2@sha256:0")]
        {
            assert_eq!(Image::parse(text), Image { repository, tag });
        }
    }
}
