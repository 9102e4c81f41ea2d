//! `signpost dump`: exports a zone from the running server, or from the files.

use std::path::Path;

use super::load;
use super::server::Server;
use crate::daemon::Offline;
use crate::report::dump::{Dump, DumpRequest, END};

/// Runs `signpost dump`: returns a zone as zone file text, from the running server or, if `offline`, from the files.
pub fn run(path: &Path, dump: &DumpRequest, offline: bool) -> Result<String, String> {
    if offline {
        return dump_files(path, dump);
    }
    let text = Server { config: &load(path)?, alternative: Some("--offline") }.text("/dump", dump)?;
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
