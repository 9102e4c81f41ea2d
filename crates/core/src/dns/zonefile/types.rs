//! Record types that zone files may name, and the fields of their data.

use super::ZoneFileFault;
use super::text::number;
use crate::dns::wire::rtype::{A, AAAA, CNAME, DNAME, DNSKEY, DS, NS, SOA};
use crate::text::{MAX_QUOTED, clip};

/// Type of a field in RDATA. The variants describe its syntax in zone files, which determines the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RdataField {
    V4,
    V6,
    U8,
    U16,
    U32,
    /// Duration in seconds, such as the refresh time of a SOA record.
    Seconds,
    Name,
    /// One character string.
    Text,
    /// One or more character-strings up to the end of the record, as in TXT.
    Texts,
    /// Tag of a CAA record: letters and digits, encoded as a character-string.
    Tag,
    /// String that is encoded without a length octet, such as the value of a CAA record.
    Octets,
    /// Binary data, written as hexadecimal digits up to the end of the record.
    Hex,
    /// Binary data, written in Base64 up to the end of the record.
    Base64,
    /// Number or mnemonic of a DNSSEC algorithm.
    Algorithm,
    /// Number or mnemonic of a certificate type (RFC 4398 section 2.1).
    CertificateType,
    /// List of record types up to the end of the record, encoded as a bitmap (RFC 4034 section 4.1.2).
    Types,
    /// `key=value` parameters of an SVCB or HTTPS record, up to its end (RFC 9460 section 2.1).
    SvcParams,
    /// Whole data of a LOC record: coordinates, altitude and precision (RFC 1876 section 3).
    Location,
}

/// RDATA fields of a record type in their order. Each has its syntax and its name for error messages.
pub(super) type RdataFormat = &'static [(RdataField, &'static str)];

/// Record types that have their own syntax in zone files: mnemonic, type number and RDATA fields.
const TYPES: &[(&str, u16, RdataFormat)] = {
    use RdataField::*;
    const SVCB: RdataFormat = &[(U16, "priority"), (Name, "target"), (SvcParams, "parameter")];
    const TLSA: RdataFormat = &[(U8, "usage"), (U8, "selector"), (U8, "matching type"), (Hex, "data")];
    &[
        ("A", A, &[(V4, "address")]),
        ("NS", NS, &[(Name, "name server")]),
        ("CNAME", CNAME, &[(Name, "target")]),
        (
            "SOA",
            SOA,
            &[
                (Name, "primary name server (MNAME)"),
                (Name, "mailbox (RNAME)"),
                (U32, "serial"),
                (Seconds, "refresh time"),
                (Seconds, "retry time"),
                (Seconds, "expire time"),
                (Seconds, "minimum"),
            ],
        ),
        ("PTR", 12, &[(Name, "target")]),
        ("HINFO", 13, &[(Text, "CPU"), (Text, "operating system")]),
        ("MX", 15, &[(U16, "preference"), (Name, "mail server")]),
        ("TXT", 16, &[(Texts, "text")]),
        ("RP", 17, &[(Name, "mailbox"), (Name, "name of TXT records")]),
        ("AFSDB", 18, &[(U16, "subtype"), (Name, "server")]),
        ("RT", 21, &[(U16, "preference"), (Name, "intermediate host")]),
        ("AAAA", AAAA, &[(V6, "address")]),
        ("LOC", 29, &[(Location, "location")]),
        ("SRV", 33, &[(U16, "priority"), (U16, "weight"), (U16, "port"), (Name, "target")]),
        (
            "NAPTR",
            35,
            &[
                (U16, "order"),
                (U16, "preference"),
                (Text, "flags"),
                (Text, "services"),
                (Text, "regular expression"),
                (Name, "replacement"),
            ],
        ),
        ("KX", 36, &[(U16, "preference"), (Name, "key exchanger")]),
        (
            "CERT",
            37,
            &[
                (CertificateType, "certificate type"),
                (U16, "key tag"),
                (Algorithm, "algorithm"),
                (Base64, "certificate"),
            ],
        ),
        ("DNAME", DNAME, &[(Name, "target")]),
        ("DS", DS, &[(U16, "key tag"), (Algorithm, "algorithm"), (U8, "digest type"), (Hex, "digest")]),
        ("SSHFP", 44, &[(U8, "algorithm"), (U8, "fingerprint type"), (Hex, "fingerprint")]),
        ("DNSKEY", DNSKEY, &[(U16, "flags"), (U8, "protocol"), (Algorithm, "algorithm"), (Base64, "public key")]),
        ("DHCID", 49, &[(Base64, "digest")]),
        ("TLSA", 52, TLSA),
        ("SMIMEA", 53, TLSA),
        ("OPENPGPKEY", 61, &[(Base64, "key")]),
        ("CSYNC", 62, &[(U32, "serial"), (U16, "flags"), (Types, "type")]),
        ("SVCB", 64, SVCB),
        ("HTTPS", 65, SVCB),
        ("SPF", 99, &[(Texts, "text")]),
        ("URI", 256, &[(U16, "priority"), (U16, "weight"), (Octets, "target")]),
        ("CAA", 257, &[(U8, "flags"), (Tag, "tag"), (Octets, "value")]),
    ]
};

/// Types of signed zones that zone files must not have.
const DNSSEC_TYPES: &[(&str, u16)] = &[
    ("SIG", 24),
    ("KEY", 25),
    ("RRSIG", 46),
    ("NSEC", 47),
    ("NSEC3", 50),
    ("NSEC3PARAM", 51),
    ("CDS", 59),
    ("CDNSKEY", 60),
    ("ZONEMD", 63),
];

/// Rare types, whose data has to be written in the generic format (RFC 3597 section 5).
const GENERIC_TYPES: &[(&str, u16)] = &[
    ("MD", 3),
    ("MF", 4),
    ("MB", 7),
    ("MG", 8),
    ("MR", 9),
    ("NULL", 10),
    ("WKS", 11),
    ("MINFO", 14),
    ("X25", 19),
    ("ISDN", 20),
    ("NSAP", 22),
    ("NSAP-PTR", 23),
    ("PX", 26),
    ("GPOS", 27),
    ("APL", 42),
    ("IPSECKEY", 45),
    ("HIP", 55),
    ("NINFO", 56),
    ("RKEY", 57),
    ("TALINK", 58),
    ("NID", 104),
    ("L32", 105),
    ("L64", 106),
    ("LP", 107),
    ("EUI48", 108),
    ("EUI64", 109),
    ("AVC", 258),
    ("AMTRELAY", 260),
    ("RESINFO", 261),
    ("WALLET", 262),
];

/// Extensions of other servers that look like types in their zone files.
const EXTENSIONS: &[&str] = &["ALIAS", "ANAME", "LUA"];

/// Returns the RDATA fields of a record type; `None` if it can only be written in the generic format of RFC 3597.
pub(super) fn format_of(rtype: u16) -> Option<RdataFormat> {
    TYPES.iter().find(|(_, number, _)| *number == rtype).map(|(_, _, fields)| *fields)
}

fn names() -> impl Iterator<Item = (&'static str, u16)> {
    let served = TYPES.iter().map(|(name, number, _)| (*name, *number));
    served.chain(GENERIC_TYPES.iter().copied()).chain(DNSSEC_TYPES.iter().copied())
}

/// Returns the number of a type, whether or not a zone file may contain it.
pub fn type_number(word: &str) -> Option<u16> {
    let upper = word.to_ascii_uppercase();
    match names().find(|(name, _)| *name == upper) {
        Some((_, number)) => Some(number),
        None => number(upper.strip_prefix("TYPE")?),
    }
}

/// Parses the type of a record. Returns `None` if the word does not look like a type.
pub(super) fn parse_type(word: &str) -> Option<Result<u16, ZoneFileFault>> {
    let upper = word.to_ascii_uppercase();
    if EXTENSIONS.contains(&&*upper) {
        return Some(Err(ZoneFileFault::Extension { rtype: upper }));
    }
    let digits = upper.strip_prefix("TYPE").filter(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()));
    Some(match type_number(word) {
        // RFC 6895 section 3.1: 0 is reserved; OPT and 128 to 255 are not used for data.
        Some(0 | 41 | 128..=255) => Err(ZoneFileFault::NoData { rtype: clip(&upper, MAX_QUOTED) }),
        Some(number) if DNSSEC_TYPES.iter().any(|(_, n)| *n == number) => {
            Err(ZoneFileFault::SignedZone { rtype: type_name(number) })
        }
        Some(number) => Ok(number),
        None if digits.is_some() => Err(ZoneFileFault::NoData { rtype: clip(&upper, MAX_QUOTED) }),
        None => return None,
    })
}

/// Returns the name of a type.
pub fn type_name(number: u16) -> String {
    names().find(|(_, n)| *n == number).map_or_else(|| format!("TYPE{number}"), |(name, _)| name.to_owned())
}
