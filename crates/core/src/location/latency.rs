//! Order of the clusters by measured round-trip times, and files with such times.

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;

use super::orderings::{MAX_DISTANCE_RANK, OTHER_REGION};
use super::places::{PlaceFileError, PlaceLineError, lines_of_words, parse_cidr};
use crate::model::ClusterId;
use crate::text::{MAX_QUOTED, clip};

/// Longest round-trip time in a file, in milliseconds.
const MAX_MILLISECONDS: f64 = 60_000.0;
/// Difference up to which a cluster counts as equally near as a faster one.
const TOLERANCE: Duration = Duration::from_millis(5);
/// Tolerance as a percentage of the faster cluster's time. The larger tolerance applies.
const TOLERANCE_PERCENT: u32 = 10;

/// Round-trip times from one network to some clusters. Each cluster appears at most once.
pub type RoundTrips = Vec<(ClusterId, Duration)>;

/// Returns the distance rank of each of `cluster_count` clusters. Clusters without a time come last.
///
/// Each cluster is compared with the fastest one of its distance rank, so that many small steps do not join distant clusters.
pub fn ranks_by_time(round_trips: &[(ClusterId, Duration)], cluster_count: usize) -> Box<[u8]> {
    let mut sorted = round_trips.to_vec();
    sorted.sort_by_key(|(_, time)| *time);
    let mut ranks = vec![MAX_DISTANCE_RANK + 1; cluster_count];
    let mut rank = OTHER_REGION - 1;
    // Longest time that still belongs to the current rank.
    let mut limit = None;
    for (cluster, time) in sorted {
        if limit.is_none_or(|limit| time > limit) {
            rank = (rank + 1).min(MAX_DISTANCE_RANK);
            limit = Some(time + TOLERANCE.max(time * TOLERANCE_PERCENT / 100));
        }
        ranks[cluster.index()] = rank;
    }
    ranks.into()
}

/// Parses a file whose lines have the form `CIDR CLUSTER MILLISECONDS`. Empty lines and comments that start with `#` are
/// allowed. `find_cluster` returns the cluster with a name. Invalid lines are skipped, and returned as errors.
pub fn parse_latency_file(
    text: &str,
    find_cluster: impl Fn(&str) -> Option<ClusterId>,
) -> (BTreeMap<IpNet, RoundTrips>, Vec<PlaceFileError>) {
    let mut networks = BTreeMap::<IpNet, RoundTrips>::new();
    let mut faults = Vec::new();
    for (line, words) in lines_of_words(text) {
        if let Err(fault) = add_line(&mut networks, &words, &find_cluster) {
            faults.push(PlaceFileError { line, fault });
        }
    }
    (networks, faults)
}

/// Adds the round-trip time in the `words` of one line to `networks`.
fn add_line(
    networks: &mut BTreeMap<IpNet, RoundTrips>,
    words: &[&str],
    find_cluster: impl Fn(&str) -> Option<ClusterId>,
) -> Result<(), PlaceLineError> {
    let &[cidr, name, milliseconds] = words else { return Err(PlaceLineError::LatencyWords(words.len())) };
    let cidr = parse_cidr(cidr)?;
    let cluster = find_cluster(name).ok_or_else(|| PlaceLineError::UnknownCluster(clip(name, MAX_QUOTED)))?;
    let time = match milliseconds.parse::<f64>() {
        Ok(number) if (0.0..=MAX_MILLISECONDS).contains(&number) => {
            Duration::from_micros((number * 1e3).round() as u64)
        }
        _ => return Err(PlaceLineError::Milliseconds(clip(milliseconds, MAX_QUOTED))),
    };

    let round_trips = networks.entry(cidr).or_default();
    if round_trips.iter().any(|(known, _)| *known == cluster) {
        return Err(PlaceLineError::RepeatedTime { cidr, cluster: name.to_owned() });
    }
    round_trips.push((cluster, time));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rank_ends_at_the_tolerance_of_its_fastest_cluster() {
        for (milliseconds, expected) in [
            (&[20, 25, 26, 30][..], &[3, 3, 4, 4][..]),
            (&[221, 200, 220], &[4, 3, 3]),
            (&[10, 14, 18, 22, 26], &[3, 3, 4, 4, 5]),
            (&[0, 0], &[3, 3]),
        ] {
            let times =
                Vec::from_iter((0..).map(ClusterId).zip(milliseconds.iter().copied().map(Duration::from_millis)));
            let ranks = ranks_by_time(&times, times.len() + 1);
            assert_eq!(ranks.split_last(), Some((&63, expected)), "{milliseconds:?}");
        }
    }

    #[test]
    fn more_clusters_than_ranks_share_the_last_measured_one() {
        let times = Vec::from_iter((0..300).map(|n| (ClusterId(n), Duration::from_secs(u64::from(n).pow(4)))));
        let ranks = ranks_by_time(&times, 300);
        assert!(ranks.is_sorted() && ranks[299] == MAX_DISTANCE_RANK);
    }

    #[test]
    fn invalid_lines_are_skipped() {
        let text = "\
            192.0.2.0/24 a 12.5  # from browsers\n\
            \n\
            192.0.2.0/24 a 13\n\
            192.0.2.0/24 moon 1\n\
            192.0.2.0/24 a\n\
            10.0.0.0/8 a NaN\n\
            10.0.0.0/8 a -1\n\
            10.0.0.0/8 a 20ms\n";
        let (networks, faults) = parse_latency_file(text, |name| (name == "a").then_some(ClusterId(0)));
        let expected = ("192.0.2.0/24".parse().unwrap(), vec![(ClusterId(0), Duration::from_micros(12_500))]);
        assert_eq!(Vec::from_iter(networks), [expected]);
        assert_eq!(
            Vec::from_iter(faults.iter().map(|error| format!("{}: {}", error.line, error.fault))),
            [
                "3: 192.0.2.0/24 already has a time for a",
                "4: no cluster has the name \"moon\"",
                "5: expected a CIDR, a cluster and milliseconds, found 2 words",
                "6: \"NaN\" is not a number of milliseconds from 0 to 60000",
                "7: \"-1\" is not a number of milliseconds from 0 to 60000",
                "8: \"20ms\" is not a number of milliseconds from 0 to 60000",
            ]
        );
    }
}
