//! `signpost dump`: exports a zone from the running server, or from the files.

use std::path::Path;

use serde_json::{Value, json};

use super::server::ServerArgs;
use crate::daemon::Offline;
use crate::report::dump::{Dump, DumpRequest, END};

/// Runs `signpost dump`: returns a zone as zone file text, from the running server or, if `offline`, from the files.
pub fn run(server: &ServerArgs, dump: &DumpRequest, offline: bool) -> Result<String, String> {
    if offline {
        return dump_files(&server.local.config.path()?, dump);
    }
    let text = server.server(dump.cluster.as_deref())?.or_suggest("--offline").text("/dump", dump)?;
    let last = text.lines().next_back().unwrap_or_default();
    if last.starts_with(END) { Ok(text) } else { Err("the zone is incomplete: the server took too long".to_owned()) }
}

/// Converts the result of [`run`], which has one record or comment per line, into a list of records and one of comments.
pub fn to_json(zone_file: &str) -> Value {
    let records: Vec<Value> =
        zone_file.lines().filter(|line| !line.starts_with(';')).filter_map(record_to_json).collect();
    let comments: Vec<&str> = zone_file.lines().filter_map(|line| line.strip_prefix("; ")).collect();
    json!({"records": records, "comments": comments})
}

fn record_to_json(line: &str) -> Option<Value> {
    let fields: Vec<&str> = line.splitn(5, ' ').collect();
    let [name, ttl, _class, rtype, data] = fields[..] else { return None };
    let ttl: u32 = ttl.parse().ok()?;
    Some(json!({"name": name, "ttl": ttl, "type": rtype, "data": data}))
}

fn dump_files(path: &Path, request: &DumpRequest) -> Result<String, String> {
    let Offline { config, zones, control, reader, .. } = Offline::read(path).map_err(|error| error.to_string())?;
    let (mut dump, mut text) = Dump::begin(&config, reader, &zones, request).map_err(|error| error.to_string())?;
    if dump.has_services() {
        text += &dump.services(&control.services());
    }
    Ok(text + &dump.end())
}
