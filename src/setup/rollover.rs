//! Replacement of a zone's DNSSEC key in three stages (`signpost keys rollover`).

use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use signpost_core::dns::dnssec::{Algorithm, ZoneKeys};
use signpost_core::dns::names::Name;

use crate::config::{KeyFile, PrivateKey};
use crate::diagnose::{dnssec, find_name_servers, system_resolver};
use crate::files::atomic::{FileReplacement, PRIVATE};

/// Performs the next step of the rollover in the key file of `zone`. `force` skips the checks and the wait.
pub fn advance(
    directory: &Path,
    zone: &Name,
    algorithm: Option<Algorithm>,
    resolver: Option<SocketAddr>,
    force: bool,
) -> Result<(), String> {
    let (mut file, keys) = KeyFile::read(directory, zone)?;
    let newest = keys.other.as_ref().filter(|_| file.next.is_some()).unwrap_or(&keys.active).algorithm;
    let algorithm = algorithm.unwrap_or(newest);
    if keys.other.is_some() && algorithm != newest {
        return Err(format!("a rollover to the algorithm {} has begun: complete it first", newest as u8));
    }
    match file.wait_until {
        _ if force || keys.other.is_none() => begin_next_stage(&mut file, algorithm)?,
        Some(end) if Timestamp::now() < end => return Err(format!("too early: wait until {end}")),
        // The checks are repeated after the wait, because someone may have restored an old file or DS record.
        wait_until => {
            let ttl = check_stage(zone, &file, &keys, resolver.or_else(system_resolver))?;
            match wait_until {
                Some(_) => begin_next_stage(&mut file, algorithm)?,
                None => {
                    file.wait_until = Timestamp::from_second(Timestamp::now().as_second() + 1).ok().map(|now| now + ttl)
                }
            }
        }
    }
    save(&KeyFile::path(directory, zone), &file)
}

fn begin_next_stage(file: &mut KeyFile, algorithm: Algorithm) -> Result<(), String> {
    file.wait_until = None;
    match (file.next.take(), file.previous.take()) {
        (Some(next), _) => file.previous = Some(std::mem::replace(&mut file.signing, next)),
        (None, Some(_)) => {}
        // One of 65,536 keys has the tag of the old one, which makes the file invalid.
        (None, None) => {
            while file.next.is_none() || file.keys().is_err() {
                file.next = Some(PrivateKey::generate(algorithm)?);
            }
        }
    }
    Ok(())
}

/// Checks that the current stage has reached all name servers. Returns the time for which caches may have older data.
fn check_stage(
    zone: &Name,
    file: &KeyFile,
    keys: &ZoneKeys,
    resolver: Option<SocketAddr>,
) -> Result<SignedDuration, String> {
    let unknown = |error| format!("{error}; for a zone without a public delegation, see --resolver and --force");
    let resolver = resolver.ok_or_else(|| unknown("the system has no resolver".to_owned()))?;
    let mut ttl = file.ttl;
    for server in find_name_servers(resolver, [zone.clone()]).map_err(unknown)? {
        dnssec::check_keys(server, zone, keys, &[])?;
    }
    if file.previous.is_some() {
        for (server, records) in dnssec::parent_ds(resolver, zone).map_err(unknown)? {
            // While the old record exists, resolvers may insist on its algorithm. A parent without any has nothing to replace.
            if records.iter().any(|record| !dnssec::is_ds_of(record, zone, &keys.active)) {
                let ds = keys.active.ds_record(zone);
                return Err(format!("the parent's name server {} must have only this DS record: {ds}", server.ip()));
            }
            ttl = records.iter().fold(ttl, |ttl, record| ttl.max(record.ttl));
        }
    }
    Ok(SignedDuration::from_secs(ttl.into()))
}

/// Replaces a file, and keeps its owner and permissions, because the server may run as another user.
fn save(path: &Path, file: &KeyFile) -> Result<(), String> {
    let write = || {
        let (path, old) = (fs::canonicalize(path)?, fs::metadata(path)?);
        let mut new = FileReplacement::begin(&path, PRIVATE)?;
        chown(new.draft(), Some(old.uid()), Some(old.gid()))?;
        fs::set_permissions(new.draft(), old.permissions())?;
        new.write_all(file.to_json().as_bytes())?;
        new.finish()
    };
    write().map_err(|error: io::Error| format!("{}: cannot be written: {error}", path.display()))
}
