//! `signpost keys`: creates, shows, imports, exports and replaces DNSSEC keys. It also creates the keys of peers.

use std::fmt::{self, Display};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::{Subcommand, ValueEnum};
use jiff::Timestamp;
use serde::Serialize;
use signpost_core::dns::dnssec::{Algorithm, SigningKey};
use signpost_core::dns::names::Name;

use super::{Output, OutputFormat};
use crate::config::{KeyFile, parse_path, peer_key, shell_word, transfer};
use crate::diagnose::{dnssec, parse_stub, system_resolver};
use crate::setup::rollover;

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
    /// Take over the key of a zone that BIND or Knot signs, so that its DS record can stay.
    ///
    /// The old server must still serve the zone, because its DNSKEY and DS records select the key.
    Import {
        /// Name of the zone.
        #[arg(long, value_parser = Name::parse)]
        zone: Name,
        /// Directory with the K*.private files of BIND or the *.pem files of Knot, or one such file.
        #[arg(value_parser = parse_path)]
        source: PathBuf,
        /// Resolver that is asked for the records, or the old server of a private zone. Default: that of the system.
        #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = parse_stub)]
        resolver: Option<SocketAddr>,
        /// TTL of the DNSKEY records in seconds. Each stage of a rollover lasts at least this long.
        #[arg(long, value_name = "SECONDS", default_value_t = KeyFile::DEFAULT_TTL)]
        ttl: u32,
    },
    /// Write the key of a zone in the format of BIND, so that BIND or Knot can take over the zone.
    Export {
        /// Name of the zone.
        #[arg(long, value_parser = Name::parse)]
        zone: Name,
        /// Directory for the public key (K*.key), the private key (K*.private) and BIND's state (K*.state).
        #[arg(value_parser = parse_path)]
        target: PathBuf,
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
    /// Create the key with which the instances of a cluster identify themselves to their peers, and print the public key.
    Peer {
        /// File for the private key. If it exists, it is kept, and its public key is printed.
        #[arg(value_parser = parse_path)]
        file: PathBuf,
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
    zones: Vec<ZoneKeysReport>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ZoneKeysReport {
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

impl KeyReport {
    fn new(key: &SigningKey, role: &'static str) -> KeyReport {
        KeyReport { tag: key.tag, algorithm: key.algorithm as u8, role }
    }
}

impl Display for KeysReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ZoneKeysReport { zone, file, keys, ds, next_step, .. } in &self.zones {
            writeln!(f, "zone {zone} in {}", file.display())?;
            for KeyReport { tag, algorithm, role } in keys {
                writeln!(f, "  {role} key: {tag}, algorithm {algorithm}")?;
            }
            writeln!(f, "  for the parent zone: {ds}")?;
            if let Some(step) = next_step {
                writeln!(f, "{step}")?;
            }
        }
        Ok(())
    }
}

pub fn run(arguments: &KeysArgs) -> Result<String, String> {
    let directory = &arguments.directory;
    let zones = match &arguments.command {
        None => list_zones(directory)?.iter().map(|zone| report(directory, zone, None)).collect::<Result<_, _>>()?,
        Some(KeysCommand::Peer { file }) => {
            let public = peer_key::read_or_create(file)?.public;
            return match arguments.format {
                OutputFormat::Table => Ok(public + "\n"),
                OutputFormat::Json => super::to_json(&serde_json::json!({"file": file, "publicKey": public})),
            };
        }
        Some(KeysCommand::Generate { zone, algorithm, ttl }) => {
            KeyFile::create(directory, zone, (*algorithm).into(), *ttl)?;
            let step = format!(
                "Give all instances this file, and `dnssec: {{keys: {}}}` in the zone. When they all sign, add the DS record.",
                directory.display()
            );
            vec![report(directory, zone, Some(step))?]
        }
        Some(KeysCommand::Import { zone, source, resolver, ttl }) => {
            vec![import(directory, zone, source, *resolver, *ttl)?]
        }
        Some(KeysCommand::Export { zone, target }) => {
            let file = transfer::export(directory, zone, target)?;
            let step = format!(
                "Wrote {} with its .key and .state files. The new server must sign all records with this key.",
                file.display()
            );
            vec![report(directory, zone, Some(step))?]
        }
        Some(KeysCommand::Rollover { zone, algorithm, resolver, force }) => {
            rollover::advance(directory, zone, algorithm.map(Algorithm::from), *resolver, *force)
                .map_err(|error| error.to_string())?;
            let last =
                "Stage 3 of 3: the old key is removed. Give all instances this file, and the rollover is complete.";
            vec![report(directory, zone, Some(last.to_owned()))?]
        }
    };
    Output { format: arguments.format }.text(&KeysReport { zones })
}

fn import(
    directory: &Path,
    zone: &Name,
    source: &Path,
    resolver: Option<SocketAddr>,
    ttl: u32,
) -> Result<ZoneKeysReport, String> {
    let resolver = resolver.or_else(system_resolver).ok_or("the system has no resolver: name one with --resolver")?;
    let published = dnssec::published_keys(resolver, zone)
        .map_err(|error| format!("the keys of {zone} are unknown: {error}; see --resolver"))?;
    let key = published.find_private_key(zone, source)?;
    let keys = KeyFile::create_with(directory, zone, key, ttl)?;
    let mut step =
        format!("Give all instances this file, and `dnssec: {{keys: {}}}` in the zone. ", directory.display());
    step += if published.ds.is_empty() {
        "No DS record was found: check that the parent or the trust anchor has the one above."
    } else {
        "The parent already has the DS record."
    };
    // The first four octets of a DNSKEY record are its flags, protocol and algorithm. A shorter record has no key.
    let other_keys = published.dnskeys.iter().filter(|dnskey| dnskey.len() > 4 && **dnskey != keys.active.dnskey);
    let records = Vec::from_iter(other_keys.map(|dnskey| transfer::dnskey_record(zone, dnskey)));
    if !records.is_empty() {
        step += "\nUntil the move is complete, the zone file needs the other keys of the old server:\n";
        step += &records.join("\n");
    }
    report(directory, zone, Some(step))
}

/// Returns the zones that have a key file in `directory`. Fails if there is none.
fn list_zones(directory: &Path) -> Result<Vec<Name>, String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names = Vec::from_iter(names.filter(|name| !name.starts_with('.')));
    names.sort();
    let zones = Vec::from_iter(names.iter().filter_map(|name| Name::parse(name.strip_suffix(".json")?).ok()));
    if zones.is_empty() {
        let advice = "name another one with --directory, or run `signpost keys generate`";
        return Err(format!("the directory {} has no keys: {advice}", directory.display()));
    }
    Ok(zones)
}

/// Describes the file of a zone. `step` is the advice if no rollover is in progress.
fn report(directory: &Path, zone: &Name, step: Option<String>) -> Result<ZoneKeysReport, String> {
    let (file, keys) = KeyFile::read(directory, zone)?;
    let mut key_reports = vec![KeyReport::new(&keys.active, "signing")];
    let mut next_step = step;
    if let Some(second_key) = &keys.other {
        key_reports.push(KeyReport::new(second_key, if file.next.is_some() { "next" } else { "previous" }));
        next_step = Some(rollover_advice(directory, zone, &file));
    }
    Ok(ZoneKeysReport {
        zone: zone.to_string(),
        file: KeyFile::path(directory, zone),
        keys: key_reports,
        ds: keys.active.ds_record(zone),
        wait_until: file.wait_until,
        next_step,
    })
}

/// Returns the stage of the rollover that is in progress in `file`, and the user's next task.
fn rollover_advice(directory: &Path, zone: &Name, file: &KeyFile) -> String {
    let is_first_stage = file.next.is_some();
    let stage = if is_first_stage { "1 of 3: the new key is published" } else { "2 of 3: the new key signs" };
    let task = match file.wait_until {
        None if is_first_stage => "Give all instances this file".to_owned(),
        None => "Give all instances this file, replace the DS record".to_owned(),
        Some(end) if is_first_stage => format!("Wait until {end}"),
        Some(end) => format!("Wait until {end}, or longer if the zone has TTLs above {} s", file.ttl),
    };
    let command = format!("signpost keys rollover --zone {zone} --directory {}", shell_word(directory.display()));
    format!("Stage {stage}. {task}, and then run:\n  {command}")
}
