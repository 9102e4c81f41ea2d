//! Replacement of a zone's DNSSEC key in three stages (`signpost keys rollover`).

use std::fs;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use jiff::{SignedDuration, Timestamp};
use signpost_core::dns::dnssec::{Algorithm, ZoneKeys};
use signpost_core::dns::names::Name;

use crate::config::{KeyFile, PrivateKey};
use crate::diagnose::{dnssec, find_name_servers, system_resolver};
use crate::files::atomic::{FileReplacement, PRIVATE};

#[derive(Debug, thiserror::Error)]
pub enum RolloverError {
    #[error("a rollover to the algorithm {} has begun: complete it first", *.0 as u8)]
    OtherAlgorithm(Algorithm),
    #[error("too early: wait until {0}")]
    TooEarly(Timestamp),
    /// Reason why the name servers of the zone or of its parent are unknown.
    #[error("{0}; for a zone without a public delegation, see --resolver and --force")]
    Lookup(String),
    /// Report on a name server that does not have the current keys.
    #[error("{0}")]
    OutdatedServer(String),
    #[error("the parent's name server {server} must have only this DS record: {ds}")]
    OutdatedParent { server: IpAddr, ds: String },
    /// Report on a key that cannot be read or generated.
    #[error("{0}")]
    Key(String),
    #[error("{path}: cannot be written: {cause}")]
    Write { path: PathBuf, cause: io::Error },
}

/// Performs the next step of the rollover in the key file of `zone`. `force` skips the checks and the wait.
///
/// The first call begins stage 1. Each further stage takes two calls: one checks the name servers and sets the end of a
/// wait, and one after that time begins the stage.
pub fn advance(
    directory: &Path,
    zone: &Name,
    algorithm: Option<Algorithm>,
    resolver: Option<SocketAddr>,
    force: bool,
) -> Result<(), RolloverError> {
    let (mut file, keys) = KeyFile::read(directory, zone).map_err(RolloverError::Key)?;
    let has_begun = keys.other.is_some();
    let newest_key = match &keys.other {
        Some(next) if file.next.is_some() => next,
        _ => &keys.active,
    };
    let algorithm = algorithm.unwrap_or(newest_key.algorithm);
    if has_begun && algorithm != newest_key.algorithm {
        return Err(RolloverError::OtherAlgorithm(newest_key.algorithm));
    }

    if force || !has_begun {
        begin_next_stage(&mut file, algorithm)?;
    } else if let Some(end) = file.wait_until {
        if Timestamp::now() < end {
            return Err(RolloverError::TooEarly(end));
        }
        // The checks are repeated after the wait, because someone may have restored an old file or DS record.
        check_stage(zone, &file, &keys, resolver)?;
        begin_next_stage(&mut file, algorithm)?;
    } else {
        let cache_time = check_stage(zone, &file, &keys, resolver)?;
        let next_second = Timestamp::from_second(Timestamp::now().as_second() + 1).expect("the present is in range");
        file.wait_until = Some(next_second + cache_time);
    }

    let path = KeyFile::path(directory, zone);
    save(&path, &file).map_err(|cause| RolloverError::Write { path, cause })
}

fn begin_next_stage(file: &mut KeyFile, algorithm: Algorithm) -> Result<(), RolloverError> {
    file.wait_until = None;
    if let Some(next) = file.next.take() {
        // Stage 2: the new key signs.
        file.previous = Some(std::mem::replace(&mut file.signing, next));
    } else if file.previous.is_some() {
        // Stage 3: the old key is removed.
        file.previous = None;
    } else {
        // Stage 1: a new key is published. One of 65,536 keys has the tag of the old one, which makes the file invalid.
        while file.next.is_none() || file.keys().is_err() {
            file.next = Some(PrivateKey::generate(algorithm).map_err(RolloverError::Key)?);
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
) -> Result<SignedDuration, RolloverError> {
    let Some(resolver) = resolver.or_else(system_resolver) else {
        return Err(RolloverError::Lookup("the system has no resolver".to_owned()));
    };
    for server in find_name_servers(resolver, [zone.clone()]).map_err(RolloverError::Lookup)? {
        dnssec::check_keys(server, zone, keys, &[]).map_err(RolloverError::OutdatedServer)?;
    }

    let mut ttl = file.ttl;
    if file.previous.is_some() {
        for (server, records) in dnssec::parent_ds(resolver, zone).map_err(RolloverError::Lookup)? {
            // While the old record exists, resolvers may insist on its algorithm. A parent without any has nothing to replace.
            for record in &records {
                if !dnssec::is_ds_of(record, zone, &keys.active) {
                    return Err(RolloverError::OutdatedParent { server: server.ip(), ds: keys.active.ds_record(zone) });
                }
                ttl = ttl.max(record.ttl);
            }
        }
    }
    Ok(SignedDuration::from_secs(ttl.into()))
}

/// Replaces a file, and keeps its owner and permissions, because the server may run as another user.
fn save(path: &Path, file: &KeyFile) -> io::Result<()> {
    let old = fs::metadata(path)?;
    let mut replacement = FileReplacement::begin(&fs::canonicalize(path)?, PRIVATE)?;
    chown(replacement.draft(), Some(old.uid()), Some(old.gid()))?;
    fs::set_permissions(replacement.draft(), old.permissions())?;
    replacement.write_all(file.to_json().as_bytes())?;
    replacement.finish()
}
