//! `signpost check`: validates the configuration and its files, without a query to any API server.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use signpost_core::dns::names::service_name;
use signpost_core::dns::zonefile::{self, ZoneData};
use signpost_core::model::{
    Category, ClusterAddress, ClusterBackend, Exposure, FederatedKey, FederatedService, count_of,
};
use signpost_core::settings::{ClusterConfig, Config, Schema, ZoneConfig};
use signpost_core::table::{IngressAddresses, is_exported_to};

use crate::config::signing;
use crate::daemon::{self, LoadedConfig, Offline};
use crate::net::Certificates;
use crate::report::explain::CandidateOrigin;
use crate::report::notes;
use crate::source;
use crate::source::dispatch::{self, PreparedSource, SourceContents};

/// Findings about a configuration, and the names that it would serve.
#[derive(Default, Serialize)]
pub struct CheckReport {
    file: PathBuf,
    pub valid: bool,
    /// Errors that make the configuration invalid.
    pub(super) problems: Vec<String>,
    warnings: Vec<String>,
    /// Sentences about the clusters whose Services the check does not know.
    notes: Vec<String>,
    /// Zones with services or host names; empty if a zone file is invalid.
    zones: Vec<ZoneReport>,
}

#[derive(Serialize)]
struct ZoneReport {
    name: String,
    /// Kind of the zone's names: `service` or `host name`.
    kind: &'static str,
    /// True if all clusters are read from manifests, so that `names` is complete.
    complete: bool,
    names: Vec<NameReport>,
}

#[derive(Serialize)]
struct NameReport {
    name: String,
    clusters: Vec<ClusterReport>,
}

/// Part that one cluster has in a name.
#[derive(Serialize)]
struct ClusterReport {
    cluster: String,
    /// Addresses and readiness in one sentence.
    state: String,
    /// Routes and gateways from which a host name comes.
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<String>,
}

impl CheckReport {
    /// Checks the configuration file at `path` and all files that it names.
    pub fn new(path: &Path) -> CheckReport {
        let mut report = CheckReport { file: path.to_owned(), ..CheckReport::default() };
        match crate::config::load(path) {
            Ok(config) => report.check(&Arc::new(config)),
            Err(errors) => report.problems.extend(errors.to_string().lines().map(str::to_owned)),
        }
        CheckReport { valid: report.problems.is_empty(), ..report }
    }

    fn check(&mut self, config: &Arc<Config>) {
        let zones = self.load_zones(config);
        self.warnings.extend(config.listener_warnings());
        let certificates = match Certificates::load(&config.listeners) {
            Ok(certificates) => certificates,
            Err(error) => {
                self.problems.push(error.to_string());
                Certificates::default()
            }
        };
        self.warnings.extend(certificates.warnings());
        self.warnings.extend(config.location_warnings().iter().map(ToString::to_string));
        self.warnings.extend(config.order_warnings());
        let locations = daemon::Locations::read(config, None);
        for error in locations.errors() {
            self.add(error.is_warning(), error);
        }
        let contents = self.read_sources(config);

        // An invalid zone file could hide or add names in all zones, so the list would be wrong.
        if zones.len() < config.zones.len() {
            return;
        }
        self.problems.extend(signing::validation_problems(config, &zones));
        let loaded = LoadedConfig { config: config.clone(), zones: Arc::new(zones), locations, certificates };
        let offline = Offline::new(loaded, contents);
        let control = &offline.control;
        let inspector = offline.inspector();
        for (service, note) in control.notes().select(Category::is_omission) {
            self.warnings.push(notes::sentence(&inspector, service, note));
        }
        let services = control.services();
        let zones = config.zones.iter().filter(|zone| zone.schema.has_services());
        self.zones = zones.map(|zone| ZoneReport::new(config, zone, &services)).collect();
    }

    fn add(&mut self, is_warning: bool, finding: impl ToString) {
        if is_warning {
            self.warnings.push(finding.to_string());
        } else {
            self.problems.push(finding.to_string());
        }
    }

    /// Loads all zone files and records their problems. Returns the valid zones.
    fn load_zones(&mut self, config: &Config) -> Vec<ZoneData> {
        let mut zones = Vec::new();
        let mut invalid = Vec::new();
        for zone in &config.zones {
            match crate::config::zone_data(config, zone) {
                Ok(data) => {
                    if let Err(problem) = signing::check_records(zone, &data) {
                        self.problems.push(problem);
                    }
                    zones.push(data);
                }
                Err(problem) => {
                    self.problems.push(problem.to_string());
                    invalid.push(zone.name.clone());
                }
            }
        }
        self.problems.extend(zonefile::check_delegations(&zones, &invalid).iter().map(ToString::to_string));
        self.warnings.extend(zones.iter().flat_map(|zone| &zone.warnings).map(ToString::to_string));
        zones
    }

    /// Reads manifests and credentials, and records their problems. Returns the objects of each cluster, if they are known.
    fn read_sources(&mut self, config: &Config) -> Vec<Option<SourceContents>> {
        let all: Vec<_> = config.clusters.iter().map(|cluster| dispatch::read_once(cluster, &config.limits)).collect();
        for (cluster, contents) in config.clusters.iter().zip(&all) {
            let name = &cluster.name;
            if cluster.source.peer().is_some() {
                self.notes.push(format!("{name}: services unknown, peers are not queried"));
                continue;
            }
            let Some(contents) = contents else {
                self.add_unread(check_credentials(PreparedSource::new(cluster)), &format!("{name}: services"));
                continue;
            };
            for problem in &contents.problems {
                self.add(problem.is_harmless, format_args!("{name}: {}", problem.message));
            }
            if contents.more_problems > 0 {
                self.problems.push(format!("{name}: {}", count_of(contents.more_problems, "more problem")));
            }
        }
        if let Some(secrets) = &config.cluster_secrets {
            self.add_unread(
                check_credentials(source::secrets::prepare(secrets)),
                "clusterSecrets: registered clusters",
            );
        }
        all
    }

    /// Records the problem with the credentials of an API server, or else that the objects `subject` are unknown.
    fn add_unread(&mut self, credentials: Result<(), String>, subject: &str) {
        match credentials {
            Ok(()) => self.notes.push(format!("{subject} unknown, API servers are not queried")),
            Err(problem) => self.problems.push(problem),
        }
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (prefix, lines) in [("problem: ", &self.problems), ("warning: ", &self.warnings), ("", &self.notes)] {
            for line in lines {
                writeln!(f, "{prefix}{line}")?;
            }
        }
        for zone in &self.zones {
            write!(f, "{zone}")?;
        }
        match self.problems.len() {
            0 => writeln!(f, "{} is valid", self.file.display()),
            count => writeln!(f, "{} has {}", self.file.display(), count_of(count, "problem")),
        }
    }
}

impl ZoneReport {
    fn new(config: &Config, zone: &ZoneConfig, services: &[FederatedService]) -> ZoneReport {
        let has_api_server = config.clusters.iter().any(|cluster| cluster.source.is_api_server());
        ZoneReport {
            name: zone.name.to_string(),
            kind: if zone.schema == Schema::Hosts { "host name" } else { "service" },
            complete: !has_api_server && config.cluster_secrets.is_none(),
            names: services.iter().filter_map(|service| NameReport::new(config, zone, service)).collect(),
        }
    }
}

impl NameReport {
    /// Returns `None` if `zone` does not serve the service.
    fn new(config: &Config, zone: &ZoneConfig, service: &FederatedService) -> Option<NameReport> {
        let is_mcs = zone.schema == Schema::Mcs;
        let name = match &service.key {
            FederatedKey::Service(key) if zone.schema != Schema::Hosts => {
                let apex = if is_mcs { zone.name.child(b"svc").ok()? } else { zone.name.clone() };
                service_name(&key.name, &key.namespace, &apex).ok()?.to_string()
            }
            FederatedKey::Host(host) if config.host_zone(host)?.name == zone.name => zone.owner_of(host)?.to_string(),
            FederatedKey::Service(_) | FederatedKey::Host(_) => return None,
        };

        let mut clusters = Vec::new();
        for (cluster, import) in &service.imports {
            if is_mcs && !import.addresses.is_empty() {
                clusters.push(ClusterReport {
                    cluster: config.cluster(*cluster).name.to_string(),
                    state: format!("ServiceImport {}, only for clients in the cluster", list(&import.addresses)),
                    origin: None,
                });
            }
        }
        for backend in &service.backends {
            if zone.schema == Schema::Hosts || is_exported_to(backend, zone.schema) {
                clusters.push(ClusterReport::new(config, backend));
            }
        }

        // A ServiceImport makes the name exist even if it has no address.
        let is_imported = is_mcs && !service.imports.is_empty();
        if clusters.is_empty() && !is_imported {
            return None;
        }
        Some(NameReport { name, clusters })
    }
}

impl fmt::Display for ZoneReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ZoneReport { name, kind, complete, names } = self;
        match (names.len(), complete) {
            (0, true) => writeln!(f, "zone {name} serves no {kind}s"),
            (0, false) => writeln!(f, "zone {name}: {kind}s unknown"),
            (count, true) => writeln!(f, "zone {name} serves {}:", count_of(count, kind)),
            (count, false) => writeln!(f, "zone {name} serves {} from manifests:", count_of(count, kind)),
        }?;
        for NameReport { name, clusters } in names {
            writeln!(f, "  {name}")?;
            for ClusterReport { cluster, state, origin } in clusters {
                writeln!(f, "    {cluster}: {state}")?;
                if let Some(origin) = origin {
                    writeln!(f, "      {origin}")?;
                }
            }
        }
        Ok(())
    }
}

impl ClusterReport {
    fn new(config: &Config, backend: &ClusterBackend) -> ClusterReport {
        let cluster = config.cluster(backend.cluster);
        ClusterReport {
            cluster: cluster.name.to_string(),
            state: describe_backend(backend, cluster),
            origin: backend.origin.as_deref().map(|origin| CandidateOrigin::from(origin).to_string()),
        }
    }
}

/// Reads the credentials for an API server without connecting to it.
fn check_credentials<T>(loading: impl Future<Output = Result<T, signpost_kube::AccessError>>) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let loaded = runtime.block_on(loading);
    runtime.shutdown_background();
    loaded.map(drop).map_err(|problem| problem.to_string())
}

fn list(addresses: &[std::net::IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

fn describe_backend(backend: &ClusterBackend, cluster: &ClusterConfig) -> String {
    let ingress = IngressAddresses::new(backend, cluster);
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
        _ if backend.is_behind_gateway() || cluster.source.has_addresses() => String::new(),
        ClusterAddress::Virtual(addresses) => format!(", clusterIP {}", list(addresses)),
        ClusterAddress::Headless => format!(", headless, ready pods: {}", backend.pods.len()),
    };
    let ready = match backend.origin.as_ref().and_then(|origin| origin.unready.as_ref()) {
        Some(reason) => format!("not ready: {reason}"),
        None if backend.ready => backend.shortfall().unwrap_or_else(|| "ready".to_owned()),
        None => "no ready endpoint".to_owned(),
    };
    format!("{external}{internal}{cluster_address}, {ready}")
}
