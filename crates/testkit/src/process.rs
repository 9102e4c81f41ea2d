//! Child processes that end with the test.
#![allow(unsafe_code, reason = "sets the death signal between fork and exec")]

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, set_parent_process_death_signal};

use crate::namespace::NetworkNamespace;
use crate::try_wait_for;

/// Bytes at the end of a log that [`Process::log`] returns.
const LOG_TAIL: usize = 4000;

/// Running program with its own process group. Dropping it kills the group. If the test process ends without
/// unwinding, the kernel kills the program.
pub struct Process {
    name: String,
    child: Mutex<Child>,
    group: Pid,
    log: PathBuf,
}

/// Program to run, and its surroundings.
pub struct ProcessOptions<'a> {
    pub name: &'a str,
    pub program: &'a Path,
    pub arguments: Vec<String>,
    /// Working directory, which also contains the log. It must exist as long as the process.
    pub directory: &'a Path,
    pub namespace: Option<&'a NetworkNamespace>,
}

impl Process {
    pub fn start(options: ProcessOptions<'_>) -> Process {
        let log = options.directory.join(format!("{}.log", options.name));
        // A restarted program appends, so that the log of its previous run remains available.
        let out = File::options().create(true).append(true).open(&log).expect("the directory is writable");
        let mut command = command_in(options.namespace, options.program, &options.arguments);
        command.current_dir(options.directory).stdin(Stdio::null());
        command.stdout(out.try_clone().expect("file descriptors can be duplicated")).stderr(out);
        let child = spawn(command).unwrap_or_else(|e| panic!("cannot start {}: {e}", options.program.display()));
        let group = Pid::from_child(&child);
        Process { name: options.name.to_string(), child: Mutex::new(child), group, log }
    }

    pub fn id(&self) -> u32 {
        self.group.as_raw_nonzero().get().unsigned_abs()
    }

    /// Returns an error with the end of the log if the program has ended.
    pub fn check_running(&self) -> Result<(), String> {
        match self.exit_status() {
            None => Ok(()),
            Some(status) => Err(format!("{} ended with {status}; end of its log:\n{}", self.name, self.log())),
        }
    }

    /// Returns the exit status if the program has ended.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        let mut child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        child.try_wait().expect("the program is a child of this process")
    }

    /// Sends a signal to the process group. Does nothing if the program has ended.
    pub fn signal(&self, signal: Signal) {
        if self.exit_status().is_none() {
            kill_process_group(self.group, signal)
                .unwrap_or_else(|e| panic!("cannot send {signal:?} to {}: {e}", self.name));
        }
    }

    /// Kills the process group and waits for the program.
    pub fn kill(&self) {
        // Other processes of the group can outlive the program, so this does not check the exit status.
        let _ = kill_process_group(self.group, Signal::KILL);
        let mut child = self.child.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = child.wait();
    }

    /// Sends SIGTERM and returns the exit status. Panics if the program still runs after `timeout`.
    pub fn terminate(&self, timeout: Duration) -> ExitStatus {
        self.signal(Signal::TERM);
        try_wait_for(timeout, || self.exit_status().ok_or_else(String::new)).unwrap_or_else(|_| {
            panic!("{} still runs {timeout:?} after SIGTERM; end of its log:\n{}", self.name, self.log())
        })
    }

    /// Returns the path of the file with the standard output and the standard error.
    pub fn log_file(&self) -> &Path {
        &self.log
    }

    /// Returns the last 4000 bytes of the log.
    pub fn log(&self) -> String {
        let all = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&all[all.len().saturating_sub(LOG_TAIL)..]).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns a command that runs in the namespace, if there is one. The kernel kills the program when the test
/// process ends.
pub fn command_in<S: AsRef<OsStr>>(namespace: Option<&NetworkNamespace>, program: &Path, arguments: &[S]) -> Command {
    let mut command = match namespace {
        Some(namespace) => command_with_setpriv(namespace, program),
        None => command_with_death_signal(program),
    };
    command.args(arguments).process_group(0);
    command
}

/// Returns a command that enters the namespace and then sets the death signal. Entering a namespace changes the
/// credentials, which clears that signal.
fn command_with_setpriv(namespace: &NetworkNamespace, program: &Path) -> Command {
    let prefix = namespace.command_prefix();
    let mut command = Command::new(&prefix[0]);
    command.args(&prefix[1..]).args(["setpriv", "--pdeathsig", "KILL", "--"]).arg(program);
    command
}

fn command_with_death_signal(program: &Path) -> Command {
    let mut command = Command::new(program);
    // SAFETY: The closure makes one system call. It neither allocates nor locks, so it may run between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
    command
}

/// Runs a command with `input` until it ends. Returns its standard output, or its standard error if it fails.
pub fn run_to_end(command: &mut Command, input: &str) -> Result<String, String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|e| format!("cannot run {}: {e}", command.get_program().display()))?;
    let mut stdin = child.stdin.take().expect("the standard input is piped");
    // The program must read its whole input before it prints. If it does not read the input, its exit status shows
    // the error.
    let _ = io::Write::write_all(&mut stdin, input.as_bytes());
    drop(stdin);
    let output = child.wait_with_output().map_err(|e| e.to_string())?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

/// Starts a command from a thread that lives as long as the test process.
///
/// The kernel sends the death signal when the *thread* ends that started the program. The thread of one test
/// can end long before a program that it shares with other tests.
fn spawn(command: Command) -> io::Result<Child> {
    type Job = (Command, mpsc::Sender<io::Result<Child>>);
    static SPAWNER: OnceLock<mpsc::Sender<Job>> = OnceLock::new();
    let jobs = SPAWNER.get_or_init(|| {
        let (jobs, queue) = mpsc::channel::<Job>();
        thread::spawn(move || {
            for (mut command, reply) in queue {
                let _ = reply.send(command.spawn());
            }
        });
        jobs
    });
    let (reply, child) = mpsc::channel();
    jobs.send((command, reply)).expect("the spawning thread runs until the process ends");
    child.recv().expect("the spawning thread replies to each job")
}
