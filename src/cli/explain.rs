//! `signpost explain`: gets an explanation from the running server, or computes it from the files.

use std::path::Path;

use super::server::ServerArgs;
use crate::daemon::{Offline, location_lookup};
use crate::report::explain::{ExplainRequest, Explanation, TableAnswer, random_seed};

/// Explains the answer to `query` by asking the server, or from the files if `offline`.
pub fn run(server: &ServerArgs, query: ExplainRequest, offline: bool) -> Result<Explanation, String> {
    if offline {
        return explain_files(&server.config.path()?, query);
    }
    server.server()?.or_suggest("--offline").json("/explain", query)
}

fn explain_files(path: &Path, request: ExplainRequest) -> Result<Explanation, String> {
    let offline = Offline::read(path).map_err(|error| error.to_string())?;
    let (config, reader) = (offline.config.clone(), offline.reader.clone());
    let answer = random_seed().and_then(|seed| TableAnswer::new(config, reader, request, seed, &location_lookup()));
    Ok(answer.map_err(|error| error.to_string())?.explain(Some(&offline.inspector())))
}
