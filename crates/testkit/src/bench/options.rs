//! Functions for the command lines of the benchmarks.

use std::error::Error;
use std::process::ExitCode;

/// Parses the value of `option`, a number from `min` to `max`.
pub fn number(option: &str, value: Option<String>, min: u32, max: u32) -> Result<u32, String> {
    let text = value.ok_or_else(|| format!("{option} needs a value"))?;
    let number = text.parse().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("{option}: expected a number from {min} to {max}, not {text}"))
}

/// Runs a benchmark, prints its error, if any, and returns the exit code. With `--help` among the arguments,
/// prints `help` instead.
pub fn run(name: &str, help: &str, benchmark: impl FnOnce() -> Result<(), Box<dyn Error>>) -> ExitCode {
    if std::env::args().any(|argument| argument == "--help") {
        println!("{help}");
        return ExitCode::SUCCESS;
    }
    match benchmark() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{name}: {error}");
            ExitCode::FAILURE
        }
    }
}
