//! The chart, which is part of the program, and the calls of Helm.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;

use super::file::ProductionFile;
use super::locations::warn_of_missing_locations;
use super::rollout::Rollout;
use crate::config::shell_word;
use crate::setup::accounts::NAMESPACE;
use crate::setup::cluster::Cluster;
use crate::setup::error::{ClusterProblem, Error, FileError};
use crate::setup::options::HelmOptions;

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

/// Builder of the Helm commands of one plan.
pub struct Helm {
    /// Directory for the chart.
    pub chart: PathBuf,
    /// True if the user runs the commands (`--print`).
    pub only_prints: bool,
}

/// Call of `helm upgrade --install` for one cluster.
pub struct HelmCommand {
    /// Complete command, quoted for a shell.
    line: String,
    /// Phrase that the user sees while the command runs.
    activity: &'static str,
    /// File for Helm's error messages.
    log: PathBuf,
    only_prints: bool,
}

impl Helm {
    /// Checks that Helm is installed, if it is needed.
    pub fn new(chart: PathBuf, options: &HelmOptions) -> Result<Helm, Error> {
        if !options.print {
            Command::new("helm").arg("version").output().map_err(Error::HelmNotStarted)?;
        }
        Ok(Helm { chart, only_prints: options.print })
    }

    /// Returns the command that installs only the Services, so that a new cluster gets its addresses.
    pub fn create_services(&self, file: &ProductionFile, cluster: &Cluster) -> HelmCommand {
        self.command(file, cluster, "--set chart.servicesOnly=true", "creating the load balancers")
    }

    /// Returns the command that installs or updates the whole release, and waits for its pods.
    pub fn upgrade(&self, file: &ProductionFile, cluster: &Cluster) -> HelmCommand {
        self.command(file, cluster, "--wait", "applying the file, and waiting for the pods")
    }

    fn command(&self, file: &ProductionFile, cluster: &Cluster, option: &str, activity: &'static str) -> HelmCommand {
        let helm = cluster.choice.helm();
        let name = cluster.name();
        let chart = shell_word(self.chart.display());
        let values = shell_word(file.path.display());
        let mut line = format!(
            "{helm} upgrade --install signpost {chart} --namespace {NAMESPACE} --values {values} \
             --set-string cluster={name} {option}"
        );
        for (key, path) in file.named_files() {
            // Helm takes a plain dot as the start of a nested key.
            let assignment = format!("chart.files.{}={}", key.replace('.', "\\."), path.display());
            line += &format!(" --set-file {}", shell_word(assignment));
        }
        HelmCommand { line, activity, log: self.chart.with_file_name("helm.log"), only_prints: self.only_prints }
    }
}

impl HelmCommand {
    /// Runs Helm, and reports what it waits for. Stops Helm if a new pod cannot start.
    pub async fn run_or_print(&self, cluster: &Cluster) -> Result<(), Error> {
        if self.only_prints {
            return writeln!(io::stdout(), "\n{}", self.line).map_err(Error::Output);
        }
        eprintln!("{}: {}", cluster.name(), self.activity);
        let rollout = Rollout::begin(cluster).await?;
        let mut helm = self.spawn()?;
        let kubectl = cluster.choice.kubectl();
        let status = tokio::select! {
            biased;
            status = helm.wait() => status.map_err(Error::HelmNotStarted)?,
            failure = rollout.watch(cluster) => {
                cancel(&mut helm).await.map_err(Error::HelmNotStopped)?;
                return Err(cluster.error(ClusterProblem::PodCannotStart { failure, kubectl }));
            }
        };
        if status.success() {
            warn_of_missing_locations(cluster).await;
            return Ok(());
        }
        let log = fs::read_to_string(&self.log).unwrap_or_default().trim().to_owned();
        Err(cluster.error(ClusterProblem::HelmFailed { log, helm: cluster.choice.helm(), kubectl }))
    }

    fn spawn(&self) -> Result<Child, Error> {
        // The messages go to a file. After Ctrl-C, a closed pipe would kill Helm before it has unlocked the release.
        let log = fs::File::create(&self.log).map_err(|cause| FileError::Write { path: self.log.clone(), cause })?;
        let words = shlex::split(&self.line).expect("all words of the line are quoted");
        let mut command = tokio::process::Command::new(&words[0]);
        command.args(&words[1..]).stdout(Stdio::null()).stderr(log).spawn().map_err(Error::HelmNotStarted)
    }
}

/// Asks Helm to stop, and waits for its end. After SIGTERM, Helm marks the revision as failed. After SIGKILL, the revision
/// would stay `pending-upgrade`, and block all further upgrades.
async fn cancel(helm: &mut Child) -> io::Result<()> {
    if let Some(id) = helm.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        kill_process(id, Signal::TERM)?;
    }
    helm.wait().await.map(drop)
}

/// Replaces the chart in `directory`, which another version of the program may have written.
pub fn write_chart(directory: &Path) -> io::Result<()> {
    if directory.exists() {
        fs::remove_dir_all(directory)?;
    }
    for subdirectory in ["monitoring", "templates"] {
        fs::create_dir_all(directory.join(subdirectory))?;
    }
    for (name, text) in CHART {
        fs::write(directory.join(name), text)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_has_the_whole_chart() {
        let directory = tempfile::tempdir().unwrap();
        write_chart(directory.path()).unwrap();
        let source = signpost_testkit::repository().join("config/helm/signpost");
        let output = Command::new("diff").args(["-r", "-x", ".*"]).args([directory.path(), &source]).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}
