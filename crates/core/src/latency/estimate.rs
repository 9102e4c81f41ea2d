//! Stable round-trip times from noisy samples.
//!
//! Queues, lost packets and busy hosts only make a sample longer, so a low percentile is the time of the path. A time
//! stays exactly the same until the samples differ clearly. The order of clusters depends only on these times, so it is
//! just as stable, and is the same in all instances.

use crate::model::Moment;
use crate::model::latency::RoundTrip;

/// Time in seconds since the start of the process. Measurements of other instances can be older than that.
pub type Seconds = i32;

pub const HOUR: Seconds = 3_600;
/// Number of samples that a [`Window`] keeps.
const WINDOW: usize = 8;
/// Number of samples that the first time needs.
const MIN_SAMPLES: usize = 3;
/// Time without a confirming sample after which a round-trip time may rise.
const RISE_DELAY: Seconds = 60;
/// Delay of a second rise within a day. It is longer, because connections may alternate between a fast and a slow path.
const REPEATED_RISE_DELAY: Seconds = HOUR / 2;
/// Addition to reported ages for the way to the reader. Without it, instances would keep an old time alive by repeating it.
const TRANSIT: Seconds = 10;
/// Placeholder in a [`Window`] that is not full. It is longer than any sample.
const NO_SAMPLE: RoundTrip = RoundTrip(u16::MAX);

pub fn seconds(now: Moment) -> Seconds {
    Seconds::try_from(now.0.as_secs()).unwrap_or(Seconds::MAX)
}

/// Round-trip time that is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Measurement {
    pub time: RoundTrip,
    /// Time of the last sample that agreed with `time`.
    pub confirmed: Seconds,
}

impl Measurement {
    /// Converts a reported time with its age in seconds. Returns `None` if it is older than `lifetime`.
    pub fn reported(time: RoundTrip, age: u32, lifetime: Seconds, now: Seconds) -> Option<Measurement> {
        let age = Seconds::try_from(age).ok()?;
        (age < lifetime).then(|| Measurement { time, confirmed: now - age })
    }

    /// Returns the age in seconds for a report.
    pub fn reported_age(self, now: Seconds) -> u32 {
        (now - self.confirmed + TRANSIT).unsigned_abs()
    }

    /// Combines two measurements of the same path. The shorter time wins unless the longer one is clearly different and
    /// clearly newer. Several instances of a cluster therefore agree on one time.
    pub fn merge(self, other: Measurement) -> Measurement {
        let (short, long) = if self.time <= other.time { (self, other) } else { (other, self) };
        if !differs_clearly(short.time, long.time) {
            Measurement { time: short.time, confirmed: short.confirmed.max(long.confirmed) }
        } else if long.confirmed >= short.confirmed + RISE_DELAY / 2 {
            long
        } else {
            short
        }
    }
}

/// Reports whether two times differ by more than 2 ms and 5 %, which is about half of the tolerance within a band.
fn differs_clearly(first: RoundTrip, second: RoundTrip) -> bool {
    const TWO_MILLISECONDS: u16 = 20;
    let five_percent = first.min(second).0 / 20;
    first.0.abs_diff(second.0) > five_percent.max(TWO_MILLISECONDS)
}

/// Latest samples of one path.
#[derive(Debug, Clone)]
pub struct Window {
    /// Samples, the newest first.
    samples: [RoundTrip; WINDOW],
    /// Time at which the round-trip time last rose.
    risen: Seconds,
}

impl Default for Window {
    fn default() -> Window {
        let never = Seconds::MIN / 2;
        Window { samples: [NO_SAMPLE; WINDOW], risen: never }
    }
}

impl Window {
    /// Adds a sample to a path whose measurement is `known`. Returns the measurement if the sample confirms or changes it.
    pub fn add(&mut self, sample: RoundTrip, known: Option<Measurement>, now: Seconds) -> Option<Measurement> {
        // These samples belong to a measurement that has expired.
        if known.is_none() && self.samples[MIN_SAMPLES - 1] != NO_SAMPLE {
            *self = Window::default();
        }
        self.samples.rotate_right(1);
        self.samples[0] = sample;

        let mut sorted = self.samples;
        sorted.sort_unstable();
        let count = sorted.partition_point(|sample| *sample != NO_SAMPLE);
        let quartile = (count >= MIN_SAMPLES).then_some(sorted[(count - 1) / 4]);
        let time = match known {
            None => quartile?,
            Some(known) if !differs_clearly(sample, known.time) => known.time,
            // The time falls as soon as the lower quartile is clearly shorter.
            Some(known) if sample < known.time => {
                quartile.filter(|time| *time < known.time && differs_clearly(*time, known.time))?
            }
            // The time rises only if all samples are clearly longer, and none has confirmed it for a while.
            Some(known) => {
                let delay = if now - self.risen < 24 * HOUR { REPEATED_RISE_DELAY } else { RISE_DELAY };
                let are_all_slow = count == WINDOW && sorted[0] > known.time && differs_clearly(sorted[0], known.time);
                if !are_all_slow || now - known.confirmed < delay {
                    return None;
                }
                let time = quartile?;
                self.risen = now;
                time
            }
        };
        Some(Measurement { time, confirmed: now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each change of the time as second and milliseconds, for one sample every 10 s.
    fn changes(samples: impl IntoIterator<Item = f64>) -> Vec<(Seconds, f64)> {
        let mut window = Window::default();
        let mut known = None::<Measurement>;
        let mut changes = Vec::new();
        for (now, sample) in (0..).step_by(10).zip(samples) {
            let Some(new) = window.add(sample.into(), known, now) else { continue };
            if known.replace(new).is_none_or(|old| old.time != new.time) {
                changes.push((now, new.time.milliseconds()));
            }
        }
        changes
    }

    #[test]
    fn a_time_changes_only_after_a_clear_and_lasting_difference() {
        let run = |parts: &[(f64, usize)]| changes(parts.iter().flat_map(|(time, count)| vec![*time; *count]));
        assert_eq!(run(&[(140.0, 1), (100.0, 1), (103.0, 1)]), [(20, 100.0)]);
        assert_eq!(run(&[(100.0, 10), (104.0, 100), (96.0, 100)]), [(20, 100.0)], "small differences");
        assert_eq!(run(&[(100.0, 10), (300.0, 7), (100.0, 1), (300.0, 7)]), [(20, 100.0)], "short congestion");
        assert_eq!(run(&[(100.0, 10), (50.0, 1), (100.0, 10)]), [(20, 100.0)], "one fast sample");
        assert_eq!(run(&[(100.0, 10), (150.0, 10), (50.0, 10)]), [(20, 100.0), (170, 150.0), (210, 50.0)]);
    }

    #[test]
    fn a_path_that_alternates_rises_once() {
        let samples = [[80.0; 10], [120.0; 10]].concat().into_iter().cycle().take(5_000);
        assert_eq!(changes(samples), [(20, 80.0), (170, 120.0), (210, 80.0)]);
    }

    #[test]
    fn instances_agree_on_one_time_in_either_order() {
        let at = |milliseconds: f64, confirmed| Measurement { time: milliseconds.into(), confirmed };
        for (one, other, expected) in [
            (at(20.0, 0), at(21.0, 500), at(20.0, 500)),
            (at(20.0, 0), at(30.0, 10), at(20.0, 0)),
            (at(20.0, 0), at(30.0, 60), at(30.0, 60)),
            (at(20.0, 60), at(30.0, 0), at(20.0, 60)),
        ] {
            assert_eq!([one.merge(other), other.merge(one)], [expected; 2]);
        }
    }
}
