//! Arguments and output of `signpost diagnose`.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::ExitCode;

use serde::Deserialize;
use serde_json::json;

use super::server::PodArgs;
use super::{ConfigFile, EXIT_FAILURE, Output, OutputFormat, handle_signals, print_result, to_json};
use crate::admin::pods::InstancePod;
use crate::diagnose::{self, Finding, FindingLevel};

#[derive(Debug, clap::Args)]
pub struct DiagnoseArgs {
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    pods: PodArgs,
    /// Run the checks on this machine, even if the configuration is for pods.
    #[arg(long, conflicts_with = "PodArgs")]
    local: bool,
    /// DNS server inside a cluster that must forward the zones to Signpost. Can be repeated.
    #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = diagnose::parse_stub)]
    stub: Vec<SocketAddr>,
    #[command(flatten)]
    output: Output,
}

pub fn run(arguments: &DiagnoseArgs) -> Result<ExitCode, String> {
    let DiagnoseArgs { config, pods, local, stub, output } = arguments;
    handle_signals(None)?;
    let path = config.path();
    let mut printer = FindingPrinter { output: output.format, findings: Vec::new() };
    if *local || !pods.selects_pods(path.as_deref().ok()) {
        diagnose::run(&path?, stub, &mut |subject, finding| printer.print(subject, finding));
    } else {
        let pod = pods.search(path.as_deref().ok(), None).connect()?.pod.clone();
        for PodFinding { level, subject, text } in run_in_pod(&pod, stub)? {
            printer.print(&subject, &Finding { level, text });
        }
    }
    Ok(printer.finish())
}

/// Finding in the output of the command in a pod.
#[derive(Deserialize)]
struct PodFinding {
    level: FindingLevel,
    subject: String,
    text: String,
}

fn run_in_pod(pod: &InstancePod, stubs: &[SocketAddr]) -> Result<Vec<PodFinding>, String> {
    let mut arguments = ["diagnose", "--local", "--output=json"].map(str::to_owned).to_vec();
    arguments.extend(stubs.iter().map(|stub| format!("--stub={stub}")));
    let report: serde_json::Value = serde_json::from_slice(&pod.run(&arguments)?).unwrap_or_default();
    Vec::deserialize(&report["findings"])
        .map_err(|_| format!("the checks did not run in {pod}: they need the permission to create pods/exec"))
}

/// Printer of findings. As text, it shows each finding immediately, because some checks take seconds.
struct FindingPrinter {
    output: OutputFormat,
    /// Findings so far, each with its subject.
    findings: Vec<(String, Finding)>,
}

impl FindingPrinter {
    fn print(&mut self, subject: &str, finding: &Finding) {
        let level = match finding.level {
            FindingLevel::Passed => "passed",
            FindingLevel::Warned => "WARNED",
            FindingLevel::Failed => "FAILED",
        };
        if let OutputFormat::Table = self.output {
            // The reader may have closed the pipe. The exit code still counts.
            let _ = writeln!(io::stdout(), "{level}  {subject}: {}", finding.text);
        }
        self.findings.push((subject.to_owned(), finding.clone()));
    }

    fn count(&self, level: FindingLevel) -> usize {
        self.findings.iter().filter(|(_, finding)| finding.level == level).count()
    }

    /// Prints the numbers of findings, and in JSON also the findings themselves.
    fn finish(self) -> ExitCode {
        let passed = self.count(FindingLevel::Passed);
        let warned = self.count(FindingLevel::Warned);
        let failed = self.count(FindingLevel::Failed);
        let code = print_result(match self.output {
            OutputFormat::Table => Ok(format!("{passed} passed, {warned} warned, {failed} failed\n")),
            OutputFormat::Json => {
                let mut findings = Vec::new();
                for (subject, finding) in &self.findings {
                    findings.push(json!({"level": finding.level, "subject": subject, "text": finding.text}));
                }
                to_json(&json!({"passed": passed, "warned": warned, "failed": failed, "findings": findings}))
            }
        });
        if failed == 0 { code } else { ExitCode::from(EXIT_FAILURE) }
    }
}
