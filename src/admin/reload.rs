//! `signpost reload`: makes the running server read its configuration again, and reports the result.
//!
//! The admin interface has no authentication, so it changes nothing. The command sends SIGHUP instead, which the kernel
//! permits only to root and to the server's user.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;

use crate::admin::client::Server;
use crate::report::reloads::{ProcessIdentity, ReloadStatus};

/// Time limit for a reload. The table of a million services takes some seconds.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Result of a successful reload.
#[derive(Serialize)]
#[serde(transparent)]
pub struct Reloaded(ReloadStatus);

pub fn run(server: &Server) -> Result<Reloaded, String> {
    let before: ReloadStatus = server.json("/reloads", ())?;
    let pid = before.process.as_ref().and_then(local_pid);
    let pid = pid.ok_or("the server runs on another machine or in another container: run this command there")?;
    kill_process(pid, Signal::HUP).map_err(|error| {
        format!("cannot send SIGHUP to the server ({error}): run this command as root, or as the server's user")
    })?;

    let start = Instant::now();
    loop {
        let now: ReloadStatus = server.json("/reloads", ())?;
        if now.process != before.process {
            return Err("another process has replaced the server meanwhile: run this command again".to_owned());
        }
        // A reload that had already begun may have read the previous file.
        if now.finished > before.begun {
            return match &now.error {
                None => Ok(Reloaded(now)),
                Some(error) => Err(format!("{error}\nnot reloaded: the server keeps its previous configuration")),
            };
        }
        if start.elapsed() > TIMEOUT {
            return Err(format!("the server has not finished the reload within {TIMEOUT:?}: see its log"));
        }
        sleep(POLL_INTERVAL);
    }
}

/// Returns the ID of the server's process if it runs here. Behind a forwarded port, the same ID belongs to an unrelated
/// process, which SIGHUP would end.
fn local_pid(process: &ProcessIdentity) -> Option<Pid> {
    let is_here = process.name.starts_with("signpost") && ProcessIdentity::of(process.id).as_ref() == Some(process);
    if !is_here {
        return None;
    }
    Pid::from_raw(process.id.try_into().ok()?)
}

impl fmt::Display for Reloaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.file {
            Some(file) => writeln!(f, "reloaded {}", file.display())?,
            None => writeln!(f, "reloaded the kubeconfig; the server has no configuration file")?,
        }
        for key in &self.0.postponed_keys {
            writeln!(f, "the change of {key} takes effect at the next start")?;
        }
        Ok(())
    }
}
