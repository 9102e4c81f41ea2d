//! Files, secrets and processor cores that the settings depend on.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use signpost_core::dns::dnssec::ZoneKeys;
use signpost_core::dns::names::Name;
use signpost_core::model::{CookieSecret, CookieSecrets};
use signpost_core::settings::document::{Machine, PathKind};
use signpost_core::settings::{PeerKey, TsigSecret};

/// Minimum length of the secret of a TSIG key in octets.
const MIN_TSIG_SECRET: usize = 16;
/// Maximum size of a file with secrets in bytes.
const MAX_SECRET_FILE_SIZE: u64 = 4096;

/// Random cookie secret of this process. A reload must not change it, because that would make all cookies invalid.
static RANDOM_SECRET: LazyLock<Result<CookieSecret, getrandom::Error>> = LazyLock::new(|| {
    let mut secret = [0; 16];
    getrandom::fill(&mut secret).map(|()| CookieSecret(secret))
});

/// Machine on which this process runs.
pub(super) struct ThisMachine;

impl Machine for ThisMachine {
    fn check_path(&self, path: &Path, kind: PathKind) -> Result<(), String> {
        match (kind, fs::metadata(path)) {
            (PathKind::OptionalDirectory, Err(error)) if error.kind() == ErrorKind::NotFound => Ok(()),
            (_, Err(error)) => Err(error_suffix(error)),
            // Only regular files are opened: opening a named pipe would block until it has a writer.
            (PathKind::ReadableFile, Ok(found)) if !found.is_file() => Err(" is not a regular file".to_owned()),
            (PathKind::ReadableFile, Ok(_)) => File::open(path).map(drop).map_err(error_suffix),
            (_, Ok(found)) if !found.is_dir() => Err(" is not a directory".to_owned()),
            (PathKind::ReadableDirectory, Ok(_)) => fs::read_dir(path).map(drop).map_err(error_suffix),
            (PathKind::OptionalDirectory, Ok(_)) => Ok(()),
        }
    }

    /// Reads a file with one secret per line, as NSD and unbound use it. The first one is for new cookies, and a second
    /// one is accepted during a rotation. The errors do not contain the secrets.
    fn cookie_secrets(&self, file: Option<&Path>) -> Result<CookieSecrets, String> {
        let Some(path) = file else {
            let active =
                RANDOM_SECRET.map_err(|error| format!("the operating system returned no random secret: {error}"))?;
            return Ok(CookieSecrets { active, other: None });
        };
        let text = read_secret_file(path, "the file with the cookie secrets")?;
        let path = path.display();
        let mut secrets = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if !line.is_empty() && !line.starts_with('#') {
                let secret = CookieSecret::parse(line);
                secrets.push(secret.ok_or_else(|| format!("{path}:{number}: a secret has 32 hexadecimal digits"))?);
            }
        }
        match secrets[..] {
            [active] => Ok(CookieSecrets { active, other: None }),
            [active, other] => Ok(CookieSecrets { active, other: Some(other) }),
            _ => Err(format!("{path} contains {} secrets: 1 to 2 are needed, each on its own line", secrets.len())),
        }
    }

    /// Reads a secret in base64: alone, or in the statement that `tsig-keygen` prints. The errors do not contain it.
    fn tsig_secret(&self, file: &Path) -> Result<TsigSecret, String> {
        let text = read_secret_file(file, "the file with the key")?;
        let quoted = text.lines().find_map(|line| line.trim().strip_prefix("secret")?.split('"').nth(1));
        let encoded: String = quoted.unwrap_or(&text).split_whitespace().collect();
        match BASE64_STANDARD.decode(encoded) {
            Ok(secret) if secret.len() >= MIN_TSIG_SECRET => Ok(TsigSecret(secret)),
            Ok(_) | Err(_) => Err(format!(
                "{} has no secret of at least {MIN_TSIG_SECRET} octets in base64; `openssl rand -base64 32` prints one",
                file.display()
            )),
        }
    }

    fn peer_key(&self, file: &Path) -> Result<PeerKey, String> {
        super::peer_key::read(file)
    }

    fn zone_keys(&self, directory: &Path, zone: &Name) -> Result<ZoneKeys, String> {
        super::KeyFile::read(directory, zone).map(|(_, keys)| keys)
    }

    fn cores(&self) -> usize {
        std::thread::available_parallelism().map_or(1, |cores| cores.get())
    }

    fn home(&self) -> Option<PathBuf> {
        std::env::home_dir()
    }
}

/// Returns the text that follows the name of a file in the message about `error`.
fn error_suffix(error: io::Error) -> String {
    format!(": {error}")
}

/// Returns the content of a small file. `what` names it in errors.
pub(super) fn read_secret_file(path: &Path, what: &str) -> Result<String, String> {
    let file = format!("{what} {path:?}");
    ThisMachine.check_path(path, PathKind::ReadableFile).map_err(|error| format!("{file}{error}"))?;
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(MAX_SECRET_FILE_SIZE + 1).read_to_string(&mut text));
    let size = read.map_err(|error| format!("{file}: {error}"))?;
    if size as u64 > MAX_SECRET_FILE_SIZE {
        return Err(format!("{file}: larger than the limit of {MAX_SECRET_FILE_SIZE} bytes"));
    }
    Ok(text)
}
