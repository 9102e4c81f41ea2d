//! Arguments and output of `signpost drain`, `undrain` and `force-up`.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use signpost_core::model::{Label, parse_duration};
use signpost_core::settings::Config;

use super::server::{PodArgs, read_hints};
use super::{ConfigFile, Output, OutputFormat, handle_signals, to_json};
use crate::admin::client::Server;
use crate::config::{ConfigOrigin, DEFAULT_FILE, PodHints, config_option, shell_word};
use crate::directives::{self, ClusterAccess, DirectiveCommand, DirectiveFailure, describe_drain_by_weight};
use crate::source::directive::start;

#[derive(Debug, Args)]
pub struct DirectiveArgs {
    /// Cluster, or one service or host name of it. NAME is a DNS name, the host name of a route, SERVICE.NAMESPACE or
    /// NAMESPACE/SERVICE.
    #[arg(value_name = "CLUSTER[/NAME]")]
    target: String,
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    access: ClusterAccess,
    /// Namespace of Signpost's pods. Default: the one in the configuration file, or signpost.
    #[arg(long, short, value_name = "NAME", value_parser = Label::parse)]
    namespace: Option<Label>,
    /// Time to wait until the running server has changed its answers.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
    /// Do not require a running server: check neither whether the target exists, nor whether the answers have changed.
    /// The identity of the cluster is still verified.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    output: Output,
}

impl DirectiveArgs {
    /// Returns the name of the cluster in the target.
    fn cluster(&self) -> &str {
        self.target.split_once('/').map_or(&self.target, |(cluster, _)| cluster)
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a duration such as 30s or 5m".to_owned())
}

/// Writes or deletes a directive (operator's override, such as a drain). Returns the output for the user.
pub fn run(target: DirectiveArgs, command: DirectiveCommand) -> Result<String, String> {
    handle_signals(None)?;
    let (config, server) =
        find_server(&target).map_err(|failure| describe_failure(failure, &target, &command, None))?;
    let server = server.or_suggest("--no-wait");
    let wait = (!target.no_wait).then_some(target.timeout);
    let (data, state) = directives::apply(&config, &server, &target.target, &command, &target.access, wait)
        .map_err(|failure| describe_failure(failure, &target, &command, Some(&server)))?;

    let undo = undo_command(&command, &target);
    if let OutputFormat::Json = target.output.format {
        return to_json(&serde_json::json!({"target": target.target, "directive": data, "state": state, "undo": undo}));
    }
    let Some(data) = data else {
        return Ok(format!("{}: directive deleted ({state})\n", target.target));
    };
    let mut text = format!("{}: {} from {}", target.target, data["action"], start(&data).unwrap_or("now"));
    for key in ["over", "until"] {
        if let Some(value) = data.get(key) {
            text += &format!(" {key} {value}");
        }
    }
    let undo = undo.expect("each written directive can be undone");
    Ok(format!("{text} ({state}); to undo: {undo}\n"))
}

/// Returns the message of a failure. If a drain has failed because the API server is down, adds the way to drain without it.
/// `server` is `None` if no pod has answered.
fn describe_failure(
    failure: DirectiveFailure,
    target: &DirectiveArgs,
    command: &DirectiveCommand,
    server: Option<&Server>,
) -> String {
    if !failure.is_api_down || !matches!(command, DirectiveCommand::Drain { .. }) {
        return failure.message;
    }
    let path = target.config.path().ok();
    let hints = read_hints(path.as_deref());
    // A cluster that a Secret registers has no entry, and therefore no weight of its own.
    if !hints.clusters.is_empty() && hints.clusters.iter().all(|name| name.as_str() != target.cluster()) {
        return failure.message;
    }
    let file = path.as_deref().unwrap_or(Path::new(DEFAULT_FILE));
    let is_for_pods = hints.is_for_pods || server.is_none_or(|server| server.pod().is_some());
    format!("{}\n{}", failure.message, describe_drain_by_weight(target.cluster(), file, is_for_pods))
}

/// Returns the configuration, and the server that confirms the directive.
fn find_server(target: &DirectiveArgs) -> Result<(Config, Server), DirectiveFailure> {
    let path = target.config.path();
    let loaded = path.clone().and_then(|path| crate::config::load(&path).map_err(|errors| errors.to_string()));
    let path = path.as_deref().ok();
    let pods = PodArgs {
        context: target.access.context.clone(),
        kubeconfig: target.access.kubeconfig.clone(),
        namespace: target.namespace.clone(),
    };
    if pods.selects_pods(path) && !loaded.as_ref().is_ok_and(|config| has_local_server(target, config, path)) {
        let pod_error = match find_pod(&pods, path, target.cluster()) {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        let DirectiveFailure { message, is_api_down } = pod_error;
        let remedy = match &loaded {
            Err(file_error) => Some(format!("\n{file_error}")),
            Ok(_) if target.no_wait => None,
            Ok(_) => Some(", start a server, or use --no-wait".to_owned()),
        };
        if let Some(remedy) = remedy {
            return Err(DirectiveFailure { message: message + &remedy, is_api_down });
        }
        eprintln!("warning: {message}");
    }
    let config = loaded?;
    let server = Server::of(&config);
    Ok((config, server))
}

/// Reports whether the command concerns a server outside of pods. --context and --kubeconfig then only select the
/// credentials for writing.
fn has_local_server(target: &DirectiveArgs, config: &Config, path: Option<&Path>) -> bool {
    !read_hints(path).is_for_pods && (target.no_wait || Server::of(config).is_listening())
}

/// Returns a pod with its configuration. If `cluster` has none that works, a pod in another cluster does as well.
fn find_pod(pods: &PodArgs, path: Option<&Path>, cluster: &str) -> Result<(Config, Server), DirectiveFailure> {
    let mut search = pods.search(path, Some(cluster));
    if let Some(given) = &pods.context {
        search.contexts.extend(pods.guess_contexts(path, None).into_iter().filter(|guessed| guessed.name != *given));
    } else if let Some(path) = path {
        // Without the zones of the file, a guessed context could lead to another federation.
        PodHints::load(path).map_err(|_| "no pod was asked: select a cluster with --context".to_owned())?;
    }
    // Pods are reached through their API server, so its outage also looks like this.
    let has_contexts = !search.contexts.is_empty();
    let server = Server::in_pod(search).map_err(|message| DirectiveFailure { message, is_api_down: has_contexts })?;
    let config = ConfigOrigin::Options(server.text("/outline", ())?).load();
    let config = config.map_err(|errors| format!("{server} accepts no directives: {errors}"))?;
    Ok((Config { path: path.unwrap_or(Path::new(DEFAULT_FILE)).to_owned(), ..config }, server))
}

/// Returns the command that reverts `command`, or `None` after a deletion. It repeats all options that it needs, so that it
/// can be pasted.
fn undo_command(command: &DirectiveCommand, target: &DirectiveArgs) -> Option<String> {
    let verb = match command {
        DirectiveCommand::Drain { .. } => "undrain",
        DirectiveCommand::Undrain { .. } => "drain",
        DirectiveCommand::ForceUp(_) => "force-up --undo",
        DirectiveCommand::DeleteDrain | DirectiveCommand::DeleteForceUp => return None,
    };
    let no_wait = if target.no_wait { " --no-wait" } else { "" };
    let config = target.config.path().map(|path| config_option(&path)).unwrap_or_default();
    let namespace = target.namespace.as_ref().map(|name| format!(" --namespace {name}")).unwrap_or_default();
    let access = target.access.options() + &namespace;
    Some(format!("signpost {verb} {}{config}{access}{no_wait}", shell_word(&target.target)))
}
