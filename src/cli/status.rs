//! `signpost status`: shows the status of the running server.

use std::io::{IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use signpost_core::settings::Config;

use super::explain::{load, request};
use super::{OutputFormat, print_result};
use crate::report::status::ServerStatus;

/// Bytes of a status. Each cluster and each directive needs about 500.
const MAX_STATUS: u64 = 16 << 20;
/// Time between two refreshes with `--watch`.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

pub fn run(path: &Path, output: OutputFormat, watch: bool) -> ExitCode {
    let config = match load(path) {
        Ok(config) => config,
        Err(error) => return print_result(Err(error)),
    };
    loop {
        let status = fetch(&config, output);
        let failed = status.is_err();
        if watch && !failed && std::io::stdout().is_terminal() {
            // Clear the screen, and write from its top.
            print!("\x1b[H\x1b[2J");
        }
        let code = print_result(status);
        if !watch {
            return code;
        }
        // The reader closed the pipe.
        if std::io::stdout().flush().is_err() {
            return ExitCode::SUCCESS;
        }
        std::thread::sleep(REFRESH_INTERVAL);
    }
}

fn fetch(config: &Config, output: OutputFormat) -> Result<String, String> {
    let text = request(config, "/status", MAX_STATUS, "")?;
    match output {
        OutputFormat::Json => Ok(text),
        OutputFormat::Table => {
            let status: ServerStatus =
                serde_json::from_str(&text).map_err(|error| format!("the server sent an invalid status: {error}"))?;
            Ok(status.to_string())
        }
    }
}
