//! Process groups of credential plugins. A plugin ends together with all processes that it has started, unless they
//! have left its process group.

use std::io;
use std::process::ExitStatus;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process_group, waitid, waitpgid};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::signal::unix::{self, SignalKind, signal};

/// Process groups of all plugins of this program.
static GROUPS: Mutex<PluginGroups> =
    Mutex::new(PluginGroups { running: Vec::new(), killed: Vec::new(), is_stopping: false });

struct PluginGroups {
    /// Process groups of the plugins that are not reaped yet. Killing them is safe, as their IDs cannot have been reused.
    running: Vec<Pid>,
    /// Groups that may contain zombie processes.
    killed: Vec<Pid>,
    /// True once the program is shutting down. No plugin may start from then on.
    is_stopping: bool,
}

fn groups() -> MutexGuard<'static, PluginGroups> {
    GROUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Kills all plugins with the processes that they have started. No other plugin can start afterwards. Call this function
/// before the program ends, because plugins are not in its process group.
pub fn kill_plugins() {
    let mut groups = groups();
    groups.is_stopping = true;
    for group in &groups.running {
        kill(*group);
    }
}

fn kill(group: Pid) {
    // This fails only if the processes run as another user. The plugin itself still exists, at least as a zombie.
    let _ = kill_process_group(group, Signal::KILL);
}

impl PluginGroups {
    /// Reaps the killed processes that are children of this program. As PID 1 of a container, it inherits all orphaned
    /// processes, which would otherwise stay zombies.
    fn reap(&mut self) {
        self.killed.retain(|group| {
            loop {
                match waitpgid(*group, WaitOptions::NOHANG) {
                    Ok(Some(_)) => {}
                    Ok(None) => return true,
                    Err(_) => return false,
                }
            }
        });
    }
}

/// Keeps a plugin from inheriting the capabilities for XDP that systemd grants to this process.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "`Command` has no safe way to change the capabilities of the child")]
fn clear_ambient_capabilities(command: &mut Command) {
    use rustix::thread::{CapabilitySet, capabilities, clear_ambient_capability_set};

    // The hook makes the start of a process much slower. Ambient capabilities are always inheritable, too.
    let for_xdp = CapabilitySet::NET_RAW | CapabilitySet::NET_ADMIN | CapabilitySet::BPF;
    if capabilities(None).is_ok_and(|sets| !sets.inheritable.intersects(for_xdp)) {
        return;
    }
    let clear = || {
        // This fails only where the kernel has no ambient capabilities.
        let _ = clear_ambient_capability_set();
        Ok(())
    };
    // SAFETY: a single system call is safe between fork and exec.
    unsafe { command.pre_exec(clear) };
}

/// Running plugin. Dropping it kills the plugin and all processes of its group.
pub struct PluginProcess {
    child: Child,
    group: Pid,
    /// Reports the end of any child process.
    child_ended: unix::Signal,
}

impl PluginProcess {
    pub fn start(command: &mut Command) -> io::Result<PluginProcess> {
        let child_ended = signal(SignalKind::child())?;
        // The lock prevents that a new plugin gets the ID of a group that `reap` still waits for.
        let mut groups = groups();
        if groups.is_stopping {
            return Err(io::Error::other("signpost is stopping"));
        }
        groups.reap();
        #[cfg(target_os = "linux")]
        clear_ambient_capabilities(command);
        let child = command.process_group(0).kill_on_drop(true).spawn()?;
        let id = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        let group = id.ok_or_else(|| io::Error::other("the process has no ID"))?;
        groups.running.push(group);
        Ok(PluginProcess { child, group, child_ended })
    }

    /// Returns the standard output and the standard error, if they are pipes and were not taken before.
    pub fn take_pipes(&mut self) -> Option<(ChildStdout, ChildStderr)> {
        self.child.stdout.take().zip(self.child.stderr.take())
    }

    /// Waits for the end of the plugin. The processes that it leaves behind continue until [`finish`](Self::finish).
    pub async fn wait(&mut self) -> io::Result<()> {
        // The plugin stays a zombie until its group is killed. Otherwise, a new process could get its ID.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        while waitid(WaitId::Pid(self.group), options)?.is_none() {
            self.child_ended.recv().await;
        }
        Ok(())
    }

    /// Kills the processes that the plugin has left behind, and returns its exit status.
    pub async fn finish(mut self) -> io::Result<ExitStatus> {
        self.kill_group();
        self.child.wait().await
    }

    fn kill_group(&self) {
        let mut groups = groups();
        if let Some(position) = groups.running.iter().position(|group| *group == self.group) {
            kill(self.group);
            groups.running.swap_remove(position);
        }
    }
}

impl Drop for PluginProcess {
    fn drop(&mut self) {
        self.kill_group();
        groups().killed.push(self.group);
    }
}
