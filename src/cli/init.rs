//! `signpost init` and `signpost kubeconfig`: options, and the question before a change.

use std::io::{self, Write};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use signpost_core::model::parse_duration;

use super::{ConfigFile, handle_signals};
use crate::config::{DEFAULT_FILE, parse_path};
use crate::setup::{self, Account, Cluster, ContextChoice, ContextSelection, Plan, Production, ProductionOptions};
use crate::source::access::runtime;

#[derive(Debug, Args)]
pub struct InitArgs {
    #[command(flatten)]
    selection: ContextSelection,
    #[command(flatten)]
    production: ProductionOptions,
    /// Install nothing. Prepare a server on this machine, which reads each cluster with a token that does not expire.
    #[arg(long, conflicts_with = "ProductionOptions")]
    local: bool,
    /// Public address of such a server, for the NS records. Repeat it for each server.
    #[arg(long = "name-server", value_name = "ADDRESS", requires = "local")]
    name_servers: Vec<IpAddr>,
    /// Publish the names at a DNS provider instead of delegating the zones. CONTEXT is the cluster in which ExternalDNS runs.
    /// Implies --local.
    #[arg(long, value_name = "CONTEXT", conflicts_with_all = ["remove", "name_servers", "ProductionOptions"])]
    publish: Option<String>,
    /// Sign the zones with DNSSEC, and create their keys.
    #[arg(long, conflicts_with_all = ["remove", "publish"])]
    dnssec: bool,
    #[command(flatten)]
    config: ConfigFile,
    /// Undo this command, with --context only for these clusters. Nothing that a Helm release needs is deleted.
    #[arg(long)]
    remove: bool,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
}

/// Shows the plan, asks, and carries it out. Returns the next steps for the user.
pub fn run(arguments: &InitArgs) -> Result<String, String> {
    let InitArgs { selection, production, local, name_servers, publish, dnssec, config, remove, yes } = arguments;
    handle_signals(Some("interrupted: run the same command again to complete the work"))?;
    let path = config.path.clone().unwrap_or(DEFAULT_FILE.into());
    let runtime = runtime()?;
    let incomplete =
        |error| format!("{error}\nthe work is incomplete: remove the cause, then run the same command again");
    if !(*local || publish.is_some() || setup::is_local(&path) || *remove && !Production::exists(&path)) {
        let plan = runtime.block_on(Production::plan(&path, selection, production, *dnssec, *remove))?;
        confirm(&plan.to_string(), plan.is_empty() || *yes)?;
        return runtime.block_on(plan.apply()).map_err(incomplete);
    } else if *production != ProductionOptions::default() {
        return Err("this directory is set up with --local: run `signpost init --remove` first".to_owned());
    }
    let plan = match remove {
        true => runtime.block_on(Plan::for_removal(&path, selection))?,
        false => runtime.block_on(Plan::for_setup(&path, selection, name_servers, publish.as_deref(), *dnssec))?,
    };
    confirm(&plan.to_string(), plan.is_empty() || *yes)?;
    runtime.block_on(plan.apply()).map_err(incomplete)
}

/// Shows a plan, and asks unless it `is_confirmed`. Fails if the plan cannot be shown.
fn confirm(plan: &str, is_confirmed: bool) -> Result<(), String> {
    let show = |text: &str| io::stdout().write_all(text.as_bytes()).and_then(|()| io::stdout().flush());
    show(plan).map_err(|error| format!("cannot show the plan: {error}"))?;
    if !is_confirmed {
        let mut answer = String::new();
        let asked = show("\nContinue? [y/N] ").and_then(|()| io::stdin().read_line(&mut answer));
        if asked.is_err() || !["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()) {
            return Err("nothing was changed: answer y, or use --yes".to_owned());
        }
    }
    Ok(())
}

#[derive(Debug, Args)]
pub struct KubeconfigArgs {
    /// File to write. An existing one is only replaced if this command has written it.
    #[arg(value_parser = parse_path)]
    file: PathBuf,
    /// Context of your kubeconfig that may create tokens in the cluster.
    #[arg(long, value_name = "NAME")]
    context: String,
    /// Your kubeconfig. Default: as for kubectl.
    #[arg(long, value_name = "FILE", value_parser = parse_path)]
    kubeconfig: Option<PathBuf>,
    /// Service account in the namespace signpost.
    #[arg(long, value_enum, default_value_t = Account::Signpost)]
    account: Account,
    /// Time until the token expires, such as 30d; the API server may grant less. Default: the token does not expire, and is
    /// revoked by deleting the Secret that the command prints.
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration(text).ok_or("expected a duration such as 12h or 30d"))]
    duration: Option<Duration>,
}

/// Writes the kubeconfig. Returns a sentence that says how long its token is valid.
pub fn write_kubeconfig(arguments: &KubeconfigArgs) -> Result<String, String> {
    let KubeconfigArgs { file, context, kubeconfig, account, duration } = arguments;
    handle_signals(None)?;
    runtime()?.block_on(async {
        let cluster =
            Cluster::connect(ContextChoice { kubeconfig: kubeconfig.clone(), ..ContextChoice::named_after(context) })
                .await?;
        setup::write_kubeconfig(&cluster, *account, *duration, file).await
    })
}
