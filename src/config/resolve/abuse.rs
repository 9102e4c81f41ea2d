//! Validation and defaults of the sections `cookies` and `rateLimit`, which protect the server and others from forged
//! queries.

use std::io::{self, Read};
use std::path::Path;
use std::sync::OnceLock;

use signpost_core::model::{CookieSecret, CookieSecrets};
use signpost_core::settings::RateLimitConfig;

use super::{ConfigResolver, open_file};
use crate::config::error::ConfigFault;
use crate::config::raw::{RawCookies, RawRateLimit, RawRateLimitMode};

/// Maximum size of the file with the cookie secrets in bytes. Two lines have 66.
const MAX_SECRET_FILE_SIZE: u64 = 4096;
/// Maximum number of cookie secrets: the active one, and the next or previous one during a rotation.
const MAX_SECRETS: usize = 2;

/// Default limit for responses, which is also that of NSD. `docs/reference/wire.md` explains why resolvers do not reach it.
const DEFAULT_RESPONSES_PER_SECOND: u32 = 200;
const DEFAULT_SLIP: u32 = 2;

impl ConfigResolver<'_> {
    /// Reads the secrets for DNS cookies. Without a file, the secret is random and stays the same until the process ends.
    pub(super) fn resolve_cookies(&mut self, raw: Option<RawCookies>) -> CookieSecrets {
        let secrets = match raw.and_then(|cookies| cookies.secret_file) {
            None => random_secret().map_err(|fault| self.report_at(None, "cookies", fault)).ok(),
            Some(raw) => read_secrets(&self.directory.join(&raw.value))
                .map_err(|fault| self.report(&raw, "cookies.secretFile", fault))
                .ok(),
        };
        // After a problem, the configuration is discarded.
        secrets.unwrap_or(CookieSecrets { active: CookieSecret([0; 16]), other: None })
    }

    /// Returns `None` if response rate limiting is off.
    pub(super) fn resolve_rate_limit(&mut self, raw: Option<RawRateLimit>) -> Option<RateLimitConfig> {
        let RawRateLimit { mode, responses_per_second, slip, exempt_cidrs } = raw.unwrap_or_default();
        let config = RateLimitConfig {
            responses_per_second: self.number_in_range(
                responses_per_second,
                "rateLimit.responsesPerSecond",
                1..=100_000,
                "responses per second",
                DEFAULT_RESPONSES_PER_SECOND,
            ),
            slip: self.number_in_range(slip, "rateLimit.slip", 1..=10, "responses", DEFAULT_SLIP),
            log_only: mode == Some(RawRateLimitMode::LogOnly),
            exempt: self
                .parse_cidrs(exempt_cidrs, "rateLimit.exemptCidrs", |_| Ok(()))
                .into_iter()
                .map(|client| client.cidr)
                .collect(),
        };
        match mode {
            None | Some(RawRateLimitMode::On | RawRateLimitMode::LogOnly) => Some(config),
            Some(RawRateLimitMode::Off) => None,
        }
    }
}

/// Returns the random secret of this process. A reload must not change it, because it would make all cookies invalid.
fn random_secret() -> Result<CookieSecrets, ConfigFault> {
    static SECRET: OnceLock<CookieSecret> = OnceLock::new();
    let active = match SECRET.get() {
        Some(secret) => *secret,
        None => {
            let mut secret = [0; 16];
            getrandom::fill(&mut secret).map_err(ConfigFault::RandomSecret)?;
            *SECRET.get_or_init(|| CookieSecret(secret))
        }
    };
    Ok(CookieSecrets { active, other: None })
}

/// Reads a file with one secret per line, as NSD and unbound use it. The first one is for new cookies.
fn read_secrets(path: &Path) -> Result<CookieSecrets, ConfigFault> {
    const WHAT: &str = "the file with the cookie secrets";
    let failed = |error| ConfigFault::Path { what: WHAT, path: path.to_owned(), error };
    let mut text = String::new();
    open_file(path, WHAT)?.take(MAX_SECRET_FILE_SIZE + 1).read_to_string(&mut text).map_err(failed)?;
    if text.len() as u64 > MAX_SECRET_FILE_SIZE {
        let message = format!("larger than the limit of {MAX_SECRET_FILE_SIZE} bytes");
        return Err(failed(io::Error::new(io::ErrorKind::FileTooLarge, message)));
    }
    let mut secrets = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let secret = CookieSecret::parse(line);
        secrets.push(secret.ok_or_else(|| ConfigFault::CookieSecret { path: path.to_owned(), line: number })?);
    }
    match secrets[..] {
        [active] => Ok(CookieSecrets { active, other: None }),
        [active, other] => Ok(CookieSecrets { active, other: Some(other) }),
        _ => Err(ConfigFault::CookieSecretCount { path: path.to_owned(), count: secrets.len(), limit: MAX_SECRETS }),
    }
}
