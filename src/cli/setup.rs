//! `signpost init`, `apply`, `remove` and `kubeconfig`: options, and the question before a change.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use signpost_core::model::parse_duration;

use super::{ConfigFile, handle_signals};
use crate::config::{DEFAULT_FILE, parse_path};
use crate::setup::{self, Account, Cluster, ContextChoice, ContextSelection, HelmOptions, InitOptions, Plan};
use crate::source::access::runtime;

#[derive(Debug, Args)]
pub struct InitArgs {
    #[command(flatten)]
    options: InitOptions,
    #[command(flatten)]
    common: PlanArgs,
}

// Options of `signpost apply` and `signpost remove`. clap would show a documentation comment in the help.
#[derive(Debug, Args)]
pub struct ChangeArgs {
    #[command(flatten)]
    contexts: ContextSelection,
    #[command(flatten)]
    helm: HelmOptions,
    #[command(flatten)]
    common: PlanArgs,
}

// Options of all commands that show a plan.
#[derive(Debug, Args)]
struct PlanArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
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
    #[arg(long, value_name = "DURATION", value_parser = parse_lifetime)]
    duration: Option<Duration>,
}

pub fn init(InitArgs { options, common }: &InitArgs) -> Result<String, String> {
    common.run(setup::plan_init(&common.config_path(), options))
}

pub fn apply(ChangeArgs { contexts, helm, common }: &ChangeArgs) -> Result<String, String> {
    common.run(setup::plan_apply(&common.config_path(), contexts, helm))
}

pub fn remove(ChangeArgs { contexts, helm, common }: &ChangeArgs) -> Result<String, String> {
    common.run(setup::plan_removal(&common.config_path(), contexts, helm))
}

impl PlanArgs {
    /// Returns the path of the configuration file, which need not exist.
    fn config_path(&self) -> PathBuf {
        self.config.path.clone().unwrap_or_else(|| DEFAULT_FILE.into())
    }

    /// Makes the plan, shows it, asks, and carries it out. Returns the next steps for the user.
    fn run(&self, planning: impl Future<Output = Result<Plan, setup::Error>>) -> Result<String, String> {
        handle_signals(Some("interrupted: run the same command again to complete the work"))?;
        let runtime = runtime()?;
        let plan = runtime.block_on(planning).map_err(|error| error.to_string())?;

        show(&plan.to_string()).map_err(|error| format!("cannot show the plan: {error}"))?;
        if !self.yes && !plan.is_empty() && !ask_to_continue().unwrap_or(false) {
            return Err("nothing was changed: answer y, or use --yes".to_owned());
        }
        runtime.block_on(plan.carry_out()).map_err(|error| {
            format!("{error}\nthe work is incomplete: remove the cause, then run the same command again")
        })
    }
}

fn show(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

fn ask_to_continue() -> io::Result<bool> {
    show("\nContinue? [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}

fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration such as 12h or 30d")
}

/// Writes the kubeconfig. Returns a sentence that says how long its token is valid.
pub fn write_kubeconfig(arguments: KubeconfigArgs) -> Result<String, String> {
    let KubeconfigArgs { file, context, kubeconfig, account, duration } = arguments;
    handle_signals(None)?;
    let written = runtime()?.block_on(async {
        let cluster = Cluster::connect(ContextChoice { kubeconfig, ..ContextChoice::named_after(&context) }).await?;
        setup::write_kubeconfig(&cluster, account, duration, &file).await
    });
    written.map_err(|error| error.to_string())
}
