//! Download of the location databases that have a `url`. The watcher of the location files then reads them.

use std::collections::HashMap;
use std::error::Error;
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use flate2::read::MultiGzDecoder;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use signpost_core::location::sample_records;
use signpost_core::settings::Config;
use signpost_kube::{Backoff, BackoffConfig};
use tracing::{info, warn};

use super::location_files::MAX_DATABASE_SIZE;
use crate::config::SharedConfig;
use crate::files::POLL_INTERVAL;
use crate::files::atomic::{FileReplacement, PRIVATE, create_private_directory};
use crate::health::random_number;
use crate::metrics::{Metrics, ReloadResult};

/// Age at which a file is downloaded again. Free databases change monthly.
const MAX_AGE: Duration = Duration::from_secs(7 * 86_400);

/// Pauses after failed downloads.
const BACKOFF: BackoffConfig =
    BackoffConfig { initial: Duration::from_secs(1), max: Duration::from_secs(600), max_retry_after: Duration::ZERO };

/// Time limit for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a whole download. It suffices for 60 MB at 1 Mbit/s. The head of the response has no shorter limit, because
/// ureq applies `timeout_recv_response` to the body too.
const TIMEOUT: Duration = Duration::from_secs(600);

/// First octets of a gzip file (RFC 1952 section 2.3.1).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// State of a database whose last download has failed.
struct Retry {
    backoff: Backoff,
    due: Instant,
}

impl Retry {
    fn new() -> Retry {
        Retry { backoff: Backoff::new(BACKOFF), due: Instant::now() }
    }

    fn record_failure(&mut self) {
        let now = Instant::now();
        self.due = now + self.backoff.record_failure(0, now, None, random_number());
    }
}

/// Downloads each file when it is missing or old, or when its URL changes.
pub async fn follow(active: SharedConfig, metrics: Arc<Metrics>) {
    // URL from which each file was last downloaded.
    let mut origins: HashMap<_, _> =
        sources(&active.load().config).into_iter().map(|(url, file)| (file, url)).collect();
    let mut retries: HashMap<(String, PathBuf), Retry> = HashMap::new();
    loop {
        let current = sources(&active.load().config);
        retries.retain(|source, _| current.contains(source));
        for source in current {
            let (url, file) = source.clone();
            let modified = fs::metadata(&file).and_then(|metadata| metadata.modified());
            let is_recent = modified.is_ok_and(|time| time.elapsed().unwrap_or_default() < MAX_AGE);
            let has_same_url = origins.get(&file) == Some(&url);
            if is_recent && has_same_url {
                retries.remove(&source);
                continue;
            }
            if retries.get(&source).is_some_and(|retry| Instant::now() < retry.due) {
                continue;
            }
            let from = url.clone();
            let to = file.clone();
            let download = tokio::task::spawn_blocking(move || fetch(&from, &to, Instant::now() + TIMEOUT));
            if download.await.unwrap_or(false) {
                metrics.location_downloads.increment(ReloadResult::Applied);
                origins.insert(file, url);
                retries.remove(&source);
            } else {
                metrics.location_downloads.increment(ReloadResult::Rejected);
                retries.entry(source).or_insert_with(Retry::new).record_failure();
            }
        }
        let next = retries.values().map(|retry| retry.due).fold(Instant::now() + POLL_INTERVAL, Instant::min);
        tokio::time::sleep_until(next.into()).await;
    }
}

/// Returns the URL and the file of each database to download. The records of a DNS provider need no locations.
fn sources(config: &Config) -> Vec<(String, PathBuf)> {
    let databases = config.location.databases.iter().filter(|_| !config.is_publishing);
    databases.filter_map(|database| Some((database.url.clone()?, database.file.clone()))).collect()
}

/// Replaces `file` if the download is a complete database, and reports whether it was. The log omits the URL, which may
/// contain a token.
fn fetch(url: &str, file: &Path, deadline: Instant) -> bool {
    let [current, previous] = monthly_urls(url, Offset::UTC.to_datetime(Timestamp::now()).date());
    let response = match request(&current, deadline) {
        // A month's file does not appear at midnight.
        Err(ureq::Error::StatusCode(403 | 404)) if previous != current => request(&previous, deadline),
        response => response,
    };
    let result = response.map_err(Into::into).and_then(|body| store(body.into_reader(), file));
    let file = file.display();
    match &result {
        Ok(octets) => info!(%file, octets, "location database downloaded"),
        Err(error) => warn!(%file, error = error.to_string(), "location database not downloaded, retrying later"),
    }
    result.is_ok()
}

/// Returns the URLs for the month of `today` and for the month before it.
fn monthly_urls(url: &str, today: Date) -> [String; 2] {
    let days = [today, today.first_of_month().yesterday().unwrap_or(today)];
    days.map(|day| url.replace("{month}", &day.strftime("%Y-%m").to_string()))
}

fn request(url: &str, deadline: Instant) -> Result<ureq::Body, ureq::Error> {
    let settings = ureq::get(url).header("User-Agent", concat!("signpost/", env!("CARGO_PKG_VERSION"))).config();
    let remaining = deadline.saturating_duration_since(Instant::now());
    Ok(settings.timeout_connect(Some(CONNECT_TIMEOUT)).timeout_global(Some(remaining)).build().call()?.into_body())
}

/// Unpacks and checks a download beside `file`, and then replaces that. Returns the size in octets.
fn store(mut body: impl Read, file: &Path) -> Result<u64, Box<dyn Error>> {
    let mut start = [0; 2];
    body.read_exact(&mut start)?;
    let body = start.chain(body);
    let content: Box<dyn Read> = if start == GZIP_MAGIC { Box::new(MultiGzDecoder::new(body)) } else { Box::new(body) };

    if let Some(directory) = std::path::absolute(file)?.parent() {
        create_private_directory(directory)?;
    }
    let mut replacement = FileReplacement::begin(file, PRIVATE)?;
    let size = io::copy(&mut content.take(MAX_DATABASE_SIZE), &mut replacement)?;
    // A database ends with its metadata, so a truncated one is invalid.
    if sample_records(fs::File::open(replacement.draft())?)?.keys.is_empty() {
        return Err("the database has no records".into());
    }
    replacement.finish()?;
    Ok(size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_month_before_january_is_in_the_previous_year() {
        assert_eq!(monthly_urls("a-{month}.gz", Date::constant(2027, 1, 31)), ["a-2027-01.gz", "a-2026-12.gz"]);
    }
}
