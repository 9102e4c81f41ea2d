//! `signpost status`: shows the status of the running server.

use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use super::{EXIT_FAILURE, Output, OutputFormat, print_result};
use crate::admin::client::Server;
use crate::report::forecast::{Forecast, ForecastRequest};
use crate::report::status::ServerStatus;

/// Time between two refreshes with `--watch`.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

pub fn run(server: &Server, output: OutputFormat, watch: bool) -> ExitCode {
    loop {
        let status = match output {
            OutputFormat::Json => server.text("/status", ()),
            OutputFormat::Table => server.json("/status", ()).map(|status: ServerStatus| status.to_string()),
        };
        if watch && status.is_ok() && std::io::stdout().is_terminal() {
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

/// Prints the forecast for the loss of the clusters in `without`. It fails if a name would have no cluster or too little room.
pub fn forecast(server: &Server, output: &Output, without: &[String]) -> Result<ExitCode, String> {
    let forecast: Forecast = server.json("/forecast", ForecastRequest { without: without.join(","), service: None })?;
    let code = print_result(output.text(&forecast));
    Ok(if forecast.has_failures() { ExitCode::from(EXIT_FAILURE) } else { code })
}
