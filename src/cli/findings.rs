//! Output of `signpost diagnose`.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

use serde_json::json;

use super::{EXIT_FAILURE, OutputFormat, print_result, to_json};
use crate::diagnose::{self, Finding, FindingLevel};

pub fn run(path: &Path, stubs: &[SocketAddr], output: OutputFormat) -> ExitCode {
    let mut printer = FindingPrinter { output, findings: Vec::new() };
    diagnose::run(path, stubs, &mut |subject, finding| printer.print(subject, finding));
    printer.finish()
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

    /// Prints the numbers of findings, and in JSON also the findings themselves.
    fn finish(self) -> ExitCode {
        let count = |level| self.findings.iter().filter(|(_, finding)| finding.level == level).count();
        let [passed, warned, failed] = [FindingLevel::Passed, FindingLevel::Warned, FindingLevel::Failed].map(count);
        let entry = |(subject, finding): &(_, Finding)| json!({"level": finding.level, "subject": subject, "text": finding.text});
        let findings: Vec<_> = self.findings.iter().map(entry).collect();
        let code = print_result(match self.output {
            OutputFormat::Table => Ok(format!("{passed} passed, {warned} warned, {failed} failed\n")),
            OutputFormat::Json => {
                to_json(&json!({"passed": passed, "warned": warned, "failed": failed, "findings": findings}))
            }
        });
        if failed == 0 { code } else { ExitCode::from(EXIT_FAILURE) }
    }
}
