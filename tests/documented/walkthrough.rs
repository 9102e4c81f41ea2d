//! Runs the commands and uses the examples of the documentation, one after the other, as a reader would.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use signpost_testkit::dig::{Dig, sorted_addresses};
use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::Process;
use signpost_testkit::resolvers::DnsServer;
use signpost_testkit::{check_equal, try_wait_for};

use crate::machine::Machine;
use crate::markdown::{Content, Item};
use crate::pages::{PAGES, RETRIED, Step};
use crate::setup::Environment;

/// Deadline for servers and answers, on a loaded host.
const DEADLINE: Duration = Duration::from_secs(60);
/// Starts of the commands that only read from the server. They are repeated until their output is right.
const QUERIES: [&str; 5] = ["dig ", "signpost explain ", "signpost dump ", "signpost status", "signpost history"];
/// Starts of the commands that show a plan and ask for a confirmation.
const PLANNING: [&str; 3] = ["signpost init", "signpost apply", "signpost remove"];
/// The reader's configuration. docs/setup.md contains it, and changes its listeners later.
pub const CONFIG: &str = "signpost.yaml";

pub type Outcome<T = ()> = Result<T, String>;

/// State that the commands have reached so far.
pub struct Walkthrough {
    running: Option<RunningServer>,
    /// Resolver that forwards to Signpost, as in the example of the current page.
    pub resolver: Option<DnsServer>,
    /// Host that sends queries through a network interface of the machine.
    pub neighbour: Option<NetworkNamespace>,
    /// Programs that accept the connections of probes.
    pub load_balancers: Vec<Process>,
    environment: Environment,
}

/// The running Signpost. There is at most one, because all configurations use the same ports.
enum RunningServer {
    /// `signpost serve` in a terminal of its own.
    Terminal(Process),
    Systemd,
}

/// Runs all items. Returns a description of each failure.
pub fn run(items: &[Item]) -> Vec<String> {
    let start = Instant::now();
    let environment = Environment::start();
    let mut walkthrough =
        Walkthrough { running: None, resolver: None, neighbour: None, load_balancers: Vec::new(), environment };
    println!("{:5.1} s  start of the machine and the clusters", start.elapsed().as_secs_f32());
    let mut failures = unused_steps(items);
    for item in items {
        let start = Instant::now();
        let outcome = walkthrough.run_item(item);
        println!("{:5.1} s  {}: {}", start.elapsed().as_secs_f32(), item.place(), item.key());
        if let Err(error) = outcome {
            failures.push(format!("{}: `{}`\n{error}", item.place(), item.key()));
        }
    }
    if let Err(error) = walkthrough.stop_server() {
        failures.push(error);
    }
    failures
}

fn find_step(item: &Item) -> Option<&'static Step> {
    let mut steps = PAGES.iter().filter(|(file, _)| *file == item.file).flat_map(|(_, steps)| steps.iter());
    steps.find(|step| step.key == item.key())
}

/// Returns an error for each step in `pages.rs` that is not on its page.
fn unused_steps(items: &[Item]) -> Vec<String> {
    let used: BTreeSet<(&str, &str)> = items.iter().map(|item| (item.file.as_str(), item.key())).collect();
    let steps = PAGES.iter().flat_map(|(file, steps)| steps.iter().map(move |step| (*file, step.key)));
    let unused = steps.filter(|step| !used.contains(step));
    unused.map(|(file, key)| format!("{file} does not contain `{key}`: update tests/documented/pages.rs")).collect()
}

impl Walkthrough {
    pub fn machine(&self) -> &Machine {
        &self.environment.machine
    }

    fn run_item(&mut self, item: &Item) -> Outcome {
        let step = find_step(item);
        if let Some(prepare) = step.and_then(|step| step.prepare) {
            prepare(self)?;
        }
        // A ready server can still answer from its snapshots, and it sees each change in a cluster a moment later.
        if QUERIES.iter().any(|query| item.key().starts_with(query)) {
            return try_wait_for(DEADLINE, || self.run_and_check(item, step));
        }
        self.run_and_check(item, step)
    }

    fn run_and_check(&mut self, item: &Item, step: Option<&Step>) -> Outcome {
        let result = match &item.content {
            Content::Command { text, output } => {
                let command = step.and_then(|step| step.run_as).unwrap_or(text);
                self.run_command(command, output.as_deref())?
            }
            Content::Example(_) if step.is_none() => {
                return Err("this example is not used: add it to tests/documented/pages.rs".to_owned());
            }
            Content::Example(text) => text.clone(),
        };
        step.and_then(|step| step.finish).map_or(Ok(()), |finish| finish(self, &result))
    }

    /// Runs a command and returns its output, which must match the `documented` one.
    fn run_command(&mut self, command: &str, documented: Option<&str>) -> Outcome<String> {
        if command.starts_with("signpost serve") || command.contains(" -- serve ") {
            self.serve(command)?;
            return Ok(String::new());
        }
        let output = match RETRIED.iter().any(|script| command.starts_with(script)) {
            true => try_wait_for(DEADLINE, || self.machine().run(command))?,
            // The reader confirms the plan.
            false if PLANNING.iter().any(|start| command.starts_with(start)) => {
                self.machine().run(&format!("echo y | {command}"))?
            }
            false => self.machine().run(command)?,
        };
        if command.starts_with("dig ") {
            check_records(&output)?;
        }
        if command.starts_with("kubectl ") && command.contains(" get ") && output.is_empty() {
            return Err("kubectl found no objects".to_owned());
        }
        if let Some(documented) = documented {
            compare_output(command, &output, documented)?;
        }
        Ok(output)
    }

    /// Starts `signpost serve` in another terminal, and waits until it is ready. Stops the previous server.
    pub fn serve(&mut self, command: &str) -> Outcome {
        self.stop_server()?;
        let config: Value = match command.split_once("--config ") {
            Some((_, path)) => {
                serde_saphyr::from_str(&self.machine().read(path)).map_err(|error| format!("{path}: {error}"))?
            }
            None => Value::Null,
        };
        let admin = config["admin"]["address"].as_str().unwrap_or("127.0.0.1:8055");
        let process = self.machine().start_process(command, self.environment.logs.path());
        let ready = format!("curl --silent --show-error --fail http://{admin}/readyz");
        // A server that has ended will not become ready, so this error ends the wait.
        let outcome = try_wait_for(DEADLINE, || match process.check_running() {
            Err(ended) => Ok(Err(ended)),
            Ok(()) => self.machine().run(&ready).map(|_| Ok(())),
        });
        outcome.map_err(|error| format!("{error}; log: {}", process.log()))??;
        self.running = Some(RunningServer::Terminal(process));
        Ok(())
    }

    /// Stops the server as with Ctrl-C, or with systemctl. It must exit with code 0.
    pub fn stop_server(&mut self) -> Outcome {
        let process = match self.running.take() {
            None => return Ok(()),
            Some(RunningServer::Systemd) => {
                return self.machine().run("systemctl stop signpost.socket signpost.service").map(drop);
            }
            Some(RunningServer::Terminal(process)) => process,
        };
        let stop = "kill -INT $(pidof signpost) && while pidof signpost >/dev/null; do sleep 0.1; done";
        self.machine().run(stop).map_err(|error| format!("{error}; log: {}", process.log()))?;
        let status = try_wait_for(DEADLINE, || process.exit_status().ok_or_else(|| process.log()))?;
        if status.success() { Ok(()) } else { Err(format!("the server ended with {status}: {}", process.log())) }
    }

    /// Returns the directory for the logs of processes.
    pub fn logs(&self) -> &Path {
        self.environment.logs.path()
    }

    /// Records that systemd runs the server.
    pub fn use_systemd(&mut self) {
        self.running = Some(RunningServer::Systemd);
    }

    /// Writes a copy of the reader's configuration in which `section` replaces the section with the same key,
    /// or is added. `signpost check` must accept the result.
    pub fn write_config_with(&self, path: &str, section: &str) -> Outcome {
        self.machine().write(path, &replace_section(&self.machine().read(CONFIG), section));
        self.machine().run(&format!("signpost check --config {path}")).map(drop)
    }

    /// Repeats a command until its output contains `expected`.
    pub fn wait_for_output(&self, command: &str, expected: &str) -> Outcome<String> {
        try_wait_for(DEADLINE, || {
            let output = self.machine().run(command)?;
            contains(&output, expected)?;
            Ok(output)
        })
    }

    /// Waits until the answer for `name` contains exactly these addresses, in any order.
    pub fn check_answer(&self, server: &str, name: &str, expected: &[&str]) -> Outcome {
        let address: SocketAddr = server.parse().map_err(|error| format!("{server}: {error}"))?;
        self.check_answer_of(&Dig::in_namespace(self.machine().network(), address), name, expected)
    }

    pub fn check_answer_of(&self, dig: &Dig<'_>, name: &str, expected: &[&str]) -> Outcome {
        try_wait_for(DEADLINE, || check_equal(dig.address_set(name, "A")?, sorted_addresses(expected)))
            .map_err(|error| format!("{name}: {error}"))
    }
}

/// Waits until the answer for `name` contains exactly these addresses, in any order.
pub fn check_answer(dig: &Dig<'_>, name: &str, expected: &[&str]) -> Outcome {
    try_wait_for(DEADLINE, || check_equal(dig.address_set(name, "A")?, sorted_addresses(expected)))
        .map_err(|error| format!("{name}: {error}"))
}

/// Returns the configuration with one top-level section replaced or added.
fn replace_section(config: &str, section: &str) -> String {
    let key = section.split_inclusive(':').next().unwrap_or_default();
    let mut is_replaced = false;
    let mut result = String::new();
    for line in config.split_inclusive('\n') {
        let starts_section = !line.starts_with([' ', '\n']);
        if starts_section {
            is_replaced = line.starts_with(key);
        }
        if !is_replaced {
            result.push_str(line);
        }
    }
    result + section
}

pub fn contains(text: &str, expected: &str) -> Outcome {
    if text.contains(expected) { Ok(()) } else { Err(format!("expected {expected:?} in:\n{text}")) }
}

/// Checks that dig has printed records and no error. Its exit code is 0 for all answers.
fn check_records(output: &str) -> Outcome {
    let is_record = |line: &&str| !line.is_empty() && !line.starts_with(';');
    let is_error = |line: &str| line.contains("status: ") && !line.contains("status: NOERROR");
    let is_good = output.lines().any(|line| is_record(&line)) && !output.lines().any(is_error);
    if is_good { Ok(()) } else { Err(format!("dig found no records:\n{output}")) }
}

/// Compares the output with the documented one. The records in dig's output may have any order and
/// any spacing.
pub fn compare_output(command: &str, output: &str, documented: &str) -> Outcome {
    let lines = |text: &str| {
        let mut lines: Vec<String> = text.trim().lines().map(|line| line.trim_end().to_owned()).collect();
        if command.starts_with("dig ") {
            lines = lines.iter().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            lines.sort();
        }
        lines
    };
    if lines(output) == lines(documented) {
        Ok(())
    } else {
        Err(format!("the document shows:\n{documented}\nbut the output is:\n{output}"))
    }
}
