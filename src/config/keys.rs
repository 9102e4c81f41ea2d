//! File with the DNSSEC keys of a zone, `DIRECTORY/ZONE.json`.
//!
//! One file has the keys and the stage of their rollover, so that each step replaces them together. It is a valid key of a
//! Kubernetes Secret. Errors never contain its content.

pub mod transfer;

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use ring::error::KeyRejected;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, Ed25519KeyPair, KeyPair};
use serde::{Deserialize, Serialize};
use signpost_core::dns::dnssec::{Algorithm, SigningKey, ZoneKeys};
use signpost_core::dns::names::Name;

use super::machine::read_secret_file;
use super::shell_word;
use crate::files::atomic::{PRIVATE, create_private_directory, ignore_in_git};

/// Content of a key file.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct KeyFile {
    /// Name of the zone, with the final dot.
    pub zone: String,
    /// TTL of the DNSKEY, CDS and CDNSKEY records in seconds.
    pub ttl: u32,
    /// Key that signs the data.
    pub signing: PrivateKey,
    /// Key that is published, and signs the data after the next step of the rollover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<PrivateKey>,
    /// Key that has signed the data before, and is removed by the next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<PrivateKey>,
    /// Earliest time for the next step of the rollover. The server ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_until: Option<Timestamp>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrivateKey {
    /// Number of the DNSSEC algorithm: 13 or 15.
    pub algorithm: u8,
    /// Key in the format PKCS #8 (RFC 5958), in base64.
    pkcs8: String,
}

impl KeyFile {
    pub const DEFAULT_TTL: u32 = 3_600;

    /// Writes the first file of a zone, with one new key.
    pub fn create(directory: &Path, zone: &Name, algorithm: Algorithm, ttl: u32) -> Result<ZoneKeys, String> {
        KeyFile::create_with(directory, zone, PrivateKey::generate(algorithm)?, ttl)
    }

    /// Writes the first file of a zone. It never replaces a file, because a DS record may depend on it.
    pub fn create_with(directory: &Path, zone: &Name, signing: PrivateKey, ttl: u32) -> Result<ZoneKeys, String> {
        let file = KeyFile { zone: zone.to_string(), ttl, signing, next: None, previous: None, wait_until: None };
        let keys = file.keys()?;
        let path = KeyFile::path(directory, zone);
        match create_private_directory(directory).and_then(|()| write_new(&path, &file.to_json())) {
            Ok(()) => Ok(keys),
            Err(error) if path.exists() && error.kind() == ErrorKind::AlreadyExists => {
                Err(format!("{} exists: `signpost keys rollover` replaces its key", path.display()))
            }
            Err(error) => Err(format!("{}: cannot be written: {error}", path.display())),
        }
    }

    pub fn path(directory: &Path, zone: &Name) -> PathBuf {
        directory.join(format!("{zone}json"))
    }

    /// Reads the file of a zone, and returns it with its keys. The error names the file.
    pub fn read(directory: &Path, zone: &Name) -> Result<(KeyFile, ZoneKeys), String> {
        let path = KeyFile::path(directory, zone);
        let text = match read_secret_file(&path, "the key file") {
            Ok(text) => text,
            Err(error) if path.exists() => return Err(error),
            Err(error) => {
                let directory = shell_word(directory.display());
                return Err(format!(
                    "{error}; `signpost keys generate --zone {zone} --directory {directory}` creates it"
                ));
            }
        };
        KeyFile::parse(&text, zone).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Parses the content of the file of `zone`, and loads its keys.
    fn parse(text: &str, zone: &Name) -> Result<(KeyFile, ZoneKeys), String> {
        // The parser's message could quote a key.
        let file: KeyFile = serde_json::from_str(text)
            .map_err(|error| format!("line {} is not part of a valid key file", error.line()))?;
        if Name::parse(&file.zone).ok().as_ref() != Some(zone) {
            return Err(format!("the keys belong to the zone {:.255}, not to {zone}", file.zone));
        }
        let keys = file.keys()?;
        Ok((file, keys))
    }

    /// Checks the content, and loads the signing key and the second key of a rollover.
    pub fn keys(&self) -> Result<ZoneKeys, String> {
        if self.next.is_some() && self.previous.is_some() {
            return Err("`next` and `previous` exclude each other".to_owned());
        }
        if !(1..=86_400).contains(&self.ttl) {
            return Err(format!("the ttl {} is out of range: 1 to 86400 s", self.ttl));
        }
        let active = self.signing.load()?;
        let other = self.next.as_ref().or(self.previous.as_ref()).map(PrivateKey::load).transpose()?;
        if other.as_ref().is_some_and(|other| other.tag == active.tag) {
            return Err(format!("both keys have the tag {}", active.tag));
        }
        Ok(ZoneKeys { active, other, ttl: self.ttl })
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("the file has only texts and numbers") + "\n"
    }
}

/// Writes a file that does not exist yet, that only its owner can read, and that git ignores.
pub(super) fn write_new(path: &Path, text: &str) -> io::Result<()> {
    ignore_in_git(path)?;
    let mut new = OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(path)?;
    new.write_all(text.as_bytes()).and_then(|()| new.sync_all())
}

impl PrivateKey {
    pub fn generate(algorithm: Algorithm) -> Result<PrivateKey, String> {
        let pkcs8 = match algorithm {
            Algorithm::EcdsaP256Sha256 => EcdsaKeyPair::generate_pkcs8(&P256, &SystemRandom::new()),
            Algorithm::Ed25519 => Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()),
        };
        let pkcs8 = pkcs8.map_err(|_| "the operating system returned no random numbers")?;
        Ok(PrivateKey { algorithm: algorithm as u8, pkcs8: BASE64_STANDARD.encode(pkcs8) })
    }

    pub fn load(&self) -> Result<SigningKey, String> {
        let pkcs8 = BASE64_STANDARD.decode(&self.pkcs8).unwrap_or_default();
        let random = SystemRandom::new();
        match self.algorithm {
            13 => {
                let pair =
                    EcdsaKeyPair::from_pkcs8(&P256, &pkcs8, &random).map_err(|error| self.describe_rejection(error))?;
                // RFC 6605 section 4 omits the first octet, which marks an uncompressed point.
                let public_key = pair.public_key().as_ref()[1..].to_vec();
                let sign = Box::new(move |data: &[u8]| pair.sign(&random, data).ok()?.as_ref().try_into().ok());
                Ok(SigningKey::new(Algorithm::EcdsaP256Sha256, &public_key, sign))
            }
            15 => {
                let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&pkcs8)
                    .map_err(|error| self.describe_rejection(error))?;
                let public_key = pair.public_key().as_ref().to_vec();
                let sign = Box::new(move |data: &[u8]| pair.sign(data).as_ref().try_into().ok());
                Ok(SigningKey::new(Algorithm::Ed25519, &public_key, sign))
            }
            other => Err(format!("the algorithm {other} is not supported: use 13 or 15")),
        }
    }

    fn describe_rejection(&self, error: KeyRejected) -> String {
        format!("a key is damaged, or does not have the algorithm {} ({error})", self.algorithm)
    }
}
