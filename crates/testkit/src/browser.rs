//! Dependencies of the scripts in `tests/page`, which drive a browser.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use crate::repository;

/// Returns the directory with the Node.js modules. It is filled from npm again when the lock file changed.
pub fn modules() -> PathBuf {
    let root = repository();
    let source = root.join("tests/page");
    let directory = root.join("target/page");
    fs::create_dir_all(&directory).expect("target is writable");
    // Several test programs need the modules, and only one of them may install them.
    let guard = File::open(&directory).expect("the directory exists");
    guard.lock().expect("the directory can be locked");
    let lock = fs::read(source.join("package-lock.json")).expect("the lock file exists");
    let stamp = directory.join("installed-package-lock.json");
    if fs::read(&stamp).is_ok_and(|installed| installed == lock) {
        return directory;
    }
    for file in ["package.json", "package-lock.json"] {
        fs::copy(source.join(file), directory.join(file)).expect("target is writable");
    }
    let arguments = ["ci", "--no-audit", "--no-fund", "--ignore-scripts"];
    let status = Command::new("npm").args(arguments).current_dir(&directory).status().expect("npm runs (package npm)");
    assert!(status.success(), "npm {}: {status}", arguments.join(" "));
    fs::write(stamp, lock).expect("target is writable");
    directory
}
