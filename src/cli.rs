//! Command line interface.

mod directives;
mod dump;
mod explain;
mod federate;
mod findings;
mod help;
mod keys;
mod server;
mod setup;
mod signals;
mod status;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{IsTerminal, Write};
use std::net::IpAddr;
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use directives::DirectiveArgs;
use ipnet::IpNet;
use serde::Serialize;
use server::{AdminArgs, ServerArgs};
use tracing_subscriber::EnvFilter;

use crate::admin::reload;
use crate::config::{ConfigOrigin, DEFAULT_FILE, parse_path};
use crate::daemon;
use crate::diagnose::check;
use crate::directives::{DirectiveCommand, DirectiveOptions};
use crate::log_queue::LOG_QUEUE;
use crate::report::dump::DumpRequest;
use crate::report::history::{HistoryReport, HistoryRequest};
use crate::setup::{ContextSelection, ZoneSelection, trial_config};

/// Exit code for a failed command or a check that found problems.
const EXIT_FAILURE: u8 = 1;

/// Authoritative DNS server for federations of Kubernetes clusters.
///
/// A client inside a cluster gets the clusterIP of that cluster first, then the load balancers of the other
/// clusters by distance. A client outside of all clusters gets only the load balancers.
#[derive(Debug, Parser)]
#[command(name = "signpost", version, max_term_width = 100)]
#[command(after_help = "Try it with two contexts of your kubeconfig, and a LoadBalancer Service `cart` in `shop`:\n  \
        signpost serve --zone fed.example.com --context berlin --context oregon\n  \
        dig -p 8053 @127.0.0.1 cart.shop.fed.example.com")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Install Signpost in new clusters, and write signpost.yaml.
    ///
    /// Shows its plan and asks before it changes anything. Run it again to complete an interrupted run, or with --context to
    /// add a cluster. With --local, it prepares a server on this machine instead.
    Init(setup::InitArgs),
    /// Give a changed signpost.yaml to all clusters, or upgrade them.
    ///
    /// Shows its plan and asks before it changes anything. To upgrade, change `chart.image.tag`, and run this command with the
    /// new program. --context is needed only if a cluster's context has another name than before.
    ///
    /// After `init --local`, it restores missing accounts and revoked tokens. `signpost reload` applies a changed file there.
    Apply(setup::ChangeArgs),
    /// Remove Signpost from the clusters in --context, or from all clusters.
    ///
    /// Shows its plan and asks before it changes anything. It deletes only objects that `init` has created, and nothing that a
    /// Helm release still needs.
    Remove(setup::ChangeArgs),
    /// Serve DNS until SIGTERM or SIGINT.
    ///
    /// With --zone or --hosts and --context, it runs a trial that needs no file and changes nothing in the clusters. The trial
    /// reads them with your kubeconfig, probes their load balancers over TCP, and listens on 127.0.0.1:8053. It also returns
    /// private addresses, and lets every namespace use every host name.
    ///
    /// SIGHUP reloads the configuration.
    #[command(mut_arg("config", |config| config.conflicts_with_all(["ZoneSelection", "ContextSelection"])))]
    Serve {
        #[command(flatten)]
        config: ConfigFile,
        #[command(flatten)]
        zones: ZoneSelection,
        #[command(flatten)]
        contexts: ContextSelection,
        /// Reload the configuration when its file changes.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        logging: LogArgs,
    },
    /// Publish the names at a DNS provider such as Route 53, until SIGTERM or SIGINT.
    ///
    /// Watches and probes like `serve`, but answers no queries. It writes one DNSEndpoint object per name, which ExternalDNS
    /// carries to the provider. Of several instances, only one writes. SIGHUP reloads the configuration.
    Publish {
        #[command(flatten)]
        config: ConfigFile,
        /// Read the clusters and print the objects, without probes and without writing anything.
        #[arg(long)]
        dry_run: bool,
        /// Reload the configuration when its file changes.
        #[arg(long)]
        watch: bool,
        #[command(flatten)]
        logging: LogArgs,
    },
    /// Copy the objects of the federation API to all clusters, until SIGTERM or SIGINT.
    ///
    /// SIGHUP reloads the list of clusters.
    #[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
    Federate {
        /// Configuration file. config/federate-reference.yaml documents every key.
        #[arg(long, short, value_name = "FILE", required = true)]
        config: Option<PathBuf>,
        #[command(flatten)]
        logging: LogArgs,
        #[command(subcommand)]
        command: Option<FederateCommand>,
    },
    /// Validate the configuration and its files, without asking any server.
    ///
    /// Also lists the services and host names in manifests. `signpost diagnose` goes on to check the clusters. Exits with 1 if there is a problem.
    Check {
        #[command(flatten)]
        config: ConfigFile,
        #[command(flatten)]
        output: Output,
    },
    /// Make the running server read its configuration again, and report the result.
    ///
    /// After an error, the server keeps its previous configuration. Run the command on the server's machine, as root or as
    /// the server's user.
    Reload {
        #[command(flatten)]
        server: AdminArgs,
        #[command(flatten)]
        output: Output,
    },
    /// Explain why an answer has these addresses.
    ///
    /// Shows the view, the client location, and each candidate with its band and the reason.
    ///
    /// Queries the running server over its admin address. With --offline, computes the answer from the
    /// configuration and the manifests.
    ///
    /// Bands are groups of equally near clusters. Band 1 is the nearest.
    Explain(explain::ExplainArgs),
    /// Check the configuration, the clusters and the delegation, and suggest fixes.
    ///
    /// Begins with `signpost check`. Then checks the directory of `state`; API server, clock, identity and
    /// permissions of each cluster; the running server and its listeners over UDP and TCP; the SOA record on
    /// all name servers; the delegation; and DNSSEC keys and DS records. Exits with 1 if a check failed.
    ///
    /// If the instances are pods, the checks run in one of them.
    Diagnose(findings::DiagnoseArgs),
    /// Show the status of the running server: clusters, health and directives.
    ///
    /// With --without, shows instead whether the other clusters could take over: the names that would have no working cluster,
    /// and those that need more CPU than the maxima of the other autoscalers leave. Exits with 1 if there is such a name.
    Status {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        output: Output,
        /// Refresh every 2 s.
        #[arg(long)]
        watch: bool,
        /// Forecast the loss of this cluster. Repeat the option for several clusters.
        #[arg(long, value_name = "CLUSTER", value_delimiter = ',', conflicts_with = "watch")]
        without: Vec<String>,
    },
    /// Show when clusters stopped and resumed serving names, and why.
    ///
    /// Queries the running server over its admin address. The oldest event comes first.
    History {
        /// DNS name, host name of a route, SERVICE.NAMESPACE or NAMESPACE/SERVICE. Default: all names.
        name: Option<String>,
        /// Start: a duration before now such as 12h, or a time such as 2026-01-31T18:00:00Z. Default: the oldest event.
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        output: Output,
    },
    /// Export all records of a zone, as one client would see them, in zone file format.
    ///
    /// Queries the running server over its admin address. With --offline, reads the configuration and the
    /// manifests. If answers vary (overloads, answer mode `single`), the file contains one of them. A name
    /// without records gets a record of the private type TYPE65280, so that it exists.
    Dump {
        /// Name of the zone.
        zone: String,
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        output: Output,
        #[command(flatten)]
        client: ClientArgs,
        /// Read the configuration and the manifests instead of querying the running server.
        #[arg(long, conflicts_with = "PodArgs")]
        offline: bool,
    },
    /// Omit a cluster, or one of its services or host names, from the answers.
    ///
    /// A service that no other cluster has stays in the answers. The drain is stored as a ConfigMap in the
    /// cluster, where all instances read it. The command returns when the running server has changed its answers.
    /// Like `status --without`, it warns if the other clusters have too little room.
    ///
    /// --from schedules the drain, and --over moves the traffic away gradually. Shortly before a scheduled drain and
    /// during a gradual one, answers have a TTL of 5 s.
    Drain {
        #[command(flatten)]
        target: DirectiveArgs,
        #[command(flatten)]
        options: DirectiveOptions,
        /// Move the traffic away gradually during this time, such as 30m.
        #[arg(long, value_name = "DURATION")]
        over: Option<String>,
        /// Do not ask before a drain that leaves a name without a working cluster.
        #[arg(long, short)]
        yes: bool,
    },
    /// End a drain.
    Undrain {
        #[command(flatten)]
        target: DirectiveArgs,
        /// Bring the traffic of an active drain back gradually during this time, such as 30m.
        #[arg(long, value_name = "DURATION", conflicts_with = "no_wait")]
        over: Option<String>,
    },
    /// Treat endpoints as up, regardless of probes and votes.
    ForceUp {
        #[command(flatten)]
        target: DirectiveArgs,
        #[command(flatten)]
        options: DirectiveOptions,
        /// End an earlier force-up, so that probes and votes count again.
        #[arg(long, conflicts_with = "DirectiveOptions")]
        undo: bool,
    },
    /// Manage the DNSSEC keys of zones, and create keys for peers.
    ///
    /// Without a command, shows the keys in the directory, the DS record that each parent zone needs, and the next step of a
    /// rollover.
    Keys(keys::KeysArgs),
    /// Write a kubeconfig for one of the service accounts in config/rbac.
    ///
    /// `signpost init --local` does this for the account that reads a cluster. Voters, the federation and registered clusters need
    /// further kubeconfigs. Only the owner can read the file.
    Kubeconfig(setup::KubeconfigArgs),
    /// Print the completions for a shell.
    ///
    /// For bash, add this line to ~/.bashrc: source <(signpost completions bash)
    Completions { shell: clap_complete::Shell },
    /// Write the manual pages of all commands into a directory, such as /usr/local/share/man/man1.
    Man {
        #[arg(value_parser = parse_path)]
        directory: PathBuf,
    },
    /// Print the JSON Schema of the configuration file, with which editors complete, explain and check its keys.
    Schema,
}

#[derive(Debug, Subcommand)]
enum FederateCommand {
    /// Show what the control plane would change in the clusters now, without changing anything.
    ///
    /// After a restore of the federation API, shows the changes that would follow its confirmation.
    Plan {
        /// Configuration file.
        #[arg(long, short, value_name = "FILE")]
        config: PathBuf,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, clap::Args)]
struct ConfigFile {
    /// Configuration file; config/reference.yaml documents every key. Default: signpost.yaml in the current directory.
    #[arg(id = "config", long, short, value_name = "FILE", env = "SIGNPOST_CONFIG", value_parser = parse_path)]
    path: Option<PathBuf>,
}

impl ConfigFile {
    /// Returns the path in the option, or else that of the default file if it exists.
    fn path(&self) -> Result<PathBuf, String> {
        match &self.path {
            Some(path) => Ok(path.clone()),
            None if Path::new(DEFAULT_FILE).exists() => Ok(DEFAULT_FILE.into()),
            None => Err(format!(
                "this directory has no {DEFAULT_FILE}: name a file with --config, or create one with `signpost init`"
            )),
        }
    }
}

#[derive(Debug, clap::Args)]
struct Output {
    /// Output format.
    #[arg(id = "output", long, short, value_name = "FORMAT", value_enum, default_value_t = OutputFormat::Table)]
    format: OutputFormat,
}

impl Output {
    fn text(&self, report: &(impl Display + Serialize)) -> Result<String, String> {
        match self.format {
            OutputFormat::Table => Ok(report.to_string()),
            OutputFormat::Json => to_json(report),
        }
    }
}

#[derive(Debug, clap::Args)]
struct LogArgs {
    /// Format of the log on standard error.
    #[arg(long, value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,
    /// Log level, or a filter such as `info,signpost::source=debug`.
    #[arg(long, value_name = "FILTER", default_value = "info", env = "SIGNPOST_LOG")]
    log: String,
}

#[derive(Debug, clap::Args)]
struct ClientArgs {
    /// Source address of the query. Default: 127.0.0.1.
    #[arg(long, value_name = "ADDRESS", conflicts_with = "cluster")]
    client: Option<IpAddr>,
    /// Cluster that contains the client. Default: the client is outside of all clusters.
    #[arg(long)]
    cluster: Option<String>,
    /// Client subnet (RFC 7871) in the query, such as 192.0.2.0/24.
    #[arg(long, value_name = "PREFIX")]
    subnet: Option<IpNet>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum OutputFormat {
    Table,
    Json,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

pub fn main() -> ExitCode {
    let code = run(parse_arguments().command).unwrap_or_else(|error| fail(&error));
    LOG_QUEUE.drain();
    code
}

/// Returns the definition of all commands and options.
fn program() -> clap::Command {
    help::group_commands(Arguments::command())
}

/// Parses the command line. Ends the process after an error, and after it has printed the help.
fn parse_arguments() -> Arguments {
    let parsed = program().try_get_matches().and_then(|matches| Arguments::from_arg_matches(&matches));
    parsed.unwrap_or_else(|mut error| {
        let command = std::env::args_os().nth(1).unwrap_or_default();
        help::suggest_other_command(&program(), &command.to_string_lossy(), &mut error);
        error.exit()
    })
}

fn run(command: Command) -> Result<ExitCode, String> {
    let text = match command {
        Command::Init(arguments) => setup::init(&arguments),
        Command::Apply(arguments) => setup::apply(&arguments),
        Command::Remove(arguments) => setup::remove(&arguments),
        Command::Serve { config, zones, contexts, watch, logging } => {
            let origin = if zones.is_empty() && contexts.is_empty() {
                ConfigOrigin::File(config.path()?)
            } else {
                trial_config(&zones, &contexts).map_err(|error| error.to_string())?
            };
            return run_logged(&logging, || daemon::serve(origin, watch));
        }
        Command::Publish { config, dry_run: false, watch, logging } => {
            let origin = ConfigOrigin::Publish(config.path()?);
            return run_logged(&logging, || daemon::serve(origin, watch));
        }
        Command::Publish { config, dry_run: true, logging, .. } => publish_dry_run(&config, &logging),
        Command::Federate { command: Some(FederateCommand::Plan { config, output }), .. } => {
            // Refused Secrets are only logged.
            start_logging(LogFormat::Text, "warn")?;
            handle_signals(None)?;
            federate::plan(&config, output.format)
        }
        Command::Federate { config, logging, command: None } => {
            let config = config.expect("clap requires --config without a subcommand");
            return run_logged(&logging, || crate::federate::run(&config));
        }
        Command::Check { config, output } => {
            let report = check::CheckReport::new(&config.path()?);
            let code = print_result(output.text(&report));
            return Ok(if report.valid { code } else { ExitCode::from(EXIT_FAILURE) });
        }
        Command::Reload { server, output } => output.text(&reload::run(&server.server()?)?),
        Command::Diagnose(arguments) => return findings::run(&arguments),
        Command::Status { server, output, without, .. } if !without.is_empty() => {
            return status::forecast(&server.server(None)?, &output, &without);
        }
        Command::Status { server, output, watch, .. } => {
            return Ok(status::run(&server.server(None)?, output.format, watch));
        }
        Command::History { name, since, server, output } => {
            output.text(&server.server(None)?.json::<HistoryReport>("/history", HistoryRequest { name, since })?)
        }
        Command::Dump { zone, server, client: ClientArgs { client, cluster, subnet }, offline, output } => {
            let zone_file = dump::run(&server, &DumpRequest { zone, cluster, client, subnet }, offline)?;
            match output.format {
                OutputFormat::Table => Ok(zone_file),
                OutputFormat::Json => to_json(&dump::to_json(&zone_file)),
            }
        }
        Command::Explain(arguments) => explain::run(arguments),
        Command::Drain { target, options, over, yes } => {
            directives::run(target, DirectiveCommand::Drain { options, over, is_confirmed: yes })
        }
        Command::Undrain { target, over: Some(over) } => directives::run(target, DirectiveCommand::Undrain { over }),
        Command::Undrain { target, over: None } => directives::run(target, DirectiveCommand::DeleteDrain),
        Command::ForceUp { target, options, undo: false } => {
            directives::run(target, DirectiveCommand::ForceUp(options))
        }
        Command::ForceUp { target, undo: true, .. } => directives::run(target, DirectiveCommand::DeleteForceUp),
        Command::Keys(arguments) => keys::run(&arguments),
        Command::Kubeconfig(arguments) => setup::write_kubeconfig(arguments),
        Command::Completions { shell } => Ok(completions(shell)),
        Command::Man { directory } => match write_manual_pages(&directory) {
            Ok(()) => Ok(String::new()),
            Err(error) => Err(format!("{}: cannot be written: {error}", directory.display())),
        },
        Command::Schema => Ok(include_str!("../config/schema.json").to_owned()),
    };
    Ok(print_result(text))
}

/// Runs `signpost publish --dry-run`, which prints the objects itself.
fn publish_dry_run(config: &ConfigFile, logging: &LogArgs) -> Result<String, String> {
    // The default level would mix the progress of a server with the objects.
    let filter = if logging.log == "info" { "warn" } else { &logging.log };
    start_logging(logging.log_format, filter)?;
    daemon::serve(ConfigOrigin::DryRun(config.path()?), false).map_err(|error| error.to_string())?;
    Ok(String::new())
}

fn completions(shell: clap_complete::Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program(), "signpost", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

fn write_manual_pages(directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    clap_mangen::generate_to(program(), directory)
}

/// Starts the log and runs a command that writes to it.
fn run_logged<E: Display>(logging: &LogArgs, command: impl FnOnce() -> Result<(), E>) -> Result<ExitCode, String> {
    start_logging(logging.log_format, &logging.log)?;
    // Panics and the final error also use the queue, so that a blocked log cannot keep a failed process alive.
    std::panic::set_hook(Box::new(log_panic));
    let Err(error) = command() else { return Ok(ExitCode::SUCCESS) };
    for line in error.to_string().lines() {
        LOG_QUEUE.push(format!("signpost: {line}\n").as_bytes());
    }
    Ok(ExitCode::from(EXIT_FAILURE))
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let mut message = format!("signpost: {panic}\n");
    let trace = Backtrace::capture();
    if trace.status() == BacktraceStatus::Captured {
        message += &trace.to_string();
    }
    LOG_QUEUE.push(message.as_bytes());
    LOG_QUEUE.drain();
}

/// Makes termination signals also kill running credential plugins, and print `advice`. Commands that may start a plugin call
/// this first.
fn handle_signals(advice: Option<&'static str>) -> Result<(), String> {
    signals::kill_plugins_on_signals(advice).map_err(|error| format!("cannot receive signals: {error}"))
}

fn to_json(report: &impl Serialize) -> Result<String, String> {
    serde_json::to_string_pretty(report).map(|text| text + "\n").map_err(|error| error.to_string())
}

/// Prints the error on standard error, with the program's name on each line.
fn fail(error: &str) -> ExitCode {
    LOG_QUEUE.drain();
    for line in error.lines() {
        eprintln!("signpost: {line}");
    }
    ExitCode::from(EXIT_FAILURE)
}

/// Prints the text on standard output, or the error on standard error. A closed pipe is not an error.
fn print_result(text: Result<String, String>) -> ExitCode {
    let text = match text {
        Ok(text) => text,
        Err(error) => return fail(&error),
    };
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => fail(&error.to_string()),
        _ => ExitCode::SUCCESS,
    }
}

fn start_logging(format: LogFormat, filter: &str) -> Result<(), String> {
    let mut filter: EnvFilter = filter.parse().map_err(|error| format!("--log {filter}: {error}"))?;
    // kube_client logs undecodable response bodies in full, and one error without the cluster's name for
    // each attempt while an API server is down. Signpost's own warnings name cluster and object, once for
    // each outage. hickory_server logs every request without a limit.
    for directive in ["kube_client=off", "kube_runtime=off", "hickory_server=error"] {
        filter = filter.add_directive(directive.parse().map_err(|error| format!("{directive}: {error}"))?);
    }
    LOG_QUEUE.start(std::io::stderr()).map_err(|error| format!("cannot start a thread for the log: {error}"))?;
    let builder =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| &LOG_QUEUE).log_internal_errors(false);
    match format {
        LogFormat::Text => builder.with_ansi(std::io::stderr().is_terminal()).with_target(false).init(),
        LogFormat::Json => builder.json().flatten_event(true).init(),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, String> {
        let parsed = Arguments::try_parse_from(line.split(' '));
        parsed.map(|arguments| arguments.command).map_err(|error| error.to_string())
    }

    #[test]
    fn the_options_are_consistent() {
        program().debug_assert();
        for line in [
            "signpost serve --config a.yaml --zone a.example --context a",
            "signpost init --local --image a:1",
            "signpost force-up a --undo --until 1h",
        ] {
            let error = parse(line).expect_err(line);
            assert!(error.contains("cannot be used with"), "{error}");
        }
    }

    #[test]
    fn federate_runs_or_plans() {
        let run = parse("signpost federate --config f.yaml --log debug").unwrap();
        let Command::Federate { config: Some(config), logging, command: None } = run else { panic!("{run:?}") };
        assert_eq!((config.to_str(), logging.log.as_str()), (Some("f.yaml"), "debug"));
        let plan = parse("signpost federate plan --config f.yaml --output json").unwrap();
        let Command::Federate { config: None, command: Some(FederateCommand::Plan { config, output }), .. } = plan
        else {
            panic!("{plan:?}")
        };
        assert!(config.to_str() == Some("f.yaml") && matches!(output.format, OutputFormat::Json));
        for (line, expected) in [
            ("signpost federate", "--config <FILE>"),
            ("signpost federate plan", "--config <FILE>"),
            ("signpost federate --config f.yaml plan", "plan"),
        ] {
            let error = parse(line).expect_err(line);
            assert!(error.starts_with("error: ") && error.contains(expected), "{line}: {error}");
        }
    }
}
