//! Separate machine within the test, on which all documented commands work, even `useradd` and `systemctl`.
//!
//! The machine is a set of Linux namespaces with its own systemd. It sees the files of the host, but its
//! changes stay in memory. `machine.sh` creates it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use signpost_testkit::namespace::NetworkNamespace;
use signpost_testkit::process::{Process, ProcessOptions, command_in};
use signpost_testkit::signpost::program;
use signpost_testkit::{try_wait_for, wait_for};
use tempfile::TempDir;

/// Deadline for systemd to start or stop, on a loaded host.
const DEADLINE: Duration = Duration::from_secs(60);
/// Time limit of a command, in seconds.
const COMMAND_TIMEOUT: &str = "60";
/// Copy of the repository, and the working directory of all commands.
pub const REPOSITORY: &str = "/srv/signpost";

pub struct Machine {
    /// Network of the machine. Dropping it ends the machine and all its processes.
    network: Option<NetworkNamespace>,
    /// Process ID of the machine's systemd on the host.
    init: u32,
    control_group: String,
    directory: TempDir,
}

impl Machine {
    /// Starts a machine with a copy of `repository`, and with additional `programs` in `/usr/local/bin`.
    pub fn start(repository: &Path, programs: &[PathBuf]) -> Machine {
        assert!(
            rustix::process::geteuid().is_root(),
            "run this test as root: it starts a machine with systemd and users"
        );
        let directory = tempfile::tempdir().expect("a temporary directory");
        let logs = tempfile::tempdir().expect("a temporary directory");
        let control_group = format!("signpost-documented-{}", std::process::id());
        let script = repository.join("tests/documented/machine.sh");
        let signpost = Path::new(program());
        let fixed = [
            Path::new("--mount"),
            Path::new("bash"),
            &script,
            directory.path(),
            Path::new(&control_group),
            repository,
            signpost,
        ];
        let arguments = fixed.into_iter().chain(programs.iter().map(PathBuf::as_path));
        let unshare = Process::start(ProcessOptions {
            name: "machine",
            program: Path::new("unshare"),
            arguments: arguments.map(|argument| argument.display().to_string()).collect(),
            directory: logs.path(),
            namespace: None,
        });
        let id = unshare.id();
        let init = wait_for("systemd as the first process of the machine", DEADLINE, || {
            unshare.check_running()?;
            let children =
                fs::read_to_string(format!("/proc/{id}/task/{id}/children")).map_err(|error| error.to_string())?;
            let init = children.trim().parse::<u32>().map_err(|_| unshare.log())?;
            let name = fs::read_to_string(format!("/proc/{init}/comm")).map_err(|error| error.to_string())?;
            if name.trim() == "systemd" { Ok(init) } else { Err(unshare.log()) }
        });
        let network = Some(NetworkNamespace::from_holder(unshare, logs));
        let machine = Machine { network, init, control_group, directory };
        wait_for("a running systemd", DEADLINE, || machine.run("systemctl is-system-running"));
        machine
    }

    pub fn network(&self) -> &NetworkNamespace {
        self.network.as_ref().expect("only `drop` removes the network")
    }

    /// Returns the arguments that run a shell command on the machine, in the environment of root's terminal.
    fn shell_arguments(&self, timeout: Option<&str>, command: &str) -> Vec<String> {
        let enter = format!(
            "nsenter --target {} --mount --pid --net --uts --ipc --cgroup --root --wd -- \
             env -i --chdir={REPOSITORY} HOME=/root LANG=C.UTF-8 \
             PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/root/.cargo/bin",
            self.init
        );
        let timeout = timeout.map(|seconds| format!(" timeout {seconds}")).unwrap_or_default();
        let shell = format!("{enter}{timeout} bash -c");
        shell.split(' ').chain([command]).map(str::to_owned).collect()
    }

    /// Runs a command and returns its output. An error contains everything that the command has printed.
    pub fn run(&self, command: &str) -> Result<String, String> {
        let arguments = self.shell_arguments(Some(COMMAND_TIMEOUT), command);
        let mut nsenter: Command = command_in(None, Path::new(&arguments[0]), &arguments[1..]);
        let Output { status, stdout, stderr } = nsenter.current_dir("/").output().expect("nsenter can be run");
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        if status.success() { Ok(stdout) } else { Err(format!("{command}: {status}\n{stdout}{stderr}")) }
    }

    /// Starts a command that continues to run, as in another terminal.
    pub fn start_process(&self, command: &str, logs: &Path) -> Process {
        let arguments = self.shell_arguments(None, command);
        Process::start(ProcessOptions {
            name: "server",
            program: Path::new(&arguments[0]),
            arguments: arguments[1..].to_vec(),
            directory: logs,
            namespace: None,
        })
    }

    /// Returns the path on the host of a file on the machine. Relative paths start at [`REPOSITORY`].
    fn host_path(&self, path: &str) -> PathBuf {
        let path = Path::new(REPOSITORY).join(path);
        let relative = path.strip_prefix("/").expect("an absolute path");
        Path::new("/proc").join(self.init.to_string()).join("root").join(relative)
    }

    pub fn write(&self, path: &str, content: &str) {
        let file = self.host_path(path);
        fs::create_dir_all(file.parent().expect("a file has a directory")).expect("a writable directory");
        fs::write(&file, content).unwrap_or_else(|error| panic!("{path}: {error}"));
    }

    pub fn read(&self, path: &str) -> String {
        fs::read_to_string(self.host_path(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    }
}

impl Drop for Machine {
    /// Ends the machine and removes its control groups, which would otherwise remain on the host.
    fn drop(&mut self) {
        self.network = None;
        let script = "mount -t cgroup2 none \"$1\" && find \"$1/$2\" -depth -type d -exec rmdir {} +";
        let mount_point = self.directory.path().join("groups");
        let mut remove = Command::new("unshare");
        remove.args(["--mount", "sh", "-c", script, "sh"]).arg(&mount_point).arg(&self.control_group);
        // A control group can be removed after its last process has ended.
        let removed = try_wait_for(DEADLINE, || match remove.output() {
            Ok(output) if output.status.success() => Ok(()),
            Ok(output) => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
            Err(error) => Err(error.to_string()),
        });
        if let Err(error) = removed {
            eprintln!("cannot remove the control group {}: {error}", self.control_group);
        }
    }
}
