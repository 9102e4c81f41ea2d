//! Secrets for DNS cookies.

use std::fmt;

/// Secrets for DNS cookies. All instances with the same address share them, so that each accepts the others' cookies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CookieSecrets {
    /// Secret of new cookies.
    pub active: CookieSecret,
    /// Second secret whose cookies are accepted: the next one before a rotation, or the previous one after it (RFC 9018
    /// section 5).
    pub other: Option<CookieSecret>,
}

/// Secret of 128 bits for server cookies (RFC 9018). `Debug` does not show it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CookieSecret(pub [u8; 16]);

impl CookieSecret {
    /// Parses 32 hexadecimal digits.
    pub fn parse(text: &str) -> Option<CookieSecret> {
        let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
        let pairs: &[[u8; 2]; 16] = pairs.try_into().ok()?;
        let mut secret = [0; 16];
        for (octet, &[high, low]) in secret.iter_mut().zip(pairs) {
            let high = char::from(high).to_digit(16)?;
            let low = char::from(low).to_digit(16)?;
            *octet = (high << 4 | low) as u8;
        }
        Some(CookieSecret(secret))
    }
}

impl fmt::Debug for CookieSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookieSecret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_have_32_hexadecimal_digits() {
        let secret = CookieSecret::parse("000102030405060708090A0b0c0d0eFf").unwrap();
        assert_eq!(secret.0, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 255]);
        assert_eq!(format!("{secret:?}"), "CookieSecret");
        for text in [
            "",
            "00",
            &"0".repeat(31),
            &"0".repeat(33),
            &"0".repeat(34),
            &format!("+{}", "0".repeat(31)),
            &"é".repeat(16),
        ] {
            assert_eq!(CookieSecret::parse(text), None, "{text}");
        }
    }
}
