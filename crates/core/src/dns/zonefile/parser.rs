//! Parser of zone files: directives, included files, and the fields before a record's data.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use super::builder::{EntryPosition, LocatedFault, SOA_MINIMUM, ZoneBuilder, soa_number};
use super::rdata::encode;
use super::text::{self, EntryReader, Token, ZoneFileEntry};
use super::types::parse_type;
use super::{
    MAX_INCLUDE_DEPTH, MAX_INCLUDED_FILES, MAX_RECORDS, MAX_TTL, MAX_ZONE_FILE_SIZE, WarningKind, ZoneData,
    ZoneFileError, ZoneFileFault, generate,
};
use crate::dns::names::Name;
use crate::dns::wire::rtype;

/// Function that returns the start of a file, up to a number of bytes.
pub type ReadFile = fn(&Path, u64) -> Result<Vec<u8>, ZoneFileFault>;

/// Reads and checks the zone file of the zone `apex`, with the files that it includes.
pub fn load(path: &Path, apex: &Name, read: ReadFile) -> Result<ZoneData, ZoneFileError> {
    let text = read_text(read, path, MAX_ZONE_FILE_SIZE);
    let text = text.map_err(|(line, reason)| ZoneFileError { file: path.to_path_buf(), line, reason })?;
    parse_with_includes(&text, apex, path, read)
}

/// Parses and checks `text` as the zone file of the zone `apex`. Errors refer to it as `file`. It cannot include
/// other files.
///
/// The origin is initially the apex. The TTL of a record without one is that of `$TTL`, else the last stated
/// one (RFC 1035 section 5.1), else the minimum of the preceding SOA record.
pub fn parse(text: &str, apex: &Name, file: &Path) -> Result<ZoneData, ZoneFileError> {
    parse_with_includes(text, apex, file, |_, _| Err(ZoneFileFault::NotAFile))
}

/// Parses the text of `file`. The names of included files are relative to its directory.
fn parse_with_includes(text: &str, apex: &Name, file: &Path, read: ReadFile) -> Result<ZoneData, ZoneFileError> {
    let mut parser = ZoneParser::new(apex, file, text.len() as u64, read);
    let result = parser.read_file(text, 0);
    let ZoneParser { zone, files, .. } = parser;
    result.and_then(|()| zone.finish(&files)).map_err(|(at, reason)| at.locate(reason, &files))
}

/// Reads a UTF-8 file of at most `limit` bytes. An error about invalid UTF-8 includes the line number.
fn read_text(read: ReadFile, path: &Path, limit: u64) -> Result<String, (Option<u32>, ZoneFileFault)> {
    let octets = read(path, limit + 1).map_err(|fault| (None, fault))?;
    if octets.len() as u64 > limit {
        return Err((None, ZoneFileFault::LongFile));
    }
    String::from_utf8(octets).map_err(|error| {
        let line = text::line_of(error.as_bytes(), error.utf8_error().valid_up_to());
        (Some(line), ZoneFileFault::NotUtf8)
    })
}

/// State of the parser between two entries of the file.
struct ZoneParser<'a> {
    read: ReadFile,
    zone: ZoneBuilder<'a>,
    origin: Name,
    /// Owner of the previous record.
    owner: Option<Name>,
    /// TTL from `$TTL`, or from the SOA's minimum.
    default_ttl: Option<u32>,
    /// TTL of the latest record that contained one.
    last_ttl: Option<u32>,
    records: usize,
    /// The zone file and all included files.
    files: Vec<PathBuf>,
    /// Number of `$INCLUDE` directives around the current entry.
    include_depth: usize,
    /// Number of bytes that remain of the total size limit for the zone file and its included files.
    remaining_size: u64,
}

/// Fields of a record before its data.
struct RecordHeader {
    ttl: Option<u32>,
    rtype: u16,
    /// Index of the data's first token.
    data: usize,
}

impl<'a> ZoneParser<'a> {
    fn new(apex: &'a Name, file: &Path, size: u64, read: ReadFile) -> Self {
        ZoneParser {
            read,
            zone: ZoneBuilder::new(apex),
            origin: apex.clone(),
            owner: None,
            default_ttl: None,
            last_ttl: None,
            records: 0,
            files: vec![file.to_path_buf()],
            include_depth: 0,
            remaining_size: MAX_ZONE_FILE_SIZE.saturating_sub(size),
        }
    }

    fn read_file(&mut self, text: &str, file: usize) -> Result<(), LocatedFault> {
        let mut entries = EntryReader::new(text);
        while let Some(entry) = entries.next_entry().map_err(|fault| in_file(file, fault))? {
            let first = entry.tokens[0];
            if entry.inherits_owner || first.quoted || !first.raw.starts_with('$') {
                self.add_record(&entry, file).map_err(|fault| in_file(file, fault))?;
                continue;
            }
            match first.raw.to_ascii_uppercase().as_str() {
                "$INCLUDE" => self.include(&entry.tokens, file)?,
                "$GENERATE" => self.generate(&entry.tokens, file).map_err(|fault| in_file(file, fault))?,
                directive => {
                    self.apply_setting(directive, &entry.tokens)
                        .map_err(|reason| in_file(file, (first.line, reason)))?;
                }
            }
        }
        Ok(())
    }

    /// Applies a `$ORIGIN` or `$TTL` directive, which affects the records after it.
    fn apply_setting(&mut self, directive: &str, tokens: &[Token<'_>]) -> Result<(), ZoneFileFault> {
        let value = match tokens {
            [_, value] => Some(value),
            _ => None,
        };
        match directive {
            "$ORIGIN" => {
                let bad = ZoneFileFault::BadDirective { directive: "$ORIGIN", expected: "one name" };
                self.origin = text::parse_name(value.ok_or(bad)?, &self.origin)?;
            }
            "$TTL" => {
                let ttl = value.and_then(|value| text::parse_seconds(value.raw)).filter(|ttl| *ttl <= MAX_TTL);
                let expected = "one time from 0 to 2147483647 s, like 300 or 5m";
                self.default_ttl = Some(ttl.ok_or(ZoneFileFault::BadDirective { directive: "$TTL", expected })?);
            }
            _ => return Err(ZoneFileFault::UnknownDirective { found: tokens[0].excerpt() }),
        }
        Ok(())
    }

    /// Handles `$INCLUDE`: parses the named file, starting with the current origin and owner name. Both are restored
    /// afterwards (RFC 1035 section 5.1 for the origin). A `$TTL` in the included file stays in effect, as in BIND.
    fn include(&mut self, tokens: &[Token<'_>], file: usize) -> Result<(), LocatedFault> {
        let at = EntryPosition { file, line: Some(tokens[0].line) };
        let (name, origin) = match tokens {
            [_, name] => (name, None),
            [_, name, origin] => (name, Some(origin)),
            _ => {
                let expected = "a file, and optionally the origin of its names";
                return Err((at, ZoneFileFault::BadDirective { directive: "$INCLUDE", expected }));
            }
        };
        if self.include_depth == MAX_INCLUDE_DEPTH {
            return Err((at, ZoneFileFault::DeepInclude));
        }
        if self.files.len() > MAX_INCLUDED_FILES {
            return Err((at, ZoneFileFault::ManyIncludes));
        }

        let name = text::parse_string(name).map_err(|reason| (at, reason))?;
        let directory = self.files[file].parent().unwrap_or(Path::new(""));
        let path = directory.join(OsStr::from_bytes(&name));
        let included = self.files.len();
        let text = read_text(self.read, &path, self.remaining_size).map_err(|(line, reason)| match reason {
            ZoneFileFault::Unopened { why } => (at, ZoneFileFault::UnopenedInclude { path: path.clone(), why }),
            ZoneFileFault::NotAFile => {
                let why = "it is not a regular file".to_owned();
                (at, ZoneFileFault::UnopenedInclude { path: path.clone(), why })
            }
            reason => (EntryPosition { file: included, line }, reason),
        });
        // The file is listed even if it cannot be read, because the error can refer to one of its lines.
        self.files.push(path);
        let text = text?;
        self.remaining_size -= text.len() as u64;

        let outer_origin = self.origin.clone();
        let outer_owner = self.owner.clone();
        if let Some(origin) = origin {
            self.origin = text::parse_name(origin, &self.origin).map_err(|reason| (at, reason))?;
        }
        self.include_depth += 1;
        self.read_file(&text, included)?;
        self.include_depth -= 1;
        self.origin = outer_origin;
        self.owner = outer_owner;
        Ok(())
    }

    /// Adds the records of `$GENERATE RANGE OWNER [TTL] [CLASS] TYPE DATA`.
    fn generate(&mut self, tokens: &[Token<'_>], file: usize) -> Result<(), (u32, ZoneFileFault)> {
        let line = tokens[0].line;
        let [_, range, owner, _, _, ..] = tokens else { return Err(bad_generate(line)) };
        if owner.quoted {
            return Err(bad_generate(line));
        }
        let range = generate::parse_range(range.raw).ok_or_else(|| bad_generate(line))?;
        let head = self.parse_record_header(tokens, 3).map_err(|reason| (line, reason))?;
        let template = generate::template(owner, &tokens[3..head.data], &tokens[head.data..]);
        for number in range {
            let text = generate::substitute(&template, number).ok_or_else(|| bad_generate(line))?;
            let entry = EntryReader::starting_at(&text, line).next_entry()?.ok_or_else(|| bad_generate(line))?;
            self.add_record(&entry, file)?;
        }
        Ok(())
    }

    fn add_record(&mut self, entry: &ZoneFileEntry<'_>, file: usize) -> Result<(), (u32, ZoneFileFault)> {
        let tokens = &entry.tokens;
        let line = tokens[0].line;
        self.records += 1;
        if self.records > MAX_RECORDS {
            return Err((line, ZoneFileFault::ManyRecords));
        }
        if !entry.inherits_owner {
            self.owner = Some(self.parse_owner(&tokens[0]).map_err(|reason| (line, reason))?);
        }
        let owner = self.owner.clone().ok_or((line, ZoneFileFault::NoOwner))?;
        let head =
            self.parse_record_header(tokens, usize::from(!entry.inherits_owner)).map_err(|reason| (line, reason))?;
        let data = encode(head.rtype, &tokens[head.data..], &self.origin).map_err(|reason| {
            // The line of the data is more precise. If there is no data, the line of the record is used.
            (tokens.get(head.data).map_or(line, |token| token.line), reason)
        })?;
        let at = EntryPosition { file, line: Some(line) };
        let ttl = self.resolve_ttl(&head, &data, at).map_err(|reason| (line, reason))?;
        self.zone.add(owner, head.rtype, ttl, data, at).map_err(|reason| (line, reason))
    }

    fn parse_owner(&self, token: &Token<'_>) -> Result<Name, ZoneFileFault> {
        let owner = text::parse_name(token, &self.origin)?;
        let zone = self.zone.apex;
        if owner.is_at_or_below(zone) {
            return Ok(owner);
        }
        let origin = self.origin.clone();
        let zone = zone.clone();
        if owner.is_at_or_below(&origin) && !zone.is_at_or_below(&origin) {
            Err(ZoneFileFault::ForeignOrigin { owner, zone, origin })
        } else {
            Err(ZoneFileFault::OutsideZone { owner, zone })
        }
    }

    /// Parses `[TTL] [class] type`; TTL and class may be in either order.
    fn parse_record_header(&self, tokens: &[Token<'_>], mut at: usize) -> Result<RecordHeader, ZoneFileFault> {
        let mut ttl = None;
        let mut class = false;
        loop {
            let word = tokens.get(at).ok_or(ZoneFileFault::EndBeforeType)?;
            at += 1;
            if word.quoted {
                return Err(ZoneFileFault::NoType { found: word.excerpt() });
            }
            if word.raw.starts_with(|c: char| c.is_ascii_digit()) {
                let seconds = parse_ttl(word)?;
                if ttl.replace(seconds).is_some() {
                    return Err(ZoneFileFault::Twice { found: word.excerpt() });
                }
                continue;
            }
            match word.raw.to_ascii_uppercase().as_str() {
                "IN" | "CLASS1" if class => return Err(ZoneFileFault::Twice { found: word.excerpt() }),
                "IN" | "CLASS1" => class = true,
                "CH" | "HS" | "CS" | "NONE" | "ANY" => return Err(ZoneFileFault::WrongClass { found: word.excerpt() }),
                _ => {
                    let rtype =
                        parse_type(word.raw).ok_or_else(|| ZoneFileFault::NoType { found: word.excerpt() })??;
                    return Ok(RecordHeader { ttl, rtype, data: at });
                }
            }
        }
    }

    fn resolve_ttl(&mut self, head: &RecordHeader, data: &[u8], at: EntryPosition) -> Result<u32, ZoneFileFault> {
        if head.ttl.is_some() {
            self.last_ttl = head.ttl;
        }
        if let Some(ttl) = head.ttl.or(self.default_ttl).or(self.last_ttl) {
            return Ok(ttl);
        }
        if head.rtype != rtype::SOA {
            return Err(ZoneFileFault::NoTtl);
        }
        let minimum = soa_number(data, SOA_MINIMUM);
        self.default_ttl = Some(minimum);
        self.zone.warnings.push(at, WarningKind::TtlFromMinimum { ttl: minimum });
        Ok(minimum)
    }
}

/// Adds the index of its `file` to a fault and its line.
fn in_file(file: usize, (line, reason): (u32, ZoneFileFault)) -> LocatedFault {
    (EntryPosition { file, line: Some(line) }, reason)
}

/// Returns the fault for a malformed `$GENERATE` directive at `line`.
fn bad_generate(line: u32) -> (u32, ZoneFileFault) {
    let expected = "a range, an owner, a type and data, like 1-9 host-$ A 192.0.2.$";
    (line, ZoneFileFault::BadDirective { directive: "$GENERATE", expected })
}

/// Parses a word before the type of a record that begins with a digit.
fn parse_ttl(word: &Token<'_>) -> Result<u32, ZoneFileFault> {
    match text::parse_seconds(word.raw) {
        Some(seconds) if seconds <= MAX_TTL => Ok(seconds),
        // This is an address: the type is missing, or was taken for the owner.
        None if word.raw.contains(['.', ':']) => Err(ZoneFileFault::NoType { found: word.excerpt() }),
        Some(_) | None => Err(ZoneFileFault::BadTtl { found: word.excerpt() }),
    }
}
