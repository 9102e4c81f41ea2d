//! `signpost dump`: exports a zone from the running server, or from the files.

use std::path::Path;

use super::explain::{OFFLINE_HINT, client_parameters, encode, load, request};
use crate::daemon::Offline;
use crate::report::dump::{Dump, DumpRequest, END};

/// Bytes of a zone file. A service needs about 500.
const MAX_ZONE_FILE: u64 = 1 << 30;

/// Returns the zone file, or one sentence that describes the error.
pub fn run(path: &Path, dump: &DumpRequest, offline: bool) -> Result<String, String> {
    if offline {
        return dump_files(path, dump);
    }
    let DumpRequest { zone, cluster, client, subnet } = dump;
    let target = format!("/dump?zone={}{}", encode(zone), client_parameters(*client, cluster.as_ref(), *subnet));
    let text = request(&load(path)?, &target, MAX_ZONE_FILE, OFFLINE_HINT)?;
    let last = text.lines().next_back().unwrap_or_default();
    if last.starts_with(END) { Ok(text) } else { Err("the zone is incomplete: the server took too long".to_owned()) }
}

fn dump_files(path: &Path, request: &DumpRequest) -> Result<String, String> {
    let Offline { config, zones, control, reader, .. } = Offline::read(path).map_err(|error| error.to_string())?;
    let (mut dump, mut text) = Dump::begin(&config, reader, &zones, request).map_err(|error| error.to_string())?;
    if dump.has_services() {
        text += &dump.services(&control.services());
    }
    Ok(text + &dump.end())
}
