//! Files with client locations. They are read at the start, with each configuration, and when they change.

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
use tokio::task::block_in_place;
use tracing::{info, warn};

use super::driver::drop_when_unused;
use crate::files::{FileStamp, POLL_INTERVAL, watch};
use crate::metrics::{LocationSample, Metrics, ReloadResult};
use crate::report::explain::{LocationLookup, LocationMatch};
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

/// Result of reading all location files.
pub struct LocationFilesReport {
    pub errors: Vec<LocationFileError>,
    /// File metadata by which a later change is detected, for each file when it was read, in the order of [`files`].
    stamps: Vec<Option<FileStamp>>,
    /// For each location file, in the order of `files`: true if it could not be used at all.
    unusable: Vec<bool>,
    sample: LocationSample,
}

/// Reason why a file or a part of it is not used.
#[derive(Debug, thiserror::Error)]
pub enum LocationFileError {
    #[error("{}: cannot be read: {error}; the file is ignored", path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("{}: {error}; the file is ignored", path.display())]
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

/// Returns the files that map client addresses to locations: place files, the latency file, and GeoIP databases.
fn files(config: &Config) -> Vec<&Path> {
    let databases = config.location.databases.iter().map(|database| database.file.as_path());
    place_files(config).chain(config.location.latency.file.as_deref()).chain(databases).collect()
}

/// Returns the current metadata of the location files, in the order of [`files`].
fn read_stamps(config: &Config) -> Vec<Option<FileStamp>> {
    files(config).into_iter().map(FileStamp::read).collect()
}

fn parse_latencies(config: &Config, text: &str) -> (BTreeMap<IpNet, RoundTrips>, Vec<PlaceFileError>) {
    let ids: HashMap<&str, _> = config.clusters_with_ids().map(|(id, cluster)| (cluster.name.as_str(), id)).collect();
    parse_latency_file(text, |name| ids.get(name).copied())
}

/// Reads all location files. An unusable file does not affect the others.
pub fn read_location_files(config: &Config) -> (GeoMap, LocationFilesReport) {
    let stamps = read_stamps(config);
    let mut reader = LocationFilesReader::default();

    let mut places = GeoLayer::new();
    for path in place_files(config) {
        if let Some(text) = reader.read_text_file(path) {
            let (prefixes, invalid_lines) = parse_place_file(&text, |region| is_known(config, region));
            places.extend(prefixes);
            reader.reject_lines(path, invalid_lines);
        }
    }

    let mut measured = BTreeMap::new();
    if let Some(path) = &config.location.latency.file
        && let Some(text) = reader.read_text_file(path)
    {
        let (networks, invalid_lines) = parse_latencies(config, &text);
        measured = networks;
        reader.reject_lines(path, invalid_lines);
    }

    let mut databases = Vec::new();
    for database in &config.location.databases {
        if let Some(networks) = reader.read_database_file(database, config) {
            databases.push(networks);
        }
    }

    let LocationFilesReader { mut errors, unusable, rejected_lines } = reader;
    errors.extend(missing_codes(config, &databases));
    let geo_map = GeoMap::with_round_trips(config, measured, places, databases);
    let orderings = geo_map.client_orderings();
    if orderings.omitted_prefixes() > 0 {
        errors.push(LocationFileError::TooManyOrderings(orderings.omitted_prefixes()));
    }
    let sample = LocationSample {
        prefixes: orderings.prefix_count() as u64,
        orderings: orderings.orderings().count() as u64,
        memory_bytes: orderings.memory_size() as u64,
        rejected_entries: (rejected_lines + orderings.omitted_prefixes()) as u64,
        unreadable_files: unusable.iter().filter(|unusable| **unusable).count() as u64,
    };
    (geo_map, LocationFilesReport { errors, stamps, unusable, sample })
}

/// Reader of location files, which collects their problems. It must read them in the order of [`files`].
#[derive(Default)]
struct LocationFilesReader {
    /// Errors and warnings so far.
    errors: Vec<LocationFileError>,
    /// For each file so far: true if it could not be used at all.
    unusable: Vec<bool>,
    rejected_lines: usize,
}

impl LocationFilesReader {
    /// Records whether the next file is usable. Returns its content if so.
    fn track_outcome<T>(&mut self, content: Result<T, LocationFileError>) -> Option<T> {
        self.unusable.push(content.is_err());
        match content {
            Ok(content) => Some(content),
            Err(error) => {
                self.errors.push(error);
                None
            }
        }
    }

    /// Reads a place file or the latency file, and records whether it is usable.
    fn read_text_file(&mut self, path: &Path) -> Option<String> {
        self.track_outcome(
            read_text(path).map_err(|error| LocationFileError::Unreadable { path: path.to_owned(), error }),
        )
    }

    /// Counts the invalid lines of a file, and reports the first [`MAX_REPORTED_LINES`].
    fn reject_lines(&mut self, path: &Path, lines: Vec<PlaceFileError>) {
        self.rejected_lines += lines.len();
        let more = lines.len().saturating_sub(MAX_REPORTED_LINES);
        for line in lines.into_iter().take(MAX_REPORTED_LINES) {
            self.errors.push(LocationFileError::Line { path: path.to_owned(), line });
        }
        if more > 0 {
            self.errors.push(LocationFileError::MoreLines { path: path.to_owned(), more });
        }
    }

    /// Returns the prefixes of a database with their locations, or `None` if it is unusable. A database without locations
    /// is usable, but gets a [warning](LocationFileError::is_warning) in `errors`.
    fn read_database_file(&mut self, database: &Database, config: &Config) -> Option<DatabaseLayer> {
        let path = database.file.clone();
        let outcome = match open_limited(&path, MAX_DATABASE_SIZE) {
            Ok(file) => {
                let networks = parse_networks(&file, database, config);
                if networks.as_ref().is_ok_and(|layer| layer.network_count() == 0) {
                    let sample = sample_records(&file).unwrap_or_default();
                    self.errors.push(LocationFileError::NoLocations { path: path.clone(), sample });
                }
                networks.map_err(|error| LocationFileError::Database { path, error })
            }
            Err(_) if database.url.is_some() && !path.exists() => Err(LocationFileError::NotDownloaded(path)),
            Err(error) => Err(LocationFileError::Unreadable { path, error }),
        };
        self.track_outcome(outcome)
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

impl LocationFilesReport {
    pub fn log_errors(&self) {
        for error in &self.errors {
            warn!("{error}");
        }
    }

    /// Removes and returns the error of the first file that is unusable as a whole.
    pub fn take_unusable_file(&mut self) -> Option<LocationFileError> {
        let index = self.errors.iter().position(|error| {
            matches!(error, LocationFileError::Unreadable { .. } | LocationFileError::Database { .. })
        })?;
        Some(self.errors.swap_remove(index))
    }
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

/// Reads all location files on a thread with low priority. Returns `None` if the thread cannot be started.
fn read_in_background(config: Arc<Config>) -> Option<oneshot::Receiver<(GeoMap, LocationFilesReport)>> {
    let (done, result) = oneshot::channel();
    let spawned = std::thread::Builder::new().name("location-files".to_owned()).spawn(move || {
        system::lower_thread_priority(NICENESS);
        // Sending fails if the configuration has changed in the meantime.
        let _ = done.send(read_location_files(&config));
    });
    match spawned {
        Ok(_) => Some(result),
        Err(error) => {
            warn!(error = error.to_string(), "cannot start a thread to read the changed location files, retrying");
            None
        }
    }
}

/// Task that reloads the location files of a configuration when they change.
pub struct LocationFilesWatcher {
    config: Arc<Config>,
    geo_map_publisher: GeoMapPublisher,
    metrics: Arc<Metrics>,
    /// Metadata of each location file when it was last read. A difference shows that the file has changed.
    stamps: Vec<Option<FileStamp>>,
    unusable: Vec<bool>,
}

impl LocationFilesWatcher {
    /// Creates a watcher for the location files. `report` is the result of the last read, whose geo map must already be
    /// published. While the watcher runs, no other code may publish locations or replace the record table.
    pub fn new(
        config: Arc<Config>,
        report: LocationFilesReport,
        geo_map_publisher: GeoMapPublisher,
        metrics: Arc<Metrics>,
    ) -> LocationFilesWatcher {
        let LocationFilesReport { stamps, unusable, sample, .. } = report;
        metrics.set_location(sample);
        LocationFilesWatcher { config, geo_map_publisher, metrics, stamps, unusable }
    }

    pub async fn run(mut self) {
        let config = self.config.clone();
        let directories = files(&config).into_iter().filter_map(Path::parent).collect();
        let mut watch = watch(directories, POLL_INTERVAL).await;
        loop {
            watch.next().await;
            let changed = read_stamps(&config);
            if changed == self.stamps {
                continue;
            }
            tokio::time::sleep(SETTLE_TIME).await;
            // If the thread fails, the reason is logged, and the next round starts another one.
            if read_stamps(&config) == changed
                && let Some(result) = read_in_background(config.clone())
                && let Ok((geo_map, report)) = result.await
            {
                self.apply(geo_map, report);
            }
        }
    }

    fn apply(&mut self, geo_map: GeoMap, report: LocationFilesReport) {
        report.log_errors();
        self.stamps = report.stamps;
        // The previous content of a file stays in use if the file becomes unusable.
        if report.unusable.iter().zip(&self.unusable).any(|(now, before)| *now && !before) {
            warn!("location file became unusable, keeping the previous content of all location files");
            self.metrics.location_reloads.increment(ReloadResult::Rejected);
            return;
        }
        self.unusable = report.unusable;
        // This rebuilds the map if resolvers have measured orders.
        if let Some(retired) = block_in_place(|| self.geo_map_publisher.publish(geo_map)) {
            drop_when_unused(retired);
        }
        self.metrics.set_location(report.sample);
        self.metrics.location_reloads.increment(ReloadResult::Applied);
        info!(prefixes = report.sample.prefixes, orderings = report.sample.orderings, "location files reloaded");
    }
}
