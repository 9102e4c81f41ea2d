//! Files with client locations. They are read at the start, and again when they or their settings change.

mod inputs;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ipnet::IpNet;
use signpost_core::location::{
    DatabaseError, GeoCode, GeoLocation, NetworkInfo, PlaceFileError, RecordSample, RoundTrips, SiteRanker,
    cloud_region_coordinates, find_in_database, parse_latency_file, parse_place_file, read_database, sample_records,
};
use signpost_core::model::Region;
use signpost_core::model::count_of;
use signpost_core::settings::{Config, Database, PlaceList};
use signpost_core::table::{DatabaseLayer, GeoLayer, GeoMap, GeoMapPublisher, cluster_clients, inline_places};
use tokio::sync::oneshot;
use tokio::sync::watch::Sender;
use tokio::task::block_in_place;
use tracing::{info, warn};

use self::inputs::{LayerInputs, MapInputs};
use super::driver::drop_when_unused;
use crate::files::{FileStamp, POLL_INTERVAL, watch};
use crate::metrics::{LocationSample, Metrics, ReloadResult};
use crate::report::explain::{LocationLookup, LocationMatch};
use crate::report::status::LOCATION_PROBLEM;
use crate::system;

/// Time for which a changed file must stay the same before it is read. A download can pause between its parts.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Maximum size in bytes of a place file, which lists address prefixes with their locations. It is enough for
/// 20 million lines.
const MAX_PLACE_FILE_SIZE: u64 = 1 << 30;
/// Maximum size of a database in bytes. The largest commercial ones have some hundred million.
pub(super) const MAX_DATABASE_SIZE: u64 = 4 << 30;
/// Niceness of the thread that reads location files, relative to the process.
const NICENESS: i32 = 10;
/// Maximum number of addresses whose location is cached for `explain`.
const MAX_CACHED_LOCATIONS: usize = 64;
/// Maximum number of invalid lines that are reported for each file.
const MAX_REPORTED_LINES: usize = 20;

/// Content of all location files, and the geo map that results from it for one configuration.
pub struct Locations {
    inputs: MapInputs,
    /// Files in the order of [`text_files`]. Their text is kept, because a file may be broken when the next map is built.
    texts: Vec<LocationFile<String>>,
    databases: Vec<LocationFile<DatabaseContent>>,
    compiled: Arc<CompiledMap>,
}

/// Result of the last attempt to read one file.
struct LocationFile<T> {
    path: PathBuf,
    /// Metadata before the attempt. A difference shows that the file has changed.
    stamp: Option<FileStamp>,
    /// Last usable content; `None` if the file has never had any.
    content: Option<Arc<T>>,
    /// Reason why the file is unusable as a whole.
    error: Option<LocationFileError>,
}

struct DatabaseContent {
    inputs: LayerInputs,
    layer: DatabaseLayer,
    /// Warning that the database gives no client a location.
    warning: Option<LocationFileError>,
}

struct CompiledMap {
    geo_map: GeoMap,
    /// Errors and warnings about parts of usable files.
    errors: Vec<LocationFileError>,
    rejected_entries: usize,
}

/// Reason why a file or a part of it is not used.
#[derive(Debug, thiserror::Error)]
pub enum LocationFileError {
    #[error("{}: cannot be read: {error}", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}: {error}", path.display())]
    Database { path: PathBuf, error: DatabaseError },
    #[error("{}: the server has not downloaded this database yet", .0.display())]
    NotDownloaded(PathBuf),
    #[error("{}: no client gets a location from this database: {}", path.display(), describe_sample(sample))]
    NoLocations { path: PathBuf, sample: RecordSample },
    #[error("`{0}` in `clients` matches no client, because no database in location.databases has {0}")]
    NoCodes(&'static str),
    #[error("{}:{}: {}; the line is ignored", path.display(), line.line, line.fault)]
    Line { path: PathBuf, line: PlaceFileError },
    #[error("{}: {} ignored", path.display(), count_of(*more, "more line"))]
    MoreLines { path: PathBuf, more: usize },
    #[error(
        "location: {0} prefixes are ignored, because clients would need more than 65535 different orderings of the clusters"
    )]
    TooManyOrderings(usize),
}

impl LocationFileError {
    /// Reports whether this is only a warning: a database is still to be downloaded, or lacks locations or codes.
    pub fn is_warning(&self) -> bool {
        matches!(
            self,
            LocationFileError::NoLocations { .. } | LocationFileError::NoCodes(_) | LocationFileError::NotDownloaded(_)
        )
    }
}

/// Explains why a geolocation database yields no locations: the keys that its sampled records have, and what is missing.
fn describe_sample(sample: &RecordSample) -> String {
    /// Maximum number of keys that the message lists. The databases of all vendors have fewer.
    const MAX_LISTED: usize = 30;
    let keys: Vec<String> =
        sample.keys.iter().take(MAX_LISTED).map(|key| format!("`{}`", key.escape_debug())).collect();
    let keys = keys.join(", ");
    match (sample.keys.is_empty(), sample.has_codes) {
        (true, _) => "its records have no keys".to_owned(),
        (false, true) => format!(
            "its records have the keys {keys}, but no coordinates; assign countries, continents or autonomous systems \
             to regions with `countries`, `continents` or `autonomousSystems`"
        ),
        (false, false) => format!(
            "its records have the keys {keys}, but no coordinates, country, continent or autonomous system in a known \
             layout"
        ),
    }
}

/// Returns the paths of the place files: text files that give the location of one address prefix per line.
fn place_files(config: &Config) -> impl Iterator<Item = &Path> {
    config.location.places.iter().filter_map(|place| match place {
        PlaceList::File(path) => Some(path.as_path()),
        PlaceList::Inline { .. } => None,
    })
}

/// Returns the paths of the place files, and then that of the latency file.
fn text_files(config: &Config) -> impl Iterator<Item = &Path> {
    place_files(config).chain(config.location.latency.file.as_deref())
}

/// Returns the files that map client addresses to locations: text files, and then GeoIP databases.
fn files(config: &Config) -> Vec<&Path> {
    let databases = config.location.databases.iter().map(|database| database.file.as_path());
    text_files(config).chain(databases).collect()
}

/// Returns the current metadata of the location files, in the order of [`files`].
fn read_stamps(config: &Config) -> Vec<Option<FileStamp>> {
    files(config).into_iter().map(FileStamp::read).collect()
}

fn parse_latencies(config: &Config, text: &str) -> (BTreeMap<IpNet, RoundTrips>, Vec<PlaceFileError>) {
    let ids: HashMap<&str, _> = config.clusters_with_ids().map(|(id, cluster)| (cluster.name.as_str(), id)).collect();
    parse_latency_file(text, |name| ids.get(name).copied())
}

impl Locations {
    /// Reads the location files and builds the map. Whatever is still valid in `previous` is neither read nor built again.
    /// An unusable file keeps its content from `previous`, and does not affect the others.
    pub fn read(config: &Config, previous: Option<&Locations>) -> Locations {
        let old_texts = previous.map(|previous| previous.texts.as_slice()).unwrap_or_default();
        let mut texts = Vec::new();
        for path in text_files(config) {
            texts.push(LocationFile::load_text(path, old_texts));
        }
        let old_databases = previous.map(|previous| previous.databases.as_slice()).unwrap_or_default();
        let mut databases = Vec::new();
        for database in &config.location.databases {
            databases.push(LocationFile::load_database(database, config, old_databases));
        }

        let inputs = MapInputs::new(config);
        let has_same_files = have_same_content(&texts, old_texts) && have_same_content(&databases, old_databases);
        let compiled = match previous {
            Some(previous) if has_same_files && previous.inputs == inputs => previous.compiled.clone(),
            Some(_) | None => Arc::new(CompiledMap::new(config, &texts, &databases)),
        };
        Locations { inputs, texts, databases, compiled }
    }

    /// Returns a copy of the map, which shares the large tables.
    pub fn geo_map(&self) -> GeoMap {
        self.compiled.geo_map.clone()
    }

    /// Returns all errors and warnings.
    pub fn errors(&self) -> impl Iterator<Item = &LocationFileError> {
        self.unusable_files().map(|(_, error, _)| error).chain(self.content_errors())
    }

    /// Returns the errors and warnings about the content in use.
    fn content_errors(&self) -> impl Iterator<Item = &LocationFileError> {
        let warnings = self.databases.iter().filter_map(|file| file.content.as_ref()?.warning.as_ref());
        warnings.chain(&self.compiled.errors)
    }

    fn unusable_files(&self) -> impl Iterator<Item = UnusableFile<'_>> {
        let texts = self.texts.iter().filter_map(LocationFile::as_unusable);
        texts.chain(self.databases.iter().filter_map(LocationFile::as_unusable))
    }

    /// Returns a sentence for each unusable file. The records of a DNS provider need no locations.
    pub(super) fn problems(&self) -> Vec<String> {
        self.unusable_files().filter(|_| !self.inputs.is_publishing).map(describe_unusable).collect()
    }

    /// Returns the databases that have no content until their download succeeds.
    pub(super) fn awaited_downloads(&self) -> Vec<&Path> {
        let mut paths = Vec::new();
        for (path, error, has_content) in self.unusable_files() {
            if matches!(error, LocationFileError::NotDownloaded(_)) && !has_content && !self.inputs.is_publishing {
                paths.push(path);
            }
        }
        paths
    }

    /// Returns the error of the first broken file that the configuration `running` does not name.
    pub(super) fn broken_new_file(&self, running: &Config) -> Option<&LocationFileError> {
        let known = files(running);
        let found = self.unusable_files().find(|(path, error, _)| !error.is_warning() && !known.contains(path));
        found.map(|(_, error, _)| error)
    }

    /// Logs all errors and warnings, except for missing downloads: each failed attempt has its own line.
    pub(super) fn log_errors(&self) {
        for file in self.unusable_files().filter(|(_, error, _)| !error.is_warning()) {
            warn!("{}", describe_unusable(file));
        }
        for error in self.content_errors() {
            warn!("{error}");
        }
    }

    /// Returns the metadata that the files had when they were read, in the order of [`files`].
    fn stamps(&self) -> Vec<Option<FileStamp>> {
        self.texts.iter().map(|file| file.stamp).chain(self.databases.iter().map(|file| file.stamp)).collect()
    }

    fn sample(&self) -> LocationSample {
        let orderings = self.compiled.geo_map.client_orderings();
        LocationSample {
            prefixes: orderings.prefix_count() as u64,
            orderings: orderings.orderings().count() as u64,
            memory_bytes: orderings.memory_size() as u64,
            rejected_entries: self.compiled.rejected_entries as u64,
            unreadable_files: self.problems().len() as u64,
        }
    }
}

/// Path of a file that is unusable as a whole, the reason, and whether earlier content of the file is in use.
type UnusableFile<'a> = (&'a Path, &'a LocationFileError, bool);

fn describe_unusable((path, error, has_content): UnusableFile<'_>) -> String {
    let effect = if has_content { "its previous content stays in use" } else { "clients may get distant clusters" };
    if matches!(error, LocationFileError::NotDownloaded(_)) {
        format!("{LOCATION_PROBLEM} {} is not downloaded yet (the log shows failed attempts); {effect}", path.display())
    } else {
        format!("{LOCATION_PROBLEM} {error}; {effect}")
    }
}

impl<T> LocationFile<T> {
    /// Takes the content of `previous` if the file is unchanged and `is_valid` accepts that content. Otherwise calls `read`.
    fn load(
        path: &Path,
        previous: Option<&LocationFile<T>>,
        is_valid: impl FnOnce(&T) -> bool,
        read: impl FnOnce() -> Result<T, LocationFileError>,
    ) -> LocationFile<T> {
        let stamp = FileStamp::read(path);
        let content = previous.and_then(|previous| previous.content.clone());
        let mut file = LocationFile { path: path.to_owned(), stamp, content, error: None };
        // An error can end without a change of the file, for example when the process has file descriptors again.
        let is_unchanged = previous.is_some_and(|previous| previous.stamp == stamp && previous.error.is_none());
        if is_unchanged && file.content.as_deref().is_some_and(is_valid) {
            return file;
        }
        match read() {
            Ok(content) => file.content = Some(Arc::new(content)),
            Err(error) => file.error = Some(error),
        }
        file
    }

    fn as_unusable(&self) -> Option<UnusableFile<'_>> {
        Some((self.path.as_path(), self.error.as_ref()?, self.content.is_some()))
    }
}

impl LocationFile<String> {
    fn load_text(path: &Path, previous: &[Self]) -> Self {
        LocationFile::load(
            path,
            previous.iter().find(|file| file.path == path),
            |_| true,
            || read_text(path).map_err(|error| LocationFileError::Unreadable { path: path.to_owned(), error }),
        )
    }
}

impl LocationFile<DatabaseContent> {
    fn load_database(database: &Database, config: &Config, previous: &[Self]) -> Self {
        // Several entries can name one file, each with its own settings.
        let with_same_settings =
            previous.iter().find(|file| file.content.as_ref().is_some_and(|old| old.inputs.database == *database));
        LocationFile::load(
            &database.file,
            with_same_settings.or_else(|| previous.iter().find(|file| file.path == database.file)),
            |old| old.inputs == LayerInputs::new(database, config),
            || DatabaseContent::read(database, config),
        )
    }
}

/// Reports whether each file in `new` has taken over the content of the file at the same position in `old`.
fn have_same_content<T>(new: &[LocationFile<T>], old: &[LocationFile<T>]) -> bool {
    let old_contents = old.iter().map(|file| file.content.as_ref().map(Arc::as_ptr));
    new.iter().map(|file| file.content.as_ref().map(Arc::as_ptr)).eq(old_contents)
}

impl DatabaseContent {
    fn read(database: &Database, config: &Config) -> Result<DatabaseContent, LocationFileError> {
        let path = database.file.clone();
        let file = match open_limited(&path, MAX_DATABASE_SIZE) {
            Ok(file) => file,
            Err(error) if database.url.is_some() && error.kind() == io::ErrorKind::NotFound => {
                return Err(LocationFileError::NotDownloaded(path));
            }
            Err(error) => return Err(LocationFileError::Unreadable { path, error }),
        };
        let layer = match parse_networks(&file, database, config) {
            Ok(layer) => layer,
            Err(error) => return Err(LocationFileError::Database { path, error }),
        };
        let networks = layer.network_count();
        info!(file = %path.display(), networks, "location database read");
        let warning = (networks == 0)
            .then(|| LocationFileError::NoLocations { path, sample: sample_records(&file).unwrap_or_default() });
        Ok(DatabaseContent { inputs: LayerInputs::new(database, config), layer, warning })
    }
}

impl CompiledMap {
    /// Builds the map. Each setting that this uses must be in [`MapInputs`].
    fn new(config: &Config, texts: &[LocationFile<String>], databases: &[LocationFile<DatabaseContent>]) -> Self {
        let mut rejected = RejectedLines::default();
        let (place_texts, latency_texts) = texts.split_at(place_files(config).count());

        let mut places = GeoLayer::new();
        for file in place_texts {
            if let Some(text) = &file.content {
                let (prefixes, invalid_lines) = parse_place_file(text, |region| is_known(config, region));
                places.extend(prefixes);
                rejected.add(&file.path, invalid_lines);
            }
        }

        let mut measured = BTreeMap::new();
        if let Some(file) = latency_texts.first()
            && let Some(text) = &file.content
        {
            let (networks, invalid_lines) = parse_latencies(config, text);
            measured = networks;
            rejected.add(&file.path, invalid_lines);
        }

        let layers = Vec::from_iter(databases.iter().filter_map(|file| Some(file.content.as_ref()?.layer.clone())));
        let RejectedLines { mut errors, count } = rejected;
        errors.extend(missing_codes(config, &layers));
        let geo_map = GeoMap::with_round_trips(config, measured, places, layers);
        let omitted = geo_map.client_orderings().omitted_prefixes();
        if omitted > 0 {
            errors.push(LocationFileError::TooManyOrderings(omitted));
        }
        CompiledMap { geo_map, errors, rejected_entries: count + omitted }
    }
}

/// Invalid lines of the text files.
#[derive(Default)]
struct RejectedLines {
    errors: Vec<LocationFileError>,
    count: usize,
}

impl RejectedLines {
    /// Counts the invalid lines of a file, and reports the first [`MAX_REPORTED_LINES`].
    fn add(&mut self, path: &Path, lines: Vec<PlaceFileError>) {
        self.count += lines.len();
        let more = lines.len().saturating_sub(MAX_REPORTED_LINES);
        for line in lines.into_iter().take(MAX_REPORTED_LINES) {
            self.errors.push(LocationFileError::Line { path: path.to_owned(), line });
        }
        if more > 0 {
            self.errors.push(LocationFileError::MoreLines { path: path.to_owned(), more });
        }
    }
}

/// Returns the networks of a database. Cities with the same order of the clusters get the coordinates of the first one, so
/// that their networks can be joined. A database of cities would otherwise need gigabytes.
fn parse_networks(file: &File, database: &Database, config: &Config) -> Result<DatabaseLayer, DatabaseError> {
    let needs_codes = config.client_selectors().iter().any(|selector| selector.has_codes());
    let ranker = SiteRanker::new(&config.cluster_sites(), config.location.region_distances());
    let mut first_with_ranks = HashMap::new();
    read_database(file, |network| {
        let mut location =
            if needs_codes { location_with_codes(network, database)? } else { network_location(network, database)? };
        if let Some(coordinates) = location.coordinates {
            location.coordinates = Some(*first_with_ranks.entry(ranker.ranks(&location)).or_insert(coordinates));
        }
        Some(location)
    })
}

/// Returns a warning for each kind of code (country, continent) that `clients` uses and none of the `databases` has.
fn missing_codes(config: &Config, databases: &[DatabaseLayer]) -> Vec<LocationFileError> {
    let mut warnings = Vec::new();
    if databases.is_empty() {
        return warnings;
    }
    let selectors = config.client_selectors();
    let uses_countries = selectors.iter().any(|selector| !selector.countries.is_empty());
    if uses_countries && databases.iter().flat_map(DatabaseLayer::values).all(|location| location.country.is_none()) {
        warnings.push(LocationFileError::NoCodes("countries"));
    }
    let uses_continents = selectors.iter().any(|selector| !selector.continents.is_empty());
    if uses_continents && databases.iter().flat_map(DatabaseLayer::values).all(|location| location.continent.is_none())
    {
        warnings.push(LocationFileError::NoCodes("continents"));
    }
    warnings
}

/// Returns a function that finds the location of a client address for `explain`. It caches its results while
/// the configuration and the files stay the same, because the status page repeats its requests.
pub fn location_lookup() -> LocationLookup {
    let cache = Mutex::new(LocationCache::default());
    Arc::new(move |config, address| {
        let stamps = read_stamps(config);
        let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
        let is_current = cache.config.as_ref().is_some_and(|cached| Arc::ptr_eq(cached, config));
        if !is_current || cache.stamps != stamps || cache.locations.len() == MAX_CACHED_LOCATIONS {
            *cache = LocationCache { config: Some(config.clone()), stamps, locations: HashMap::new() };
        }
        cache.locations.entry(address).or_insert_with(|| find_location(config, address)).clone()
    })
}

#[derive(Default)]
struct LocationCache {
    config: Option<Arc<Config>>,
    stamps: Vec<Option<FileStamp>>,
    locations: HashMap<IpAddr, Option<LocationMatch>>,
}

/// Returns the most specific location of `address` in the configuration and the files, and its source. It
/// reads the files, because the compiled map does not contain the sources.
fn find_location(config: &Config, address: IpAddr) -> Option<LocationMatch> {
    let address = address.to_canonical();
    if let Some(measured) = find_round_trips(config, address) {
        return Some(measured);
    }
    let (prefix, GeoLocation { region, coordinates, .. }, source) = longest_match(configured_places(config), address)
        .or_else(|| longest_match(cluster_places(config), address))
        .or_else(|| find_in_databases(config, address))?;
    let coordinates = coordinates.or_else(|| config.location.coordinates(region.as_ref()?));
    Some(LocationMatch {
        prefix,
        region: region.map(|region| region.0.to_string()),
        source,
        latitude: coordinates.map(|coordinates| coordinates.latitude()),
        longitude: coordinates.map(|coordinates| coordinates.longitude()),
        milliseconds: BTreeMap::new(),
    })
}

/// Returns the most specific network of the latency file that contains `address`.
fn find_round_trips(config: &Config, address: IpAddr) -> Option<LocationMatch> {
    let path = config.location.latency.file.as_ref()?;
    let (networks, _) = parse_latencies(config, &read_text(path).ok()?);
    let containing = networks.into_iter().filter(|(prefix, _)| prefix.contains(&address));
    let (prefix, times) = containing.max_by_key(|(prefix, _)| prefix.prefix_len())?;

    let mut milliseconds = BTreeMap::new();
    for (cluster, time) in times {
        milliseconds.insert(config.cluster(cluster).name.to_string(), time.as_micros() as f64 / 1e3);
    }
    let source = path.display().to_string();
    Some(LocationMatch { prefix, region: None, source, latitude: None, longitude: None, milliseconds })
}

/// Address prefix, its geographic location, and a description of the file or setting that states it.
type SourcedLocation = (IpNet, GeoLocation, String);

/// Returns the entry with the longest prefix that contains `address`. Of equal prefixes, the last one wins,
/// as in the compiled geo map.
fn longest_match(entries: impl Iterator<Item = SourcedLocation>, address: IpAddr) -> Option<SourcedLocation> {
    entries.filter(|(prefix, ..)| prefix.contains(&address)).max_by_key(|(prefix, ..)| prefix.prefix_len())
}

/// Returns the address prefixes with locations that the operator lists in files and in `location.places`.
fn configured_places(config: &Config) -> impl Iterator<Item = SourcedLocation> {
    let files = place_files(config).flat_map(|path| {
        // An unreadable file was already reported when the map was compiled.
        let text = read_text(path).unwrap_or_default();
        let (places, _) = parse_place_file(&text, |region| is_known(config, region));
        places.into_iter().map(|(prefix, place)| (prefix, place, path.display().to_string()))
    });
    files.chain(inline_places(config).map(|(prefix, place)| (prefix, place, "location.places".to_owned())))
}

/// Returns the address prefixes of the clusters' clients, each with the location of its cluster.
fn cluster_places(config: &Config) -> impl Iterator<Item = SourcedLocation> {
    cluster_clients(config).map(|(prefix, place, name)| (prefix, place, format!("clientCidrs of {name}")))
}

fn find_in_databases(config: &Config, address: IpAddr) -> Option<SourcedLocation> {
    config.location.databases.iter().find_map(|database| {
        let file = open_limited(&database.file, MAX_DATABASE_SIZE).ok()?;
        let (prefix, location) =
            find_in_database(file, address, |network| network_location(network, database)).ok()??;
        Some((prefix, location, database.file.display().to_string()))
    })
}

/// Reports whether clusters can be ranked by distance from `region`: it has coordinates, a configured distance, or a
/// cluster in it.
fn is_known(config: &Config, region: &Region) -> bool {
    let location = &config.location;
    location.regions.contains_key(region)
        || cloud_region_coordinates(&region.0).is_some()
        || config.clusters.iter().any(|cluster| cluster.region.as_ref() == Some(region))
        || location.distances.keys().any(|(from, to)| from == region || to == region)
}

/// Returns the location of a network that a geolocation database lists. The first that exists is used: the region
/// configured for its AS number, the region for its country, its coordinates, the region for its continent.
fn network_location(network: NetworkInfo<'_>, database: &Database) -> Option<GeoLocation> {
    if let Some(region) = network.autonomous_system.and_then(|number| database.autonomous_systems.get(&number)) {
        return Some(in_region(region));
    }
    // A configured country takes precedence over the more precise coordinates of a city.
    if let Some(region) = network.country.and_then(|code| database.countries.get(code)) {
        return Some(in_region(region));
    }
    if network.coordinates.is_some() {
        return Some(GeoLocation { coordinates: network.coordinates, ..GeoLocation::default() });
    }
    network.continent.and_then(|code| database.continents.get(code)).map(in_region)
}

fn in_region(region: &Region) -> GeoLocation {
    GeoLocation { region: Some(region.clone()), ..GeoLocation::default() }
}

/// Returns the [location](network_location) of a network with its country and continent, or only these.
fn location_with_codes(network: NetworkInfo<'_>, database: &Database) -> Option<GeoLocation> {
    let country = network.country.and_then(GeoCode::parse);
    let continent = network.continent.and_then(GeoCode::parse);
    let location = GeoLocation { country, continent, ..network_location(network, database).unwrap_or_default() };
    (location.has_position() || location.has_codes()).then_some(location)
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    open_limited(path, MAX_PLACE_FILE_SIZE)?.take(MAX_PLACE_FILE_SIZE).read_to_end(&mut bytes)?;
    String::from_utf8(bytes).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "not UTF-8"))
}

/// Opens a regular file of at most `limit` bytes.
fn open_limited(path: &Path, limit: u64) -> io::Result<File> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    if metadata.len() > limit {
        return Err(io::Error::other(format!("larger than {limit} bytes")));
    }
    Ok(file)
}

/// Reads the changed location files on a thread with low priority. Returns `None` if the thread cannot be started.
fn read_in_background(config: Arc<Config>, previous: Arc<Locations>) -> Option<oneshot::Receiver<Locations>> {
    let (done, result) = oneshot::channel();
    let spawned = std::thread::Builder::new().name("location-files".to_owned()).spawn(move || {
        system::lower_thread_priority(NICENESS);
        // Sending fails if the configuration has changed in the meantime.
        let _ = done.send(Locations::read(&config, Some(&previous)));
    });
    match spawned {
        Ok(_) => Some(result),
        Err(error) => {
            warn!(error = error.to_string(), "cannot start a thread to read the changed location files, retrying");
            None
        }
    }
}

/// Locations from which the server answers. Subscribers learn of a change after its map is published.
pub(super) type ActiveLocations = Sender<Arc<Locations>>;

/// Task that reloads the location files of a configuration when they change.
pub(super) struct LocationFilesWatcher {
    config: Arc<Config>,
    active: ActiveLocations,
    geo_map_publisher: GeoMapPublisher,
    metrics: Arc<Metrics>,
}

impl LocationFilesWatcher {
    /// Creates a watcher for the location files. The geo map of `active` must already be published. While the watcher runs,
    /// no other code may publish locations or replace the record table.
    pub fn new(
        config: Arc<Config>,
        active: ActiveLocations,
        geo_map_publisher: GeoMapPublisher,
        metrics: Arc<Metrics>,
    ) -> LocationFilesWatcher {
        metrics.set_location(active.borrow().sample());
        LocationFilesWatcher { config, active, geo_map_publisher, metrics }
    }

    pub async fn run(self) {
        let directories = files(&self.config).into_iter().filter_map(Path::parent).collect();
        let mut watch = watch(directories, POLL_INTERVAL).await;
        loop {
            self.reload_if_changed().await;
            watch.next().await;
        }
    }

    async fn reload_if_changed(&self) {
        let previous = self.active.borrow().clone();
        let stamps = read_stamps(&self.config);
        if stamps == previous.stamps() {
            return;
        }
        // The server's own downloads are complete when they appear, and the start may be waiting for them.
        let is_downloaded = previous.awaited_downloads().iter().any(|path| path.exists());
        if !is_downloaded {
            tokio::time::sleep(SETTLE_TIME).await;
        }
        // If the thread fails, the reason is logged, and the next round starts another one.
        if read_stamps(&self.config) == stamps
            && let Some(result) = read_in_background(self.config.clone(), previous.clone())
            && let Ok(locations) = result.await
        {
            self.apply(locations, &previous);
        }
    }

    fn apply(&self, locations: Locations, previous: &Locations) {
        locations.log_errors();
        if let Some(retired) = block_in_place(|| self.geo_map_publisher.publish(locations.geo_map())) {
            drop_when_unused(retired);
        }
        let was_unusable = Vec::from_iter(previous.unusable_files().map(|(path, ..)| path));
        let has_broken = locations.unusable_files().any(|(path, ..)| !was_unusable.contains(&path));
        let sample = locations.sample();
        self.metrics.set_location(sample);
        self.active.send_replace(Arc::new(locations));
        if has_broken {
            self.metrics.location_reloads.increment(ReloadResult::Rejected);
        } else {
            self.metrics.location_reloads.increment(ReloadResult::Applied);
            info!(prefixes = sample.prefixes, orderings = sample.orderings, "location files reloaded");
        }
    }
}
