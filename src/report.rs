//! Reports for operators: the status, the list of services, explanations of answers and zone dumps.
//!
//! A report reads the state through an [`Inspector`] and never changes it. It decides nothing: the reasons why something
//! is missing are [notes](signpost_core::model::Note), which it only selects and prints.

mod client;
pub mod directives;
pub mod dump;
pub mod explain;
pub mod forecast;
pub mod history;
pub mod load;
mod message;
pub mod names;
pub mod notes;
pub mod outline;
pub mod rate_limit;
pub mod reloads;
mod service_view;
pub mod services;
pub mod status;
pub mod traffic;

use std::fmt;
use std::sync::{Arc, Mutex};

use signpost_core::control::Control;
use signpost_core::model::{ClusterId, FederatedKey, FederatedService, Moment, View, ViewRule};
use signpost_core::settings::{Config, Listener};
use signpost_core::table::TableReader;
use tokio::sync::{Semaphore, mpsc, oneshot};

use self::explain::LocationLookup;
use crate::config::SharedConfig;
use crate::metrics::LabelSet;
use crate::source::status::SourceStatus;

/// Capacity of the queue of read requests to the driver, the task that owns the server's state.
const MAX_QUEUED_REQUESTS: usize = 16;
/// Number of services read per request to the driver (the task that applies updates). Updates run between requests.
const SERVICES_PER_REQUEST: usize = 256;

/// Read access to the server's state (objects, health, directives) and to the status of each cluster's data source.
pub struct Inspector<'a> {
    pub control: &'a Control,
    /// Status of each cluster's source, by [`ClusterId`].
    pub sources: Vec<&'a SourceStatus>,
    pub now: Moment,
}

impl Inspector<'_> {
    pub fn source(&self, cluster: ClusterId) -> &SourceStatus {
        self.sources[cluster.index()]
    }

    fn cluster_name(&self, cluster: ClusterId) -> String {
        self.control.config().cluster(cluster).name.to_string()
    }

    /// Returns the services with these keys, without deleted ones.
    fn services(&self, keys: &[FederatedKey]) -> Vec<FederatedService> {
        let mut services = Vec::with_capacity(keys.len());
        self.control.index().services(keys, |_, service| {
            if let Some(service) = service {
                services.push(service.clone());
            }
        });
        services
    }

    fn seconds_since(&self, moment: Option<Moment>) -> Option<f64> {
        Some((self.now - moment?).as_secs_f64())
    }
}

pub type InspectorRequest = Box<dyn FnOnce(&Inspector<'_>) + Send>;

/// Handle for reading the server's state. The task that owns the state (driver) runs each read between two events.
#[derive(Clone)]
pub struct InspectorClient(mpsc::Sender<InspectorRequest>);

impl InspectorClient {
    pub fn new() -> (InspectorClient, mpsc::Receiver<InspectorRequest>) {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_REQUESTS);
        (InspectorClient(sender), receiver)
    }

    /// Returns the result of `read`, which delays all updates while it runs. Returns `None` if the driver has ended, which
    /// happens only shortly before the end of the process.
    pub async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Inspector<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        // The reply fails if the requester has stopped waiting.
        self.0.send(Box::new(move |state| drop(reply.send(read(state))))).await.ok()?;
        result.await.ok()
    }

    /// Reports whether the driver has ended.
    pub fn has_ended(&self) -> bool {
        self.0.is_closed()
    }
}

/// Data of the running server from which the admin interface makes its reports.
pub struct ReportSources {
    config: SharedConfig,
    reader: TableReader,
    pub inspector: InspectorClient,
    locate: LocationLookup,
    /// Permit for one zone dump at a time, because a dump can occupy a core for seconds.
    dump_permit: Arc<Semaphore>,
    traffic: Mutex<traffic::TrafficCounts>,
}

impl ReportSources {
    pub fn new(
        config: SharedConfig,
        reader: TableReader,
        inspector: InspectorClient,
        locate: LocationLookup,
    ) -> Arc<ReportSources> {
        let dump_permit = Arc::new(Semaphore::new(1));
        Arc::new(ReportSources { config, reader, inspector, locate, dump_permit, traffic: Mutex::default() })
    }
}

/// Returns the address of a listener, with a scheme if its transport is encrypted: `tls://0.0.0.0:853`.
pub fn describe_address(listener: &Listener) -> String {
    let scheme = listener.tls.as_ref().map(|tls| format!("{}://", tls.protocol.label()));
    format!("{}{}", scheme.unwrap_or_default(), listener.address)
}

/// Describes which answers a listener gives (its view): `external`, `internal to CLUSTER`, `by source address` or
/// `by certificate`.
pub fn describe_view(rule: ViewRule, config: &Config) -> String {
    match rule {
        ViewRule::Fixed(View::External) => "external".to_owned(),
        // During a reload, the table can have a cluster that this configuration lacks.
        ViewRule::Fixed(View::Internal(id)) => {
            format!("internal to {}", config.clusters.get(id.index()).map_or("", |cluster| cluster.name.as_str()))
        }
        ViewRule::BySource => "by source address".to_owned(),
        ViewRule::ByCertificate => "by certificate".to_owned(),
    }
}

/// Writes a table whose columns are as wide as their widest cell.
pub fn columns<const N: usize>(f: &mut fmt::Formatter<'_>, indent: &str, rows: &[[String; N]]) -> fmt::Result {
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    for row in rows {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        writeln!(f, "{indent}{}", cells.join("  ").trim_end())?;
    }
    Ok(())
}

/// Formats a duration in its largest full unit, such as `59 s` or `2 h`.
pub fn age(seconds: f64) -> String {
    for (length, unit) in [(86_400.0, "d"), (3_600.0, "h"), (60.0, "min")] {
        if seconds >= length {
            return format!("{:.0} {unit}", (seconds / length).floor());
        }
    }
    format!("{seconds:.0} s")
}

/// Formats the seconds since the last contact with a cluster, such as `2 s ago` or `never`.
fn ago(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "never".to_owned(), |seconds| format!("{} ago", age(seconds)))
}

/// Converts a fraction on a scale from 0 to 255 into a percentage, rounded down.
fn percent(part: u8) -> u8 {
    (u32::from(part) * 100 / 255) as u8
}

fn strings(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}
