//! Checks of the invariants in `lib.rs` that the compiler cannot enforce. They read the source files.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use signpost_testkit::source_code::source_files;

/// Modules that each module may import. A new entry is a design change and needs its own commit.
const ALLOWED_IMPORTS: &[(&str, &[&str])] = &[
    ("model", &[]),
    ("pacing", &[]),
    ("atomic_file", &[]),
    ("names", &["model"]),
    ("wire", &["names"]),
    ("config", &["names", "model", "location", "health"]),
    ("index", &["pacing", "memory", "model"]),
    ("source", &["config", "pacing", "model", "index", "health"]),
    ("snapshot", &["atomic_file", "config", "model", "index", "source"]),
    ("load", &["pacing", "model"]),
    ("memory", &[]),
    ("location", &["memory", "model"]),
    ("health", &["model", "location"]),
    ("zonefile", &["names"]),
    ("routing", &["config", "model", "location"]),
    ("table", &["config", "memory", "names", "model", "health", "load", "location", "routing", "zonefile", "wire"]),
    ("answer", &["table", "wire", "names", "model"]),
    ("net", &["answer", "table", "wire", "config", "model", "metrics", "query_log"]),
    ("query_log", &["answer", "config", "metrics"]),
    ("metrics", &["answer"]),
    ("explain", &["answer", "config", "location", "model", "routing", "table", "wire"]),
    ("dump", &["config", "explain", "model", "names", "table", "wire", "zonefile"]),
    ("status", &["explain"]),
    ("overview", &["model"]),
    ("federate", &["config", "model", "source"]),
    ("admin", &["dump", "explain", "metrics", "overview", "status"]),
    (
        "cli",
        &[
            "daemon",
            "atomic_file",
            "config",
            "dump",
            "explain",
            "federate",
            "index",
            "model",
            "names",
            "routing",
            "source",
            "status",
            "table",
            "wire",
            "zonefile",
        ],
    ),
    (
        "daemon",
        &[
            "atomic_file",
            "config",
            "pacing",
            "source",
            "index",
            "health",
            "load",
            "memory",
            "names",
            "model",
            "location",
            "routing",
            "table",
            "zonefile",
            "answer",
            "net",
            "metrics",
            "admin",
            "dump",
            "explain",
            "overview",
            "query_log",
            "snapshot",
            "status",
        ],
    ),
];

/// Crates, and the only places that may use them.
const CRATE_USERS: &[(&str, &[&str])] = &[
    ("kube::", &["source/"]),
    ("k8s_openapi", &["source/"]),
    ("signpost_federation", &["federate.rs", "cli/federate.rs", "status/"]),
    ("tower::", &["source/"]),
    ("prometheus::", &["metrics.rs", "metrics/"]),
    ("hickory_resolver", &["daemon/federation/hostnames", "cli/diagnose.rs"]),
    ("hickory_proto", &["cli/diagnose", "explain/", "query_log.rs"]),
    ("libc::", &["net/", "memory.rs", "atomic_file.rs"]),
    ("seize", &["table/map.rs"]),
    ("axum", &["admin.rs", "admin/"]),
    ("h2::", &["daemon/prober/"]),
    ("hyper::", &["daemon/prober/"]),
    ("tokio_rustls", &["daemon/prober/"]),
    ("ring::", &["admin/page.rs", "snapshot.rs"]),
    ("base64::", &["admin/page.rs", "zonefile/"]),
    ("sd_notify", &["daemon.rs"]),
    ("siphasher", &["answer/cookie.rs"]),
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
fn modules_import_only_what_the_design_allows() {
    let mut violations = Vec::new();
    for file in source_files("src") {
        let own = module(&file.path);
        if own == "lib" || own == "main" {
            continue;
        }
        let (_, allowed) = ALLOWED_IMPORTS.iter().find(|(name, _)| *name == own).unwrap_or_else(|| {
            panic!("src/{} is in no module of ALLOWED_IMPORTS", file.path);
        });
        for name in imported_modules(&file.code) {
            if name != own && !allowed.contains(&name.as_str()) {
                violations.push(format!("src/{} imports crate::{name}", file.path));
            }
        }
    }
    assert!(violations.is_empty(), "imports that ALLOWED_IMPORTS does not have:\n{}", violations.join("\n"));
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
    let manifest = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml")).unwrap();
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
