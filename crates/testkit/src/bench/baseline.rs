//! Earlier build of Signpost, which benchmarks measure in the same run.

use std::error::Error;
use std::process::Command;

use crate::repository;

/// Commit with five health states, votes in ConfigMaps, and one table entry for each host name.
const BASELINE: &str = "967405b";

/// Builds the earlier commit with a Cargo profile into target/commits, and returns the path of the program.
pub fn build(profile: &str) -> Result<String, Box<dyn Error>> {
    let mut script = Command::new(repository().join("tests/build-commit.sh"));
    if !script.args([BASELINE, profile]).env("CARGO", env!("CARGO")).status()?.success() {
        return Err(format!("cannot build commit {BASELINE}: give a program with --baseline").into());
    }
    Ok(repository().join(format!("target/commits/{BASELINE}/target/{profile}/signpost")).display().to_string())
}
