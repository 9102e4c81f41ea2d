//! Answers by their first cluster: totals for the metrics, and the last hour for the status page.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hickory_proto::op::{Header, Query};
use hickory_proto::rr::{RData, Record};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder, BinEncodable};
use jiff::Timestamp;
use serde::Serialize;
use signpost_core::answer::{CandidateView, explain_service};
use signpost_core::dns::wire::Question;
use signpost_core::metrics::Scrape;
use signpost_core::table::{ClientAddress, PinnedTable};

use super::ReportSources;
use super::message::{binding, hints};
use crate::metrics::{AnswerSample, Metrics};

/// Time between two reads of the samples. It is short, so that the record table still has their addresses.
const READ_INTERVAL: Duration = Duration::from_millis(100);
/// Time after a read without samples, so that an idle server rarely wakes up.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const STEP_SECONDS: i64 = 10;
const KEPT_SECONDS: i64 = 3_600;

/// Estimated number of answers by the name of their first cluster.
type AnswerCounts = BTreeMap<String, u64>;

/// Answers of the last hour.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecentTraffic {
    /// Time of the server in seconds since 1970.
    now: i64,
    step_seconds: i64,
    /// Answers by the start of their step, in seconds since 1970. Steps without answers are missing.
    steps: BTreeMap<i64, AnswerCounts>,
}

#[derive(Default)]
pub(super) struct TrafficCounts {
    totals: AnswerCounts,
    steps: BTreeMap<i64, AnswerCounts>,
}

impl RecentTraffic {
    pub fn new(sources: &ReportSources) -> RecentTraffic {
        let steps = lock(&sources.traffic).steps.clone();
        RecentTraffic { now: Timestamp::now().as_second(), step_seconds: STEP_SECONDS, steps }
    }
}

impl TrafficCounts {
    fn add(&mut self, now: i64, cluster: String, answers: u64) {
        *self.totals.entry(cluster.clone()).or_default() += answers;
        let step = self.steps.entry(now - now % STEP_SECONDS).or_default();
        *step.entry(cluster).or_default() += answers;
    }

    /// Drops old steps, and those that lie in the future because the clock was set back.
    fn expire(&mut self, now: i64) {
        self.steps.retain(|start, _| (0..KEPT_SECONDS).contains(&(now - start)));
    }
}

/// Counts the sampled answers and exports their metric. Never returns.
pub async fn count_answers(sources: Arc<ReportSources>, metrics: Arc<Metrics>) {
    let scraped = sources.clone();
    let reader = sources.reader.clone();
    metrics.add_source(move |scrape| write_metrics(&scraped, scrape));
    loop {
        let now = Timestamp::now().as_second();
        let mut pause = IDLE_INTERVAL;
        lock(&sources.traffic).expire(now);
        for sample in metrics.answer_samples.drain() {
            if let Some(cluster) = reader.with(|table| first_cluster(table, &sample)) {
                lock(&sources.traffic).add(now, cluster, sample.weight.into());
            }
            pause = READ_INTERVAL;
            tokio::task::coop::consume_budget().await;
        }
        tokio::time::sleep(pause).await;
    }
}

fn write_metrics(sources: &ReportSources, scrape: &mut Scrape) {
    let totals = lock(&sources.traffic).totals.clone();
    for name in sources.config.load().config.clusters.iter().map(|cluster| cluster.name.as_str()) {
        let help = "Answers by the cluster of their first address, estimated from a sample.";
        let count = totals.get(name).copied().unwrap_or(0);
        scrape.counter("signpost_cluster_answers_total", help, &[("cluster", name)], count);
    }
}

/// Returns the cluster to which the first record of a service leads. Returns `None` if several clusters share the address.
fn first_cluster(table: &PinnedTable<'_>, sample: &AnswerSample) -> Option<String> {
    let mut decoder = BinDecoder::new(sample.octets());
    let header = Header::read(&mut decoder).ok()?;
    Query::read(&mut decoder).ok()?;
    let view = table.view(sample.view, &sample.client, false);
    let context = table.full_client_context(view, ClientAddress::new(&sample.client, false));

    // Aliases of the zone file can come before the records of a service.
    let mut records = (0..header.counts.answers).map_while(|_| Record::read(&mut decoder).ok());
    let (record, service) = records.find_map(|record| {
        let mut owner = Question::new();
        owner.read_name(&record.name.to_bytes().ok()?, 0)?;
        let service = explain_service(table, &owner, table.zone_at(table.find_zone(&owner)?), context)?;
        (!service.is_static).then_some((record, service))
    })?;

    // The address of a ServiceImport leads to all clusters.
    let candidates = service.candidates.into_iter().filter(|candidate| !candidate.import);
    let mut matching =
        candidates.filter(|candidate| candidate.view.as_ref().is_some_and(|view| leads_to(&record.data, view)));
    let cluster = matching.next()?.name;
    matching.all(|candidate| candidate.name == cluster).then_some(cluster)
}

fn leads_to(data: &RData, candidate: &CandidateView) -> bool {
    if let RData::CNAME(target) = data {
        return candidate.aliases.contains(&target.0.to_lowercase().to_ascii());
    }
    let address: Option<IpAddr> = data.ip_addr().or_else(|| hints(binding(data)?).next());
    address.is_some_and(|address| candidate.addresses.contains(&address))
}

fn lock(counts: &Mutex<TrafficCounts>) -> MutexGuard<'_, TrafficCounts> {
    counts.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_last_an_hour_and_totals_stay() {
        let mut counts = TrafficCounts::default();
        for now in 0..7_200 {
            counts.expire(now);
            counts.add(now, "a".to_owned(), 2);
        }
        assert_eq!((counts.steps.len(), counts.steps[&3_600]["a"], counts.totals["a"]), (360, 20, 14_400));
        counts.expire(3_615);
        assert_eq!(Vec::from_iter(counts.steps.into_keys()), [3_600, 3_610]);
    }
}
