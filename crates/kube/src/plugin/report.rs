//! Report about a failed credential plugin: its own message, and the command to run by hand.
//!
//! Reports contain no secrets. Values of variables are never shown, and secret arguments are masked.

use std::fmt;
use std::path::Path;

use kube::config::ExecConfig;

/// Number of bytes that are kept from the beginning of a plugin's message, and from its end. The cause is
/// usually in the first line or, after a stack trace, in the last one.
const MAX_PART_BYTES: usize = 300;
/// Text in place of something that is not shown.
const OMITTED: &str = "...";
/// Words that mark an argument or variable as secret if its name ends with one, as in `--client-secret`.
const SECRET_WORDS: [&str; 6] = ["key", "passphrase", "passwd", "password", "secret", "token"];

/// Beginning and end of a plugin's standard error output.
#[derive(Debug, Default)]
pub struct PluginMessage {
    beginning: Vec<u8>,
    end: Vec<u8>,
    is_shortened: bool,
}

impl PluginMessage {
    pub fn from_bytes(bytes: &[u8]) -> PluginMessage {
        let mut message = PluginMessage::default();
        message.add(bytes);
        message
    }

    pub fn add(&mut self, bytes: &[u8]) {
        let (beginning, end) = bytes.split_at(bytes.len().min(MAX_PART_BYTES - self.beginning.len()));
        self.beginning.extend(beginning);
        self.end.extend(end);
        let excess = self.end.len().saturating_sub(MAX_PART_BYTES);
        self.end.drain(..excess);
        self.is_shortened |= excess > 0;
    }

    /// Returns the message in one line without control characters, or `None` if it is empty.
    pub fn text(&self) -> Option<String> {
        let text = if self.is_shortened {
            format!("{} {OMITTED} {}", decode_part(&self.beginning), decode_part(&self.end))
        } else {
            String::from_utf8_lossy(&[&self.beginning[..], &self.end].concat()).into_owned()
        };
        let text = without_escape_sequences(&text);
        let lines: Vec<String> = text
            .lines()
            .map(|line| line.replace(char::is_control, "").trim().to_owned())
            .filter(|line| !line.is_empty())
            .collect();
        (!lines.is_empty()).then(|| lines.join(" | "))
    }
}

/// Decodes a part of a text in UTF-8. Characters that the cut has split at either end are dropped.
fn decode_part(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_matches(char::REPLACEMENT_CHARACTER).to_owned()
}

/// Removes escape sequences for colours (ECMA-48 section 5.4).
fn without_escape_sequences(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        // A sequence consists of parameters, such as `1;31`, and one final letter.
        let after_parameters = part.trim_start_matches(|character: char| ('\x20'..='\x3f').contains(&character));
        plain += after_parameters.get(1..).unwrap_or_default();
    }
    plain
}

/// Description of a plugin's failure for log messages and `signpost diagnose`.
pub struct PluginReport<'a> {
    pub problem: &'a str,
    pub exec: &'a ExecConfig,
    /// Value of the variable `KUBERNETES_EXEC_INFO`, which some plugins need.
    pub info: &'a str,
    pub message: &'a PluginMessage,
}

impl fmt::Display for PluginReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.problem)?;
        if let Some(text) = self.message.text() {
            write!(f, ": {}", mask_secrets(text, self.exec))?;
        }
        let command = self.command();
        let hint = if command.contains(OMITTED) { " (the kubeconfig contains the omitted values)" } else { "" };
        write!(f, "; to test the plugin, run as the user of signpost{hint}: {command}")
    }
}

impl PluginReport<'_> {
    /// Returns the shell command that runs the plugin in the same way.
    fn command(&self) -> String {
        let mut words: Vec<String> =
            variables(self.exec).map(|(name, _)| format!("{}={OMITTED}", shell_word(name))).collect();
        words.push(format!("KUBERNETES_EXEC_INFO={}", shell_word(self.info)));
        words.push(shell_word(self.exec.command.as_deref().unwrap_or_default()));
        for (shown, secret) in arguments(self.exec) {
            words.push(match (shown.strip_suffix('='), secret) {
                (_, None) => shell_word(shown),
                (Some(name), Some(_)) => format!("{}={OMITTED}", shell_word(name)),
                (None, Some(_)) => OMITTED.to_owned(),
            });
        }
        words.join(" ")
    }
}

/// Returns the names and values of the environment variables in the kubeconfig.
pub fn variables(exec: &ExecConfig) -> impl Iterator<Item = (&str, &str)> {
    let variables = exec.env.iter().flatten();
    variables.filter_map(|variable| Some((variable.get("name")?.as_str(), variable.get("value")?.as_str())))
}

/// Reports whether a name such as `--client-secret` or `AWS_SECRET_ACCESS_KEY` belongs to a secret value.
fn is_secret_name(name: &str) -> bool {
    let last = name.rsplit(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    SECRET_WORDS.contains(&last.to_ascii_lowercase().as_str())
}

/// Reports whether the value of an option such as `--token` must be masked: it is neither empty nor an existing path.
fn is_secret(value: &str) -> bool {
    !value.is_empty() && !Path::new(value).exists()
}

/// Splits each argument of a plugin into the part that may be shown, and the secret after it. Secrets are the values in
/// `--token=VALUE` and `--token VALUE`.
fn arguments(exec: &ExecConfig) -> Vec<(&str, Option<&str>)> {
    let mut parts = Vec::new();
    let mut previous = "";
    for argument in exec.args.iter().flatten().map(String::as_str) {
        let follows_secret_option = previous.starts_with('-') && is_secret_name(previous);
        if follows_secret_option && is_secret(argument) {
            parts.push(("", Some(argument)));
        } else if let Some((name, value)) = argument.split_once('=')
            && is_secret_name(name)
            && is_secret(value)
        {
            parts.push((&argument[..=name.len()], Some(value)));
        } else {
            parts.push((argument, None));
        }
        previous = argument;
    }
    parts
}

/// Masks the secret values of the kubeconfig in a plugin's message.
fn mask_secrets(mut text: String, exec: &ExecConfig) -> String {
    for (name, value) in variables(exec) {
        if is_secret_name(name) && is_secret(value) {
            text = text.replace(value, OMITTED);
        }
    }
    for (_, secret) in arguments(exec) {
        if let Some(secret) = secret {
            text = text.replace(secret, OMITTED);
        }
    }
    text
}

/// Quotes a word for the shell if necessary.
fn shell_word(word: &str) -> String {
    let is_plain = word.chars().all(|character| character.is_ascii_alphanumeric() || "-_./:=@%+,".contains(character));
    if is_plain && !word.is_empty() {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_message_is_one_line_with_its_beginning_and_end() {
        let text = |bytes: &[u8]| PluginMessage::from_bytes(bytes).text();
        assert_eq!(text(b""), None);
        assert_eq!(text(b"\n \r\n"), None);
        assert_eq!(
            text(b"\x1b[1;31mError:\x1b[0m expired\r\n\n  run `aws sso login`\n").as_deref(),
            Some("Error: expired | run `aws sso login`")
        );
        let long = format!("Traceback\n{}\nthe cause", "é".repeat(5_000));
        let mut message = PluginMessage::default();
        long.as_bytes().chunks(7).for_each(|part| message.add(part));
        let text = message.text().unwrap();
        assert!(text.starts_with("Traceback | é") && text.ends_with("é | the cause"), "{text}");
        assert!(text.len() < 2 * MAX_PART_BYTES + 20 && text.contains("é ... é"), "{text}");
    }

    #[test]
    fn the_command_runs_the_plugin_without_showing_secrets() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display().to_string();
        let exec: ExecConfig = serde_json::from_value(json!({
            "command": "get-token", "env": [{"name": "PROFILE", "value": "prod"}, {"name": "API_KEY", "value": "k3y"}],
            "args": ["--name", "it's", "--client-secret=s1", "--password", "s2", "--token", path, "-v", "--secret", "", "a b"],
        }))
        .unwrap();
        let report = |exec: &ExecConfig, message: &[u8]| {
            let message = PluginMessage::from_bytes(message);
            PluginReport { problem: "it failed", exec, info: r#"{"kind":1}"#, message: &message }.to_string()
        };
        assert_eq!(
            report(&exec, b"k3y of prod is invalid"),
            format!(
                "it failed: ... of prod is invalid; to test the plugin, run as the user of signpost (the kubeconfig contains \
                 the omitted values): PROFILE=... API_KEY=... KUBERNETES_EXEC_INFO='{{\"kind\":1}}' get-token --name 'it'\\''s' \
                 --client-secret=... --password ... --token {path} -v --secret '' 'a b'"
            )
        );
        let plain = serde_json::from_value(json!({"command": "/bin/plugin"})).unwrap();
        assert_eq!(
            report(&plain, b""),
            "it failed; to test the plugin, run as the user of signpost: KUBERNETES_EXEC_INFO='{\"kind\":1}' /bin/plugin"
        );
    }
}
