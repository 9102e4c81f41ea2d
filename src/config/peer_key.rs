//! File with the key by which peers know this instance: Ed25519 in PKCS #8 and PEM, as from `openssl genpkey`.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use signpost_core::settings::PeerKey;

use super::keys::write_new;
use super::machine::read_secret_file;
use super::shell_word;

/// DER in front of the 32 octets of a public key (RFC 8410 section 10.1).
const PUBLIC_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";
/// DER in front of the 32 octets of a private key (RFC 8410 section 10.3). ring writes version 2 of PKCS #8 instead,
/// which not all tools read.
pub(super) const PRIVATE_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Reads a key. Errors name the file, and never contain its content.
pub fn read(path: &Path) -> Result<PeerKey, String> {
    let text = read_secret_file(path, "the key file").map_err(|error| match path.exists() {
        true => error,
        false => format!("{error}; `signpost keys peer {}` creates it", shell_word(path.display())),
    })?;
    parse(&text).ok_or_else(|| format!("{} is not an unencrypted private Ed25519 key in PEM", path.display()))
}

/// Parses the content of a key file.
pub fn parse(text: &str) -> Option<PeerKey> {
    let digits: String = text.lines().map(str::trim).filter(|line| !line.starts_with("-----")).collect();
    let pkcs8 = BASE64_STANDARD.decode(digits).ok()?;
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&pkcs8).ok()?;
    Some(PeerKey { public: BASE64_STANDARD.encode([PUBLIC_PREFIX, pair.public_key().as_ref()].concat()), pkcs8 })
}

/// Returns the content of a file with a new key.
pub fn generate() -> Result<String, getrandom::Error> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    let digits = BASE64_STANDARD.encode([PRIVATE_PREFIX, &seed].concat());
    let [begin, end] = ["BEGIN", "END"].map(|word| format!("-----{word} PRIVATE KEY-----"));
    Ok(format!("{begin}\n{digits}\n{end}\n"))
}

/// Reads a key, and creates it first if the file does not exist.
pub fn read_or_create(path: &Path) -> Result<PeerKey, String> {
    let create = || write_new(path, &generate()?);
    if !path.exists() {
        create().map_err(|error| format!("{}: cannot be written: {error}", path.display()))?;
    }
    read(path)
}
