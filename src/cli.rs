//! Command line interface.

mod check;
mod diagnose;
mod directive;
mod dump;
mod explain;
mod federate;
mod known_uids;
mod server;
mod signals;
mod status;

use std::io::{IsTerminal, Write};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand, ValueEnum};
use directive::{DirectiveCommand, DirectiveOptions, DirectiveTarget};
use ipnet::IpNet;
use signpost_core::settings::Config;
use tokio::runtime::Runtime;
use tracing_subscriber::EnvFilter;

use crate::daemon;
use crate::report::dump::DumpRequest;
use crate::report::explain::ExplainRequest;

/// Exit code for a failed command or a check that found problems.
const EXIT_FAILURE: u8 = 1;

/// Authoritative DNS server for federations of Kubernetes clusters.
///
/// A client inside a cluster gets the clusterIP of that cluster first, then the load balancers of the other
/// clusters by distance. A client outside of all clusters gets only the load balancers.
#[derive(Debug, Parser)]
#[command(name = "signpost", version, max_term_width = 100)]
#[command(
    after_help = "Try it without any cluster:\n  signpost serve --config config/demo.yaml\n  dig -p 8053 @127.0.0.1 my-service.my-namespace.my-federation.my-domain.com"
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Serve DNS until SIGTERM or SIGINT.
    ///
    /// SIGHUP reloads the configuration. SIGUSR2 starts a successor process that takes over all sockets.
    Serve {
        /// Configuration file. config/reference.yaml documents every key.
        #[arg(long, short, value_name = "FILE", env = "SIGNPOST_CONFIG")]
        config: PathBuf,
        #[command(flatten)]
        logging: LogArgs,
        /// Take over the sockets of the parent process.
        #[arg(long, hide = true)]
        take_over: bool,
    },
    /// Run the control plane that copies objects of the federation API to all clusters, until SIGTERM or SIGINT.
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
    /// Validate a configuration with its zone files and manifests, and list the services and host names it would serve.
    ///
    /// API servers are not queried; only the kubeconfigs are read. Exits with 1 if there is a problem.
    Check {
        #[command(flatten)]
        config: ConfigFile,
    },
    /// Explain an answer: the view, the client location, and each candidate with its band and the reason.
    ///
    /// Queries the running server over its admin address. With --offline, computes the answer from the
    /// configuration and the manifests.
    ///
    /// Bands are groups of equally near clusters. Band 1 is the nearest.
    Explain {
        /// Domain name to query.
        name: String,
        #[command(flatten)]
        config: ConfigFile,
        /// Record type to query.
        #[arg(long = "type", short = 't', value_name = "TYPE", default_value = "A")]
        rtype: String,
        #[command(flatten)]
        client: ClientArgs,
        /// Read the configuration and the manifests instead of querying the running server.
        #[arg(long)]
        offline: bool,
        /// Output format.
        #[arg(long, value_enum, default_value_t = OutputFormat::Table)]
        output: OutputFormat,
    },
    /// Check the environment of this instance, and suggest a fix for each problem.
    ///
    /// Checks the configuration and zone files; the directory of `state`; API server, clock, identity and
    /// permissions of each cluster; the running server and its listeners over UDP and TCP; the SOA record on
    /// all name servers; and the delegation. Exits with 1 if a check failed.
    Diagnose {
        #[command(flatten)]
        config: ConfigFile,
        /// DNS server inside a cluster that must forward the zones to Signpost. Can be repeated.
        #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = diagnose::parse_stub)]
        stub: Vec<SocketAddr>,
    },
    /// Show the status of the running server: clusters, health and directives.
    Status {
        #[command(flatten)]
        config: ConfigFile,
        /// Output format.
        #[arg(long, value_enum, default_value_t = OutputFormat::Table)]
        output: OutputFormat,
        /// Refresh every 2 s.
        #[arg(long)]
        watch: bool,
    },
    /// Export all records of a zone, as one client would see them, in zone file format.
    ///
    /// Queries the running server over its admin address. With --offline, reads the configuration and the
    /// manifests. If answers vary (load shedding, answer mode `single`), the file contains one of them. A name
    /// without records gets a record of the private type TYPE65280, so that it exists.
    Dump {
        /// Name of the zone.
        zone: String,
        #[command(flatten)]
        config: ConfigFile,
        #[command(flatten)]
        client: ClientArgs,
        /// Read the configuration and the manifests instead of querying the running server.
        #[arg(long)]
        offline: bool,
    },
    /// Omit a cluster, or one of its services or host names, from the answers.
    ///
    /// A service that no other cluster has stays in the answers. The drain is stored as a ConfigMap in the
    /// cluster, where all instances read it. The command returns when the running server has changed its answers.
    ///
    /// --from schedules the drain, and --over moves the traffic away gradually. Shortly before a scheduled drain and
    /// during a gradual one, answers have a TTL of 5 s.
    Drain {
        #[command(flatten)]
        target: DirectiveTarget,
        #[command(flatten)]
        options: DirectiveOptions,
        /// Move the traffic away gradually during this time, such as 30m.
        #[arg(long, value_name = "DURATION")]
        over: Option<String>,
    },
    /// Delete the directive that `drain`, `force-up` or `force-down` wrote.
    Undrain {
        #[command(flatten)]
        target: DirectiveTarget,
        /// Delete the directive that `signpost release` wrote, not the one of `drain`, `force-up` or `force-down`.
        #[arg(long)]
        release: bool,
    },
    /// Treat endpoints as up, regardless of probes and votes.
    ForceUp {
        #[command(flatten)]
        target: DirectiveTarget,
        #[command(flatten)]
        options: DirectiveOptions,
    },
    /// Treat endpoints as down, regardless of probes and votes.
    ///
    /// If all addresses of a service are down, all of them are returned.
    ForceDown {
        #[command(flatten)]
        target: DirectiveTarget,
        #[command(flatten)]
        options: DirectiveOptions,
    },
    /// Release the circuit breaker: remove all endpoints that are down, even if too many failed at once.
    ///
    /// Applies to the instances in this cluster, and to instances that decide alone (`quorum: local`). Ends
    /// after 10 minutes, unless --until is given. To undo it: signpost undrain CLUSTER --release
    Release {
        #[command(flatten)]
        target: DirectiveTarget,
        #[command(flatten)]
        options: DirectiveOptions,
    },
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
        /// Output format.
        #[arg(long, value_enum, default_value_t = OutputFormat::Table)]
        output: OutputFormat,
    },
}

#[derive(Debug, clap::Args)]
struct ConfigFile {
    /// Configuration file.
    #[arg(id = "config", long, short, value_name = "FILE", env = "SIGNPOST_CONFIG")]
    path: PathBuf,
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
    match Arguments::parse().command {
        Command::Serve { config, logging, take_over } => {
            run_logged(&logging, || daemon::serve(config, take_over).map_err(|error| error.to_string()))
        }
        Command::Federate { command: Some(FederateCommand::Plan { config, output }), .. } => {
            // Refused Secrets are only logged.
            let start = start_logging(LogFormat::Text, "warn").and_then(|()| handle_signals());
            print_result(start.and_then(|()| federate::plan(&config, output)))
        }
        Command::Federate { config, logging, command: None } => {
            let config = config.expect("clap requires --config without a subcommand");
            run_logged(&logging, || crate::federate::run(&config).map_err(|error| error.to_string()))
        }
        Command::Diagnose { config, stub } => match handle_signals() {
            Ok(()) => diagnose::run(&config.path, &stub),
            Err(error) => fail(&error),
        },
        Command::Status { config, output, watch } => status::run(&config.path, output, watch),
        Command::Dump { zone, config, client: ClientArgs { client, cluster, subnet }, offline } => {
            let request = DumpRequest { zone, cluster, client, subnet };
            print_result(dump::run(&config.path, &request, offline))
        }
        Command::Explain { name, config, rtype, client: ClientArgs { client, cluster, subnet }, offline, output } => {
            let request = ExplainRequest { name, rtype, client, cluster, subnet };
            let text = explain::run(&config.path, request, offline).and_then(|explanation| match output {
                OutputFormat::Table => Ok(explanation.to_string()),
                OutputFormat::Json => {
                    serde_json::to_string_pretty(&explanation).map(|text| text + "\n").map_err(|e| e.to_string())
                }
            });
            print_result(text)
        }
        Command::Drain { target, options, over } => run_directive(target, DirectiveCommand::Drain { options, over }),
        Command::Undrain { target, release } => run_directive(target, DirectiveCommand::Delete { release }),
        Command::Release { target, options } => run_directive(target, DirectiveCommand::Release(options)),
        Command::ForceUp { target, options } => run_directive(target, DirectiveCommand::ForceUp(options)),
        Command::ForceDown { target, options } => run_directive(target, DirectiveCommand::ForceDown(options)),
        Command::Check { config } => match check::check(&config.path, &mut std::io::stdout().lock()) {
            Ok(check::CheckResult::Valid) => ExitCode::SUCCESS,
            Ok(check::CheckResult::HasProblems) => ExitCode::from(EXIT_FAILURE),
            // The reader closed the pipe, as in `signpost check | head`.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            Err(error) => fail(&format!("cannot write: {error}")),
        },
    }
}

/// Starts the log and runs a command that writes to it.
fn run_logged(logging: &LogArgs, command: impl FnOnce() -> Result<(), String>) -> ExitCode {
    match start_logging(logging.log_format, &logging.log).and_then(|()| command()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn run_directive(target: DirectiveTarget, command: DirectiveCommand) -> ExitCode {
    print_result(handle_signals().and_then(|()| directive::run(target, command)).map(|text| text + "\n"))
}

/// Makes termination signals also kill running credential plugins. Commands that may start a plugin call this first.
fn handle_signals() -> Result<(), String> {
    signals::kill_plugins_on_signals().map_err(|error| format!("cannot receive signals: {error}"))
}

fn load(path: &Path) -> Result<Config, String> {
    crate::config::load(path).map_err(|errors| errors.to_string())
}

/// Creates a runtime on which a command waits for its requests.
fn runtime() -> Result<Runtime, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| format!("cannot start the runtime: {error}"))
}

/// Prints the error on standard error, with the program's name on each line.
fn fail(error: &str) -> ExitCode {
    for line in error.lines() {
        eprintln!("signpost: {line}");
    }
    ExitCode::from(EXIT_FAILURE)
}

/// Prints the text on standard output, or the error on standard error. A closed pipe is not an error.
fn print_result(text: Result<String, String>) -> ExitCode {
    match text.map(|text| std::io::stdout().write_all(text.as_bytes())) {
        Ok(Err(error)) if error.kind() != std::io::ErrorKind::BrokenPipe => fail(&error.to_string()),
        Ok(_) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn start_logging(format: LogFormat, filter: &str) -> Result<(), String> {
    let filter: EnvFilter = filter.parse().map_err(|error| format!("--log {filter}: {error}"))?;
    // kube_client logs undecodable response bodies in full, and one error without the cluster's name for
    // each attempt while an API server is down. Signpost's own warnings name cluster and object, once for
    // each outage.
    let mut filter = filter;
    for directive in ["kube_client=off", "kube_runtime=off"] {
        filter = filter.add_directive(directive.parse().map_err(|error| format!("{directive}: {error}"))?);
    }
    // A line that cannot be written, for example because the disk is full, is lost. Reporting that on stderr
    // would panic.
    let builder =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).log_internal_errors(false);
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
    fn federate_runs_or_plans() {
        let run = parse("signpost federate --config f.yaml --log debug").unwrap();
        let Command::Federate { config: Some(config), logging, command: None } = run else { panic!("{run:?}") };
        assert_eq!((config.to_str(), logging.log.as_str()), (Some("f.yaml"), "debug"));
        let plan = parse("signpost federate plan --config f.yaml --output json").unwrap();
        let Command::Federate { config: None, command: Some(FederateCommand::Plan { config, output }), .. } = plan
        else {
            panic!("{plan:?}")
        };
        assert!(config.to_str() == Some("f.yaml") && matches!(output, OutputFormat::Json));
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
