//! Tests of the Prometheus alerts, the dashboard and their documentation against the exported metrics.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use signpost_testkit::source_code::source_files;

fn repository_file(relative_path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative_path)
}

fn read(path: &str) -> String {
    fs::read_to_string(repository_file(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the names of all metrics and samples in a text.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    text.split(|c| !is_name(c)).filter(|word| word.starts_with("signpost_")).collect()
}

/// Metrics that the program can export.
struct ExportedMetrics {
    /// Names of all metrics, including the histograms.
    all: BTreeSet<String>,
    histograms: BTreeSet<String>,
}

impl ExportedMetrics {
    /// Reads the names from the source, in which each of them is a string literal.
    fn read() -> ExportedMetrics {
        let code: String = ["src", "crates/core/src", "crates/xdp/src"]
            .into_iter()
            .flat_map(source_files)
            .map(|file| file.code)
            .collect();
        let names = |code: &str| -> Vec<String> {
            code.split('"').filter(|literal| literal.starts_with("signpost_")).map(str::to_owned).collect()
        };
        let histograms = code.split("scrape.histogram(").skip(1).filter_map(|rest| names(rest).into_iter().next());
        ExportedMetrics { all: names(&code).into_iter().collect(), histograms: histograms.collect() }
    }

    /// Reports whether `name` is a metric, or a sample of a histogram.
    fn contains(&self, name: &str) -> bool {
        let histogram = ["_bucket", "_count", "_sum"].iter().find_map(|suffix| name.strip_suffix(suffix));
        self.all.contains(name) || histogram.is_some_and(|histogram| self.histograms.contains(histogram))
    }
}

fn promtool(arguments: &[&str]) {
    let output = Command::new("promtool").args(arguments).output().expect("promtool can be run");
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    assert!(output.status.success(), "promtool {arguments:?} failed: {text}");
}

fn rules(file: &str) -> Vec<Value> {
    let alerts: Value = serde_saphyr::from_str(&read(file)).expect("the alerts are valid YAML");
    alerts["groups"][0]["rules"].as_array().expect("the group has rules").clone()
}

fn panels() -> Vec<Value> {
    let dashboard: Value = serde_json::from_str(&read("config/helm/signpost/monitoring/dashboard.json"))
        .expect("the dashboard is valid JSON");
    dashboard["panels"].as_array().expect("the dashboard has panels").clone()
}

fn expressions() -> Vec<String> {
    let panels = panels();
    let targets = panels.iter().filter_map(|panel| panel["targets"].as_array()).flatten();
    targets.map(|target| target["expr"].as_str().expect("each target has an expression").to_owned()).collect()
}

#[test]
fn alerts_fire_as_their_tests_expect() {
    let path = |file: String| repository_file(&file).display().to_string();
    for (directory, name) in [("config/helm/signpost", "alerts"), ("config", "federation-alerts")] {
        promtool(&["check", "rules", &path(format!("{directory}/monitoring/{name}.yaml"))]);
        promtool(&["test", "rules", &path(format!("config/monitoring/{name}_test.yaml"))]);
    }
}

/// Prometheus checks the expressions of the dashboard in the form of rules.
#[test]
fn the_dashboard_has_valid_queries_and_no_overlapping_panels() {
    let expressions = expressions();
    assert!(expressions.len() > 20, "{} expressions", expressions.len());
    let with_variables =
        |expr: &str| expr.replace("$__rate_interval", "5m").replace("$instance", ".*").replace("$cluster", ".*");
    let rule = |(n, expr): (usize, &String)| json!({"record": format!("panel:{n}"), "expr": with_variables(expr)});
    let rules: Vec<Value> = expressions.iter().enumerate().map(rule).collect();
    let file = tempfile::NamedTempFile::new().expect("a temporary file can be created");
    let content = json!({"groups": [{"name": "panels", "rules": rules}]}).to_string();
    fs::write(file.path(), content).expect("the temporary file is writable");
    promtool(&["check", "rules", file.path().to_str().expect("the path is valid UTF-8")]);
    let panels = panels();
    let ids: BTreeSet<u64> = panels.iter().filter_map(|panel| panel["id"].as_u64()).collect();
    assert_eq!(ids.len(), panels.len(), "panel IDs are unique");
    for (n, panel) in panels.iter().enumerate() {
        let edges = |panel: &Value| {
            ["x", "y", "w", "h"].map(|key| panel["gridPos"][key].as_u64().expect("positions are numbers"))
        };
        let [x, y, w, h] = edges(panel);
        assert!(x + w <= 24, "{} is wider than the dashboard", panel["title"]);
        for other in &panels[..n] {
            let [ox, oy, ow, oh] = edges(other);
            let is_apart = x >= ox + ow || ox >= x + w || y >= oy + oh || oy >= y + h;
            assert!(is_apart, "{} overlaps {}", panel["title"], other["title"]);
        }
    }
}

#[test]
fn all_metrics_in_documents_alerts_and_the_dashboard_exist() {
    let exported = ExportedMetrics::read();
    for path in [
        "config/helm/signpost/monitoring/alerts.yaml",
        "config/monitoring/alerts_test.yaml",
        "config/helm/signpost/monitoring/dashboard.json",
        "config/reference.yaml",
        "docs/operations.md",
        "README.md",
    ] {
        for name in metric_names(&read(path)) {
            assert!(exported.contains(name), "{path} names the metric {name}, which does not exist");
        }
    }
}

#[test]
fn all_metrics_and_alerts_are_documented() {
    let exported = ExportedMetrics::read();
    assert!(exported.all.len() > 40 && exported.histograms.len() == 2, "{:?}, {:?}", exported.all, exported.histograms);
    let text = read("docs/operations.md");
    let documented = metric_names(&text);
    for name in &exported.all {
        assert!(documented.contains(name.as_str()), "docs/operations.md does not describe {name}");
    }
    check_alert_documentation("config/helm/signpost/monitoring/alerts.yaml", "docs/operations.md");
}

/// Checks that `page` has a section for each alert in `file`.
fn check_alert_documentation(file: &str, page: &str) {
    let text = read(page);
    for rule in rules(file) {
        let name = rule["alert"].as_str().expect("each rule has a name");
        assert!(text.contains(&format!("\n### {name}\n")), "{page} does not describe the alert {name}");
        let section = format!("{page}#{}", name.to_lowercase());
        assert_eq!(rule["annotations"]["runbook"], section.as_str());
        let severity = rule["labels"]["severity"].as_str();
        assert!(matches!(severity, Some("warning" | "critical")), "the alert {name} has the severity {severity:?}");
    }
}

#[test]
fn metrics_and_alerts_of_the_federation_are_documented() {
    let source = read("crates/federation/src/runtime/metrics.rs");
    let code = source.split("#[cfg(test)]").next().expect("the code comes before the tests");
    let exported: BTreeSet<String> =
        code.split('"').filter(|literal| literal.starts_with("signpost_federate_")).map(str::to_owned).collect();
    assert!(exported.len() > 10, "{exported:?}");
    let page = read("docs/federation.md");
    let documented: BTreeSet<String> = metric_names(&page).into_iter().map(str::to_owned).collect();
    assert_eq!(documented, exported, "left: docs/federation.md, right: the program");
    for file in ["config/monitoring/federation-alerts.yaml", "config/monitoring/federation-alerts_test.yaml"] {
        for name in metric_names(&read(file)) {
            assert!(exported.contains(name), "{file} names the metric {name}, which does not exist");
        }
    }
    check_alert_documentation("config/monitoring/federation-alerts.yaml", "docs/federation.md");
}
