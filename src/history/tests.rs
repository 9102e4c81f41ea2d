use std::fs;

use signpost_core::history::OverloadFigures;
use signpost_core::model::Label;

use super::entries::MAX_BYTES;
use super::storage::sync_file;
use super::*;

/// Parses `SECOND down|up|busy|calm NAMES`. NAMES is a number, or one letter for each name. An overload begins with `busy`,
/// ends with `calm`, and has other figures in each second.
fn event(text: &str) -> TrafficEvent {
    let [second, cause, names] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
    let examples = names.chars().filter(char::is_ascii_alphabetic).map(|name| format!("n/{name}").parse().unwrap());
    let figures = OverloadFigures { load: Some(format!("load at {second}")), moved_percent: 12 };
    TrafficEvent {
        time: Timestamp::from_second(second.parse().unwrap()).unwrap(),
        cluster: Label::parse("berlin").unwrap(),
        is_recovery: matches!(cause, "up" | "calm"),
        cause: cause.to_owned(),
        names: names.parse().unwrap_or(names.len()),
        examples: examples.collect(),
        down: 0,
        destinations: Vec::new(),
        maintenance_page: None,
        is_standby: false,
        probe_error: None,
        object: None,
        overload: matches!(cause, "busy" | "calm").then_some(figures),
    }
}

fn seconds(history: &History) -> Vec<i64> {
    history.since(Timestamp::MIN).iter().map(|event| event.time.as_second()).collect()
}

#[test]
fn two_instances_store_each_change_once() {
    for (case, reports, expected) in [
        ("same change", "A 1 down a, B 2 down a", &[1][..]),
        ("clock behind", "A 9 down a, B 2 down a", &[9]),
        ("other name", "A 1 down a, B 2 down b", &[1, 2]),
        ("other cause", "A 1 down a, B 2 drained a", &[1, 2]),
        ("much later", "A 1 down a, B 99 down a", &[1, 99]),
        ("smaller groups", "A 1 down ab, B 2 down a, B 3 down b", &[1]),
        ("larger group", "A 1 down a, A 2 down b, B 3 down ab", &[1, 2]),
        ("flapping", "A 1 down a, B 2 down a, A 3 up a, B 4 up a, B 5 down a, A 6 down a", &[1, 3, 5]),
        ("late writer", "A 1 down a, A 3 up a, A 5 down a, B 2 down a, B 4 up a, B 6 down a", &[1, 3, 5]),
        ("unrelated recovery", "A 1 down a, A 2 up b, B 3 down a", &[1, 2]),
        ("large in parts", "A 1 down 600, A 2 down 400, B 3 down 1000", &[1, 2]),
        ("small after large", "A 1 down 600, B 2 down 600, B 8 down a, A 9 down a", &[1, 9]),
        ("overload with other figures", "A 1 busy a, B 16 busy a, A 31 calm a, B 46 calm a", &[1, 31]),
        ("end of an overload in a failure", "A 1 down a, A 2 calm a, B 3 down a", &[1, 2]),
        ("recovery in an overload", "A 1 busy a, A 2 up a, B 16 busy a", &[1, 2]),
    ] {
        let instances = [History::default(), History::default()];
        let mut stored = String::new();
        for report in reports.split(", ") {
            let instance = &instances[usize::from(report.starts_with('B'))];
            instance.record(event(&report[2..]));
            stored = instance.merge(&stored).unwrap_or(stored);
        }
        for instance in instances.iter().chain([&History::default()]) {
            assert_eq!(instance.merge(&stored), None, "{case}");
            assert_eq!(seconds(instance), expected, "{case}");
        }
    }
}

#[test]
fn the_oldest_events_are_removed_for_good() {
    let busy = History::default();
    let idle = History::default();
    let long = |second| TrafficEvent { cause: "x".repeat(500), ..event(&format!("{second} down abcdefghij")) };
    idle.record(long(0));
    (1..=1_000).for_each(|second| busy.record(long(second)));
    let stored = busy.merge("").unwrap();
    assert!((MAX_BYTES / 2..=MAX_BYTES).contains(&stored.len()), "{}", stored.len());
    assert_eq!(idle.merge(&stored), None);
    assert_eq!(seconds(&idle).last(), Some(&1_000));
}

#[test]
fn overloads_do_not_displace_failovers() {
    let history = History::default();
    history.record(event("0 down a"));
    for second in 1..=1_000 {
        history.record(event(&format!("{second} busy abc")));
    }
    let kept = seconds(&history);
    assert_eq!((kept[0], kept.last()), (0, Some(&1_000)));
    let stored = history.merge("").unwrap();
    assert!((MAX_BYTES / 8..MAX_BYTES / 3).contains(&stored.len()), "{}", stored.len());
}

#[test]
fn a_damaged_file_keeps_its_other_lines() {
    let directory = tempfile::tempdir().unwrap();
    let old = History::default();
    let new = History::default();
    old.record(event("1 down a"));
    let damaged = [b"\xff\n", old.merge("").unwrap().as_bytes(), b"{\"proc"].concat();
    fs::write(directory.path().join("h"), damaged).unwrap();
    new.record(event("2 up a"));
    sync_file(&new, directory.path(), "h").unwrap();
    sync_file(&old, directory.path(), "h").unwrap();
    assert_eq!([seconds(&old), seconds(&new)], [[1, 2]; 2]);
}
