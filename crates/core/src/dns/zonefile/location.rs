//! Data of LOC records (RFC 1876).

use super::text::number;

/// Length of a LOC record's RDATA in octets.
pub(super) const LENGTH: usize = 16;
/// Description of a LOC record's expected syntax, for error messages.
pub(super) const EXPECTED: &str = "latitude, longitude and altitude, like 52 22 23 N 4 53 32 E -2m";

/// Wire value of latitude or longitude 0 (RFC 1876 section 2). Angles are offsets from it in thousandths of arc seconds.
const EQUATOR: u32 = 1 << 31;
/// Altitudes are counted from 100 km below the reference spheroid, in centimetres.
const LOWEST_ALTITUDE: i64 = -10_000_000;
/// Defaults of a LOC record's size and horizontal and vertical precision in centimetres (RFC 1876 section 3).
const DEFAULT_EXTENTS: [u64; 3] = [100, 1_000_000, 1_000];
/// Largest value of a LOC record's size and precision fields, in centimetres.
const MAX_EXTENT: u64 = 9_000_000_000;

/// Converts the zone-file fields of a LOC record to its RDATA in wire format, or returns `None` if they are invalid.
pub(super) fn encode(words: &[&str]) -> Option<[u8; LENGTH]> {
    let (latitude, words) = parse_angle(words, ["N", "S"], 90)?;
    let (longitude, words) = parse_angle(words, ["E", "W"], 180)?;
    let (altitude, extents) = words.split_first()?;
    let altitude = match altitude.strip_prefix('-') {
        Some(depth) => -i64::try_from(parse_metres(depth)?).ok()?,
        None => i64::try_from(parse_metres(altitude)?).ok()?,
    };
    let altitude = u32::try_from(altitude.checked_sub(LOWEST_ALTITUDE)?).ok()?;
    if extents.len() > DEFAULT_EXTENTS.len() {
        return None;
    }
    // The first octet is the version 0.
    let mut out = [0; LENGTH];
    for (n, default) in DEFAULT_EXTENTS.into_iter().enumerate() {
        let extent = extents.get(n).map_or(Some(default), |text| parse_metres(text))?;
        out[1 + n] = encode_extent(extent)?;
    }
    out[4..8].copy_from_slice(&latitude.to_be_bytes());
    out[8..12].copy_from_slice(&longitude.to_be_bytes());
    out[12..].copy_from_slice(&altitude.to_be_bytes());
    Some(out)
}

/// Parses a latitude or longitude such as `52 22 23 N`, of at most `limit` degrees. `directions` has the positive and the
/// negative letter. Returns the wire value and the remaining words.
fn parse_angle<'a, 'w>(words: &'w [&'a str], directions: [&str; 2], limit: u32) -> Option<(u32, &'w [&'a str])> {
    let end = words.iter().position(|word| directions.iter().any(|name| name.eq_ignore_ascii_case(word)))?;
    let (degrees, minutes, seconds) = match words[..end] {
        [degrees] => (degrees, "0", "0"),
        [degrees, minutes] => (degrees, minutes, "0"),
        [degrees, minutes, seconds] => (degrees, minutes, seconds),
        _ => return None,
    };
    let degrees = number::<u32>(degrees).filter(|degrees| *degrees <= limit)?;
    let minutes = number::<u32>(minutes).filter(|minutes| *minutes < 60)?;
    let milliseconds = u32::try_from(parse_decimal(seconds, 3)?).ok().filter(|value| *value < 60_000)?;
    let angle = (degrees * 60 + minutes) * 60_000 + milliseconds;
    if angle > limit * 3_600_000 {
        return None;
    }
    let is_positive = words[end].eq_ignore_ascii_case(directions[0]);
    Some((if is_positive { EQUATOR + angle } else { EQUATOR - angle }, &words[end + 1..]))
}

/// Parses a length like `10`, `0.50m` or `30m`. Returns centimetres.
fn parse_metres(text: &str) -> Option<u64> {
    parse_decimal(text.strip_suffix(['m', 'M']).unwrap_or(text), 2)
}

/// Parses a decimal number with at most `places` decimal places. Returns it without the decimal point: "1.5" with
/// two places is 150.
fn parse_decimal(text: &str, places: usize) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    if whole.is_empty() || fraction.len() > places {
        return None;
    }
    number(&format!("{whole}{fraction:0<places$}"))
}

/// Encodes a LOC record's size or precision as one octet: leading digit and power of ten (RFC 1876 section 2).
fn encode_extent(centimetres: u64) -> Option<u8> {
    let exponent = centimetres.checked_ilog10().unwrap_or(0);
    let digit = centimetres / 10_u64.pow(exponent);
    (centimetres <= MAX_EXTENT).then_some((digit << 4) as u8 | exponent as u8)
}
