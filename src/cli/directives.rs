//! Arguments and output of `signpost drain`, `undrain` and `force-up`.

use std::time::Duration;

use clap::Args;
use signpost_core::model::parse_duration;
use signpost_core::settings::Config;

use super::{ConfigFile, Output, OutputFormat, to_json};
use crate::config::{config_option, shell_word};
use crate::directives::{self, ClusterAccess, DirectiveCommand};
use crate::source::directive::start;

#[derive(Debug, Args)]
pub struct DirectiveArgs {
    /// Cluster, or one service or host name of it.
    #[arg(value_name = "CLUSTER[/NAMESPACE/SERVICE|/HOST]")]
    target: String,
    #[command(flatten)]
    config: ConfigFile,
    #[command(flatten)]
    access: ClusterAccess,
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

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a duration such as 30s or 5m".to_owned())
}

/// Writes or deletes a directive (operator's override, such as a drain). Returns the output for the user.
pub fn run(target: DirectiveArgs, command: DirectiveCommand) -> Result<String, String> {
    let config = crate::config::load(&target.config.path()?).map_err(|errors| errors.to_string())?;
    let wait = (!target.no_wait).then_some(target.timeout);
    let (data, state) = directives::apply(&config, &target.target, &command, &target.access, wait)?;
    let verb = if matches!(command, DirectiveCommand::Undrain { .. }) { "drain" } else { "undrain" };
    let undo = data.is_some().then(|| undo_command(verb, &target, &config));
    if let OutputFormat::Json = target.output.format {
        return to_json(&serde_json::json!({"target": target.target, "directive": data, "state": state, "undo": undo}));
    }
    let Some((data, undo)) = data.zip(undo) else {
        return Ok(format!("{}: directive deleted ({state})\n", target.target));
    };
    let mut text = format!("{}: {} from {}", target.target, data["action"], start(&data).unwrap_or("now"));
    for key in ["over", "until"] {
        if let Some(value) = data.get(key) {
            text += &format!(" {key} {value}");
        }
    }
    Ok(text + &format!(" ({state}); to undo: {undo}\n"))
}

/// Returns the command `verb`, which reverts the directive. It repeats all options that it needs, so that it can be pasted.
fn undo_command(verb: &str, target: &DirectiveArgs, config: &Config) -> String {
    let no_wait = if target.no_wait { " --no-wait" } else { "" };
    let (config, access) = (config_option(&config.path), target.access.options());
    format!("signpost {verb} {}{config}{access}{no_wait}", shell_word(&target.target))
}
