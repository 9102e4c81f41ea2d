//! Earlier build of Signpost, which benchmarks measure in the same run.

use std::error::Error;
use std::fs;
use std::process::Command;

use crate::repository;

/// Commit with five health states, votes in ConfigMaps, and one table entry for each host name.
const BASELINE: &str = "967405b";

/// Builds the earlier commit with a Cargo profile into target/baseline, and returns the path of the program.
pub fn build(profile: &str) -> Result<String, Box<dyn Error>> {
    let directory = repository().join("target/baseline");
    fs::create_dir_all(&directory)?;
    let script = format!(
        "git -C ../.. archive {BASELINE} | tar -x && {} build --locked --profile {profile} --bin signpost --target-dir target",
        env!("CARGO")
    );
    if !Command::new("bash").args(["-o", "pipefail", "-c", &script]).current_dir(&directory).status()?.success() {
        return Err(
            format!("cannot build commit {BASELINE}: use a complete clone, or give a program with --baseline").into()
        );
    }
    Ok(directory.join(format!("target/{profile}/signpost")).display().to_string())
}
