//! Key files of other name servers (`signpost keys import` and `export`). Errors never contain their content.
//!
//! Only the key that the parent's DS record names is imported. Resolvers accept its signatures on all records, so a separate
//! zone-signing key needs only to stay published. Knot's files state neither zone nor role, so the zone's records select the key.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::{SignedDuration, Timestamp};
use signpost_core::dns::dnssec::{Algorithm, is_ds_of, key_tag};
use signpost_core::dns::names::Name;

use super::{KeyFile, PrivateKey, write_new};
use crate::config::key_encoding::{ed25519_pkcs8, p256_pkcs8, pkcs8_from_pem, pkcs8_secret};
use crate::config::machine::read_secret_file;
use crate::files::atomic::create_private_directory;

/// Length of a private key in octets, which is the same for both algorithms.
const SECRET_LENGTH: usize = 32;
/// Content of BIND's state file for a key that signs everything, and that all resolvers know. Without this file, BIND takes
/// the key for a pure key-signing key, and its default policy replaces it at once.
const BIND_STATE: &str = "Length: 256\nLifetime: 0\nKSK: yes\nZSK: yes\nGoalState: omnipresent\nDNSKEYState: omnipresent\n\
    KRRSIGState: omnipresent\nZRRSIGState: omnipresent\nDSState: omnipresent\n";
/// Age that an exported key states, so that it is also active on a server whose clock is behind.
const EXPORTED_AGE: SignedDuration = SignedDuration::from_hours(24);

/// RDATA of the records with which resolvers validate a zone.
pub struct PublishedKeys {
    pub dnskeys: Vec<Vec<u8>>,
    /// Empty for a zone with a trust anchor, or if its own name server was asked.
    pub ds: Vec<Vec<u8>>,
}

impl PublishedKeys {
    /// Returns the private key with which Signpost can sign the zone. `source` is a key file of BIND or Knot, or their directory.
    pub fn find_private_key(&self, zone: &Name, source: &Path) -> Result<PrivateKey, String> {
        let wanted = self.entry_points(zone)?;
        let mut unreadable = String::new();
        let mut secrets = Vec::new();
        let files = list_files(source).map_err(|error| format!("{}: cannot be read: {error}", source.display()))?;
        for file in files {
            // The directory also has the keys of other zones, so one unreadable file is no error yet.
            match read_secret_file(&file, "the file") {
                Ok(text) => {
                    if let Some(secret) = parse_secret(&text) {
                        secrets.push((file, secret));
                    }
                }
                Err(error) => unreadable = format!("; {error}"),
            }
        }

        let mut found = Vec::new();
        for dnskey in &wanted {
            let matching = secrets.iter().find_map(|(file, secret)| Some((file.display(), key_pair(secret, dnskey)?)));
            found.extend(matching);
        }
        match &found[..] {
            [(_, key)] => Ok(key.clone()),
            [] => Err(format!(
                "{} has no private key for the key-signing key {} of {zone}: name the directory with BIND's K*.private or \
                 Knot's *.pem files{unreadable}",
                source.display(),
                key_tag(wanted[0])
            )),
            [(first, _), (second, _), ..] => Err(format!(
                "{first} and {second} are both key-signing keys of {zone}: complete their rollover, or name one file"
            )),
        }
    }

    /// Returns the key-signing keys that the parent trusts: at least one.
    fn entry_points(&self, zone: &Name) -> Result<Vec<&Vec<u8>>, String> {
        // The algorithm is the fourth octet of the RDATA (RFC 4034 section 2.1).
        let algorithms = Vec::from_iter(self.dnskeys.iter().filter_map(|dnskey| dnskey.get(3).copied()));
        if algorithms.is_empty() {
            return Err(format!("{zone} has no DNSKEY records: check --resolver, or run `signpost keys generate`"));
        }
        if let Some(other) = algorithms.iter().find(|algorithm| !matches!(algorithm, 13 | 15)) {
            let family = if matches!(other, 5 | 7 | 8 | 10) { " (RSA)" } else { "" };
            return Err(format!(
                "{zone} has a key with the algorithm {other}{family}, but Signpost signs only with 13 and 15: let the old \
                 server complete a rollover to ecdsap256sha256 first (docs/zones.md, \"Move a signed zone\")"
            ));
        }
        if algorithms.iter().any(|algorithm| *algorithm != algorithms[0]) {
            return Err(format!("{zone} has keys with two algorithms: let the old server complete its rollover first"));
        }

        let mut keys = Vec::new();
        for dnskey in &self.dnskeys {
            let is_key_signing_key = dnskey.starts_with(&257_u16.to_be_bytes());
            if is_key_signing_key && (self.ds.is_empty() || self.ds.iter().any(|ds| is_ds_of(ds, zone, dnskey))) {
                keys.push(dnskey);
            }
        }
        if keys.is_empty() {
            return Err(format!(
                "{zone} has no key with the flags 257 and a DS record: let the old server roll over to one"
            ));
        }
        Ok(keys)
    }
}

/// Writes the key of a zone to `target` in the format of BIND, which Knot reads too. Returns the file with the private key.
pub fn export(directory: &Path, zone: &Name, target: &Path) -> Result<PathBuf, String> {
    let (file, keys) = KeyFile::read(directory, zone)?;
    if keys.other.is_some() {
        return Err(format!("a rollover of {zone} has begun: complete it first with `signpost keys rollover`"));
    }

    let key = &keys.active;
    let pkcs8 = BASE64_STANDARD.decode(&file.signing.pkcs8).unwrap_or_default();
    let secret = BASE64_STANDARD.encode(pkcs8_secret(&pkcs8).ok_or("the key has an unknown encoding")?);
    let number = key.algorithm as u8;
    let since = (Timestamp::now() - EXPORTED_AGE).strftime("%Y%m%d%H%M%S").to_string();
    let name = match key.algorithm {
        Algorithm::EcdsaP256Sha256 => "ECDSAP256SHA256",
        Algorithm::Ed25519 => "ED25519",
    };
    let times = ["Created", "Publish", "Activate", "SyncPublish"].map(|event| format!("{event}: {since}\n")).concat();
    let private = format!("Private-key-format: v1.3\nAlgorithm: {number} ({name})\nPrivateKey: {secret}\n{times}");
    // BIND requires the comment.
    let state = format!("; State of the key {} of {zone}\nAlgorithm: {number}\n{BIND_STATE}", key.tag);

    let stem = format!("K{zone}+{number:03}+{:05}", key.tag);
    write_exported(target, &format!("{stem}.key"), &(dnskey_record(zone, &key.dnskey) + "\n"))?;
    write_exported(target, &format!("{stem}.state"), &state)?;
    write_exported(target, &format!("{stem}.private"), &private)
}

/// Writes the new file `name` in `directory`, which is created if necessary. Returns the path of the file.
fn write_exported(directory: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = directory.join(name);
    match create_private_directory(directory).and_then(|()| write_new(&path, text)) {
        Ok(()) => Ok(path),
        Err(error) => Err(format!("{}: cannot be written: {error}", path.display())),
    }
}

/// Returns a DNSKEY record in the format of zone files. `dnskey` is its RDATA, which has at least four octets.
pub fn dnskey_record(zone: &Name, dnskey: &[u8]) -> String {
    let flags = u16::from_be_bytes([dnskey[0], dnskey[1]]);
    let key = BASE64_STANDARD.encode(&dnskey[4..]);
    format!("{zone} IN DNSKEY {flags} {} {} {key}", dnskey[2], dnskey[3])
}

/// Returns the files that may have private keys.
fn list_files(source: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(source)?.is_dir() {
        return Ok(vec![source.to_owned()]);
    }
    let paths = fs::read_dir(source)?.flatten().map(|entry| entry.path());
    Ok(paths.filter(|path| path.extension().is_some_and(|end| end == "private" || end == "pem")).collect())
}

/// Returns the private key in a file of BIND or in a PEM file, or `None` if it is of another kind.
fn parse_secret(text: &str) -> Option<Vec<u8>> {
    let number = match pkcs8_from_pem(text) {
        Some(pkcs8) => pkcs8_secret(&pkcs8)?.to_vec(),
        None => {
            let field = text.lines().find_map(|line| line.strip_prefix("PrivateKey:"))?;
            BASE64_STANDARD.decode(field.split_whitespace().collect::<String>()).ok()?
        }
    };
    // ring needs the exact length, but other programs add or omit leading zeros.
    let leading_zeros = number.iter().take_while(|octet| **octet == 0).count();
    let digits = &number[leading_zeros..];
    let mut secret = vec![0; SECRET_LENGTH.checked_sub(digits.len())?];
    secret.extend_from_slice(digits);
    Some(secret)
}

/// Joins a private key and the RDATA of a DNSKEY record. Returns `None` if they do not belong together.
fn key_pair(secret: &[u8], dnskey: &[u8]) -> Option<PrivateKey> {
    let (&[.., algorithm], public_key) = dnskey.split_first_chunk::<4>()?;
    let is_ed25519 = algorithm == Algorithm::Ed25519 as u8;
    let pkcs8 = if is_ed25519 { ed25519_pkcs8(secret) } else { p256_pkcs8(secret, public_key) };
    let key = PrivateKey { algorithm, pkcs8: BASE64_STANDARD.encode(pkcs8) };
    key.load().is_ok_and(|loaded| loaded.dnskey == dnskey).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::key_encoding::pkcs8_to_pem;

    #[test]
    fn keys_are_imported_from_an_export_and_from_pem() {
        let zone = Name::parse("example.com.").unwrap();
        for algorithm in [Algorithm::EcdsaP256Sha256, Algorithm::Ed25519] {
            let temporary = tempfile::tempdir().unwrap();
            let directory = temporary.path();
            let key = PrivateKey::generate(algorithm).unwrap();
            let pem_file = directory.join("key.pem");
            fs::write(&pem_file, pkcs8_to_pem(&BASE64_STANDARD.decode(&key.pkcs8).unwrap())).unwrap();
            let keys = KeyFile::create_with(directory, &zone, key, KeyFile::DEFAULT_TTL).unwrap();
            let bind_file = export(directory, &zone, &directory.join("exported")).unwrap();

            let published = PublishedKeys { dnskeys: vec![keys.active.dnskey.to_vec()], ds: Vec::new() };
            for file in [pem_file, bind_file] {
                let imported = published.find_private_key(&zone, &file).unwrap();
                assert_eq!(imported.load().unwrap().dnskey, keys.active.dnskey);
            }
        }
    }

    #[test]
    fn leading_zeros_do_not_change_a_key() {
        let parse = |number: &[u8]| parse_secret(&format!("PrivateKey: {}\r\n", BASE64_STANDARD.encode(number)));
        let number = [&[0, 0][..], &[200; 31]].concat();
        for start in 0..3 {
            assert_eq!(parse(&number[start..]).as_deref(), Some(&number[1..]));
        }
        assert_eq!(parse(&[200; 33]), None);
    }
}
