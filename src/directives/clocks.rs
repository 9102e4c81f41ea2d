//! Check that the clocks of the instances give a directive the effect that the operator expects.

use jiff::{SignedDuration, Timestamp};
use signpost_core::model::directive::{Directive, DirectiveAction};

use crate::report::directives::ClusterDirectives;

/// Time by which an instance may start or end a directive too early or too late. It allows for the delay of ballots.
const MAX_CLOCK_ERROR: SignedDuration = SignedDuration::from_secs(30);

/// Describes the instances that follow `directive` at other times than the operator expects, whose clock shows `now`.
pub fn describe_wrong_clocks(known: &ClusterDirectives, directive: &Directive, now: Timestamp) -> Option<String> {
    let of_server = known.clock.map(|clock| ("the server", clock));
    let of_voters = known.voter_clocks.iter().map(|(instance, clock)| (instance.as_str(), *clock));
    let mut wrong = Vec::new();
    for (instance, clock) in of_server.into_iter().chain(of_voters) {
        if changes_effect(directive, clock, now) {
            let error = SignedDuration::from_secs(clock.duration_since(now).as_secs_f64().abs().round() as i64);
            let direction = if clock > now { "ahead" } else { "behind" };
            wrong.push(format!("the clock of {instance} is {error:#} {direction}"));
        }
    }
    if wrong.is_empty() {
        return None;
    }
    Some(format!(
        "compared with this machine, {}, so the directive does not apply there at the right time; repeat the command \
         without --from, --until and --over, or correct the wrong clock and restart the instances that use it",
        wrong.join(" and ")
    ))
}

/// Reports whether `directive` has another effect, now or later, in an instance whose `clock` should show `now`.
fn changes_effect(directive: &Directive, clock: Timestamp, now: Timestamp) -> bool {
    let earlier = clock.min(now);
    let later = clock.max(now);
    let is_far_off = later.duration_since(earlier) > MAX_CLOCK_ERROR;
    let mut changes = Vec::from_iter(directive.until);
    if !directive.has_started {
        changes.extend(directive.from);
    }
    // A shift that has started begins on arrival in an instance whose clock is behind, and takes its full time.
    if !directive.has_started || clock > now {
        changes.extend(end_of_shift(directive));
    }
    // A change that has passed by both clocks no longer matters. One that has passed by only one of them always does.
    changes.into_iter().any(|change| change > earlier && (change <= later || is_far_off))
}

/// Returns the time at which a gradual drain or undrain is complete.
fn end_of_shift(directive: &Directive) -> Option<Timestamp> {
    match directive.action {
        DirectiveAction::Drain { duration } | DirectiveAction::Undrain { duration } if !duration.is_zero() => {
            directive.from?.checked_add(duration).ok()
        }
        DirectiveAction::Drain { .. } | DirectiveAction::Undrain { .. } | DirectiveAction::ForceUp => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::directive::read;

    const HOUR: i64 = 3_600;

    /// Parses fields such as `action=drain until=19:00:00`.
    fn directive(fields: &str) -> Directive {
        let fields = fields.split(' ').map(|field| {
            let (key, value) = field.split_once('=').unwrap();
            (key.to_owned(), if value.contains(':') { format!("2026-01-31T{value}Z") } else { value.to_owned() })
        });
        read(&fields.collect()).unwrap()
    }

    #[test]
    fn a_wrong_clock_matters_if_it_moves_a_change_of_the_directive() {
        let now: Timestamp = "2026-01-31T18:00:01Z".parse().unwrap();
        for (fields, harmless, harmful) in [
            ("action=drain started=18:00:00", &[-3 * HOUR, 3 * HOUR][..], &[][..]),
            ("action=drain started=18:00:00 until=19:00:00", &[-30, 0, 30], &[-3 * HOUR, 31, 3 * HOUR]),
            ("action=force-up started=18:00:00 until=18:00:10", &[-20, 8], &[9]),
            ("action=drain started=18:00:00 over=30m", &[-3 * HOUR, 30], &[600, 3 * HOUR]),
            ("action=undrain started=18:00:00 over=30m", &[-3 * HOUR, 30], &[600, 3 * HOUR]),
            ("action=drain from=18:00:00 over=30m", &[-1, 30], &[-2, -3 * HOUR, 600]),
            ("action=drain from=20:00:00", &[-30, 30], &[-600, 600, 3 * HOUR]),
            ("action=drain from=17:00:00", &[-600, 3 * HOUR], &[-3 * HOUR]),
        ] {
            let directive = directive(fields);
            for seconds in harmless.iter().chain(harmful) {
                let clock = now + SignedDuration::from_secs(*seconds);
                assert_eq!(changes_effect(&directive, clock, now), harmful.contains(seconds), "{fields}: {seconds} s");
            }
        }
    }
}
