//! Zone files with the static data of a zone: parser and checks. Errors and warnings state the line.
//!
//! # Why the parser is our own
//!
//! The zone file reader of the crate `domain` (0.12.3) does not read the files that operators have:
//!
//! * It refuses times with units, such as `$TTL 1h`. Of 82 zone files in the repositories of NSD and gdnsd that load
//!   here, it refuses 44 for this reason.
//! * It takes `@` in record data for a label instead of the origin. It refuses UTF-8 in texts, names of algorithms in
//!   DS records, and some of the SVCB examples in RFC 9460 appendix D.
//! * It lacks `$GENERATE` and ten of our record types, and does not check data in the form of RFC 3597.
//! * Its errors name neither the field nor its value, and often state the following line.
//!
//! The reader has no hooks for extensions, so the lexer and the directives would have to stay. The crate's record types
//! alone could replace only parts of `rdata`, `svcb` and `types`, and would need an adapter for our tokens.

mod builder;
mod delegation;
mod generate;
mod location;
mod parser;
mod rdata;
mod svcb;
mod text;
mod types;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

pub use delegation::{DelegationError, check_delegations};
pub use parser::{ReadFile, load, parse};
pub use types::{type_name, type_number};

use crate::dns::names::Name;
use crate::dns::wire::rtype;
use crate::model::count_of;

/// Maximum size in bytes of a zone file together with all files that it includes. Zone files are written by hand, and
/// 100,000 records have about 5 MB.
pub const MAX_ZONE_FILE_SIZE: u64 = 16 << 20;
/// Maximum number of records in a zone file and all files that it includes.
pub const MAX_RECORDS: usize = 100_000;
/// Maximum number of `$INCLUDE` directives in a zone file and the files that it includes.
pub const MAX_INCLUDED_FILES: usize = 1_000;
/// Maximum depth of files that include files. Deeper files usually include themselves.
pub const MAX_INCLUDE_DEPTH: usize = 8;
/// Maximum size of an RRset in octets, including 12 octets for each record's header. The rest of a TCP
/// message (65,535 octets) is for header, question, OPT, and SOA or glue records.
pub const MAX_SET_OCTETS: usize = 60_000;
/// Maximum number of warnings that are stored per file. Further warnings are only counted.
pub const MAX_WARNINGS: usize = 100;
/// Largest TTL in seconds (RFC 2181 section 8).
pub const MAX_TTL: u32 = 0x7fff_ffff;

/// Validated contents of a zone file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneData {
    pub apex: Name,
    /// SOA record for negative answers. It is also in `sets`.
    pub soa: Soa,
    /// RRsets by owner, including the apex's SOA, ordered by type. Owners may be wildcards. An NS set below
    /// the apex is a delegation.
    pub sets: BTreeMap<Name, Vec<RrSet>>,
    /// Warnings for the operator, ordered by line.
    pub warnings: Vec<ZoneWarning>,
}

/// SOA record. All times are in seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Soa {
    /// Data in uncompressed wire format, with lower-case names.
    pub rdata: Vec<u8>,
    pub ttl: u32,
    pub minimum: u32,
    pub serial: u32,
}

/// Records with the same owner and type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RrSet {
    pub rtype: u16,
    /// TTL in seconds: the lowest one of the set's records.
    pub ttl: u32,
    /// Data in uncompressed wire format, with lower-case names. Sorted, without duplicates, at least one.
    pub rdatas: Vec<Vec<u8>>,
}

impl ZoneData {
    /// Returns the RRset with this owner and type. Wildcards are not expanded.
    pub fn set(&self, owner: &Name, rtype: u16) -> Option<&RrSet> {
        self.sets.get(owner)?.iter().find(|set| set.rtype == rtype)
    }

    /// Returns the RDATA of the DNSKEY records, which belong to another signer of the zone.
    pub fn foreign_keys(&self) -> &[Vec<u8>] {
        self.set(&self.apex, rtype::DNSKEY).map_or(&[][..], |set| &set.rdatas)
    }

    /// Reports whether a child zone is delegated at `owner`.
    pub fn is_delegation(&self, owner: &Name) -> bool {
        *owner != self.apex && self.set(owner, rtype::NS).is_some()
    }
}

/// Error that makes a zone file unusable.
pub type ZoneFileError = InFile<ZoneFileFault>;
/// Warning about data that is served as written, but is probably a mistake.
pub type ZoneWarning = InFile<WarningKind>;

/// Error or warning with its place in a zone file or an included file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InFile<T> {
    pub file: PathBuf,
    /// Line, counted from 1; `None` if the whole file is concerned.
    pub line: Option<u32>,
    pub reason: T,
}

impl std::error::Error for ZoneFileError {}

impl<T: fmt::Display> fmt::Display for InFile<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.file.display(), self.reason),
            None => write!(f, "{}: {}", self.file.display(), self.reason),
        }
    }
}

/// Reason why a zone file is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ZoneFileFault {
    #[error("the zone file can't be read ({why}); name an existing, readable file")]
    Unopened { why: String },
    #[error("this is not a regular file; a zone file is expected")]
    NotAFile,
    #[error("the zone file and its included files are larger than {MAX_ZONE_FILE_SIZE} bytes; split the zone")]
    LongFile,
    #[error("this line is not UTF-8; write other octets as \\DDD")]
    NotUtf8,
    #[error("the zone file has more than {MAX_RECORDS} records; split the zone")]
    ManyRecords,
    #[error("a ')' without a '(' before it; remove it")]
    StrayParenthesis,
    #[error("the '(' opened here is never closed; add a ')'")]
    OpenParenthesis,
    #[error("a quote is not closed on its line; add a '\"'")]
    OpenQuote,
    #[error("a backslash must be followed by a character, or by three digits from 000 to 255")]
    BadEscape,
    #[error("the control character \\{octet:03} is not allowed here; remove it or write it as an escape")]
    ControlCharacter { octet: u8 },
    #[error(
        "the included file {} can't be read ({why}); name a readable file, relative to the directory of this one",
        path.display()
    )]
    UnopenedInclude { path: PathBuf, why: String },
    #[error("more than {MAX_INCLUDE_DEPTH} files include each other; remove $INCLUDE if the file includes itself")]
    DeepInclude,
    #[error("the zone file includes more than {MAX_INCLUDED_FILES} files; merge some of them")]
    ManyIncludes,
    #[error("{found:?} is not a directive; only $ORIGIN, $TTL, $INCLUDE and $GENERATE are possible")]
    UnknownDirective { found: String },
    #[error("{directive} takes {expected}")]
    BadDirective { directive: &'static str, expected: &'static str },
    #[error("{text:?} is not a name: {why}")]
    BadName { text: String, why: String },
    #[error("the first record has no owner; begin its line with a name, or with @ for the zone itself")]
    NoOwner,
    #[error("{owner} is not in the zone {zone}; remove the record, or check the final dot of its name")]
    OutsideZone { owner: Name, zone: Name },
    #[error("{owner} is not in the zone {zone}, because $ORIGIN is {origin}; remove $ORIGIN or correct it")]
    ForeignOrigin { owner: Name, zone: Name, origin: Name },
    #[error(
        "expected a TTL, IN or a type, found {found:?} (a line without an owner begins with a space; an unknown type \
         is written as TYPE123 \\# length hexadecimal-digits)"
    )]
    NoType { found: String },
    #[error("the record ends before its type; expected: owner, TTL, type, data")]
    EndBeforeType,
    #[error("the class {found:?} is not served; only IN is possible")]
    WrongClass { found: String },
    #[error("{found:?} is a second TTL or class; give each once")]
    Twice { found: String },
    #[error("the TTL {found:?} is not a time from 0 to 2147483647 s, like 300 or 5m")]
    BadTtl { found: String },
    #[error("the record has no TTL; put \"$TTL 1h\" at the top of the file, or a TTL before the type")]
    NoTtl,
    #[error("{rtype} belongs to signed zones; remove it, and let Signpost sign the zone with the key `dnssec`")]
    SignedZone { rtype: String },
    #[error("{rtype} is not a type for zone data; remove it")]
    NoData { rtype: String },
    #[error(
        "the data of {rtype} can only be written in the form of RFC 3597: TYPE{number} \\# length hexadecimal-digits \
         (`dig +unknownformat` prints it)"
    )]
    UnknownData { rtype: String, number: u16 },
    #[error("{rtype} is not a DNS type, but an extension of another server; write A and AAAA or other records instead")]
    Extension { rtype: String },
    #[error("{rtype} needs a {field}, and the record ends before it")]
    MissingField { rtype: String, field: &'static str },
    #[error("the {field} {found:?} is wrong: expected {expected}")]
    BadField { field: &'static str, found: String, expected: &'static str },
    #[error("{found:?} follows the end of the {rtype} record; remove it (a text with spaces needs quotes)")]
    ExtraField { rtype: String, found: String },
    #[error("after \\# the data of {rtype} is its length in octets and as many pairs of hexadecimal digits")]
    BadGeneric { rtype: String },
    #[error("the data of {rtype} is longer than 65535 octets; shorten it")]
    LongData { rtype: String },
    #[error("the data of {rtype} is wrong: {why}")]
    Refused { rtype: String, why: String },
    #[error(
        "the {rtype} records of {owner} need more than {MAX_SET_OCTETS} octets, too many for a message; remove some"
    )]
    LongSet { owner: Name, rtype: String },
    #[error("the zone {zone} has no SOA record; add one at its apex: @ SOA ns1 hostmaster 1 1h 15m 1w 1h")]
    NoSoa { zone: Name },
    #[error("a SOA record is possible only at the apex {zone}, and this one is at {owner}; remove it")]
    SoaBelowApex { owner: Name, zone: Name },
    #[error("a DNSKEY record is possible only at the apex {zone}, and this one is at {owner}; remove it")]
    KeyBelowApex { owner: Name, zone: Name },
    #[error("the zone {zone} has no NS record; add at its apex a line for each of its name servers: @ NS ns1")]
    NoNs { zone: Name },
    #[error("{owner} has two {rtype} records, and only one is possible; remove one")]
    Single { owner: Name, rtype: String },
    #[error("{owner} has a CNAME record and other data ({other}); remove one of them")]
    CnameAndOther { owner: Name, other: String },
    #[error("the wildcard {owner} can't have a {rtype} record (RFC 4592 section 4); write out its names")]
    Wildcard { owner: Name, rtype: String },
}

/// Reason for a [`ZoneWarning`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WarningKind {
    #[error("the {rtype} record of {owner} is listed twice; one is dropped")]
    Duplicate { owner: Name, rtype: String },
    #[error(
        "the {rtype} records of {owner} have different TTLs; the lowest, {ttl} s, applies to all (RFC 2181 section 5.2)"
    )]
    MixedTtl { owner: Name, rtype: String, ttl: u32 },
    #[error("the SOA record has no TTL; its minimum, {ttl} s, applies to it and to later records without a TTL")]
    TtlFromMinimum { ttl: u32 },
    #[error("the name server {target} of {owner} is in this zone and has no A or AAAA record here; add one")]
    NoAddress { owner: Name, target: Name },
    #[error("the name server {target} of {owner} is a CNAME, which resolvers refuse (RFC 2181 section 10.3)")]
    NsIsAlias { owner: Name, target: Name },
    #[error("the {rtype} record of {owner} is never served, because {cut} is delegated or has a DNAME")]
    Occluded { owner: Name, rtype: String, cut: Name },
    #[error("the DS record of {owner} has no delegation; add NS records for {owner}")]
    DsWithoutNs { owner: Name },
    #[error("{}", count_of(*count, "more warning"))]
    More { count: usize },
}

#[cfg(any(test, feature = "test-support"))]
impl ZoneData {
    /// Returns a zone with only the required records.
    pub fn minimal(apex: &Name) -> ZoneData {
        let text = "@ 3600 SOA ns hostmaster 1 3600 600 86400 180\n@ 3600 NS ns\nns 3600 A 192.0.2.1\n";
        parse(text, apex, "zone".as_ref()).expect("the zone file is valid")
    }
}

#[cfg(test)]
mod tests;
