//! Checks of the invariants in `lib.rs` that neither the compiler nor clippy can enforce.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use signpost_testkit::repository;
use signpost_testkit::source_code::{SourceFile, source_files};

/// Crates, and the only places that may use them.
const CRATE_USERS: &[(&str, &[&str])] = &[
    ("kube::", &["source/"]),
    ("k8s_openapi", &["source/"]),
    ("signpost_federation", &["federate.rs", "cli/federate.rs", "report/status/"]),
    ("hickory_resolver", &["daemon/resolver", "system/"]),
    ("hickory_proto", &["acme", "diagnose", "report/", "query_log.rs"]),
    ("libc::", &["net/", "files/atomic.rs"]),
    ("axum", &["admin.rs", "admin/"]),
    ("h2::", &["health/prober/", "net/encrypted/https.rs", "peering/server.rs", "source/peer/client.rs"]),
    ("quinn::", &["net/encrypted/quic.rs"]),
    ("hyper::", &["health/prober/"]),
    ("tokio_rustls", &["health/prober/", "net/encrypted", "peering/server.rs", "source/peer/"]),
    ("ring::", &["admin/page.rs", "config/", "directives.rs", "files/snapshot.rs", "source/convert/matches.rs"]),
    (
        "base64::",
        &[
            "acme/",
            "admin/page.rs",
            "config/",
            "net/encrypted/https.rs",
            "setup/",
            "source/access.rs",
            "source/peer/tls.rs",
        ],
    ),
    ("notify::", &["files/watch.rs"]),
    ("sd_notify", &["daemon", "net/activation.rs"]),
];

/// Returns the module of a path: `table` for `table/compile.rs`.
fn module(path: &str) -> &str {
    let first = path.split('/').next().unwrap_or(path);
    first.strip_suffix(".rs").unwrap_or(first)
}

/// Returns the modules in `crate::x` and `use crate::{x, y}`.
fn imported_modules(code: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (at, _) in code.match_indices("crate::") {
        let rest = &code[at + "crate::".len()..];
        let word = |text: &str| text.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect::<String>();
        match rest.strip_prefix('{') {
            Some(list) => {
                let list = list.split('}').next().unwrap_or_default();
                found.extend(list.split(',').map(|part| word(part.trim())).filter(|w| !w.is_empty()));
            }
            None => {
                found.insert(word(rest));
            }
        }
    }
    found
}

#[test]
fn modules_import_only_those_above_them_in_lib_rs() {
    let mut violations = Vec::new();
    for directory in ["src", "crates/core/src"] {
        let lib = fs::read_to_string(repository().join(directory).join("lib.rs")).unwrap();
        let order: Vec<&str> =
            lib.lines().filter_map(|line| line.strip_prefix("//! | [`")?.split('`').next()).collect();
        for SourceFile { path, code } in source_files(directory) {
            if ["lib", "main", "test_support"].contains(&module(&path)) {
                continue;
            }
            let own = order.iter().position(|name| *name == module(&path));
            let allowed =
                &order[..=own.unwrap_or_else(|| panic!("{directory}/lib.rs does not list the module of {path}"))];
            for name in imported_modules(&code).iter().filter(|name| !allowed.contains(&name.as_str())) {
                violations.push(format!("{directory}/{path} imports crate::{name}"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn the_core_depends_on_no_crate_for_io() {
    let arguments = ["tree", "--locked", "--package=signpost-core", "--prefix=none"];
    let output = Command::new(env!("CARGO")).current_dir(repository()).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8_lossy(&output.stdout);
    for name in ["tokio", "kube", "hyper", "rustls", "serde-saphyr", "socket2"] {
        assert!(!tree.lines().any(|line| line.starts_with(name)), "{name} is in\n{tree}");
    }
}

#[test]
fn crates_are_used_only_in_their_places() {
    let mut violations = Vec::new();
    for file in source_files("src") {
        for (name, places) in CRATE_USERS {
            let is_whole_word = |(at, _): (usize, &str)| {
                let before = file.code[..at].chars().next_back();
                !before.is_some_and(|c| c.is_ascii_alphanumeric() || c == '_' || c == ':')
            };
            if file.code.match_indices(name).any(is_whole_word) && !places.iter().any(|p| file.path.starts_with(p)) {
                violations.push(format!("src/{} uses {name}", file.path));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn no_task_handle_is_dropped() {
    // Nothing would notice the end of such a task.
    for file in source_files("src") {
        for (n, line) in file.code.lines().enumerate() {
            let line = line.trim_start();
            let detached = line.starts_with("tokio::spawn(") || line.starts_with("std::thread::spawn(");
            assert!(!detached, "src/{}:{} starts a task and drops its handle", file.path, n + 1);
        }
    }
}

#[test]
fn every_dependency_has_a_reason() {
    let crates = fs::read_dir(repository().join("crates")).unwrap().map(|entry| entry.unwrap().path());
    let read = |package: PathBuf| fs::read_to_string(package.join("Cargo.toml")).unwrap();
    let manifest: String = crates.chain([repository().to_owned()]).map(read).collect();
    let mut inside = false;
    let mut reason = false;
    for line in manifest.lines() {
        if line.starts_with('[') {
            inside = line == "[dependencies]" || line == "[dev-dependencies]";
            reason = false;
        } else if line.starts_with('#') {
            reason = true;
        } else if inside && line.contains('=') {
            assert!(reason, "no reason above `{line}` in Cargo.toml");
            reason = false;
        }
    }
}
