//! Certificates and keys of the encrypted listeners, and their replacement when the files change.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use jiff::Timestamp;
use signpost_core::metrics::Scrape;
use signpost_core::settings::{Listener, Protocol, TlsSettings};
use signpost_kube::Expiry;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::crypto::ring::{Ticketer, default_provider};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, TrustAnchor, UnixTime, alg_id};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{Error, RootCertStore, ServerConfig};
use tracing::{info, warn};

use crate::files::{POLL_INTERVAL, watch};

/// Maximum size of a file in bytes, which is also that of a Kubernetes Secret.
const MAX_FILE_SIZE: u64 = 1 << 20;
/// Length in octets of the SubjectPublicKeyInfo of RSA keys with 2048 to 8192 bits, which ring accepts.
const RSA_KEY_INFO: RangeInclusive<usize> = 288..=1060;

/// Certificates of all encrypted listeners. Clones share them.
#[derive(Clone, Default)]
pub struct Certificates(Arc<ArcSwap<HashMap<Arc<TlsSettings>, Entry>>>);

/// Error for a file that is missing, unreadable or invalid. It does not contain the file's content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", file.display())]
pub struct CertificateError {
    file: PathBuf,
    problem: String,
}

#[derive(Clone)]
struct Entry {
    identity: Arc<Identity>,
    /// Result of the last read. If `is_rejected`, `identity` is from an earlier one.
    files: Result<Files, CertificateError>,
    is_rejected: bool,
}

/// Content of the files that a [`TlsSettings`] names.
#[derive(Clone, PartialEq, Eq)]
struct Files {
    certificate: Vec<u8>,
    key: Vec<u8>,
    client_ca: Option<Vec<u8>>,
}

/// TLS configuration from one version of the files. It has its own key for session tickets, so no session is resumed after
/// the files have changed.
pub(in crate::net) struct Identity {
    pub server: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
    certificate: CertificateDer<'static>,
    authorities: Vec<CertificateDer<'static>>,
}

impl Certificates {
    /// Reads the files of all encrypted listeners.
    pub fn load(listeners: &[Listener]) -> Result<Certificates, CertificateError> {
        let mut entries = HashMap::new();
        for settings in listeners.iter().filter_map(|listener| listener.tls.as_ref()) {
            let files = Files::read(settings)?;
            let identity = Arc::new(Identity::new(settings, &files)?);
            entries.insert(settings.clone(), Entry { identity, files: Ok(files), is_rejected: false });
        }
        Ok(Certificates(Arc::new(ArcSwap::from_pointee(entries))))
    }

    /// Switches to the certificates of a new configuration. [`follow`](Self::follow) must not run meanwhile.
    pub fn replace(&self, new: &Certificates) {
        self.0.store(new.0.load_full());
    }

    pub(in crate::net) fn identity(&self, settings: &TlsSettings) -> Option<Arc<Identity>> {
        self.0.load().get(settings).map(|entry| entry.identity.clone())
    }

    /// Uses changed files until the future is dropped.
    pub async fn follow(self) {
        let entries = self.0.load_full();
        let directories = entries
            .keys()
            .flat_map(|tls| [&tls.certificate, &tls.key].into_iter().chain(&tls.client_ca))
            .filter_map(|file| file.parent())
            .collect();
        let mut watch = watch(directories, POLL_INTERVAL).await;
        drop(entries);
        loop {
            watch.next().await;
            tokio::task::block_in_place(|| self.refresh());
        }
    }

    /// Reads all files again, and uses those that have changed and are valid. This blocks the thread.
    ///
    /// The content is compared, because Kubernetes replaces a symbolic link above the files.
    fn refresh(&self) {
        for (settings, old) in self.0.load_full().iter() {
            let files = Files::read(settings);
            // If a second read differs, the files are being replaced, and the key may not match the certificate yet.
            if files == old.files || files != Files::read(settings) {
                continue;
            }
            let identity = files.clone().and_then(|files| Identity::new(settings, &files));
            match &identity {
                Ok(_) => info!(file = %settings.certificate.display(), "certificates reloaded"),
                Err(error) => warn!(error = error.to_string(), "certificates not reloaded, keeping the previous ones"),
            }
            let is_rejected = identity.is_err();
            let identity = identity.map_or_else(|_| old.identity.clone(), Arc::new);
            let mut entries = HashMap::clone(&self.0.load());
            entries.insert(settings.clone(), Entry { identity, files, is_rejected });
            self.0.store(Arc::new(entries));
        }
    }

    /// Returns the end of each certificate in use, by the name of its file.
    fn expiries(&self) -> BTreeMap<String, Expiry> {
        let mut all = BTreeMap::new();
        let now = Timestamp::now();
        for (settings, Entry { identity, .. }) in self.0.load().iter() {
            if let Some(expiry) = Expiry::of_certificate("certificate", &identity.certificate, now) {
                all.insert(settings.certificate.display().to_string(), expiry);
            }
            // During a rotation, the file has the old and the new authority.
            let authorities =
                identity.authorities.iter().filter_map(|der| Expiry::of_certificate("authority", der, now));
            if let Some(file) = &settings.client_ca
                && let Some(latest) = authorities.max_by_key(|expiry| expiry.at)
            {
                all.insert(file.display().to_string(), latest);
            }
        }
        all
    }

    /// Returns a sentence for each certificate that has expired or expires soon.
    pub fn warnings(&self) -> Vec<String> {
        let near = self.expiries().into_iter().filter(|(_, expiry)| expiry.is_near);
        near.map(|(file, end)| format!("{file}: the {} is only valid until {}; replace it", end.credential, end.at))
            .collect()
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        for (file, expiry) in self.expiries() {
            let labels = &[("file", file.as_str())];
            let help =
                "Time at which a certificate of a listener or its client authority expires, in seconds since 1970.";
            scrape.gauge("signpost_certificate_expiry_timestamp_seconds", help, labels, expiry.at.as_second());
            let help = "1 if a certificate of a listener or its client authority should be replaced now.";
            scrape.gauge("signpost_certificate_expiring", help, labels, expiry.is_near);
        }
        let is_rejected = self.0.load().values().any(|entry| entry.is_rejected);
        let help = "1 if a listener uses previous certificates, because the current files are invalid.";
        scrape.gauge("signpost_certificate_files_rejected", help, &[], is_rejected);
    }
}

impl CertificateError {
    fn new(file: &Path, problem: impl Display) -> CertificateError {
        CertificateError { file: file.to_owned(), problem: problem.to_string() }
    }
}

impl Files {
    fn read(settings: &TlsSettings) -> Result<Files, CertificateError> {
        Ok(Files {
            certificate: read_file(&settings.certificate)?,
            key: read_file(&settings.key)?,
            client_ca: settings.client_ca.as_deref().map(read_file).transpose()?,
        })
    }
}

fn read_file(file: &Path) -> Result<Vec<u8>, CertificateError> {
    read_regular_file(file).map_err(|error| CertificateError::new(file, format!("cannot be read: {error}")))
}

fn read_regular_file(file: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would block until it has a writer.
    let metadata = fs::metadata(file)?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_SIZE {
        return Err(io::Error::other(format!("expected a regular file of at most {MAX_FILE_SIZE} bytes")));
    }
    let mut content = Vec::new();
    File::open(file)?.take(MAX_FILE_SIZE).read_to_end(&mut content)?;
    Ok(content)
}

impl Identity {
    fn new(settings: &TlsSettings, files: &Files) -> Result<Identity, CertificateError> {
        let provider = Arc::new(default_provider());
        let chain = parse_certificates(&settings.certificate, &files.certificate)?;
        let certificate = chain[0].clone();
        ParsedCertificate::try_from(&certificate)
            .map_err(|error| CertificateError::new(&settings.certificate, error))?;
        let key = PrivateKeyDer::from_pem_slice(&files.key).map_err(|_| {
            CertificateError::new(&settings.key, "expected a private key in PEM format, without a password")
        })?;

        let mut verifier = WebPkiClientVerifier::no_client_auth();
        let mut authorities = Vec::new();
        if let Some((file, text)) = settings.client_ca.as_ref().zip(files.client_ca.as_ref()) {
            authorities = parse_certificates(file, text)?;
            verifier = client_verifier(file, &authorities, provider.clone())?;
        }

        let mut server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(chain, key)
            .map_err(|error| unusable_key(settings, error))?;
        // Unlike the entries of a session cache, a ticket serves all the connections that CoreDNS opens at once.
        server.ticketer = Ticketer::new().map_err(|error| unusable_key(settings, error))?;
        // rustls also accepts clients without ALPN, such as CoreDNS and unbound, except over QUIC.
        server.alpn_protocols = vec![match settings.protocol {
            Protocol::Plain | Protocol::Tls => b"dot".to_vec(),
            Protocol::Https => b"h2".to_vec(),
            Protocol::Quic => b"doq".to_vec(),
        }];
        Ok(Identity { server: Arc::new(server), verifier, certificate, authorities })
    }

    /// Returns the client's own certificate if its chain is valid now.
    pub fn verify_client<'c, 'd>(&self, chain: &'c [CertificateDer<'d>]) -> Option<&'c CertificateDer<'d>> {
        let (leaf, intermediates) = chain.split_first()?;
        self.verifier.verify_client_cert(leaf, intermediates, UnixTime::now()).is_ok().then_some(leaf)
    }
}

/// Creates the verifier that accepts the client certificates of `authorities`. Errors name `file`, which contains them.
fn client_verifier(
    file: &Path,
    authorities: &[CertificateDer<'static>],
    provider: Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, CertificateError> {
    let mut roots = RootCertStore::empty();
    for authority in authorities {
        roots.add(authority.clone()).map_err(|error| CertificateError::new(file, error))?;
    }
    if let Some(index) = roots.roots.iter().position(|authority| !has_supported_key(authority)) {
        let advice = "use P-256, P-384, Ed25519, or RSA with 2048 to 8192 bits";
        let problem = format!("the key of certificate {} is not supported: {advice}", index + 1);
        return Err(CertificateError::new(file, problem));
    }
    // Without hints, unauthenticated clients do not learn the names of the authorities.
    let builder = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).clear_root_hint_subjects();
    builder.build().map_err(|error| CertificateError::new(file, error))
}

/// Converts an error of rustls into one about the private key's file.
fn unusable_key(settings: &TlsSettings, error: Error) -> CertificateError {
    match error {
        Error::InconsistentKeys(_) => {
            let problem = format!("is not the key of the first certificate in {}", settings.certificate.display());
            CertificateError::new(&settings.key, problem)
        }
        error => CertificateError::new(&settings.key, error),
    }
}

/// Reports whether the signatures of an authority can be verified. rustls accepts any authority, and then refuses its clients.
fn has_supported_key(authority: &TrustAnchor<'_>) -> bool {
    let key: &[u8] = &authority.subject_public_key_info;
    // The identifier of the key's algorithm follows one octet each for its tag and length.
    let Some(identifier) = key.get(2..) else { return false };
    if identifier.starts_with(alg_id::RSA_ENCRYPTION.as_ref()) && !RSA_KEY_INFO.contains(&key.len()) {
        return false;
    }
    let supported = default_provider().signature_verification_algorithms.all;
    supported.iter().any(|algorithm| identifier.starts_with(algorithm.public_key_alg_id().as_ref()))
}

/// Returns the certificates in the content of a file: at least one.
fn parse_certificates(file: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    match CertificateDer::pem_slice_iter(text).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) | Err(_) => Err(CertificateError::new(file, "expected certificates in PEM format")),
    }
}
