//! List of the commands by task, and advice for an option that belongs to another command.

use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Headings of the help, each with its commands.
const TASKS: [(&str, &[&str]); 4] = [
    ("Set up", &["init", "apply", "remove", "keys", "kubeconfig"]),
    ("Run", &["serve", "publish", "federate", "reload"]),
    ("Inspect", &["status", "explain", "history", "dump", "check", "diagnose"]),
    ("Steer traffic", &["drain", "undrain", "force-up"]),
];

/// Commands that the help only names, because they are needed once.
const FOR_SHELLS_AND_EDITORS: [&str; 3] = ["completions", "man", "schema"];

/// Commands that are easily confused with each other.
const SETUP_COMMANDS: [&str; 3] = ["init", "apply", "remove"];

/// Replaces the list of commands in the help of `program`, because clap has no headings for commands.
pub fn group_commands(program: Command) -> Command {
    let heading_style = program.get_styles().get_header();
    let name_style = program.get_styles().get_literal();
    let mut list = String::new();
    for (heading, names) in TASKS {
        list += &format!("{heading_style}{heading}:{heading_style:#}\n");
        for name in names {
            let command = program.find_subcommand(name).expect("each listed command exists");
            let summary = command.get_about().expect("each command has a summary");
            list += &format!("  {name_style}{name:12}{name_style:#}{summary}\n");
        }
        list.push('\n');
    }
    list += &format!("For shells and editors: {}\n", FOR_SHELLS_AND_EDITORS.join(", "));
    list += "`signpost help COMMAND` shows the options of a command, and `signpost --version` the version.";
    program.help_template(format!("{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{{after-help}}"))
}

/// Adds a tip to the `error` for an option that only another one of `init`, `apply` and `remove` has. `used` is the command
/// that the user has typed.
pub fn suggest_other_command(program: &Command, used: &str, error: &mut clap::Error) {
    if error.kind() != ErrorKind::UnknownArgument || !SETUP_COMMANDS.contains(&used) {
        return;
    }
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else { return };
    let Some(owner) = SETUP_COMMANDS.into_iter().find(|name| has_option(program, name, option)) else { return };
    let tip = format!("{option} is an option of `signpost {owner}`");
    // clap has guessed a similar option of the same command, and has put it into the usage.
    error.remove(ContextKind::SuggestedArg);
    error.remove(ContextKind::Usage);
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
}

/// Reports whether the command `name` has an option such as `--zone`.
fn has_option(program: &Command, name: &str, option: &str) -> bool {
    let Some(long) = option.strip_prefix("--") else { return false };
    let command = program.find_subcommand(name).expect("each listed command exists");
    command.get_arguments().any(|argument| argument.get_long() == Some(long))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::program;

    #[test]
    fn the_help_lists_each_command_once_and_on_one_line() {
        let mut listed: Vec<&str> = TASKS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        listed.extend(FOR_SHELLS_AND_EDITORS);
        listed.sort_unstable();
        let mut program = program();
        let mut existing: Vec<&str> = program.get_subcommands().map(Command::get_name).collect();
        existing.sort_unstable();
        assert_eq!(listed, existing);

        let help = program.render_help().to_string();
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }

    #[test]
    fn an_option_of_another_command_names_that_command() {
        let mut error = program().try_get_matches_from(["signpost", "apply", "--image", "a:1"]).unwrap_err();
        suggest_other_command(&program(), "apply", &mut error);
        assert!(error.to_string().contains("--image is an option of `signpost init`"), "{error}");
    }
}
