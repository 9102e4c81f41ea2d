//! Ends of tokens and certificates, so that operators are warned before an API server becomes unreachable.

use std::{fmt, fs};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use jiff::{SignedDuration, Timestamp};
use kube::Config;
use secrecy::ExposeSecret;
use serde_json::Value;
use x509_cert::Certificate;
use x509_cert::der::Decode;

/// Time before its end from which a credential causes a warning.
const WARNING_PERIOD: SignedDuration = SignedDuration::from_hours(30 * 24);

/// End of a token or certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// Kind of the credential, for the label of a metric: `token`, `client_certificate` or `certificate_authority`.
    pub credential: &'static str,
    pub at: Timestamp,
    /// True if the operator should replace the credential now.
    pub is_near: bool,
    has_passed: bool,
}

/// Start and end of the period in which a credential is valid.
type Validity = (Timestamp, Timestamp);

impl Expiry {
    /// Returns the ends of the credentials in `config`, the earliest first. Those of plugins are not included, because
    /// they are renewed. Neither are tokens that are no JWTs: only their API server knows their end.
    pub(crate) fn find_all(config: &Config, now: Timestamp) -> Vec<Expiry> {
        let user = &config.auth_info;
        let token = user.token.as_ref().map(|token| token.expose_secret().as_bytes().to_vec());
        let certificate = user.client_certificate_data.as_ref().and_then(|data| BASE64_STANDARD.decode(data).ok());
        let token = inline_or_file(token, &user.token_file)
            .and_then(|(text, in_file)| Some(Expiry::new("token", token_validity(&text)?, in_file, now)));
        let certificate = inline_or_file(certificate, &user.client_certificate).and_then(|(text, in_file)| {
            let leaf = pem::parse_many(text).ok()?.into_iter().find(|block| block.tag() == "CERTIFICATE")?;
            Some(Expiry::new("client_certificate", certificate_validity(leaf.contents())?, in_file, now))
        });
        // During a rotation, the list has the old and the new authority.
        let authorities = config.root_cert.iter().flatten().filter_map(|der| certificate_validity(der));
        let authority = authorities.max_by_key(|(_, end)| *end);
        let authority = authority.map(|validity| Expiry::new("certificate_authority", validity, false, now));
        let mut all: Vec<Expiry> = [token, certificate, authority].into_iter().flatten().collect();
        all.sort_by_key(|expiry| expiry.at);
        all
    }

    /// Returns the end of a certificate in DER format, from a file that another program may renew.
    pub fn of_certificate(credential: &'static str, der: &[u8], now: Timestamp) -> Option<Expiry> {
        Some(Expiry::new(credential, certificate_validity(der)?, true, now))
    }

    /// Logs a warning if the credential should be replaced now. `cluster` names its API server.
    pub fn warn_if_near(&self, cluster: &str) {
        if self.is_near {
            let credential = self.credential;
            let at = self.at;
            tracing::warn!(%cluster, credential, %at, "credential for the API server expires, replace it");
        }
    }

    /// Describes the end of a credential with this validity.
    ///
    /// `in_file` is true for a credential in a file of its own, which another program probably renews. The kubelet does
    /// so after four fifths of the lifetime, so the warning waits for the last sixth.
    fn new(credential: &'static str, (start, at): Validity, in_file: bool, now: Timestamp) -> Expiry {
        let period = if in_file { WARNING_PERIOD.min(at.duration_since(start) / 6) } else { WARNING_PERIOD };
        Expiry { credential, at, is_near: at.duration_since(now) < period, has_passed: at <= now }
    }
}

impl fmt::Display for Expiry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.has_passed { "expired" } else { "expires" };
        write!(f, "the {} for its API server {verb} at {}", self.credential.replace('_', " "), self.at)?;
        if self.is_near { f.write_str(": replace it, then reload Signpost") } else { Ok(()) }
    }
}

/// Returns a credential that is either `inline` in the kubeconfig or in a `file`, and true if it is from the file.
fn inline_or_file(inline: Option<Vec<u8>>, file: &Option<String>) -> Option<(Vec<u8>, bool)> {
    match inline {
        Some(bytes) => Some((bytes, false)),
        None => Some((fs::read(file.as_ref()?).ok()?, true)),
    }
}

/// Reads the claims `iat` and `exp` of a JSON Web Token (RFC 7519), without a check of its signature.
fn token_validity(token: &[u8]) -> Option<Validity> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split(|octet| *octet == b'.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    let start = claim_time(&claims["iat"]).unwrap_or(Timestamp::UNIX_EPOCH);
    let end = claim_time(&claims["exp"])?;
    Some((start, end))
}

/// Converts the value of a claim, in seconds since 1970, into a time.
fn claim_time(claim: &Value) -> Option<Timestamp> {
    Timestamp::from_second(claim.as_f64()? as i64).ok()
}

fn certificate_validity(der: &[u8]) -> Option<Validity> {
    let certificate = Certificate::from_der(der).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let [start, end] = [validity.not_before, validity.not_after].map(|time| time.to_system_time().try_into().ok());
    start.zip(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600;

    fn token(claims: &str) -> String {
        format!("header.{}.signature\n", BASE64_URL_SAFE_NO_PAD.encode(claims))
    }

    fn describe(config: &Config, now: Timestamp) -> Vec<(&'static str, bool)> {
        Expiry::find_all(config, now).iter().map(|expiry| (expiry.credential, expiry.is_near)).collect()
    }

    #[test]
    fn a_token_in_a_file_causes_a_warning_only_after_its_usual_renewal() {
        let mut config = Config::new("https://192.0.2.1".parse().unwrap());
        let at = |seconds| Timestamp::from_second(seconds).unwrap();
        for endless in ["opaque".to_owned(), token(r#"{"sub": "signpost"}"#)] {
            config.auth_info.token = Some(endless.into());
            assert_eq!(describe(&config, at(0)), []);
        }
        let one_hour = token(r#"{"iat": 0, "exp": 3600}"#);
        config.auth_info.token = Some(one_hour.clone().into());
        assert_eq!(describe(&config, at(-31 * 24 * HOUR)), [("token", false)]);
        assert_eq!(describe(&config, at(0)), [("token", true)]);
        let text = "the token for its API server expired at 1970-01-01T01:00:00Z: replace it, then reload Signpost";
        assert_eq!(Expiry::find_all(&config, at(HOUR))[0].to_string(), text);

        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, one_hour).unwrap();
        (config.auth_info.token, config.auth_info.token_file) = (None, Some(file.path().display().to_string()));
        assert_eq!(describe(&config, at(49 * 60)), [("token", false)]);
        assert_eq!(describe(&config, at(51 * 60)), [("token", true)]);
    }

    #[test]
    fn the_client_certificate_and_the_newest_authority_count() {
        let certificate = |year| {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
            parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec()
        };
        let mut config = Config::new("https://192.0.2.1".parse().unwrap());
        config.root_cert = Some(vec![certificate(2029), certificate(2060)]);
        let chain = [2030, 2060].map(|year| pem::Pem::new("CERTIFICATE", certificate(year)));
        config.auth_info.client_certificate_data = Some(BASE64_STANDARD.encode(pem::encode_many(&chain)));
        let now = "2029-12-15T00:00:00Z".parse().unwrap();
        assert_eq!(describe(&config, now), [("client_certificate", true), ("certificate_authority", false)]);
    }
}
