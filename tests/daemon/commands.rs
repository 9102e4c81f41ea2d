//! Conventions that all commands share: the default file, JSON, and commands in messages. Also `signpost reload`.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::{fs, thread};

use serde_json::{Value, json};
use signpost::report::reloads::{ProcessIdentity, ReloadStatus};
use signpost_testkit::demo::{Demo, DemoServer, EXTERNAL, SERVICE};
use signpost_testkit::signpost::{ZONE, program};

/// Runs a line as a shell would. Returns its standard output, or all output if it fails.
fn shell(directory: &Path, line: &str) -> Result<String, String> {
    let line = line.replacen("signpost", program(), 1);
    let output = Command::new("sh").args(["-c", &line]).current_dir(directory).output().expect("the shell runs");
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("UTF-8"));
    if output.status.success() { Ok(stdout) } else { Err(stdout + &stderr) }
}

#[test]
fn reload_reports_the_result_and_status_an_outdated_configuration() {
    let server = DemoServer::demo();
    let demo = &server.demo;
    let file = server.demo.config();
    let run = |command: &str| shell(demo.path(), &format!("signpost {command} --config config/demo.yaml"));
    assert!(!run("status").expect("a status").contains("problem"));

    demo.edit_config("ttl: 180", "ttl: 1");
    let error = run("reload").expect_err("the file is invalid");
    assert!(error.contains("zones[0].ttl: 1 is out of range") && error.contains("not reloaded"), "{error}");
    let status = run("status").expect("the status needs only the admin address");
    assert!(status.contains("problem    the last reload failed: "), "{status}");

    demo.edit_config("ttl: 1", "ttl: 1m30s");
    let diagnosis = run("diagnose").unwrap_or_else(|output| output);
    let newer = format!("WARNED  server: {} is newer than the running configuration: run `", file.display());
    let (_, rest) = diagnosis.split_once(&newer).unwrap_or_else(|| panic!("{diagnosis}"));
    let suggested = rest.split('`').next().expect("a command");
    assert_eq!(shell(Path::new("/"), suggested), Ok(format!("reloaded {}\n", file.display())));
    assert!(!run("status").expect("a status").contains("problem"));
    assert!(run("explain my-service.my-namespace").expect("an explanation").contains(&format!("{SERVICE}. 90 IN A")));
}

/// A port can be forwarded from another machine, on which the server has the ID of an unrelated process here.
#[test]
fn reload_signals_only_the_server() {
    let mut bystander = Command::new("cat").stdin(std::process::Stdio::piped()).spawn().expect("cat runs");
    let real = ProcessIdentity::of(bystander.id()).expect("the process exists");
    let mut disguised = real.clone();
    disguised.name = "signpost".to_owned();
    for process in [real, disguised] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let line = format!("signpost reload --admin {}", listener.local_addr().expect("an address"));
        let mut status = ReloadStatus::default();
        status.process = Some(process);
        let admin = thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            assert!(stream.read(&mut [0; 1024]).expect("a request") > 0);
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{}", json!(status)).expect("the client reads");
        });
        let error = shell(Path::new("/"), &line).expect_err("the process is not the server");
        assert!(error.contains("run this command there"), "{error}");
        admin.join().expect("the response was sent");
    }
    assert!(bystander.wait().expect("cat ends with its input").success());
}

#[test]
fn commands_find_the_default_file_and_print_json() {
    let server = DemoServer::demo();
    let directory = server.demo.path().join("config");
    let error = shell(&directory, "signpost check").expect_err("there is no default file yet");
    assert!(error.contains("has no signpost.yaml") && error.contains("`signpost init`"), "{error}");
    shell(&directory, &format!("signpost status --admin 127.0.0.1:{}", server.ports.admin)).expect("no file is needed");

    fs::copy(server.demo.config(), directory.join("signpost.yaml")).expect("a writable directory");
    let dump = format!("dump {ZONE}");
    let external = json!(EXTERNAL[0]);
    for (command, pointer, expected) in [
        ("check", "/valid", json!(true)),
        ("check", "/zones/0/names/0/clusters/0/cluster", json!("cluster-1")),
        ("status", "/clusters/0/state", json!("synced")),
        ("diagnose", "/findings/0/level", json!("passed")),
        ("explain my-service.my-namespace", "/question/name", json!(SERVICE)),
        ("explain www.example.org", "/question/name", json!("www.example.org")),
        ("reload", "/finished", json!(1)),
        (&dump, "/records/0/type", json!("SOA")),
        ("drain cluster-2 --until 1h30m", "/undo", json!("signpost undrain cluster-2")),
    ] {
        let text = shell(&directory, &format!("signpost {command} -o json")).unwrap_or_else(|output| output);
        let report: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{command}: {error}: {text}"));
        assert_eq!(report.pointer(pointer), Some(&expected), "{command}: {text}");
        if let Some(records) = report["records"].as_array() {
            assert!(records.iter().any(|record| record["data"] == external && record["ttl"] == 180), "{text}");
        }
    }
}

#[test]
fn the_printed_undo_command_works_when_it_is_pasted() {
    let demo = Demo::new();
    fs::rename(demo.config(), demo.path().join("config/my demo.yaml")).expect("a writable directory");
    let options = "cluster-2 --no-wait --config 'config/my demo.yaml'";
    for (command, wrong_undo, advice) in [
        ("drain", "force-up --undo", "use `signpost undrain`"),
        ("force-up", "undrain", "use `signpost force-up --undo`"),
    ] {
        let output = shell(demo.path(), &format!("signpost {command} {options}")).expect("a directive");
        let error = shell(demo.path(), &format!("signpost {wrong_undo} {options}")).expect_err("another directive");
        assert!(error.contains(advice), "{error}");
        let (_, undo) = output.split_once("to undo: ").expect("a command");
        assert_eq!(shell(demo.path(), undo), Ok("cluster-2: directive deleted (not confirmed)\n".to_owned()));
    }
}

#[test]
fn a_drain_without_an_api_server_prints_the_edit_and_the_command_that_replace_it() {
    let directory = tempfile::tempdir().expect("a writable directory");
    // Nothing listens on port 1.
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "berlin",
        "clusters": [{"name": "berlin", "cluster": {"server": "http://127.0.0.1:1"}}],
        "users": [{"name": "berlin", "user": {"token": "secret"}}],
        "contexts": [{"name": "berlin", "context": {"cluster": "berlin", "user": "berlin"}}],
    });
    let config = format!(
        "admin: off\ndirectives: true\nzones: [{{name: {ZONE}}}]\nclusters:\n  - name: berlin\n    kubeconfig: berlin\n"
    );
    fs::write(directory.path().join("berlin"), kubeconfig.to_string()).expect("a writable directory");
    fs::write(directory.path().join("dns.yaml"), &config).expect("a writable directory");
    let run = |command: &str| shell(directory.path(), &format!("signpost {command} --config dns.yaml"));

    let edit = "add `weight: 0` to the entry `name: berlin` of `clusters` in dns.yaml";
    // The first request is the write, or with a UID the check of the cluster's identity.
    for command in ["drain berlin", "drain berlin/shop/cart", "drain berlin --cluster-uid 1"] {
        let error = run(&format!("{command} --no-wait")).expect_err("the API server is down");
        for part in ["connection failed", edit, "`signpost reload --config dns.yaml`"] {
            assert!(error.contains(part), "{command}: {error}");
        }
    }
    for command in ["undrain berlin", "force-up berlin", "drain berlin --until soon"] {
        let error = run(&format!("{command} --no-wait")).expect_err("the command fails");
        assert!(!error.contains("weight"), "{command}: {error}");
    }

    let edited = config + "    weight: 0\n";
    fs::write(directory.path().join("dns.yaml"), edited).expect("a writable directory");
    run("check").expect("the edited file is valid");
}

#[test]
fn diagnose_begins_with_the_problems_that_check_finds() {
    let demo = Demo::new();
    fs::write(demo.path().join("config/demo/cluster-1/broken.yaml"), "kind: [").expect("a writable directory");
    let checked = shell(demo.path(), "signpost check --config config/demo.yaml").expect_err("an invalid manifest");
    let problem = checked.lines().find_map(|line| line.strip_prefix("problem: ")).expect(&checked);
    let diagnosed = shell(demo.path(), "signpost diagnose --config config/demo.yaml | head -n 1");
    assert_eq!(diagnosed, Ok(format!("FAILED  configuration: {problem}\n")));
}
