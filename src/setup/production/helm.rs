//! The chart, which is part of the program, and the calls of Helm.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::file::ProductionFile;
use crate::config::shell_word;
use crate::setup::Cluster;
use crate::setup::accounts::NAMESPACE;

macro_rules! chart_files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../config/helm/signpost/", $name)))),*]
    };
}

/// Paths and contents of the chart's files.
const CHART: &[(&str, &str)] = chart_files![
    "Chart.yaml",
    "monitoring/alerts.yaml",
    "monitoring/dashboard.json",
    "templates/NOTES.txt",
    "templates/_config.tpl",
    "templates/_helpers.tpl",
    "templates/config.yaml",
    "templates/deployment.yaml",
    "templates/disruption.yaml",
    "templates/monitoring.yaml",
    "templates/namespace.yaml",
    "templates/network.yaml",
    "templates/rbac-publish.yaml",
    "templates/rbac.yaml",
    "templates/service-acme.yaml",
    "templates/service-peer.yaml",
    "templates/service.yaml",
    "values.schema.json",
    "values.yaml",
];

pub struct Helm {
    /// Directory for the chart.
    chart: PathBuf,
    pub only_prints: bool,
}

impl Helm {
    /// Checks that Helm is installed, if it is needed.
    pub fn new(chart: PathBuf, only_prints: bool) -> Result<Helm, String> {
        if !only_prints && let Err(error) = Command::new("helm").arg("version").output() {
            return Err(format!("cannot run helm ({error}): install it, or use --print"));
        }
        Ok(Helm { chart, only_prints })
    }

    /// Replaces the chart, which another version of the program may have written.
    pub fn write_chart(&self) -> Result<(), String> {
        let write = || {
            if self.chart.exists() {
                fs::remove_dir_all(&self.chart)?;
            }
            ["monitoring", "templates"].iter().try_for_each(|name| fs::create_dir_all(self.chart.join(name)))?;
            CHART.iter().try_for_each(|(name, text)| fs::write(self.chart.join(name), text))
        };
        write().map_err(|error| format!("{}: cannot be written: {error}", self.chart.display()))
    }

    /// Installs or updates the release of a cluster, and waits for its pods. With `only_prints`, it prints the command.
    pub fn upgrade(&self, file: &ProductionFile, cluster: &Cluster, services_only: bool) -> Result<(), String> {
        let name = &cluster.choice.name;
        let context = cluster.choice.options("--kube-context");
        let [chart, values] = [&self.chart, &file.path].map(|path| shell_word(path.display()));
        let (option, task) = match services_only {
            true => ("--set chart.servicesOnly=true", "creating the load balancers"),
            false => ("--wait", "applying the file, and waiting for the pods"),
        };
        let mut arguments = format!(
            "{context} upgrade --install signpost {chart} --namespace {NAMESPACE} --values {values} --set-string cluster={name} {option}"
        );
        for (key, path) in file.named_files() {
            let value = format!("chart.files.{}={}", key.replace('.', "\\."), path.display());
            arguments += &format!(" --set-file {}", shell_word(value));
        }
        if self.only_prints {
            return writeln!(io::stdout(), "\nhelm {arguments}").map_err(|error| error.to_string());
        }
        eprintln!("{name}: {task}");
        // After Ctrl-C, a closed pipe would kill Helm before it has unlocked the release.
        let log = self.chart.with_file_name("helm.log");
        let mut helm = Command::new("helm");
        helm.args(shlex::split(&arguments).unwrap_or_default()).stdout(Stdio::null());
        let status = fs::File::create(&log).and_then(|file| helm.stderr(file).status());
        if status.map_err(|error| format!("cannot run helm: {error}"))?.success() {
            return Ok(());
        }
        let error = fs::read_to_string(&log).unwrap_or_default();
        let kubectl = cluster.choice.options("--context");
        let advice = if error.contains("another operation") {
            format!("\nif Helm was killed, run `helm {context} --namespace {NAMESPACE} rollback signpost`")
        } else if error.contains("deadline exceeded") || error.contains("timed out") {
            format!("\nsee `kubectl {kubectl} --namespace {NAMESPACE} describe pods,services`")
        } else {
            String::new()
        };
        Err(cluster.error(format_args!("helm: {}{advice}", error.trim())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_has_the_whole_chart() {
        let directory = tempfile::tempdir().unwrap();
        Helm::new(directory.path().into(), true).unwrap().write_chart().unwrap();
        let source = signpost_testkit::repository().join("config/helm/signpost");
        let output = Command::new("diff").args(["-r", "-x", ".*"]).args([directory.path(), &source]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}
