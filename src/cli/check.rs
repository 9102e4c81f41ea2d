//! `signpost check`: validates the configuration and its files, without a query to any API server.

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use signpost_core::model::{Category, ClusterAddress, ClusterBackend, Exposure, FederatedService, HostName};
use signpost_core::names::{Name, service_name};
use signpost_core::settings::{ClusterConfig, Config, Schema, ZoneConfig};
use signpost_core::table::{IngressAddresses, is_exported_to};
use signpost_core::zonefile::{self, ZoneData};

use super::diagnose::count_of;
use crate::daemon;
use crate::daemon::{LoadedConfig, Offline};
use crate::report::explain::CandidateOrigin;
use crate::report::notes;
use crate::source;
use crate::source::dispatch::{self, PreparedSource, SourceContents};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    Valid,
    HasProblems,
}

/// Prints all problems. If all zone files are valid, also prints the services that would be served.
pub fn check(path: &Path, out: &mut impl Write) -> io::Result<CheckResult> {
    let config = match crate::config::load(path) {
        Ok(config) => Arc::new(config),
        Err(errors) => {
            for line in errors.to_string().lines() {
                writeln!(out, "problem: {line}")?;
            }
            return Ok(CheckResult::HasProblems);
        }
    };
    let config = &config;
    let mut problems = 0;
    let (zones, invalid_zones) = load_zones(config, &mut problems, out)?;
    for listener in &config.exposed_listeners {
        writeln!(out, "warning: {listener}")?;
    }
    for warning in config.location_warnings() {
        writeln!(out, "warning: {warning}")?;
    }
    let (geo_map, location_files) = daemon::read_location_files(config);
    for problem in &location_files.errors {
        let (severity, count) = if problem.is_warning() { ("warning", 0) } else { ("problem", 1) };
        writeln!(out, "{severity}: {problem}")?;
        problems += count;
    }
    let contents = read_sources(config, &mut problems, out)?;
    // An invalid zone file could hide or add names in all zones, so the list would be wrong.
    if invalid_zones.is_empty() {
        let loaded = LoadedConfig { config: config.clone(), zones: Arc::new(zones), geo_map, location_files };
        let offline = Offline::new(loaded, contents);
        let (control, inspector) = (&offline.control, offline.inspector());
        for (service, note) in control.notes().select(Category::is_omission) {
            writeln!(out, "warning: {}", notes::sentence(&inspector, service, note))?;
        }
        print_services(config, &control.services(), out)?;
    }
    Ok(if problems == 0 { CheckResult::Valid } else { CheckResult::HasProblems })
}

/// Reads manifests and credentials, and prints their problems. Returns the objects of each cluster, if they are known.
fn read_sources(
    config: &Config,
    problems: &mut usize,
    out: &mut impl Write,
) -> io::Result<Vec<Option<SourceContents>>> {
    let mut all = Vec::new();
    for cluster in &config.clusters {
        match dispatch::read_once(cluster, &config.limits) {
            Some(contents) => {
                for problem in &contents.problems {
                    let (severity, count) = if problem.is_harmless { ("warning", 0) } else { ("problem", 1) };
                    writeln!(out, "{severity}: {}: {}", cluster.name, problem.message)?;
                    *problems += count;
                }
                if contents.more_problems > 0 {
                    writeln!(out, "problem: {}: {} more problems", cluster.name, contents.more_problems)?;
                    *problems += 1;
                }
                all.push(Some(contents));
            }
            None => {
                all.push(None);
                match check_credentials(PreparedSource::new(cluster)) {
                    Ok(()) => writeln!(out, "{}: services unknown, API servers are not queried", cluster.name)?,
                    Err(problem) => {
                        writeln!(out, "problem: {problem}")?;
                        *problems += 1;
                    }
                }
            }
        }
    }
    if let Some(secrets) = &config.cluster_secrets {
        match check_credentials(source::secrets::prepare(secrets)) {
            Ok(()) => writeln!(out, "clusterSecrets: registered clusters unknown, API servers are not queried")?,
            Err(problem) => {
                writeln!(out, "problem: {problem}")?;
                *problems += 1;
            }
        }
    }
    Ok(all)
}

/// Loads all zone files and prints their problems. Returns the valid zones and the names of the others.
fn load_zones(config: &Config, problems: &mut usize, out: &mut impl Write) -> io::Result<(Vec<ZoneData>, Vec<Name>)> {
    let (mut zones, mut invalid) = (Vec::new(), Vec::new());
    for zone in &config.zones {
        match crate::config::load_zone(&zone.file, &zone.name) {
            Ok(data) => zones.push(data),
            Err(problem) => {
                writeln!(out, "problem: {problem}")?;
                *problems += 1;
                invalid.push(zone.name.clone());
            }
        }
    }
    for problem in zonefile::check_delegations(&zones, &invalid) {
        writeln!(out, "problem: {problem}")?;
        *problems += 1;
    }
    for warning in zones.iter().flat_map(|zone| &zone.warnings) {
        writeln!(out, "warning: {warning}")?;
    }
    Ok((zones, invalid))
}

/// Reads the credentials for an API server without connecting to it.
fn check_credentials<T>(loading: impl Future<Output = Result<T, signpost_kube::AccessError>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?;
    let loaded = runtime.block_on(loading);
    runtime.shutdown_background();
    loaded.map(drop).map_err(|problem| problem.to_string())
}

/// Prints each service or host name of each zone, with one line for each cluster that has it. Only clusters read from
/// manifests are included, because the check does not connect to API servers.
fn print_services(config: &Config, services: &[FederatedService], out: &mut impl Write) -> io::Result<()> {
    for zone in &config.zones {
        match zone.schema {
            Schema::Federation | Schema::Mcs => print_service_zone(config, zone, services, out)?,
            Schema::Hosts => print_host_zone(config, zone, services, out)?,
            Schema::Static => {}
        }
    }
    Ok(())
}

/// Prints a zone's heading with the number of its entries. `noun` says what `count` counts: services or host names.
fn print_heading(config: &Config, zone: &ZoneConfig, count: usize, noun: &str, out: &mut impl Write) -> io::Result<()> {
    let is_read = |cluster: &ClusterConfig| !cluster.source.is_api_server();
    let is_complete = config.clusters.iter().all(is_read) && config.cluster_secrets.is_none();
    match count {
        0 if is_complete => writeln!(out, "zone {} serves no {noun}s", zone.name),
        0 => writeln!(out, "zone {}: {noun}s unknown", zone.name),
        _ if is_complete => writeln!(out, "zone {} serves {}:", zone.name, count_of(count, noun)),
        _ => writeln!(out, "zone {} serves {} from manifests:", zone.name, count_of(count, noun)),
    }
}

fn print_service_zone(
    config: &Config,
    zone: &ZoneConfig,
    services: &[FederatedService],
    out: &mut impl Write,
) -> io::Result<()> {
    let is_mcs = zone.schema == Schema::Mcs;
    let apex = if is_mcs { zone.name.child(b"svc") } else { Ok(zone.name.clone()) };
    let is_in_zone = |backend: &&ClusterBackend| is_exported_to(backend, zone.schema);
    let services = services.iter().filter(|service| {
        service.backends.iter().any(|backend| is_in_zone(&backend)) || is_mcs && !service.imports.is_empty()
    });
    let services: Vec<_> = services.filter_map(|service| Some((service.key.as_service()?, service))).collect();
    print_heading(config, zone, services.len(), "service", out)?;
    for (key, service) in services {
        let Some(Ok(name)) = apex.as_ref().ok().map(|apex| service_name(&key.name, &key.namespace, apex)) else {
            continue;
        };
        writeln!(out, "  {name}")?;
        for (cluster, import) in service.imports.iter().filter(|(_, import)| is_mcs && !import.addresses.is_empty()) {
            let addresses = import.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
            let cluster = &config.cluster(*cluster).name;
            writeln!(out, "    {cluster}: ServiceImport {addresses}, only for clients in the cluster")?;
        }
        service.backends.iter().filter(is_in_zone).try_for_each(|backend| print_backend(config, backend, out))?;
    }
    Ok(())
}

fn print_host_zone(
    config: &Config,
    zone: &ZoneConfig,
    services: &[FederatedService],
    out: &mut impl Write,
) -> io::Result<()> {
    let is_in_zone = |host: &&HostName| config.zone_of(host).is_some_and(|other| other.name == zone.name);
    let served = services.iter().filter(|service| !service.backends.is_empty());
    let hosts: Vec<_> =
        served.filter_map(|service| Some((service.key.as_host().filter(is_in_zone)?, service))).collect();
    print_heading(config, zone, hosts.len(), "host name", out)?;
    for (host, service) in hosts {
        writeln!(out, "  {host}.")?;
        service.backends.iter().try_for_each(|backend| print_backend(config, backend, out))?;
    }
    Ok(())
}

fn print_backend(config: &Config, backend: &ClusterBackend, out: &mut impl Write) -> io::Result<()> {
    let cluster = config.cluster(backend.cluster);
    writeln!(out, "    {}: {}", cluster.name, describe_backend(backend, &IngressAddresses::new(backend, cluster)))?;
    backend.origin.as_deref().map_or(Ok(()), |origin| writeln!(out, "      {}", CandidateOrigin::from(origin)))
}

fn describe_backend(backend: &ClusterBackend, ingress: &IngressAddresses) -> String {
    let list = |addresses: &[std::net::IpAddr]| addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    let external = match (backend.exposure, &ingress.external[..]) {
        (Exposure::ClusterOnly, _) => "only for clients in the cluster".to_owned(),
        (Exposure::LoadBalancer, []) if backend.hostnames.is_empty() => "no external address yet".to_owned(),
        (Exposure::LoadBalancer, addresses) => {
            let names = backend.hostnames.iter().map(ToString::to_string);
            let all: Vec<String> = addresses.iter().map(ToString::to_string).chain(names).collect();
            format!("external {}", all.join(" "))
        }
    };
    let internal: Vec<_> =
        ingress.internal.iter().filter(|address| !ingress.external.contains(address)).copied().collect();
    let internal = if internal.is_empty() {
        String::new()
    } else {
        format!(", for clients in other clusters {}", list(&internal))
    };
    let cluster_address = match &backend.cluster_address {
        _ if backend.is_behind_gateway() => String::new(),
        ClusterAddress::Virtual(addresses) => format!(", clusterIP {}", list(addresses)),
        ClusterAddress::Headless => format!(", headless, ready pods: {}", backend.pods.len()),
    };
    let ready = match backend.origin.as_ref().and_then(|origin| origin.unready.as_ref()) {
        Some(reason) => format!("not ready: {reason}"),
        None if backend.ready => "ready".to_owned(),
        None => "no ready endpoint".to_owned(),
    };
    format!("{external}{internal}{cluster_address}, {ready}")
}
