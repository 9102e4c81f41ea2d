//! Exhaustive tests of the verdict with two to five voters: every reachable state of an endpoint, every
//! combination of votes, and every split of the voters.
//!
//! Between two steps, time advances by zero, to the next deadline, or to one second before the deadline.
//! Without a deadline, time advances until all earlier transitions have expired. Nothing else can happen at
//! other times.

use std::collections::{BTreeSet, HashSet, VecDeque};

use super::*;

/// Number of voters, and the Down votes that remove an endpoint.
const REMOVAL_THRESHOLDS: [(usize, usize); 4] = [(2, 2), (3, 2), (4, 3), (5, 3)];
const TIME_STEP: Duration = Duration::from_secs(1);

fn quorum(voters: usize) -> Quorum {
    Quorum::new(voters, false)
}

/// Returns every possible tally.
fn tallies(voters: usize) -> Vec<VoteTally> {
    let mut all = Vec::new();
    for counted in 0..=voters {
        for down in 0..=counted {
            all.extend((0..=counted - down).map(|up| VoteTally { down, up, counted }));
        }
    }
    all
}

/// State of an endpoint with ages in seconds instead of times. Equal situations at different times are equal.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct RelativeState {
    verdict: HealthVerdict,
    /// Age of each transition within the last ten minutes, oldest first.
    transitions: Vec<u64>,
    recovering_for: Option<u64>,
    unconfirmed_for: Option<u64>,
}

impl RelativeState {
    fn new(state: &EndpointState, now: Moment) -> RelativeState {
        let EndpointState { verdict, transitions, recovering_since, unconfirmed_since } = state.clone();
        let age = |at: Moment| (now - at).as_secs().min(FLAP_WINDOW.as_secs());
        RelativeState {
            verdict,
            transitions: transitions.into_iter().filter(|at| now - *at < FLAP_WINDOW).map(age).collect(),
            recovering_for: recovering_since.map(age),
            unconfirmed_for: unconfirmed_since.map(age),
        }
    }

    fn to_state(&self, now: Moment) -> EndpointState {
        let at = |age: u64| Moment(now.0 - Duration::from_secs(age));
        EndpointState {
            verdict: self.verdict,
            transitions: self.transitions.iter().copied().map(at).collect(),
            recovering_since: self.recovering_for.map(at),
            unconfirmed_since: self.unconfirmed_for.map(at),
        }
    }
}

/// Checks one step against the documented rules, without using the code under test.
fn assert_step(
    before: &RelativeState,
    after: HealthVerdict,
    (tally, own): (VoteTally, OwnResult),
    removal_threshold: usize,
    voters: usize,
    frozen: bool,
    wait: u64,
) {
    let majority = voters / 2 + 1;
    let step =
        || format!("{voters} voters; {before:?}, {wait} s later {tally:?}, {own:?}, frozen: {frozen}: {after:?}");
    let has_majority = tally.counted >= majority;
    let is_confirmed = has_majority || own == OwnResult::Failed;
    let works = has_majority && tally.up > 0 || own == OwnResult::Reached || voters == 2 && own != OwnResult::Failed;
    let can_return = tally.down < majority && works;
    let recent = before.transitions.iter().filter(|age| *age + wait < 600).count();
    match (before.verdict, after) {
        (HealthVerdict::Down, HealthVerdict::Up) => {
            assert!(can_return && before.recovering_for.is_some_and(|age| age + wait >= 10), "{}", step());
        }
        (HealthVerdict::Down, HealthVerdict::Unknown) => {
            assert!(!is_confirmed && before.unconfirmed_for.is_some_and(|age| age + wait >= 300), "{}", step());
        }
        (HealthVerdict::Down, HealthVerdict::Down) => {
            let is_stuck = can_return && before.recovering_for.is_some_and(|age| age + wait >= 600);
            assert!(!is_stuck, "the endpoint never returns: {}", step());
            // With five recent transitions, the limit for flapping endpoints may delay the return.
            assert!(
                is_confirmed || can_return || recent > 4 || before.unconfirmed_for.is_none_or(|age| age + wait < 300),
                "{}",
                step()
            );
        }
        (_, HealthVerdict::Down) => assert!(tally.down >= removal_threshold && !frozen, "{}", step()),
        (_, _) => assert!(tally.down < removal_threshold || frozen, "{}", step()),
    }
}

#[test]
fn every_reachable_state_follows_the_rules() {
    for (voters, removal_threshold) in REMOVAL_THRESHOLDS {
        let now = Moment(Duration::from_secs(100_000));
        let first = RelativeState::new(&EndpointState::default(), now);
        let mut known = HashSet::from([first.clone()]);
        let mut next = VecDeque::from([first]);
        let results = [OwnResult::Reached, OwnResult::Failed, OwnResult::Inconclusive];
        let inputs: Vec<_> = tallies(voters).into_iter().flat_map(|tally| results.map(|own| (tally, own))).collect();
        let mut steps = 0u64;
        while let Some(before) = next.pop_front() {
            let deadline = before.to_state(now).next_deadline().map(|at| at - now);
            // The daemon updates the state at each deadline, so longer waits do not occur.
            let last = deadline.unwrap_or(FLAP_WINDOW).as_secs();
            let early = deadline.map(|at| at.saturating_sub(TIME_STEP).as_secs()).filter(|early| *early > 0);
            for wait in [0, last].into_iter().chain(early).collect::<BTreeSet<_>>() {
                for ((tally, own), frozen) in inputs.iter().flat_map(|input| [(*input, false), (*input, true)]) {
                    let then = now + Duration::from_secs(wait);
                    let mut state = before.to_state(now);
                    let changed = state.update(tally, own, quorum(voters), frozen, then);
                    assert_eq!(changed, state.verdict != before.verdict);
                    assert_step(&before, state.verdict, (tally, own), removal_threshold, voters, frozen, wait);
                    // One voter alone does not change the order of answers.
                    let is_fine = state.verdict != HealthVerdict::Down && tally.down <= 1 && own != OwnResult::Failed;
                    assert_eq!(state.health(tally, own, false, quorum(voters)) == Health::Fine, is_fine, "{state:?}");
                    let after = RelativeState::new(&state, then);
                    assert!(
                        after.transitions.len() <= 6,
                        "expected at most six transitions in ten minutes, found {after:?}"
                    );
                    steps += 1;
                    // States shortly before a deadline lead to the same states as those at the deadline.
                    if early != Some(wait) && known.insert(after.clone()) {
                        next.push_back(after);
                    }
                }
            }
        }
        println!("{voters} voters: {} states, {steps} steps", known.len());
        assert!(known.len() > 1_000, "expected more than 1,000 reachable states, found {}", known.len());
    }
}

/// Decodes the votes of all voters from a number in base 3.
fn votes(code: usize, voters: usize) -> Vec<Vote> {
    let vote = |n: u32| [Vote::Abstain, Vote::Up, Vote::Down][code / 3usize.pow(n) % 3];
    (0..voters as u32).map(vote).collect()
}

/// Reports whether an instance removes the endpoint if it counts the voters in the bit mask `counted`.
fn removes(votes: &[Vote], counted: usize) -> bool {
    let received = || votes.iter().enumerate().filter(|(n, _)| counted >> n & 1 == 1).map(|(_, vote)| *vote);
    let count = |wanted: Vote| received().filter(|vote| *vote == wanted).count();
    let tally = VoteTally { down: count(Vote::Down), up: count(Vote::Up), counted: received().count() };
    let mut state = EndpointState::default();
    state.update(tally, OwnResult::Inconclusive, quorum(votes.len()), false, Moment::default());
    state.verdict() == HealthVerdict::Down
}

#[test]
fn a_split_or_a_single_false_voter_cannot_remove_an_endpoint() {
    for (voters, removal_threshold) in REMOVAL_THRESHOLDS {
        let all = (1 << voters) - 1;
        for code in 0..3usize.pow(voters as u32) {
            let votes = votes(code, voters);
            let down =
                |counted: usize| (0..voters).filter(|n| counted >> n & 1 == 1 && votes[*n] == Vote::Down).count();
            for counted in 0..=all {
                let situation = || format!("{votes:?}, counted voters: {counted:b}");
                assert_eq!(removes(&votes, counted), down(counted) >= removal_threshold, "{}", situation());
                // If the voters are split in two, at most one side removes an endpoint. Two halves remove nothing.
                let both = removes(&votes, counted) && removes(&votes, all & !counted);
                assert!(!both, "{}", situation());
                assert!(counted.count_ones() as usize * 2 > voters || !removes(&votes, counted), "{}", situation());
                // An additional counted voter never prevents a removal.
                let more = (0..voters).map(|n| counted | 1 << n);
                assert!(
                    !removes(&votes, counted) || more.into_iter().all(|more| removes(&votes, more)),
                    "{}",
                    situation()
                );
                // A single voter with false votes can neither remove an endpoint nor prevent a removal by the
                // others.
                for liar in 0..voters {
                    let without = down(counted & !(1 << liar));
                    for lie in [Vote::Abstain, Vote::Up, Vote::Down] {
                        let mut lied = votes.clone();
                        lied[liar] = lie;
                        let removed = removes(&lied, counted);
                        assert!(!removed || without + 1 >= removal_threshold, "{}", situation());
                        assert!(removed || without < removal_threshold, "{}", situation());
                    }
                }
            }
        }
    }
}
