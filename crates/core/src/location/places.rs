//! Files with client locations. Each line has the form `CIDR REGION [AVAILABILITY-ZONE]`.

use std::collections::HashMap;
use std::sync::Arc;

use ipnet::IpNet;

use super::GeoLocation;
use crate::model::{AvailabilityZone, Region};
use crate::text::{MAX_QUOTED, clip};

/// Error in one line of a file with the locations or the round-trip times of client networks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaceLineError {
    #[error("expected a CIDR, a region and an optional availability zone, found {0} words")]
    Words(usize),
    #[error("{0:?} is not a CIDR, as in 192.0.2.0/24 or 2001:db8::/32")]
    Cidr(String),
    #[error("{cidr} has host bits set; the network is {network}")]
    HostBits { cidr: IpNet, network: IpNet },
    #[error("{cidr} already has another location in line {line}")]
    Overlap { cidr: IpNet, line: usize },
    #[error("the region {0:?} is unknown: add its coordinates to location.regions")]
    UnknownRegion(String),
    #[error("expected a CIDR, a cluster and milliseconds, found {0} words")]
    LatencyWords(usize),
    #[error("no cluster has the name {0:?}")]
    UnknownCluster(String),
    #[error("{0:?} is not a number of milliseconds from 0 to 60000")]
    Milliseconds(String),
    #[error("{cidr} already has a time for {cluster}")]
    RepeatedTime { cidr: IpNet, cluster: String },
}

/// Invalid line in a file of client locations, with its error. The line is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlaceFileError {
    /// Line number, counted from 1.
    pub line: usize,
    pub fault: PlaceLineError,
}

/// Parses a place file, which contains client locations. Empty lines and comments that start with `#` are
/// allowed, and prefixes may be nested. `is_known` reports whether a region has a known location or a
/// cluster; other regions are errors, because they could not be compared with clusters.
pub fn parse_place_file(
    text: &str,
    is_known: impl Fn(&Region) -> bool,
) -> (Vec<(IpNet, GeoLocation)>, Vec<PlaceFileError>) {
    let mut parser = PlaceParser::default();
    let mut faults = Vec::new();
    for (line, words) in lines_of_words(text) {
        if let Err(fault) = parser.add_line(line, &words, &is_known) {
            faults.push(PlaceFileError { line, fault });
        }
    }
    (parser.places, faults)
}

/// Content of the lines of a place file that were parsed so far.
#[derive(Default)]
struct PlaceParser<'a> {
    places: Vec<(IpNet, GeoLocation)>,
    /// Line number and index in `places` of each CIDR.
    seen: HashMap<IpNet, (usize, usize)>,
    /// Region of each name, shared by all its lines; `None` if the region is unknown.
    regions: HashMap<&'a str, Option<Region>>,
}

impl<'a> PlaceParser<'a> {
    fn add_line(
        &mut self,
        line: usize,
        words: &[&'a str],
        is_known: impl Fn(&Region) -> bool,
    ) -> Result<(), PlaceLineError> {
        let (cidr, name, zone) = match *words {
            [cidr, name] => (cidr, name, None),
            [cidr, name, zone] => (cidr, name, Some(zone)),
            _ => return Err(PlaceLineError::Words(words.len())),
        };
        let cidr = parse_cidr(cidr)?;
        let region = self.regions.entry(name).or_insert_with(|| {
            let region = Region(Arc::from(name));
            is_known(&region).then_some(region)
        });
        let Some(region) = region else { return Err(PlaceLineError::UnknownRegion(clip(name, MAX_QUOTED))) };
        let availability_zones = zone.map(|zone| AvailabilityZone(Arc::from(zone))).into_iter().collect();
        let location = GeoLocation { region: Some(region.clone()), availability_zones, ..GeoLocation::default() };

        match self.seen.get(&cidr) {
            // A CIDR may be repeated with the same location.
            Some(&(_, index)) if self.places[index].1 == location => {}
            Some(&(first_line, _)) => return Err(PlaceLineError::Overlap { cidr, line: first_line }),
            None => {
                self.seen.insert(cidr, (line, self.places.len()));
                self.places.push((cidr, location));
            }
        }
        Ok(())
    }
}

/// Returns the number and the words of each line that has more than a comment.
pub(super) fn lines_of_words(text: &str) -> impl Iterator<Item = (usize, Vec<&str>)> {
    let without_comments = text.lines().map(|line| line.split('#').next().unwrap_or_default());
    let words = without_comments.map(|line| Vec::from_iter(line.split_whitespace()));
    (1..).zip(words).filter(|(_, words)| !words.is_empty())
}

pub(super) fn parse_cidr(text: &str) -> Result<IpNet, PlaceLineError> {
    let cidr: IpNet = text.parse().map_err(|_| PlaceLineError::Cidr(clip(text, MAX_QUOTED)))?;
    let network = cidr.trunc();
    if cidr == network { Ok(cidr) } else { Err(PlaceLineError::HostBits { cidr, network }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_lines_are_skipped() {
        let text = "\
            # offices\n\
            192.0.2.0/24 fra   # Frankfurt\n\
            192.0.2.128/25\tnyc nyc-a\n\
            \n\
            2001:db8::/32 nyc\n\
            192.0.2.1/24 nyc\n\
            192.0.2.0 nyc\n\
            192.0.2.0/24\n\
            a b c d\n\
            192.0.2.0/24 nyc\n\
            192.0.2.0/24 fra\n\
            10.0.0.0/8 moon\n";
        let (places, faults) = parse_place_file(text, |region| &*region.0 != "moon");
        let place = |(net, location): &(IpNet, GeoLocation)| {
            let zones: Vec<&str> = location.availability_zones.iter().map(|zone| &*zone.0).collect();
            format!("{net} {} {}", location.region.as_ref().unwrap().0, zones.join(","))
        };
        let places: Vec<String> = places.iter().map(place).collect();
        assert_eq!(places, ["192.0.2.0/24 fra ", "192.0.2.128/25 nyc nyc-a", "2001:db8::/32 nyc "]);
        let faults: Vec<String> = faults.iter().map(|line| format!("{}: {}", line.line, line.fault)).collect();
        assert_eq!(
            faults,
            [
                "6: 192.0.2.1/24 has host bits set; the network is 192.0.2.0/24",
                "7: \"192.0.2.0\" is not a CIDR, as in 192.0.2.0/24 or 2001:db8::/32",
                "8: expected a CIDR, a region and an optional availability zone, found 1 words",
                "9: expected a CIDR, a region and an optional availability zone, found 4 words",
                "10: 192.0.2.0/24 already has another location in line 2",
                "12: the region \"moon\" is unknown: add its coordinates to location.regions",
            ]
        );
    }
}
