//! `signpost keys`: creates DNSSEC keys, shows them, and replaces them without an interruption.

use std::fmt::{self, Display};
use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use clap::{Subcommand, ValueEnum};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;
use signpost_core::dnssec::{Algorithm, SigningKey, ZoneKeys};
use signpost_core::names::Name;

use super::diagnose::{dnssec, find_name_servers, parse_stub, system_resolver};
use super::{Output, OutputFormat};
use crate::config::{KeyFile, PrivateKey, parse_path, shell_word};
use crate::files::atomic::{FileReplacement, PRIVATE};

#[derive(Debug, clap::Args)]
pub struct KeysArgs {
    /// Directory with one key file per zone, which `dnssec.keys` in the configuration names.
    #[arg(long, global = true, default_value = "keys", value_parser = parse_path)]
    directory: PathBuf,
    /// Format of the output.
    #[arg(long = "output", short = 'o', global = true, value_name = "FORMAT", value_enum, default_value_t = OutputFormat::Table)]
    format: OutputFormat,
    #[command(subcommand)]
    command: Option<KeysCommand>,
}

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Create the first key of a zone, and print the DS record for its parent.
    Generate {
        /// Name of the zone.
        #[arg(long, value_parser = Name::parse)]
        zone: Name,
        /// Algorithm of the signatures.
        #[arg(long, value_enum, default_value_t = AlgorithmName::Ecdsap256sha256)]
        algorithm: AlgorithmName,
        /// TTL of the DNSKEY records in seconds. Each stage of a rollover lasts at least this long.
        #[arg(long, value_name = "SECONDS", default_value_t = KeyFile::DEFAULT_TTL)]
        ttl: u32,
    },
    /// Take the next step of a rollover, which replaces the key of a zone.
    ///
    /// The three stages publish the new key, sign with it, and remove the old key. Run the command again until it reports the
    /// last stage. It begins stage 2 or 3 only if the name servers have the current keys, and cached records have expired.
    Rollover {
        /// Name of the zone.
        #[arg(long, value_parser = Name::parse)]
        zone: Name,
        /// Algorithm of the new key. Default: that of the old key.
        #[arg(long, value_enum)]
        algorithm: Option<AlgorithmName>,
        /// Resolver that finds the name servers of the zone and of its parent. Default: that of the system.
        #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = parse_stub)]
        resolver: Option<SocketAddr>,
        /// Begin the next stage without checks and without waiting. If that is too early, validating resolvers fail.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum AlgorithmName {
    #[value(alias = "13")]
    Ecdsap256sha256,
    #[value(alias = "15")]
    Ed25519,
}

impl From<AlgorithmName> for Algorithm {
    fn from(name: AlgorithmName) -> Algorithm {
        match name {
            AlgorithmName::Ecdsap256sha256 => Algorithm::EcdsaP256Sha256,
            AlgorithmName::Ed25519 => Algorithm::Ed25519,
        }
    }
}

/// Output of all commands.
#[derive(Serialize)]
struct KeysReport {
    zones: Vec<ZoneReport>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ZoneReport {
    zone: String,
    file: PathBuf,
    keys: Vec<KeyReport>,
    /// Record that the parent zone needs now, in the format of zone files.
    ds: String,
    wait_until: Option<Timestamp>,
    next_step: Option<String>,
}

#[derive(Serialize)]
struct KeyReport {
    tag: u16,
    algorithm: u8,
    /// `signing`, `next` or `previous`.
    role: &'static str,
}

impl Display for KeysReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ZoneReport { zone, file, keys, ds, next_step, .. } in &self.zones {
            writeln!(f, "zone {zone} in {}", file.display())?;
            for KeyReport { tag, algorithm, role } in keys {
                writeln!(f, "  {role} key: {tag}, algorithm {algorithm}")?;
            }
            writeln!(f, "  for the parent zone: {ds}")?;
            next_step.iter().try_for_each(|step| writeln!(f, "{step}"))?;
        }
        Ok(())
    }
}

pub fn run(arguments: &KeysArgs) -> Result<String, String> {
    let directory = &arguments.directory;
    let zones = match &arguments.command {
        None => list_zones(directory)?.iter().map(|zone| report(directory, zone, None)).collect::<Result<_, _>>()?,
        Some(KeysCommand::Generate { zone, algorithm, ttl }) => {
            KeyFile::create(directory, zone, (*algorithm).into(), *ttl)?;
            let step = format!(
                "Give all instances this file, and `dnssec: {{keys: {}}}` in the zone. When they all sign, add the DS record.",
                directory.display()
            );
            vec![report(directory, zone, Some(step))?]
        }
        Some(KeysCommand::Rollover { zone, algorithm, resolver, force }) => {
            let (mut file, keys) = KeyFile::read(directory, zone)?;
            let newest = keys.other.as_ref().filter(|_| file.next.is_some()).unwrap_or(&keys.active).algorithm;
            let algorithm = algorithm.map_or(newest, Algorithm::from);
            if keys.other.is_some() && algorithm != newest {
                return Err(format!("a rollover to the algorithm {} has begun: complete it first", newest as u8));
            }
            match file.wait_until {
                _ if *force || keys.other.is_none() => begin_next_stage(&mut file, algorithm)?,
                Some(end) if Timestamp::now() < end => return Err(format!("too early: wait until {end}")),
                // The checks are repeated after the wait, because someone may have restored an old file or DS record.
                wait_until => {
                    let ttl = check_stage(zone, &file, &keys, resolver.or_else(system_resolver))?;
                    match wait_until {
                        Some(_) => begin_next_stage(&mut file, algorithm)?,
                        None => {
                            file.wait_until =
                                Timestamp::from_second(Timestamp::now().as_second() + 1).ok().map(|now| now + ttl)
                        }
                    }
                }
            }
            save(&KeyFile::path(directory, zone), &file)?;
            let last =
                "Stage 3 of 3: the old key is removed. Give all instances this file, and the rollover is complete.";
            vec![report(directory, zone, Some(last.to_owned()))?]
        }
    };
    Output { format: arguments.format }.text(&KeysReport { zones })
}

fn list_zones(directory: &Path) -> Result<Vec<Name>, String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names = Vec::from_iter(names.filter(|name| !name.starts_with('.')));
    names.sort();
    let zones = Vec::from_iter(names.iter().filter_map(|name| Name::parse(name.strip_suffix(".json")?).ok()));
    let advice = "name another one with --directory, or run `signpost keys generate`";
    if zones.is_empty() {
        Err(format!("the directory {} has no keys: {advice}", directory.display()))
    } else {
        Ok(zones)
    }
}

/// Describes the file of a zone. `step` is the advice if no rollover is in progress.
fn report(directory: &Path, zone: &Name, step: Option<String>) -> Result<ZoneReport, String> {
    let (file, keys) = KeyFile::read(directory, zone)?;
    let command = format!("signpost keys rollover --zone {zone} --directory {}", shell_word(directory.display()));
    let (role, stage, task) = match file.next {
        Some(_) => ("next", "1 of 3: the new key is published", "Give all instances this file"),
        None => ("previous", "2 of 3: the new key signs", "Give all instances this file, replace the DS record"),
    };
    let task = match file.wait_until {
        None => task.to_owned(),
        Some(end) if file.next.is_some() => format!("Wait until {end}"),
        Some(end) => format!("Wait until {end}, or longer if the zone has TTLs above {} s", file.ttl),
    };
    let describe = |(key, role): (&SigningKey, _)| KeyReport { tag: key.tag, algorithm: key.algorithm as u8, role };
    Ok(ZoneReport {
        zone: zone.to_string(),
        file: KeyFile::path(directory, zone),
        keys: keys.all().zip(["signing", role]).map(describe).collect(),
        ds: keys.active.ds_record(zone),
        wait_until: file.wait_until,
        next_step: keys.other.as_ref().map(|_| format!("Stage {stage}. {task}, and then run:\n  {command}")).or(step),
    })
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
        dnssec::check_keys(server, zone, keys)?;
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
