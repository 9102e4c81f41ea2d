//! Snapshots of clusters on disk. With them, Signpost can start and answer while API servers are down.
//!
//! Each cluster has its own file, `CLUSTER.snapshot`, so that a damaged file affects one cluster only. Each
//! line is a JSON object:
//!
//! ```text
//! {"header":{"format":1,"cluster":"cluster-1","written":"2026-11-29T05:00:00Z",...}}
//! {"hostnames":{"lb.example":[...]}}
//! {"service":{...}}
//! {"slice":{...}}
//! {"export":{...}}
//! {"import":{...}}
//! {"gateway":{...}}
//! {"route":{...}}
//! {"directive":{...},"key":{...}}
//! {"health":[{"address":"192.0.2.1:80",...},...]}
//! {"waits":[{"name":"shop/cart","ends":"2026-11-29T05:10:00Z"},...]}
//! {"autoscaler":{...}}
//! {"loads":{"services":[["shop/cart",{"passes":2125,...}]],...}}
//! {"end":{"lines":13,"sha256":"..."}}
//! ```
//!
//! The last line has the checksum of all lines before it. Peers send their objects in the same form, and also have lines with
//! `load` and `acme`.
//!
//! Unknown keys are ignored, so that upgrades and downgrades of Signpost both work. An incompatible change
//! requires a new `format`. A snapshot is written to a temporary file that then replaces the old one, so a
//! complete file always exists.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, BufReader, BufWriter, IntoInnerError, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use signpost_core::control::ResolvedHostnames;
use signpost_core::health::{SavedHealth, SavedWait};
use signpost_core::index::{Object, ObjectKey, ObjectKind, ServiceObjects};
use signpost_core::load::SavedLoads;
use signpost_core::model::directive::Directive;
use signpost_core::model::probe_spec::ProbeSpec;
use signpost_core::model::{
    Autoscaler, ClusterPlace, EndpointSlice, Gateway, Label, LoadReport, Namespace, Route, Service, ServiceExport,
    ServiceImport, ServiceKey,
};
use signpost_core::settings::ClusterConfig;
use signpost_core::settings::ClusterScope;

use crate::files::atomic::{self, FileReplacement};

/// Format of the snapshots that this version writes, and the only one that it reads.
pub const FORMAT: u32 = 1;
/// Name of the file beside the snapshots that lists the clusters which Secrets have registered. Its suffix differs, so no
/// snapshot can have this name.
pub const REGISTERED_CLUSTERS: &str = "clusters.registered";
/// Age at which an unfinished snapshot counts as abandoned. No process takes this long to write one.
const DRAFT_MAX_AGE: Duration = Duration::from_secs(3_600);

/// First line of a snapshot: its cluster, and the settings under which the objects were read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotHeader {
    pub format: u32,
    pub cluster: Label,
    pub written: Timestamp,
    pub scope: ClusterScope,
    /// Region and availability zones according to the cluster's nodes; `None` if the configuration states them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<ClusterPlace>,
    /// True if the cluster's API server had been silent for a minute.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unresponsive: bool,
    /// Address of the peer from which the cluster was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_address: Option<String>,
    /// UID of the namespace `kube-system`, which identifies the cluster.
    uid: Option<String>,
    /// Last resourceVersion of each kind and watched namespace.
    versions: Vec<KindVersion>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct KindVersion {
    kind: String,
    namespace: Option<Label>,
    resource_version: String,
}

/// UID of a cluster and the latest resourceVersions received from it, from which watches can resume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncPoint {
    /// UID of the namespace `kube-system`, which identifies the cluster.
    pub cluster_uid: Option<String>,
    /// Latest resourceVersion of each kind and watched namespace.
    pub resource_versions: BTreeMap<(ObjectKind, Option<Label>), String>,
}

/// Content of a snapshot.
#[derive(Debug, PartialEq, Eq)]
pub struct ClusterSnapshot {
    pub header: SnapshotHeader,
    pub hostnames: ResolvedHostnames,
    pub objects: Vec<Object>,
    /// Services that are not ready, because their EndpointSlices did not arrive in time.
    pub overdue: Vec<ServiceKey>,
    pub health: Vec<SavedHealth>,
    pub waits: Vec<SavedWait>,
    pub loads: SavedLoads,
}

/// Reason why a snapshot cannot be used. Each message is worded to be printed after the file's name.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    #[error("is not a snapshot")]
    NotASnapshot,
    #[error("has format {0}, but this version of Signpost only reads format {FORMAT}")]
    Format(u32),
    #[error("belongs to cluster {0}")]
    OtherCluster(Label),
    #[error("line {line}: {message}")]
    InvalidLine { line: u64, message: String },
    #[error("is incomplete: the last line is missing")]
    Truncated,
    #[error("is damaged: the checksum does not match")]
    Damaged,
}

/// One JSON line of a snapshot file. It holds one item, such as the header or a Service; unrelated fields are unset.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SnapshotLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    header: Option<SnapshotHeader>,
    #[serde(skip_serializing_if = "ResolvedHostnames::is_empty")]
    hostnames: ResolvedHostnames,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<Service>,
    /// Probe specification of the service, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    probe: Option<String>,
    /// True if the service on this line counts as unready, because its EndpointSlices did not arrive in time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    overdue: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    slice: Option<EndpointSlice>,
    #[serde(skip_serializing_if = "Option::is_none")]
    export: Option<ServiceExport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    import: Option<ServiceImport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway: Option<Box<Gateway>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    route: Option<Route>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<Namespace>,
    #[serde(skip_serializing_if = "Option::is_none")]
    directive: Option<Directive>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<LoadReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    autoscaler: Option<Autoscaler>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acme: Option<BTreeMap<String, String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<ObjectKey>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    health: Vec<SavedHealth>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits: Vec<SavedWait>,
    #[serde(skip_serializing_if = "Option::is_none")]
    loads: Option<SavedLoads>,
    #[serde(skip_serializing_if = "Option::is_none")]
    end: Option<SnapshotTrailer>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SnapshotTrailer {
    lines: u64,
    sha256: String,
}

/// Part of a snapshot's first line that does not depend on the format version.
#[derive(Deserialize)]
struct FormatLine {
    header: FormatHeader,
}

#[derive(Deserialize)]
struct FormatHeader {
    format: u32,
}

impl SnapshotHeader {
    pub fn new(cluster: &ClusterConfig, written: Timestamp, sync_point: SyncPoint) -> SnapshotHeader {
        let mut versions = Vec::new();
        for ((kind, namespace), resource_version) in sync_point.resource_versions {
            versions.push(KindVersion { kind: kind.label().to_owned(), namespace, resource_version });
        }
        let place =
            ClusterPlace { region: cluster.region.clone(), availability_zones: cluster.availability_zones.clone() };
        SnapshotHeader {
            format: FORMAT,
            cluster: cluster.name.clone(),
            written,
            scope: ClusterScope::new(cluster),
            place: cluster.location_from_nodes.then_some(place),
            unresponsive: false,
            peer_address: cluster.source.peer().map(|link| link.address.clone()),
            uid: sync_point.cluster_uid,
            versions,
        }
    }

    /// Returns the cluster's UID and the resourceVersions to resume watches from, without kinds unknown to this version.
    pub fn sync_point(&self) -> SyncPoint {
        let mut resource_versions = BTreeMap::new();
        for KindVersion { kind, namespace, resource_version } in &self.versions {
            if let Some(kind) = ObjectKind::from_label(kind) {
                resource_versions.insert((kind, namespace.clone()), resource_version.clone());
            }
        }
        SyncPoint { cluster_uid: self.uid.clone(), resource_versions }
    }
}

impl SnapshotLine {
    /// Returns the line of an object. That of a ballot is empty, because ballots are never stored.
    pub fn new(object: Object) -> SnapshotLine {
        let mut line = SnapshotLine::default();
        match object {
            Object::Service(service) => {
                line.probe = service.probe.as_ref().map(ToString::to_string);
                line.service = Some(service);
            }
            Object::Slice(slice) => line.slice = Some(slice),
            Object::Export(export) => line.export = Some(export),
            Object::Import(import) => line.import = Some(import),
            Object::Route(route) => line.route = Some(route),
            Object::Gateway(gateway) => line.gateway = Some(gateway),
            Object::Namespace(namespace) => line.namespace = Some(namespace),
            Object::Load(load) => line.load = Some(load),
            Object::Autoscaler(autoscaler) => line.autoscaler = Some(autoscaler),
            Object::Directive(key, directive) => {
                line.key = Some(key);
                line.directive = Some(directive);
            }
            Object::AcmeUpdates(key, data) => {
                line.key = Some(key);
                line.acme = Some(data);
            }
            Object::Ballot(_) => {}
        }
        line
    }

    /// Returns the text of the Service's probe, if this version cannot parse it.
    pub fn unknown_probe(&self) -> Option<&str> {
        let ports = &self.service.as_ref()?.ports;
        self.probe.as_deref().filter(|text| ProbeSpec::parse(text, ports).is_err())
    }

    /// Returns the object of the line, if it has one. A probe that this version cannot parse gives way to the default.
    pub fn into_object(self) -> Option<Object> {
        if let Some(service) = self.service {
            let probe = self.probe.and_then(|text| ProbeSpec::parse(&text, &service.ports).ok());
            return Some(Object::Service(Service { probe: probe.map(Arc::new), ..service }));
        }
        if let Some(key) = self.key {
            return match self.directive {
                Some(directive) => Some(Object::Directive(key, directive)),
                None => self.acme.map(|data| Object::AcmeUpdates(key, data)),
            };
        }
        (self.slice.map(Object::Slice))
            .or_else(|| self.export.map(Object::Export))
            .or_else(|| self.import.map(Object::Import))
            .or_else(|| self.route.map(Object::Route))
            .or_else(|| self.gateway.map(Object::Gateway))
            .or_else(|| self.namespace.map(Object::Namespace))
            .or_else(|| self.load.map(Object::Load))
            .or_else(|| self.autoscaler.map(Object::Autoscaler))
    }
}

/// Appends `line` to the snapshot data in `out`, as one line of JSON.
fn push_line(out: &mut Vec<u8>, line: &SnapshotLine) {
    serde_json::to_writer(&mut *out, line).expect("a line can be serialized and writing to memory cannot fail");
    out.push(b'\n');
}

/// Appends the lines of a service and its slices.
pub fn write_service(out: &mut Vec<u8>, objects: ServiceObjects) {
    let ServiceObjects { service, slices_overdue: overdue, slices } = objects;
    if let Some(service) = service {
        push_line(out, &SnapshotLine { overdue, ..SnapshotLine::new(Object::Service(service)) });
    }
    for slice in slices {
        write_object(out, Object::Slice(slice));
    }
}

/// Appends the resolved hostnames of load balancers, if there are any.
pub fn write_hostnames(out: &mut Vec<u8>, hostnames: ResolvedHostnames) {
    if !hostnames.is_empty() {
        push_line(out, &SnapshotLine { hostnames, ..SnapshotLine::default() });
    }
}

pub fn write_object(out: &mut Vec<u8>, object: Object) {
    push_line(out, &SnapshotLine::new(object));
}

/// Appends a line with the health of the cluster's addresses, if there are any.
pub fn write_health(out: &mut Vec<u8>, health: Vec<SavedHealth>) {
    if !health.is_empty() {
        push_line(out, &SnapshotLine { health, ..SnapshotLine::default() });
    }
}

/// Appends a line with the names for which the cluster fails or waits to return, if there are any.
pub fn write_waits(out: &mut Vec<u8>, waits: Vec<SavedWait>) {
    if !waits.is_empty() {
        push_line(out, &SnapshotLine { waits, ..SnapshotLine::default() });
    }
}

/// Appends a line with the shares of answers that the cluster passes on and the age of its autoscalers, unless it is empty.
pub fn write_loads(out: &mut Vec<u8>, loads: SavedLoads) {
    if !loads.is_empty() {
        push_line(out, &SnapshotLine { loads: Some(loads), ..SnapshotLine::default() });
    }
}

/// Returns the path of a cluster's snapshot.
pub fn path(directory: &Path, cluster: &Label) -> PathBuf {
    directory.join(format!("{cluster}.snapshot"))
}

/// Returns the clusters that have a snapshot file in `directory`.
pub fn clusters(directory: &Path) -> Vec<Label> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| Label::parse(file.file_name().to_str()?.strip_suffix(".snapshot")?).ok()).collect()
}

/// Snapshot that is being written. Readers do not see a file before [`SnapshotDraft::finish`]. Dropping it earlier deletes it.
pub struct SnapshotDraft {
    out: BufWriter<FileReplacement>,
    digest: Context,
    lines: u64,
}

impl SnapshotDraft {
    pub fn begin(directory: &Path, header: &SnapshotHeader) -> io::Result<SnapshotDraft> {
        atomic::create_private_directory(directory)?;
        let file = FileReplacement::begin(&path(directory, &header.cluster), atomic::PRIVATE)?;
        let mut draft = SnapshotDraft { out: BufWriter::new(file), digest: Context::new(&SHA256), lines: 0 };
        let mut first = Vec::new();
        push_line(&mut first, &SnapshotLine { header: Some(header.clone()), ..SnapshotLine::default() });
        draft.append(&first)?;
        Ok(draft)
    }

    /// Appends complete lines to the snapshot.
    pub fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.digest.update(lines);
        self.lines += lines.iter().filter(|byte| **byte == b'\n').count() as u64;
        self.out.write_all(lines)
    }

    /// Replaces the cluster's snapshot with this one. It survives a power failure from now on.
    pub fn finish(mut self) -> io::Result<()> {
        let mut last = Vec::new();
        let end = SnapshotTrailer { lines: self.lines, sha256: hex(&self.digest) };
        push_line(&mut last, &SnapshotLine { end: Some(end), ..SnapshotLine::default() });
        self.out.write_all(&last)?;
        self.out.into_inner().map_err(IntoInnerError::into_error)?.finish()
    }
}

fn hex(digest: &Context) -> String {
    digest.clone().finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Reads the cluster's snapshot, if there is one.
pub fn read(directory: &Path, cluster: &Label) -> Result<Option<ClusterSnapshot>, SnapshotError> {
    let file = match atomic::open(&path(directory, cluster)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(SnapshotError::Unreadable(error)),
    };
    read_from(BufReader::new(file), cluster).map(Some)
}

/// Reads only the first line of the cluster's snapshot. Returns `None` if there is no snapshot with a valid one.
pub fn read_header(directory: &Path, cluster: &Label) -> Option<SnapshotHeader> {
    let file = atomic::open(&path(directory, cluster)).ok()?;
    let first_line = BufReader::new(file).lines().next()?.ok()?;
    parse_header(first_line.as_bytes(), cluster).ok()
}

/// Reads only the UID that identifies the cluster. Returns `None` if there is no readable snapshot with a UID.
pub fn read_cluster_uid(directory: &Path, cluster: &Label) -> Option<String> {
    read_header(directory, cluster)?.uid
}

/// Reads a snapshot from a stream.
fn read_from(mut file: impl BufRead, cluster: &Label) -> Result<ClusterSnapshot, SnapshotError> {
    let mut bytes = Vec::new();
    read_line(&mut file, &mut bytes)?;
    let header = parse_header(&bytes, cluster)?;
    let mut snapshot = ClusterSnapshot {
        header,
        hostnames: ResolvedHostnames::new(),
        objects: Vec::new(),
        overdue: Vec::new(),
        health: Vec::new(),
        waits: Vec::new(),
        loads: SavedLoads::default(),
    };

    let mut digest = Context::new(&SHA256);
    let mut lines = 0;
    // Invalid JSON is most likely the result of damage. The checksum decides which error is reported.
    let mut first_error = None;
    loop {
        digest.update(&bytes);
        lines += 1;
        if !read_line(&mut file, &mut bytes)? {
            return Err(SnapshotError::Truncated);
        }
        match serde_json::from_slice::<SnapshotLine>(&bytes) {
            Ok(SnapshotLine { end: Some(end), .. }) => {
                let is_intact = end.lines == lines && end.sha256 == hex(&digest);
                return match (is_intact, first_error) {
                    (false, _) => Err(SnapshotError::Damaged),
                    (true, Some(error)) => Err(error),
                    (true, None) => Ok(snapshot),
                };
            }
            Ok(line) => snapshot.add(line),
            Err(error) => first_error = first_error.or(Some(invalid_line(lines + 1, error))),
        }
    }
}

/// Replaces `bytes` with the next line of `file`. Returns false if the file ends before the line does.
fn read_line(file: &mut impl BufRead, bytes: &mut Vec<u8>) -> Result<bool, SnapshotError> {
    bytes.clear();
    file.read_until(b'\n', bytes).map_err(SnapshotError::Unreadable)?;
    Ok(bytes.ends_with(b"\n"))
}

/// Parses the first line of the snapshot of `cluster`.
fn parse_header(line: &[u8], cluster: &Label) -> Result<SnapshotHeader, SnapshotError> {
    // The format is checked first, because the other fields may differ in another format.
    let FormatLine { header: FormatHeader { format } } =
        serde_json::from_slice(line).map_err(|_| SnapshotError::NotASnapshot)?;
    if format != FORMAT {
        return Err(SnapshotError::Format(format));
    }
    let first: SnapshotLine = serde_json::from_slice(line).map_err(|error| invalid_line(1, error))?;
    let header = first.header.ok_or(SnapshotError::NotASnapshot)?;
    if header.cluster != *cluster {
        return Err(SnapshotError::OtherCluster(header.cluster));
    }
    Ok(header)
}

fn invalid_line(line: u64, error: serde_json::Error) -> SnapshotError {
    SnapshotError::InvalidLine { line, message: error.to_string() }
}

impl ClusterSnapshot {
    fn add(&mut self, mut line: SnapshotLine) {
        self.hostnames.extend(std::mem::take(&mut line.hostnames));
        self.health.append(&mut line.health);
        self.waits.append(&mut line.waits);
        if let Some(loads) = line.loads.take() {
            self.loads = loads;
        }
        if line.overdue
            && let Some(service) = &line.service
        {
            self.overdue.push(service.key.clone());
        }
        self.objects.extend(line.into_object());
    }
}

/// Renames an unusable snapshot, so that it is not overwritten and can be examined. Returns the new path.
pub fn move_aside(directory: &Path, cluster: &Label) -> io::Result<PathBuf> {
    let aside = directory.join(format!("{cluster}.snapshot.unusable"));
    fs::rename(path(directory, cluster), &aside)?;
    Ok(aside)
}

/// Deletes the drafts (unfinished snapshots) of processes that were killed while writing. Drafts of running
/// processes are younger.
pub fn remove_abandoned_drafts(directory: &Path, now: SystemTime) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let is_draft = name.to_str().is_some_and(|name| name.starts_with('.') && name.ends_with(".draft"));
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        let age = modified.ok().and_then(|time| now.duration_since(time).ok());
        if is_draft && age.is_some_and(|age| age >= DRAFT_MAX_AGE) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

#[cfg(test)]
mod tests;
