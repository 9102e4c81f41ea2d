//! TLS 1.3 in which both sides pin raw public keys (RFC 7250). Sessions are not resumed, so each connection proves its key.

use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use signpost_core::settings::PeerKey;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use tokio_rustls::rustls::crypto::ring::{default_provider, sign::any_eddsa_type};
use tokio_rustls::rustls::crypto::verify_tls13_signature_with_raw_key;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// Check of the other side's key in one handshake.
#[derive(Debug)]
pub struct PinnedKeys {
    accepted: Vec<String>,
    presented: OnceLock<String>,
}

impl PinnedKeys {
    pub fn new(accepted: Vec<String>) -> Arc<PinnedKeys> {
        Arc::new(PinnedKeys { accepted, presented: OnceLock::new() })
    }

    /// Returns the key that the other side has sent. Only a successful handshake proves that it owns this key.
    pub fn presented(&self) -> Option<&String> {
        self.presented.get()
    }

    /// Returns the key that the other side has sent, if it is not accepted. It may have any length.
    pub fn rejected(&self) -> Option<&String> {
        self.presented().filter(|key| !self.accepted.contains(key))
    }

    pub fn connector(self: &Arc<Self>, own_key: &PeerKey) -> TlsConnector {
        let mut config = ClientConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(self.clone())
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(load(own_key))));
        config.alpn_protocols = vec![b"h2".into()];
        config.resumption = Resumption::disabled();
        Arc::new(config).into()
    }

    pub fn acceptor(self: &Arc<Self>, own_key: &PeerKey) -> TlsAcceptor {
        let mut config = ServerConfig::builder_with_provider(default_provider().into())
            .with_protocol_versions(&[&TLS13])
            .expect("ring supports TLS 1.3")
            .with_client_cert_verifier(self.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(load(own_key))));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.alpn_protocols = vec![b"h2".into()];
        config.send_tls13_tickets = 0;
        Arc::new(config).into()
    }

    /// Remembers the key that the other side has sent, and fails unless it is accepted. A second key always fails.
    fn check(&self, key: &[u8]) -> Result<(), Error> {
        let key = BASE64_STANDARD.encode(key);
        let is_accepted = self.accepted.contains(&key);
        match self.presented.set(key) {
            Ok(()) if is_accepted => Ok(()),
            _ => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

/// Reports whether an error is the alert with which the other side rejects the own key. h2 keeps only its text.
pub fn is_own_key_rejected(error: &impl ToString) -> bool {
    error.to_string().contains("AccessDenied")
}

fn load(key: &PeerKey) -> Arc<CertifiedKey> {
    let signer = any_eddsa_type(&key.pkcs8.as_slice().into()).expect("the configuration has checked the key");
    let public = BASE64_STANDARD.decode(&key.public).expect("the configuration has encoded the key");
    Arc::new(CertifiedKey::new(vec![public.into()], signer))
}

type SignatureResult = Result<HandshakeSignatureValid, Error>;

/// Defines the methods that the traits for both sides have.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(&self, _: &[u8], _: &CertificateDer, _: &DigitallySignedStruct) -> SignatureResult {
            Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer,
            signature: &DigitallySignedStruct,
        ) -> SignatureResult {
            let algorithms = default_provider().signature_verification_algorithms;
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for PinnedKeys {
    fn verify_server_cert(
        &self,
        key: &CertificateDer,
        _: &[CertificateDer],
        _: &ServerName,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(key).map(|()| ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl ClientCertVerifier for PinnedKeys {
    fn verify_client_cert(
        &self,
        key: &CertificateDer,
        _: &[CertificateDer],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(key).map(|()| ClientCertVerified::assertion())
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    signature_methods!();
}
