//! Encodings of Ed25519 and P-256 keys: PKCS #8, SubjectPublicKeyInfo and PEM.
//!
//! ring reads PKCS #8, but neither reveals the secret in it nor encodes a given one.

use der::asn1::{AnyRef, BitStringRef, ObjectIdentifier, OctetStringRef};
use der::{Decode, Encode, Sequence};
use pem::{EncodeConfig, LineEnding, Pem};
use spki::{AlgorithmIdentifierRef, SubjectPublicKeyInfoRef};

/// Algorithm `id-Ed25519` (RFC 8410 section 3).
const ED25519: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.101.112");
/// Algorithm `id-ecPublicKey` (RFC 5480 section 2.1.1), whose parameter is the curve.
const ELLIPTIC_CURVE: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.2.1");
/// Curve `secp256r1` (RFC 5480 section 2.1.1.1).
const P256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
/// First octet of a point that has both coordinates (RFC 5480 section 2.2).
const UNCOMPRESSED_POINT: u8 = 4;
/// PEM label of an unencrypted key in PKCS #8 (RFC 7468 section 10).
const PRIVATE_KEY_LABEL: &str = "PRIVATE KEY";
/// Reason why encoding cannot fail.
const IS_SHORT: &str = "a key is far shorter than the limit of DER";

/// Private key of any algorithm in PKCS #8 (RFC 5958 section 2).
#[derive(Sequence)]
struct OneAsymmetricKey<'a> {
    version: u8,
    algorithm: AlgorithmIdentifierRef<'a>,
    private_key: &'a OctetStringRef,
    /// Attributes or public key. Both are optional, and are skipped without being decoded.
    first_optional_field: Option<AnyRef<'a>>,
    second_optional_field: Option<AnyRef<'a>>,
}

/// Content of [`OneAsymmetricKey::private_key`] for ECDSA (RFC 5915 section 3).
#[derive(Sequence)]
struct EcPrivateKey<'a> {
    version: u8,
    secret: &'a OctetStringRef,
    #[asn1(context_specific = "0", optional = "true")]
    curve: Option<ObjectIdentifier>,
    #[asn1(context_specific = "1", optional = "true")]
    public_key: Option<BitStringRef<'a>>,
}

/// Encodes the secret of an Ed25519 key in PKCS #8 (RFC 8410 section 7).
pub fn ed25519_pkcs8(secret: &[u8]) -> Vec<u8> {
    let private_key = OctetStringRef::new(secret).expect(IS_SHORT).to_der().expect(IS_SHORT);
    encode_pkcs8(AlgorithmIdentifierRef { oid: ED25519, parameters: None }, &private_key)
}

/// Encodes a P-256 key in PKCS #8. `coordinates` is the public key as in a DNSKEY record (RFC 6605 section 4).
pub fn p256_pkcs8(secret: &[u8], coordinates: &[u8]) -> Vec<u8> {
    let point = [&[UNCOMPRESSED_POINT], coordinates].concat();
    let private_key = EcPrivateKey {
        version: 1,
        secret: OctetStringRef::new(secret).expect(IS_SHORT),
        curve: None,
        public_key: Some(BitStringRef::from_bytes(&point).expect(IS_SHORT)),
    };
    let algorithm = AlgorithmIdentifierRef { oid: ELLIPTIC_CURVE, parameters: Some(AnyRef::from(&P256)) };
    encode_pkcs8(algorithm, &private_key.to_der().expect(IS_SHORT))
}

/// Encodes a key in version 1 of PKCS #8, which has the number 0. Not all tools read version 2.
fn encode_pkcs8(algorithm: AlgorithmIdentifierRef<'_>, private_key: &[u8]) -> Vec<u8> {
    let key = OneAsymmetricKey {
        version: 0,
        algorithm,
        private_key: OctetStringRef::new(private_key).expect(IS_SHORT),
        first_optional_field: None,
        second_optional_field: None,
    };
    key.to_der().expect(IS_SHORT)
}

/// Returns the secret of an Ed25519 or ECDSA key in PKCS #8; `None` for other algorithms and invalid data.
pub fn pkcs8_secret(pkcs8: &[u8]) -> Option<&[u8]> {
    let key = OneAsymmetricKey::from_der(pkcs8).ok()?;
    let private_key = key.private_key.as_bytes();
    let secret = if key.algorithm.oid == ED25519 {
        <&OctetStringRef>::from_der(private_key).ok()?
    } else if key.algorithm.oid == ELLIPTIC_CURVE {
        EcPrivateKey::from_der(private_key).ok()?.secret
    } else {
        return None;
    };
    Some(secret.as_bytes())
}

/// Encodes a public Ed25519 key as SubjectPublicKeyInfo (RFC 8410 section 4).
pub fn ed25519_spki(public_key: &[u8]) -> Vec<u8> {
    let info = SubjectPublicKeyInfoRef {
        algorithm: AlgorithmIdentifierRef { oid: ED25519, parameters: None },
        subject_public_key: BitStringRef::from_bytes(public_key).expect(IS_SHORT),
    };
    info.to_der().expect(IS_SHORT)
}

/// Returns the content of a PEM file with a key in PKCS #8.
pub fn pkcs8_to_pem(pkcs8: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(PRIVATE_KEY_LABEL, pkcs8), config)
}

/// Returns the first unencrypted key in PKCS #8 that a PEM file has.
pub fn pkcs8_from_pem(text: &str) -> Option<Vec<u8>> {
    // The parser would take the lines before an empty one for headers.
    let lines = Vec::from_iter(text.lines().filter(|line| !line.trim().is_empty()));
    let blocks = pem::parse_many(lines.join("\n")).ok()?;
    blocks.into_iter().find(|block| block.tag() == PRIVATE_KEY_LABEL).map(Pem::into_contents)
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair};

    use super::*;

    /// Examples of RFC 8410 section 10.3: one key in version 1, and in version 2 with an attribute and the public key.
    const VERSION_1: &str = "MC4CAQAwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC";
    const VERSION_2: &str = "MHICAQEwBQYDK2VwBCIEINTuctv5E1hK1bbY8fdp+K06/nwoy/HU++CXqI9EdVhC\
        oB8wHQYKKoZIhvcNAQkJFDEPDA1DdXJkbGUgQ2hhaXJzgSEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=";

    fn decode(text: &str) -> Vec<u8> {
        BASE64_STANDARD.decode(text).unwrap()
    }

    #[test]
    fn ed25519_keys_of_both_versions_are_encoded_in_version_1() {
        for example in [VERSION_1, VERSION_2] {
            assert_eq!(ed25519_pkcs8(pkcs8_secret(&decode(example)).unwrap()), decode(VERSION_1));
        }
    }

    #[test]
    fn the_secret_of_a_generated_ed25519_key_is_found() {
        let pkcs8 = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
        let pair = Ed25519KeyPair::from_pkcs8(pkcs8.as_ref()).unwrap();
        let secret = pkcs8_secret(pkcs8.as_ref()).unwrap();
        assert!(Ed25519KeyPair::from_seed_and_public_key(secret, pair.public_key().as_ref()).is_ok());
    }

    #[test]
    fn a_p256_key_is_encoded_as_by_ring() {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8.as_ref(), &random).unwrap();
        let secret = pkcs8_secret(pkcs8.as_ref()).unwrap();
        assert_eq!(p256_pkcs8(secret, &pair.public_key().as_ref()[1..]), pkcs8.as_ref());
    }

    #[test]
    fn a_p256_key_may_repeat_its_curve_and_have_a_leading_zero() {
        // GnuTLS, which Knot uses, writes both.
        let pkcs8 = decode(
            "MIGUAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHoweAIBAQQhAMjIyMjIyMjIyMjIyMjIyMjIyMjIyMjIyMjIyMjIyMjIoAoGCCqGSM49\
             AwEHoUQDQgAE1GDKTzMlOGB9IcjnX4Ufkn/I7WXwgEmySHTB2GNS4Q5wojCA6bY7xXQPTvNQ4mQ5PIWQlAYqgZRBgbaeBKz1XQ==",
        );
        assert_eq!(pkcs8_secret(&pkcs8).unwrap(), [&[0][..], &[200; 32]].concat());
    }

    #[test]
    fn truncated_keys_and_other_algorithms_have_no_secret() {
        let pkcs8 = decode(VERSION_2);
        for length in 0..pkcs8.len() {
            assert_eq!(pkcs8_secret(&pkcs8[..length]), None);
        }
        let x25519 = decode(&VERSION_1.replace("K2Vw", "K2Vu"));
        assert_eq!(pkcs8_secret(&x25519), None);
    }

    #[test]
    fn pem_is_written_as_by_openssl_and_read_with_any_layout() {
        let pkcs8 = decode(VERSION_1);
        let text = pkcs8_to_pem(&pkcs8);
        assert_eq!(text, format!("-----BEGIN PRIVATE KEY-----\n{VERSION_1}\n-----END PRIVATE KEY-----\n"));
        for line_end in ["\n", "\r\n", "\n\n", "\n  ", " "] {
            assert_eq!(pkcs8_from_pem(&text.replace('\n', line_end)).as_ref(), Some(&pkcs8), "{line_end:?}");
        }
        let other_block = text.replace("PRIVATE", "ENCRYPTED PRIVATE");
        assert_eq!(pkcs8_from_pem(&other_block), None);
        assert_eq!(pkcs8_from_pem(&format!("A comment\n{other_block}{text}")), Some(pkcs8));
    }
}
