//! Tables of the results and of the targets.

use std::time::Duration;

use crate::Result;
use crate::contestant::{Kind, Sample};
use crate::rig::median;
use crate::rig::report::Table;

/// Server, reference, and the largest acceptable ratio of their CPU times per answer.
const TARGETS: [(Kind, Kind, f64); 2] =
    [(Kind::SignpostXdp, Kind::Echo, 0.40), (Kind::SignpostXdp, Kind::KnotXdp, 0.40)];
/// Smallest share of the queries that must take the intended path.
const MIN_PATH_SHARE: f64 = 0.95;

const COST_COLUMNS: &[&str] = &["server", "ns/answer", "spread", "÷ echo", "spread", "÷ knot-xdp", "spread"];
const DETAIL_COLUMNS: &[&str] =
    &["server", "q/s", "spread", "process ns", "kernel ns", "busy %", "generator %", "path %", "lost", "wrong"];
const TARGET_COLUMNS: &[&str] = &["CPU time per answer", "target", "median", "result"];

const LEGEND: &str =
    "Values are medians of the rounds. A ratio is formed within each round. spread: lowest and highest round.
process, kernel: parts of ns/answer in the server's threads and in the NAPI thread, which also runs XDP programs.
busy, generator: use of the two cores. path: queries that took the intended path.
";

/// All measurements of one server.
pub struct Measured {
    pub kind: Kind,
    /// One sample for each round.
    pub samples: Vec<Sample>,
    /// Share of the queries that took the intended path.
    pub path_share: f64,
}

impl Measured {
    fn each(&self, of: impl Fn(&Sample) -> f64) -> Rounds {
        Rounds(self.samples.iter().map(of).collect())
    }

    /// Returns nanoseconds per answer.
    fn per_answer(&self, time: fn(&Sample) -> Duration) -> Rounds {
        self.each(|sample| time(sample).as_nanos() as f64 / sample.tally.answers.max(1) as f64)
    }

    /// Returns the use of a core in percent.
    fn utilization(&self, time: fn(&Sample) -> Duration) -> Rounds {
        self.each(|sample| 100.0 * time(sample).div_duration_f64(sample.tally.elapsed))
    }

    fn sum(&self, of: fn(&Sample) -> u64) -> u64 {
        self.samples.iter().map(of).sum()
    }
}

/// One value for each round.
struct Rounds(Vec<f64>);

impl Rounds {
    fn median(&self) -> f64 {
        median(&self.0, |value| *value)
    }

    /// Returns the table cells with the median and the spread.
    fn cells(&self, decimals: usize) -> [String; 2] {
        let (low, high) = self.0.iter().fold((f64::MAX, 0_f64), |(low, high), value| (value.min(low), value.max(high)));
        [format!("{:.decimals$}", self.median()), format!("{low:.decimals$}–{high:.decimals$}")]
    }
}

fn cost(sample: &Sample) -> Duration {
    sample.process + sample.kernel
}

/// Returns the ratios of the CPU times per answer, if both servers were measured.
fn ratios(measured: &[Measured], server: Kind, reference: Kind) -> Option<Rounds> {
    let costs = |kind| measured.iter().find(|server| server.kind == kind).map(|server| server.per_answer(cost).0);
    Some(Rounds(costs(server)?.iter().zip(costs(reference)?).map(|(own, other)| own / other).collect()))
}

pub fn report(measured: &[Measured]) -> String {
    let mut costs = Table::new(COST_COLUMNS, 1);
    let mut details = Table::new(DETAIL_COLUMNS, 1);
    for server in measured {
        let name = [server.kind.name().to_owned()];
        let ratio = |to| ratios(measured, server.kind, to).map(|ratios| ratios.cells(3)).unwrap_or_default();
        costs.push([&name[..], &server.per_answer(cost).cells(0), &ratio(Kind::Echo), &ratio(Kind::KnotXdp)].concat());
        let rate = server.each(|sample| sample.tally.answers as f64 / sample.tally.elapsed.as_secs_f64());
        let parts = [
            server.per_answer(|sample| sample.process),
            server.per_answer(|sample| sample.kernel),
            server.utilization(cost),
            server.utilization(|sample| sample.generator),
        ];
        let checks = [
            format!("{:.2}", server.path_share * 100.0),
            server.sum(|sample| sample.tally.lost).to_string(),
            server.sum(|sample| sample.tally.wrong).to_string(),
        ];
        details.push([&name[..], &rate.cells(0), &parts.map(|part| format!("{:.0}", part.median())), &checks].concat());
    }
    format!("{}\n{}\n{LEGEND}\n{}", costs.text(), details.text(), targets(measured).text())
}

fn targets(measured: &[Measured]) -> Table {
    let mut table = Table::new(TARGET_COLUMNS, 1);
    for (server, reference, target) in TARGETS {
        let ratio = ratios(measured, server, reference).map(|ratios| ratios.median());
        let result = ratio.map_or("not measured", |ratio| if ratio <= target { "met" } else { "missed" });
        let ratio = ratio.map(|ratio| format!("{ratio:.3}")).unwrap_or_default();
        let name = format!("{} ÷ {}", server.name(), reference.name());
        table.push(vec![name, format!("≤ {target:.2}"), ratio, result.to_owned()]);
    }
    table
}

/// Returns an error if the figures of a server do not describe correct answers on the intended path.
pub fn check(measured: &[Measured]) -> Result<()> {
    for server in measured {
        let first_error = server.samples.iter().find_map(|sample| sample.tally.first_error.as_ref());
        let problem = if let Some(error) = first_error {
            format!("incorrect answer: {error}")
        } else if server.sum(|sample| sample.tally.wrong) > 0 {
            "answers had unexpected flags or counts".to_owned()
        } else if server.samples.iter().any(|sample| sample.tally.answers == 0) {
            "a round had no answers".to_owned()
        } else if server.path_share.is_nan() || server.path_share < MIN_PATH_SHARE {
            format!("only {:.1} % of the queries took the intended path", server.path_share * 100.0)
        } else {
            continue;
        };
        return Err(format!("the results of {} are invalid: {problem}", server.kind.name()).into());
    }
    Ok(())
}
