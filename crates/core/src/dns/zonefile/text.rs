//! Lexer for zone files (RFC 1035 section 5.1), and parsers for names, strings and times.

use super::ZoneFileFault;
use crate::dns::names::{MAX_NAME_LENGTH, Name};
use crate::text::{MAX_QUOTED, clip};

/// Word or quoted string in a zone file. Escapes are not decoded yet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    /// Text without enclosing quotes.
    pub raw: &'a str,
    pub quoted: bool,
    pub line: u32,
}

impl Token<'_> {
    /// Returns the text, shortened for an error message.
    pub fn excerpt(&self) -> String {
        clip(self.raw, MAX_QUOTED)
    }
}

/// Reader for the entries of a zone file.
pub(super) struct EntryReader<'a> {
    text: &'a str,
    at: usize,
    line: u32,
}

/// Entry of a zone file: one line, or several lines in parentheses.
pub(super) struct ZoneFileEntry<'a> {
    /// True if the entry starts with white space, so its owner is that of the previous entry.
    pub inherits_owner: bool,
    /// Words and strings, at least one.
    pub tokens: Vec<Token<'a>>,
}

impl<'a> EntryReader<'a> {
    pub fn new(text: &'a str) -> Self {
        // Some editors write a byte order mark in front of UTF-8.
        EntryReader::starting_at(text.strip_prefix('\u{feff}').unwrap_or(text), 1)
    }

    /// Reads `text` as if it began at this line.
    pub fn starting_at(text: &'a str, line: u32) -> Self {
        EntryReader { text, at: 0, line }
    }

    /// Returns the next entry that is not empty, or `None` at the end of the file.
    pub fn next_entry(&mut self) -> Result<Option<ZoneFileEntry<'a>>, (u32, ZoneFileFault)> {
        while let Some(first) = self.peek() {
            let mut tokens = Vec::new();
            self.read_entry(&mut tokens)?;
            if !tokens.is_empty() {
                return Ok(Some(ZoneFileEntry { inherits_owner: matches!(first, b' ' | b'\t'), tokens }));
            }
        }
        Ok(None)
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn read_entry(&mut self, tokens: &mut Vec<Token<'a>>) -> Result<(), (u32, ZoneFileFault)> {
        // Lines of the open parentheses.
        let mut open: Vec<u32> = Vec::new();
        while let Some(byte) = self.peek() {
            match byte {
                b'\n' => {
                    self.at += 1;
                    self.line += 1;
                    if open.is_empty() {
                        return Ok(());
                    }
                }
                b' ' | b'\t' | b'\r' => self.at += 1,
                b';' => self.at += self.text[self.at..].find('\n').unwrap_or(self.text.len() - self.at),
                b'(' => {
                    open.push(self.line);
                    self.at += 1;
                }
                b')' => {
                    open.pop().ok_or((self.line, ZoneFileFault::StrayParenthesis))?;
                    self.at += 1;
                }
                b'"' => {
                    let start = self.at + 1;
                    self.skip_quoted()?;
                    tokens.push(Token { raw: &self.text[start..self.at - 1], quoted: true, line: self.line });
                }
                _ => {
                    let start = self.at;
                    self.skip_word()?;
                    tokens.push(Token { raw: &self.text[start..self.at], quoted: false, line: self.line });
                }
            }
        }
        match open.first() {
            Some(&line) => Err((line, ZoneFileFault::OpenParenthesis)),
            None => Ok(()),
        }
    }

    /// Skips a quoted string. RFC 1035 allows line ends in it, but here they are errors, because a closing
    /// quote is usually missing.
    fn skip_quoted(&mut self) -> Result<(), (u32, ZoneFileFault)> {
        self.at += 1;
        loop {
            match self.peek() {
                None | Some(b'\n') => return Err((self.line, ZoneFileFault::OpenQuote)),
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => self.skip_escape()?,
                Some(byte) => {
                    self.check_printable(byte)?;
                    self.at += 1;
                }
            }
        }
    }

    /// Skips a word. Quotes inside it, as in `alpn="h2,h3"` (RFC 9460 section 2.1), belong to the word.
    fn skip_word(&mut self) -> Result<(), (u32, ZoneFileFault)> {
        while let Some(byte) = self.peek() {
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' | b';' | b'(' | b')' => break,
                b'\\' => self.skip_escape()?,
                b'"' => self.skip_quoted()?,
                _ => {
                    self.check_printable(byte)?;
                    self.at += 1;
                }
            }
        }
        Ok(())
    }

    /// Skips a backslash and the escaped character.
    fn skip_escape(&mut self) -> Result<(), (u32, ZoneFileFault)> {
        self.at += 1;
        match self.text[self.at..].chars().next() {
            None | Some('\n' | '\r') => Err((self.line, ZoneFileFault::BadEscape)),
            Some(c) => {
                self.at += c.len_utf8();
                Ok(())
            }
        }
    }

    fn check_printable(&self, byte: u8) -> Result<(), (u32, ZoneFileFault)> {
        match byte {
            b'\t' | b' '..=0x7e | 0x80.. => Ok(()),
            _ => Err((self.line, ZoneFileFault::ControlCharacter { octet: byte })),
        }
    }
}

/// Decodes escapes. Returns each octet, and whether it was escaped.
pub(super) fn unescape(raw: &str) -> impl Iterator<Item = Result<(u8, bool), ZoneFileFault>> + '_ {
    let bytes = raw.as_bytes();
    let mut at = 0;
    std::iter::from_fn(move || {
        let &byte = bytes.get(at)?;
        at += 1;
        if byte != b'\\' {
            return Some(Ok((byte, false)));
        }
        let Some(&next) = bytes.get(at) else { return Some(Err(ZoneFileFault::BadEscape)) };
        if !next.is_ascii_digit() {
            at += 1;
            return Some(Ok((next, true)));
        }
        // RFC 1035 section 5.1: \DDD is a decimal number.
        let digits = bytes.get(at..at + 3).and_then(|digits| std::str::from_utf8(digits).ok());
        at += 3;
        match digits.and_then(number) {
            Some(octet) => Some(Ok((octet, true))),
            None => {
                at = bytes.len();
                Some(Err(ZoneFileFault::BadEscape))
            }
        }
    })
}

/// Parses a name: `@`, relative to `origin`, or absolute. The result is in lower case.
pub(super) fn parse_name(token: &Token<'_>, origin: &Name) -> Result<Name, ZoneFileFault> {
    let invalid = |why: &str| ZoneFileFault::BadName { text: token.excerpt(), why: why.to_string() };
    if token.quoted {
        return Err(invalid("a name is written without quotes"));
    }
    match token.raw {
        "@" => return Ok(origin.clone()),
        "." => return Ok(Name::parse(".").expect("the root is a name")),
        _ => {}
    }
    let mut wire: Vec<u8> = vec![0];
    let mut label = 0;
    for octet in unescape(token.raw) {
        match octet? {
            (b'.', false) => {
                if wire[label] == 0 {
                    return Err(invalid("a label is empty"));
                }
                label = wire.len();
                wire.push(0);
            }
            (byte, escaped) => {
                if !byte.is_ascii() && !escaped {
                    return Err(invalid(
                        "only ASCII is possible (write an internationalised name as its A-label, xn--...)",
                    ));
                }
                if wire[label] == 63 {
                    return Err(invalid("a label is longer than 63 octets"));
                }
                if wire.len() >= MAX_NAME_LENGTH {
                    return Err(invalid("the name is longer than 255 octets"));
                }
                wire[label] += 1;
                wire.push(byte);
            }
        }
    }
    // A final dot leaves an empty label, which is the root.
    if wire[label] != 0 {
        wire.extend_from_slice(origin.as_wire());
    }
    Name::from_wire(&wire).map_err(|error| invalid(&error.to_string()))
}

/// Decodes the octets of a character string of any length.
pub(super) fn parse_string(token: &Token<'_>) -> Result<Vec<u8>, ZoneFileFault> {
    unescape(token.raw).map(|octet| octet.map(|(byte, _)| byte)).collect()
}

/// Parses decimal digits. `str::parse` alone would also accept `+1`.
pub(super) fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    if text.bytes().all(|b| b.is_ascii_digit()) { text.parse().ok() } else { None }
}

/// Parses a time in seconds, or with the units of RFC 2308, for example `1h30m`, `2D` or `1w`.
pub(super) fn parse_seconds(text: &str) -> Option<u32> {
    let mut total: u32 = 0;
    let mut digits: Option<u32> = None;
    for c in text.chars() {
        if let Some(digit) = c.to_digit(10) {
            digits = Some(digits.unwrap_or(0).checked_mul(10)?.checked_add(digit)?);
            continue;
        }
        let unit = match c.to_ascii_lowercase() {
            's' => 1,
            'm' => 60,
            'h' => 3_600,
            'd' => 86_400,
            'w' => 604_800,
            _ => return None,
        };
        total = total.checked_add(digits.take()?.checked_mul(unit)?)?;
    }
    match digits {
        Some(rest) => total.checked_add(rest),
        None => (!text.is_empty()).then_some(total),
    }
}

/// Returns the line of the octet at `at`, counted from 1.
pub(super) fn line_of(bytes: &[u8], at: usize) -> u32 {
    let lines = bytes[..at].iter().filter(|b| **b == b'\n').count() + 1;
    u32::try_from(lines).unwrap_or(u32::MAX)
}
