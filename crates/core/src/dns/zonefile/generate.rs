//! `$GENERATE`, an extension of BIND that stands for one record per number of a range.

use std::fmt::Write as _;
use std::iter::StepBy;
use std::ops::RangeInclusive;

use super::text::{Token, number};

/// Largest width in digits that `${offset,width,base}` in `$GENERATE` may request. A label has at most 63 octets.
const MAX_WIDTH: usize = 63;

/// Parses the range of a `$GENERATE` directive: `first-last` or `first-last/step`.
pub(super) fn parse_range(text: &str) -> Option<StepBy<RangeInclusive<u32>>> {
    let (range, step) = text.split_once('/').unwrap_or((text, "1"));
    let (first, last) = range.split_once('-')?;
    let first = number(first)?;
    let last = number::<u32>(last)?;
    let step = number(step).filter(|step| *step > 0)?;
    (first <= last).then(|| (first..=last).step_by(step))
}

/// Returns the text of the record in a `$GENERATE` directive, with its `$` placeholders. If all data is in one pair of
/// quotes, as in `MX "10 mail-$"`, the quotes are removed.
pub(super) fn template(owner: &Token<'_>, header: &[Token<'_>], data: &[Token<'_>]) -> String {
    let mut out = owner.raw.to_owned();
    for token in header {
        out += " ";
        out += token.raw;
    }
    if let [only] = data {
        return out + " " + &only.raw.replace("\\\"", "\"");
    }
    for token in data {
        let quote = if token.quoted { "\"" } else { "" };
        let _ = write!(out, " {quote}{}{quote}", token.raw);
    }
    out
}

/// Expands a `$GENERATE` template: replaces `$` and `${offset,width,base}` by `value`, and `$$` by `$`. `\$` stays as it
/// is. Returns `None` if a placeholder is malformed.
pub(super) fn substitute(template: &str, value: u32) -> Option<String> {
    let mut out = String::with_capacity(template.len() + 8);
    let mut rest = template;
    while let Some(at) = rest.find(['$', '\\']) {
        out += &rest[..at];
        rest = &rest[at..];
        if rest.starts_with('\\') {
            let length = 1 + rest[1..].chars().next().map_or(0, char::len_utf8);
            out += &rest[..length];
            rest = &rest[length..];
        } else if let Some(after) = rest.strip_prefix("$$") {
            out.push_str("\\$");
            rest = after;
        } else if let Some(after) = rest.strip_prefix("${") {
            let (modifiers, after) = after.split_once('}')?;
            write_number(&mut out, modifiers, value)?;
            rest = after;
        } else {
            let _ = write!(out, "{value}");
            rest = &rest[1..];
        }
    }
    Some(out + rest)
}

/// Appends `value` as the `modifiers` of `$GENERATE` (`offset,width,base`) specify. The base is d, o, x or X, or n or N for
/// the labels of reverse IPv6 names.
fn write_number(out: &mut String, modifiers: &str, value: u32) -> Option<()> {
    let mut parts = modifiers.split(',');
    let offset: i64 = parts.next()?.parse().ok()?;
    let width = parts.next().map_or(Some(0), number).filter(|width| *width <= MAX_WIDTH)?;
    let base = parts.next().unwrap_or("d");
    let value = u32::try_from(i64::from(value).checked_add(offset)?).ok()?;
    match base {
        _ if parts.next().is_some() => None,
        "d" => write!(out, "{value:0width$}").ok(),
        "o" => write!(out, "{value:0width$o}").ok(),
        "x" => write!(out, "{value:0width$x}").ok(),
        "X" => write!(out, "{value:0width$X}").ok(),
        "n" | "N" => {
            let labels = nibble_labels(value, width);
            out.push_str(&if base == "N" { labels.to_uppercase() } else { labels });
            Some(())
        }
        _ => None,
    }
}

/// Returns the hexadecimal digits as labels, the lowest digit first. As in BIND, the width includes the dots.
fn nibble_labels(mut value: u32, mut width: usize) -> String {
    let mut out = format!("{:x}", value & 0xF);
    loop {
        value >>= 4;
        width = width.saturating_sub(1);
        if value == 0 && width == 0 {
            return out;
        }
        out.push('.');
        width = width.saturating_sub(1);
        if value == 0 && width == 0 {
            return out;
        }
        let _ = write!(out, "{:x}", value & 0xF);
    }
}
