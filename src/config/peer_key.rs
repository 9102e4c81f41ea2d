//! File with the key by which peers know this instance: Ed25519 in PKCS #8 and PEM, as from `openssl genpkey`.

use std::io;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use signpost_core::settings::PeerKey;

use super::key_encoding::{ed25519_pkcs8, ed25519_spki, pkcs8_from_pem, pkcs8_to_pem};
use super::keys::write_new;
use super::machine::read_secret_file;
use super::shell_word;

/// Reads a key. Errors name the file, and never contain its content.
pub fn read(path: &Path) -> Result<PeerKey, String> {
    let text = match read_secret_file(path, "the key file") {
        Ok(text) => text,
        Err(error) if path.exists() => return Err(error),
        Err(error) => return Err(format!("{error}; `signpost keys peer {}` creates it", shell_word(path.display()))),
    };
    parse(&text).ok_or_else(|| format!("{} is not an unencrypted private Ed25519 key in PEM", path.display()))
}

/// Parses the content of a key file. The lines BEGIN and END may both be missing.
pub fn parse(text: &str) -> Option<PeerKey> {
    let pkcs8 = match pkcs8_from_pem(text) {
        Some(pkcs8) => pkcs8,
        None => BASE64_STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?,
    };
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&pkcs8).ok()?;
    Some(PeerKey { public: BASE64_STANDARD.encode(ed25519_spki(pair.public_key().as_ref())), pkcs8 })
}

/// Returns the content of a file with a new key.
pub fn generate() -> Result<String, getrandom::Error> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    Ok(pkcs8_to_pem(&ed25519_pkcs8(&seed)))
}

/// Reads a key, and creates it first if the file does not exist.
pub fn read_or_create(path: &Path) -> Result<PeerKey, String> {
    if !path.exists() {
        create(path).map_err(|error| format!("{}: cannot be written: {error}", path.display()))?;
    }
    read(path)
}

/// Writes a file with a new key.
fn create(path: &Path) -> io::Result<()> {
    write_new(path, &generate()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Example key pair of RFC 8410 section 10.
    const PRIVATE: &str = "MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC";
    const PUBLIC: &str = "MCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=";

    #[test]
    fn the_public_key_is_that_of_openssl() {
        let file = format!("-----BEGIN PRIVATE KEY-----\n{PRIVATE}\n-----END PRIVATE KEY-----\n");
        for text in [file, format!("{PRIVATE}\n")] {
            assert_eq!(parse(&text).unwrap().public, PUBLIC);
        }
    }

    #[test]
    fn a_new_key_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("peer.key");
        let key = read_or_create(&path).unwrap();
        assert_eq!(read_or_create(&path), Ok(key));
    }

    #[test]
    fn a_public_key_is_rejected_without_quoting_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("-----BEGIN PUBLIC KEY-----\n{PUBLIC}\n-----END PUBLIC KEY-----\n")).unwrap();
        let expected = format!("{} is not an unencrypted private Ed25519 key in PEM", file.path().display());
        assert_eq!(read(file.path()), Err(expected));
    }
}
