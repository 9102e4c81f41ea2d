//! Writing and parsing of vote reports: ConfigMaps with a Signpost instance's votes on endpoint health.
//!
//! ```json
//! {"version":1,"incarnation":"0f3c...","electorate":"91ab...","generation":7,
//!  "up":{"berlin":["192.0.2.1:80","192.0.2.1:80 shop/cart"]},
//!  "down":{"oregon":["[2001:db8::1]:443","lb.example.com:80"]}}
//! ```
//!
//! `up` and `down` list endpoints by cluster. All instances of the federation read the reports, including
//! instances of other versions. Later versions may add keys, but a change of a key's meaning requires a new
//! `version`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use signpost_core::model::latency::LatencyReport;
use signpost_core::model::votes::{EndpointVote, ProbedEndpoint, ReportContent};
use signpost_core::model::{Category, Label, Reason};
use signpost_core::settings::MAX_CLUSTERS;

use super::problem::Fault;

/// Key of the vote report in a ConfigMap's `data`.
pub const KEY: &str = "report.json";
/// Annotation of an instance's Lease with the name of the cluster that it votes for. `signpost diagnose` reads it.
pub const CLUSTER_ANNOTATION: &str = "signpost.dev/cluster";
/// Format version of the vote reports that are written, and the only one that is accepted.
pub(super) const VERSION: u32 = 1;
/// Maximum size in bytes of the JSON of a health vote report in one ConfigMap.
pub const MAX_REPORT_SIZE: usize = 256 << 10;
/// Maximum size in bytes of the JSON of the round-trip times in a heartbeat.
const MAX_LATENCY_SIZE: usize = 128 << 10;

#[derive(Serialize, Deserialize)]
struct ReportJson<'a> {
    version: u32,
    #[serde(default)]
    incarnation: String,
    #[serde(default)]
    electorate: String,
    #[serde(default)]
    generation: u64,
    #[serde(default, borrow)]
    up: BTreeMap<&'a str, Vec<String>>,
    #[serde(default, borrow)]
    down: BTreeMap<&'a str, Vec<String>>,
}

pub fn write(content: &ReportContent) -> String {
    let mut json = ReportJson {
        version: VERSION,
        incarnation: format_hex(content.incarnation),
        electorate: format_hex(content.electorate),
        generation: content.generation,
        up: BTreeMap::new(),
        down: BTreeMap::new(),
    };
    for EndpointVote { endpoint, up } in content.votes.iter() {
        let endpoints = if *up { &mut json.up } else { &mut json.down };
        endpoints.entry(endpoint.cluster.as_str()).or_default().push(endpoint.to_text());
    }
    serde_json::to_string(&json).expect("a report contains only numbers and strings")
}

/// Parses a report. One invalid entry makes the whole report invalid, because a partial one would state
/// different votes.
pub fn read(text: &str) -> Result<ReportContent, Reason> {
    if text.len() > MAX_REPORT_SIZE {
        return Err(Reason::Limit { limit: MAX_REPORT_SIZE as u64, unit: "bytes" });
    }
    #[derive(Deserialize)]
    struct ReportVersion {
        version: u32,
    }
    let syntax = |error: serde_json::Error| Reason::syntax(&error.to_string());
    let ReportVersion { version } = serde_json::from_str(text).map_err(syntax)?;
    if version != VERSION {
        let fault = Fault::new(Category::Version, format!("is not supported (expected {VERSION})"));
        return Err(fault.at("version", version));
    }
    let json: ReportJson<'_> = serde_json::from_str(text).map_err(syntax)?;
    let mut votes = Vec::new();
    for (up, clusters) in [(true, &json.up), (false, &json.down)] {
        let path = if up { "up" } else { "down" };
        for (cluster, endpoints) in clusters {
            let cluster = Label::parse(cluster).map_err(|_| Fault::NOT_A_LABEL.at(path, cluster))?;
            for (n, text) in endpoints.iter().enumerate() {
                let endpoint = ProbedEndpoint::parse(cluster.clone(), text)
                    .map_err(|_| Fault::NOT_AN_ENDPOINT.at(format!("{path}.{cluster}[{n}]"), text))?;
                votes.push(EndpointVote { endpoint, up });
            }
        }
    }
    votes.sort();
    if let Some(pair) = votes.windows(2).find(|pair| pair[0].endpoint == pair[1].endpoint) {
        return Err(Fault::DUPLICATE_ENDPOINT.at("up, down", pair[0].endpoint.to_text()));
    }
    Ok(ReportContent {
        incarnation: parse_hex("incarnation", &json.incarnation)?,
        electorate: parse_hex("electorate", &json.electorate)?,
        generation: json.generation,
        votes: Arc::from(votes),
    })
}

pub fn write_latency(report: &LatencyReport) -> String {
    serde_json::to_string(report).expect("a report contains only numbers and strings")
}

/// Parses the round-trip times in a heartbeat.
pub fn read_latency(text: &str) -> Result<LatencyReport, Reason> {
    let within = |count: usize, limit: usize, unit| match count <= limit {
        true => Ok(()),
        false => Err(Reason::Limit { limit: limit as u64, unit }),
    };
    within(text.len(), MAX_LATENCY_SIZE, "bytes")?;
    let report: LatencyReport = serde_json::from_str(text).map_err(|error| Reason::syntax(&error.to_string()))?;
    within(report.clusters.len(), MAX_CLUSTERS, "clusters")?;
    Ok(report)
}

/// Formats a number with 16 hexadecimal digits.
pub fn format_hex(number: u64) -> String {
    format!("{number:016x}")
}

/// Parses a number in the form of [`format_hex`]; `path` is named in the error.
pub fn parse_hex(path: &str, text: &str) -> Result<u64, Reason> {
    let number = u64::from_str_radix(text, 16).ok().filter(|number| format_hex(*number) == text);
    number.ok_or_else(|| Fault::NOT_HEX.at(path, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(cluster: &str, host_port: &str, up: bool) -> EndpointVote {
        EndpointVote { endpoint: ProbedEndpoint::parse(Label::parse(cluster).unwrap(), host_port).unwrap(), up }
    }

    #[test]
    fn a_report_survives_writing_and_reading() {
        let mut votes = vec![
            vote("a", "192.0.2.1:80", true),
            vote("a", "192.0.2.1:81", false),
            vote("b", "[2001:db8::1]:80", false),
            vote("b", "lb.example.com:443", true),
            vote("b", "lb.example.com:443 shop/cart", false),
        ];
        votes.sort();
        let content = ReportContent { incarnation: 1, electorate: u64::MAX, generation: 7, votes: votes.into() };
        assert_eq!(read(&write(&content)), Ok(content));
        let empty = ReportContent::default();
        assert_eq!(read(&write(&empty)), Ok(empty));
    }

    #[test]
    fn round_trip_times_are_read_within_limits() {
        let text = r#"{"clusters":{"b":[146.2,12]}}"#;
        assert_eq!(write_latency(&read_latency(text).unwrap()), text);
        let many = Vec::from_iter((0..=MAX_CLUSTERS).map(|n| format!(r#""c{n}":[1,0]"#))).join(",");
        for (text, expected) in [
            (format!(r#"{{"clusters":{{{many}}}}}"#), " clusters"),
            (" ".repeat(MAX_LATENCY_SIZE + 1), "limit of 131072 bytes"),
        ] {
            let problem = read_latency(&text).unwrap_err().to_string();
            assert!(problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn invalid_reports_are_rejected_with_a_reason() {
        let good = r#"{"version":1,"incarnation":"000000000000000a","electorate":"00000000000000ff","generation":3,"later":[]}"#;
        assert_eq!(read(good).unwrap().electorate, 255, "unknown keys are ignored");
        let with = |key: &str, value: &str| {
            let mut all: serde_json::Value = serde_json::from_str(good).unwrap();
            all[key] = serde_json::from_str(value).unwrap();
            all.to_string()
        };
        for (text, expected) in [
            (good[..60].to_owned(), "cannot be parsed: EOF"),
            (String::new(), "cannot be parsed: EOF"),
            (format!("{good}x"), "trailing characters"),
            (with("version", "2"), "version: \"2\" is not supported (expected 1)"),
            (with("generation", "-1"), "cannot be parsed"),
            (with("incarnation", "\"A\""), "incarnation: \"A\" is not"),
            (with("electorate", "\"+000000000000001\""), "electorate"),
            (with("up", "{\"B\":[]}"), "up: \"B\" is not a DNS label"),
            (with("up", "{\"b\":[\"192.0.2.1\"]}"), "up.b[0]: \"192.0.2.1\" is not an address"),
            (with("down", "{\"b\":[\"a:1\",\"a:0\"]}"), "down.b[1]"),
            (with("down", "{\"b\":[\"a:1 shop\"]}"), "down.b[0]"),
            (with("down", "{\"b\":[\"a:1 shop/cart \"]}"), "down.b[0]"),
            (with("down", "{\"b\":[\"a:1\",\"a:1\"]}"), "\"a:1\" is listed twice"),
            (format!("{good}{}", " ".repeat(MAX_REPORT_SIZE)), "exceeds the limit of 262144 bytes"),
        ] {
            let problem = read(&text).unwrap_err().to_string();
            assert!(problem.contains(expected), "{problem}");
        }
        let both = with("up", "{\"b\":[\"a:1\"]}").replace("\"later\":[]", "\"down\":{\"b\":[\"a:1\"]}");
        assert!(read(&both).unwrap_err().to_string().contains("is listed twice"));
    }
}
