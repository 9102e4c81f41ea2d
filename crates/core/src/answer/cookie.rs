//! Server cookies (RFC 7873) in the format that all implementations share (RFC 9018).
//!
//! A server cookie proves that the client has received an earlier answer at its address. The server stores nothing
//! about the client: the cookie contains a keyed hash of its other fields and of the client's address.

use std::hash::Hasher;
use std::net::IpAddr;

use siphasher::sip::SipHasher24;

use crate::dns::names::octets_at;
use crate::dns::wire::{COOKIE_LENGTH, QueryCookie, ServerCookieForm};
use crate::model::{CookieSecret, CookieSecrets};

/// Version of the server cookie format (RFC 9018 section 4.1).
const VERSION: u8 = 1;
/// Age in seconds at which a cookie becomes invalid (RFC 9018 section 4.3).
const MAX_AGE: i32 = 3600;
/// Seconds by which a cookie's timestamp may be in the future, as server clocks differ (RFC 9018 section 4.3).
const MAX_CLOCK_DIFFERENCE: i32 = 300;
/// Age in seconds at which a valid cookie is replaced by a new one (RFC 9018 section 4.3).
const RENEWAL_AGE: i32 = 1800;

/// Length of the fields before the hash: client cookie, version, reserved octets and timestamp.
const HASHED_LENGTH: usize = 16;

/// Cookies for the response to a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResponseCookie {
    pub octets: [u8; COOKIE_LENGTH],
    pub standing: CookieStanding,
}

/// Result of checking the server cookie in a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CookieStanding {
    /// The query has no server cookie.
    Missing,
    Invalid,
    /// The server cookie is valid, which proves that the client received an answer at its address in the last hour.
    Valid,
}

impl ResponseCookie {
    /// Checks the cookies of a query from `client`, and returns those for the response. `now` is the Unix time in
    /// seconds, as a serial number (RFC 1982).
    pub fn new(secrets: &CookieSecrets, now: u32, client: &IpAddr, query: &QueryCookie) -> ResponseCookie {
        let (fields, hash) = split(&query.octets);
        let standing = match query.server {
            ServerCookieForm::Missing => CookieStanding::Missing,
            ServerCookieForm::Foreign => CookieStanding::Invalid,
            ServerCookieForm::Interoperable => {
                let age = now.wrapping_sub(u32::from_be_bytes([fields[12], fields[13], fields[14], fields[15]])) as i32;
                let is_current = fields[8] == VERSION && (-MAX_CLOCK_DIFFERENCE..=MAX_AGE).contains(&age);
                if is_current && compute_hash(&secrets.active, fields, client) == *hash {
                    if age < RENEWAL_AGE {
                        return ResponseCookie { octets: query.octets, standing: CookieStanding::Valid };
                    }
                    CookieStanding::Valid
                } else if is_current
                    && secrets.other.is_some_and(|secret| compute_hash(&secret, fields, client) == *hash)
                {
                    CookieStanding::Valid
                } else {
                    CookieStanding::Invalid
                }
            }
        };
        let mut octets = query.octets;
        octets[8..12].copy_from_slice(&[VERSION, 0, 0, 0]);
        octets[12..HASHED_LENGTH].copy_from_slice(&now.to_be_bytes());
        let hash = compute_hash(&secrets.active, split(&octets).0, client);
        octets[HASHED_LENGTH..].copy_from_slice(&hash);
        ResponseCookie { octets, standing }
    }
}

/// Splits a cookie into its fields and their hash.
#[inline(always)]
fn split(cookie: &[u8; COOKIE_LENGTH]) -> (&[u8; HASHED_LENGTH], &[u8; COOKIE_LENGTH - HASHED_LENGTH]) {
    let (fields, hash) = cookie.split_at(HASHED_LENGTH);
    (fields.try_into().expect("the length is constant"), hash.try_into().expect("the length is constant"))
}

/// Returns the hash of a cookie's fields and the client's address (RFC 9018 section 4.4).
fn compute_hash(secret: &CookieSecret, fields: &[u8; HASHED_LENGTH], client: &IpAddr) -> [u8; 8] {
    let mut hasher = SipHasher24::new_with_key(&secret.0);
    // Whole words need no loops. The hasher reads a word's octets in native order.
    hasher.write_u64(u64::from_ne_bytes(*octets_at(fields, 0)));
    hasher.write_u64(u64::from_ne_bytes(*octets_at(fields, 8)));
    match client {
        IpAddr::V4(address) => hasher.write_u32(u32::from_ne_bytes(address.octets())),
        IpAddr::V6(address) => hasher.write(&address.octets()),
    }
    hasher.finish().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(text: &str) -> CookieSecret {
        CookieSecret::parse(text).unwrap()
    }

    fn query(text: &str) -> QueryCookie {
        let digits = text.as_bytes().as_chunks::<2>().0;
        let value = |pair: &[u8; 2]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        let mut octets = [0; COOKIE_LENGTH];
        octets.iter_mut().zip(digits).for_each(|(octet, pair)| *octet = value(pair));
        let server = if digits.len() == 8 { ServerCookieForm::Missing } else { ServerCookieForm::Interoperable };
        QueryCookie { octets, server }
    }

    const CLIENT: &str = "198.51.100.100";
    const ACTIVE: &str = "e5e973e5a6b2a43f48e7dc849e37bfcf";
    const NEXT: &str = "445536bcd2513298075a5d379663c962";
    const ISSUED_AT: u32 = 1_559_731_985;
    const ISSUED: &str = "2464c4abcf10c957010000005cf79f111f8130c3eee29480";

    fn check(secrets: &[&str], now: u32, client: &str, cookie: &str) -> ResponseCookie {
        let secrets = CookieSecrets { active: secret(secrets[0]), other: secrets.get(1).map(|text| secret(text)) };
        ResponseCookie::new(&secrets, now, &client.parse().unwrap(), &query(cookie))
    }

    #[test]
    fn the_examples_of_rfc_9018_are_reproduced() {
        use CookieStanding::{Invalid, Missing, Valid};
        let cases = [
            // Appendix A.1 and A.2
            (&[ACTIVE][..], ISSUED_AT, CLIENT, "2464c4abcf10c957", ISSUED, Missing),
            (&[ACTIVE], 1_559_734_385, CLIENT, ISSUED, "2464c4abcf10c957010000005cf7a871d4a564a1442aca77", Valid),
            // Appendix A.3: the reserved octets are not 0. The cookie is older than an hour at the time of the example.
            (
                &[ACTIVE],
                1_559_734_700,
                "203.0.113.203",
                "fc93fc62807ddb8601abcdef5cf78f71a314227b6679ebf5",
                "fc93fc62807ddb86010000005cf7a9acf73a7810aca2381e",
                Invalid,
            ),
            // Appendix A.4: rotation of the secret
            (
                &[NEXT, "dd3bdf9344b678b185a6f5cb60fca715"],
                1_559_741_961,
                "2001:db8:220:1:59de:d0f4:8769:82b8",
                "22681ab97d52c298010000005cf7c57926556bd0934c72f8",
                "22681ab97d52c298010000005cf7c609a6bb79d16625507a",
                Valid,
            ),
        ];
        for (secrets, now, client, cookie, expected, standing) in cases {
            let response = check(secrets, now, client, cookie);
            assert_eq!(response, ResponseCookie { octets: query(expected).octets, standing }, "{cookie}");
        }
        let reserved = "fc93fc62807ddb8601abcdef5cf78f71a314227b6679ebf5";
        assert_eq!(check(&[ACTIVE], 1_559_727_985, "203.0.113.203", reserved).standing, Valid);
    }

    /// unbound 1.26.2 issued these cookies, with `answer-cookie: yes` and [`ACTIVE`] as `cookie-secret`. They are
    /// recorded, because the unbound of Debian 12 has no server cookies.
    #[test]
    fn cookies_of_unbound_are_accepted_and_reproduced() {
        for (client, issued_at, cookie) in [
            ("127.0.0.1", 0x6b2d_d7da, "2464c4abcf10c957010000006b2dd7da50198d72809577c7"),
            ("::1", 0x6b2d_d7df, "2464c4abcf10c957010000006b2dd7dff8a43da93a3483bf"),
        ] {
            assert_eq!(check(&[ACTIVE], issued_at + 60, client, cookie).standing, CookieStanding::Valid, "{client}");
            assert_eq!(check(&[ACTIVE], issued_at, client, &cookie[..16]).octets, query(cookie).octets, "{client}");
        }
    }

    #[test]
    fn cookies_are_valid_for_an_hour_and_renewed_after_half_of_it() {
        for (age, is_valid, is_renewed) in [
            (-301, false, true),
            (-300, true, false),
            (0, true, false),
            (1799, true, false),
            (1800, true, true),
            (3600, true, true),
            (3601, false, true),
        ] {
            let response = check(&[ACTIVE], ISSUED_AT.wrapping_add_signed(age), CLIENT, ISSUED);
            assert_eq!(response.standing == CookieStanding::Valid, is_valid, "{age}");
            assert_eq!(response.octets != query(ISSUED).octets, is_renewed, "{age}");
        }
        // The timestamp overflows in 2106.
        let late = check(&[ACTIVE], u32::MAX, CLIENT, "2464c4abcf10c957");
        let secrets = CookieSecrets { active: secret(ACTIVE), other: None };
        let cookie = QueryCookie { octets: late.octets, server: ServerCookieForm::Interoperable };
        let after = ResponseCookie::new(&secrets, 5, &CLIENT.parse().unwrap(), &cookie);
        assert_eq!(after.standing, CookieStanding::Valid);
    }

    #[test]
    fn changed_cookies_and_other_clients_are_rejected() {
        let is_valid =
            |client, cookie: &str| check(&[ACTIVE, NEXT], ISSUED_AT, client, cookie).standing == CookieStanding::Valid;
        assert!(is_valid(CLIENT, ISSUED));
        assert!(!is_valid("198.51.100.101", ISSUED));
        assert!(!is_valid("::ffff:198.51.100.100", ISSUED));
        for at in 0..ISSUED.len() {
            let digit = if &ISSUED[at..=at] == "0" { "1" } else { "0" };
            let changed = [&ISSUED[..at], digit, &ISSUED[at + 1..]].concat();
            assert!(!is_valid(CLIENT, &changed), "{changed}");
        }
    }

    #[test]
    fn a_secret_can_be_rotated_without_invalid_cookies() {
        // Two instances change their files one after the other: announce the new secret, use it, remove the old one.
        let stages: [&[&str]; 4] = [&[ACTIVE], &[ACTIVE, NEXT], &[NEXT, ACTIVE], &[NEXT]];
        let mut cookie = ISSUED.to_owned();
        for pair in stages.windows(2) {
            for secrets in [pair[0], pair[1], pair[0], pair[1], pair[1]] {
                let response = check(secrets, ISSUED_AT, CLIENT, &cookie);
                assert_eq!(response.standing, CookieStanding::Valid, "{secrets:?}");
                cookie = response.octets.iter().map(|octet| format!("{octet:02x}")).collect();
            }
        }
    }
}
