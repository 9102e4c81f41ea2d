//! `signpost explain`: gets an explanation from the running server, or computes it from the files.

use std::path::Path;

use super::load;
use super::server::Server;
use crate::daemon::{Offline, location_lookup};
use crate::report::explain::{ExplainRequest, Explanation, TableAnswer, random_seed};

/// Explains the answer to `query` by asking the server, or from the files if `offline`. `path` is the configuration file.
pub fn run(path: &Path, query: ExplainRequest, offline: bool) -> Result<Explanation, String> {
    if offline {
        return explain_files(path, query);
    }
    Server { config: &load(path)?, alternative: Some("--offline") }.json("/explain", query)
}

fn explain_files(path: &Path, request: ExplainRequest) -> Result<Explanation, String> {
    let offline = Offline::read(path).map_err(|error| error.to_string())?;
    let (config, reader) = (offline.config.clone(), offline.reader.clone());
    let answer = random_seed().and_then(|seed| TableAnswer::new(config, reader, request, seed, &location_lookup()));
    Ok(answer.map_err(|error| error.to_string())?.explain(Some(&offline.inspector())))
}
