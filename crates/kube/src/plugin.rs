//! Credential plugins (`exec` in a kubeconfig, API group client.authentication.k8s.io).
//!
//! The kube crate's own support is not used. It runs a plugin several times per client, cannot stop a plugin
//! that hangs, and starts another one for each request meanwhile.

mod process;
mod report;

use std::io;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::future::{Either, join, select};
use jiff::Timestamp;
use kube::client::AuthError;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use serde::Deserialize;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use self::process::PluginProcess;
pub use self::process::kill_plugins;
use self::report::{PluginMessage, PluginReport, variables};
use crate::text::shorten;

/// Size limit for a plugin's output. A certificate chain with its key takes about 10,000 bytes.
const MAX_OUTPUT_BYTES: u64 = 256 << 10;
/// Time before its expiry at which a credential is renewed. A credential that is valid for less than two minutes is renewed
/// after half of its lifetime instead.
const RENEWAL_MARGIN: Duration = Duration::from_secs(60);
/// Time limit for reading the remaining standard output and error of a plugin that has exited. A process that has left the
/// plugin's process group may keep the pipes open.
const REST_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Deserialize)]
struct ExecCredential {
    status: Option<Credential>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Credential {
    token: Option<String>,
    /// Certificate chain in PEM format.
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    /// Expiry time in RFC 3339 format.
    expiration_timestamp: Option<String>,
}

/// Reports whether a kubeconfig user needs its exec plugin: it has one, and no other credentials that take precedence.
fn uses_plugin(user: &AuthInfo) -> bool {
    let basic = user.username.is_some() && user.password.is_some();
    user.exec.is_some() && !basic && user.token.is_none() && user.token_file.is_none() && user.auth_provider.is_none()
}

/// Runs the exec plugin of a kubeconfig `user`, if it needs one, and stores the resulting credential in `user`. Returns the
/// time at which the credential must be renewed, if it expires. Errors never contain the plugin's standard output, which
/// may include a token.
pub async fn fetch_credential(user: &mut AuthInfo, time_limit: Duration) -> Result<Option<Instant>, String> {
    let is_used = uses_plugin(user);
    let Some(exec) = user.exec.take_if(|_| is_used) else { return Ok(None) };
    let info = exec_info(&exec)?;
    let mut message = PluginMessage::default();
    let ended = timeout(time_limit, run_plugin(&exec, &info, &mut message)).await;
    let result = match ended {
        Ok(Ok((status, output))) if status.success() => apply_credential(user, &output),
        Ok(Ok((status, _))) => {
            Err(shorten(&format!("{} ended with {status}", exec.command.as_deref().unwrap_or_default())))
        }
        Ok(Err(problem)) => return Err(problem),
        Err(_) => Err(format!("the credential plugin did not end within {time_limit:?}")),
    };
    result
        .map_err(|problem| PluginReport { problem: &problem, exec: &exec, info: &info, message: &message }.to_string())
}

/// Stores the credential that a plugin has printed. Returns the time to run the plugin again.
fn apply_credential(user: &mut AuthInfo, output: &[u8]) -> Result<Option<Instant>, String> {
    let Ok(ExecCredential { status: Some(credential) }) = serde_saphyr::from_slice(output) else {
        return Err("the credential plugin printed no valid ExecCredential".to_owned());
    };
    match (credential.token, credential.client_certificate_data, credential.client_key_data) {
        (token, Some(certificate), Some(key)) => {
            user.client_certificate_data = Some(BASE64_STANDARD.encode(certificate));
            user.client_key_data = Some(BASE64_STANDARD.encode(key).into());
            user.token = token.map(Into::into);
        }
        (Some(token), _, _) => user.token = Some(token.into()),
        (None, _, _) => {
            return Err("the credential plugin printed neither a token nor a certificate with its key".to_owned());
        }
    }

    let Some(expiry) = credential.expiration_timestamp else { return Ok(None) };
    let expiry: Timestamp =
        expiry.parse().map_err(|_| "the credential plugin's expirationTimestamp is not an RFC 3339 time".to_owned())?;
    let lifetime = Duration::try_from(expiry.duration_since(Timestamp::now())).unwrap_or_default();
    Ok(Some(Instant::now() + lifetime - RENEWAL_MARGIN.min(lifetime / 2)))
}

/// Returns the value of the variable `KUBERNETES_EXEC_INFO`, or an error if the plugin cannot run here.
fn exec_info(exec: &ExecConfig) -> Result<String, String> {
    if exec.interactive_mode == Some(ExecInteractiveMode::Always) {
        return Err("the credential plugin requires a terminal (interactiveMode: Always)".to_owned());
    }
    if exec.provide_cluster_info && exec.cluster.is_none() {
        return Err("the credential plugin requires cluster information, but the kubeconfig has none".to_owned());
    }
    let mut spec = json!({"interactive": false});
    if exec.provide_cluster_info {
        spec["cluster"] = json!(exec.cluster);
    }
    Ok(json!({"kind": "ExecCredential", "apiVersion": exec.api_version, "spec": spec}).to_string())
}

/// Runs a plugin and returns its exit status and output. `message` receives its standard error. All processes that the
/// plugin has started are killed when it ends, or when the future is dropped.
async fn run_plugin(
    exec: &ExecConfig,
    info: &str,
    message: &mut PluginMessage,
) -> Result<(ExitStatus, Vec<u8>), String> {
    let program = exec.command.as_deref().ok_or("the credential plugin has no command")?;
    let mut command = Command::new(program);
    command.args(exec.args.iter().flatten()).envs(variables(exec)).env("KUBERNETES_EXEC_INFO", info);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut process =
        PluginProcess::start(&mut command).map_err(|error| describe_start_error(exec, program, &error))?;
    let (stdout, mut stderr) = process.take_pipes().ok_or("the credential plugin has no output")?;

    // Both pipes are read while the plugin runs, because a full pipe would block it.
    let mut output = Vec::new();
    let (ended, read) = {
        let read_output = async { stdout.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await };
        let read_message = async {
            let mut buffer = [0; 1024];
            while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
                message.add(&buffer[..length]);
            }
        };
        match select(pin!(process.wait()), pin!(join(read_output, read_message))).await {
            // A process that the plugin has started, such as `tee`, can still write the rest.
            Either::Left((ended, reading)) => (ended, timeout(REST_TIMEOUT, reading).await.ok()),
            Either::Right((read, end)) => (end.await, Some(read)),
        }
    };

    if let Some((Err(error), ())) = read {
        return Err(format!("the credential plugin's output cannot be read: {error}"));
    }
    let status = match ended {
        Ok(()) => process.finish().await,
        Err(error) => Err(error),
    };
    let status = status.map_err(|error| format!("cannot wait for the end of the credential plugin: {error}"))?;
    Ok((status, output))
}

/// Describes why a plugin was not started.
fn describe_start_error(exec: &ExecConfig, command: &str, error: &io::Error) -> String {
    let problem = shorten(&format!("the credential plugin {command} cannot be run: {error}"));
    if error.kind() != io::ErrorKind::NotFound {
        return problem;
    }
    let path = match std::env::var("PATH") {
        Ok(path) if !command.contains('/') => format!(" (signpost searches {path})"),
        _ => String::new(),
    };
    let hint = exec.install_hint.as_ref().and_then(|hint| PluginMessage::from_bytes(hint.as_bytes()).text());
    let hint = hint.map(|hint| format!(": {hint}")).unwrap_or_default();
    format!("{problem}; install it, or write its path into the kubeconfig{path}{hint}")
}

/// Reports whether `error` means that a credential command failed, rather than that the kubeconfig is invalid.
pub fn has_failed(error: &AuthError) -> bool {
    matches!(
        error,
        AuthError::AuthExecStart(_)
            | AuthError::AuthExecRun { .. }
            | AuthError::AuthExecParse(_)
            | AuthError::AuthExec(_)
            | AuthError::ExecPluginFailed
    )
}

/// Describes an error of the kube crate's own credentials, such as an `auth-provider`. The description contains the
/// message of a failed command, but not its output, which may contain a token.
pub fn describe_auth_error(error: &AuthError) -> String {
    match error {
        AuthError::AuthExecRun { cmd, out } => {
            let message = PluginMessage::from_bytes(&out.stderr).text();
            let message = message.map(|text| format!(": {text}")).unwrap_or_default();
            shorten(&format!("{cmd} ended with {}", out.status)) + &message
        }
        AuthError::AuthExecParse(_) => "the credential plugin printed no valid ExecCredential".to_owned(),
        _ => shorten(&error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Timeout for plugins that end by themselves, long enough for a loaded machine.
    const TIMEOUT: Duration = Duration::from_secs(30);

    fn user_with_script(script: &str) -> AuthInfo {
        let exec = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "/bin/sh", "args": ["-c", script],
                          "env": [{"name": "SECRET", "value": "s3cret"}], "interactiveMode": "Never"});
        serde_json::from_value(json!({"exec": exec})).unwrap()
    }

    fn user_with_status(status: &str) -> AuthInfo {
        user_with_script(&format!("echo '{{\"kind\":\"ExecCredential\",\"status\":{status}}}'"))
    }

    /// Returns the credentials as JSON, including the secret ones.
    fn to_json(user: &AuthInfo) -> serde_json::Value {
        serde_json::to_value(user).unwrap()
    }

    #[tokio::test]
    async fn a_credential_replaces_its_plugin() {
        let mut token = user_with_script(r#"echo "{status: {token: $SECRET}}""#);
        assert_eq!(fetch_credential(&mut token, TIMEOUT).await, Ok(None));
        assert_eq!((token.exec.is_none(), &to_json(&token)["token"]), (true, &json!("s3cret")));

        let mut certificate = user_with_status(r#"{"clientCertificateData":"a\\nb","clientKeyData":"key"}"#);
        assert_eq!(fetch_credential(&mut certificate, TIMEOUT).await, Ok(None));
        let json = to_json(&certificate);
        assert_eq!(json["client-certificate-data"], json!("YQpi"), "base64 of a, line feed, b");
        assert_eq!((&json["client-key-data"], &json["token"]), (&json!("a2V5"), &json!(null)));
    }

    #[tokio::test]
    async fn a_credential_is_renewed_before_it_expires() {
        for (lifetime, margin) in [(3600_i64, 60), (40, 20), (0, 0), (-100, -100)] {
            let expiry = Timestamp::now() - Duration::from_secs(1000) + Duration::from_secs((1000 + lifetime) as u64);
            let before = Instant::now();
            let mut user = user_with_status(&format!(r#"{{"token":"t","expirationTimestamp":"{expiry}"}}"#));
            let renewal =
                fetch_credential(&mut user, TIMEOUT).await.unwrap().expect("the credential has a renewal time");
            let expected = Duration::from_secs((lifetime - margin) as u64);
            // The plugin's runtime reduces the remaining lifetime.
            assert!(renewal + Duration::from_secs(1) >= before + expected, "{lifetime}");
            assert!(renewal <= Instant::now() + expected, "{lifetime}");
        }
    }

    #[tokio::test]
    async fn errors_do_not_contain_the_output() {
        for (mut user, part) in [
            (user_with_script("echo $SECRET; echo $SECRET >&2; exit 3"), "/bin/sh ended with exit status: 3: ...; "),
            (user_with_script("echo $SECRET"), "no valid ExecCredential"),
            (user_with_script("echo '{}'"), "no valid ExecCredential"),
            (user_with_status(r#"{"clientKeyData":"'$SECRET'"}"#), "neither a token nor a certificate"),
            (user_with_status(r#"{"token":"'$SECRET'","expirationTimestamp":"'$SECRET'"}"#), "is not an RFC 3339 time"),
            (user_with_script("exec cat /dev/zero"), "/bin/sh ended with signal: 13 (SIGPIPE)"),
        ] {
            let problem = fetch_credential(&mut user, TIMEOUT).await.expect_err(part);
            assert!(problem.contains(part) && !problem.contains("s3cret"), "{problem}");
        }
        let mut missing = user_with_script("");
        missing.exec.as_mut().unwrap().command = Some("/nowhere/plugin".to_owned());
        let problem = fetch_credential(&mut missing, TIMEOUT).await.unwrap_err();
        assert!(problem.contains("/nowhere/plugin cannot be run"), "{problem}");
        let exec = missing_plugin("no-such-plugin", "see\nhttps://example.com");
        let problem = fetch_credential(&mut exec.clone(), TIMEOUT).await.unwrap_err();
        assert!(
            problem.contains("(signpost searches /") && problem.ends_with(": see | https://example.com"),
            "{problem}"
        );
        let mut hangs = user_with_script("exec sleep 1000");
        let problem = fetch_credential(&mut hangs, Duration::from_millis(100)).await.unwrap_err();
        assert!(problem.starts_with("the credential plugin did not end within 100ms; to test the plugin"), "{problem}");
    }

    fn missing_plugin(command: &str, install_hint: &str) -> AuthInfo {
        serde_json::from_value(json!({"exec": {"command": command, "installHint": install_hint}})).unwrap()
    }

    #[tokio::test]
    async fn errors_contain_the_message_of_the_plugin() {
        let mut fails = user_with_script("echo 'Error: session expired' >&2; echo 'run: login' >&2; exit 255");
        assert_eq!(
            fetch_credential(&mut fails, TIMEOUT).await.unwrap_err(),
            "/bin/sh ended with exit status: 255: Error: session expired | run: login; to test the plugin, run as the user of \
             signpost (the kubeconfig contains the omitted values): SECRET=... \
             KUBERNETES_EXEC_INFO='{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\
             \"spec\":{\"interactive\":false}}' /bin/sh -c 'echo '\\''Error: session expired'\\'' >&2; echo \
             '\\''run: login'\\'' >&2; exit 255'"
        );
        // The message of a plugin that waits for a person, and of one with an invalid output.
        let mut waits = user_with_script("echo 'open https://example.com/device' >&2; exec sleep 1000");
        let problem = fetch_credential(&mut waits, Duration::from_secs(2)).await.unwrap_err();
        assert!(problem.starts_with("the credential plugin did not end within 2s: open https://example"), "{problem}");
        let mut prints_nothing = user_with_script("echo 'not logged in' >&2");
        let problem = fetch_credential(&mut prints_nothing, TIMEOUT).await.unwrap_err();
        assert!(problem.contains("no valid ExecCredential: not logged in; "), "{problem}");
    }

    /// Waits until a process has ended. Zombie processes have ended, too.
    async fn wait_until_ended(pid: &str) {
        let end = Instant::now() + TIMEOUT;
        let is_running = || {
            let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            stat.rsplit(") ").next().is_some_and(|state| !state.is_empty() && !state.starts_with('Z'))
        };
        while is_running() {
            assert!(Instant::now() < end, "process {pid} still runs");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test]
    async fn processes_that_a_plugin_has_started_end_with_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pid");
        // The processes keep the pipes of the plugin open.
        let start = format!("sleep 1000 & echo $! >{}", file.display());
        for (end, limit, expected) in [
            ("echo '{status: {token: t}}'", TIMEOUT, Ok(None)),
            ("exit 3", TIMEOUT, Err("ended with exit status: 3")),
            ("kill -9 $$", TIMEOUT, Err("ended with signal: 9")),
            ("wait", Duration::from_secs(3), Err("did not end within 3s")),
        ] {
            let _ = std::fs::remove_file(&file);
            let started = Instant::now();
            let result = fetch_credential(&mut user_with_script(&format!("{start}; {end}")), limit).await;
            assert!(started.elapsed() < TIMEOUT / 2, "{end} took {:?}", started.elapsed());
            match (result, expected) {
                (Err(problem), Err(part)) => assert!(problem.contains(part), "{end}: {problem}"),
                (result, expected) => assert_eq!(result, expected.map_err(str::to_owned), "{end}"),
            }
            let pid = std::fs::read_to_string(&file).expect("the plugin has started its process in time");
            wait_until_ended(pid.trim()).await;
        }
    }

    #[tokio::test]
    async fn a_process_that_leaves_the_process_group_causes_no_delay() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("pid").display().to_string();
        let script = format!(
            "setsid sh -c 'echo $$ >{file}; exec sleep 1000' & while [ ! -s {file} ]; do sleep 0.01; done; \
             echo '{{status: {{token: t}}}}'"
        );
        let started = Instant::now();
        assert_eq!(fetch_credential(&mut user_with_script(&script), TIMEOUT).await, Ok(None));
        assert!(started.elapsed() < TIMEOUT / 2, "{:?}", started.elapsed());
        let pid = std::fs::read_to_string(&file).unwrap().trim().parse().unwrap();
        rustix::process::kill_process(rustix::process::Pid::from_raw(pid).unwrap(), rustix::process::Signal::KILL)
            .unwrap();
    }
}
