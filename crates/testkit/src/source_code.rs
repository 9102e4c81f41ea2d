//! Source files of the project, for tests that check conventions.

use std::fs;
use std::path::{Path, PathBuf};

pub struct SourceFile {
    /// Path relative to the directory.
    pub path: String,
    /// Source code without comments and without the tests at the end.
    pub code: String,
}

/// Returns the Rust files below a directory of the repository, without those of tests.
pub fn source_files(directory: &str) -> Vec<SourceFile> {
    let root = crate::repository().join(directory);
    let mut files = Vec::new();
    collect(&root, &mut files);
    assert!(files.len() > 10, "only {} source files in {}", files.len(), root.display());
    let read = |file: PathBuf| {
        let text = fs::read_to_string(&file).unwrap();
        let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let code: Vec<&str> = text.lines().map(|line| line.split("//").next().unwrap_or_default()).collect();
        SourceFile { path: file.strip_prefix(&root).unwrap().to_str().unwrap().to_owned(), code: code.join("\n") }
    };
    let is_test = |path: &str| path.ends_with("tests.rs") || path.contains("/tests/") || path.starts_with("simulator");
    files.into_iter().map(read).filter(|file| !is_test(&file.path)).collect()
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, files);
        } else if path.extension().is_some_and(|e| e == "rs") {
            files.push(path);
        }
    }
}
