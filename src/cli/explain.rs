//! `signpost explain`: gets an explanation from the running server, or computes it from the files.

use std::path::Path;

use super::server::ServerArgs;
use super::{ClientArgs, Output};
use crate::daemon::{Offline, location_lookup};
use crate::report::explain::{ExplainRequest, Explanation, TableAnswer, random_seed};

#[derive(Debug, clap::Args)]
pub struct ExplainArgs {
    /// DNS name, host name of a route, SERVICE.NAMESPACE or NAMESPACE/SERVICE.
    name: String,
    #[command(flatten)]
    server: ServerArgs,
    /// Record type to query.
    #[arg(long = "type", short = 't', value_name = "TYPE", default_value = "A")]
    rtype: String,
    #[command(flatten)]
    client: ClientArgs,
    /// Read the configuration and the manifests instead of querying the running server.
    #[arg(long, conflicts_with = "PodArgs")]
    offline: bool,
    /// Show the answer after a failure of these clusters.
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    without: Vec<String>,
    #[command(flatten)]
    output: Output,
}

/// Explains an answer by asking the server, or from the files. Returns the output for the user.
pub fn run(arguments: ExplainArgs) -> Result<String, String> {
    let ExplainArgs { name, server, rtype, client, offline, without, output } = arguments;
    let ClientArgs { client, cluster, subnet } = client;
    let without = (!without.is_empty()).then(|| without.join(","));
    let query = ExplainRequest { name, rtype, client, cluster, subnet, without };
    let explanation = if offline {
        explain_files(&server.local.config.path()?, query)?
    } else {
        server.server(query.cluster.as_deref())?.or_suggest("--offline").json("/explain", query)?
    };
    output.text(&explanation)
}

fn explain_files(path: &Path, request: ExplainRequest) -> Result<Explanation, String> {
    let offline = Offline::read(path).map_err(|error| error.to_string())?;
    let config = offline.config.clone();
    let reader = offline.reader.clone();
    let answer = random_seed().and_then(|seed| TableAnswer::new(config, reader, request, seed, &location_lookup()));
    Ok(answer.map_err(|error| error.to_string())?.explain(Some(&offline.inspector())))
}
