use super::*;
use crate::model::ClusterId;

/// Parses the facts of a cluster with IPv4, such as `condition+request`. Words after `/` describe an IPv6 address.
fn facts(text: &str) -> Facts {
    let mut families = text.split('/');
    let ipv4 = families.next().unwrap();
    let has = |word| text.contains(word);
    Facts {
        pods: match (has("no-pods"), has("partial")) {
            (true, _) => Pods::Missing,
            (_, true) => Pods::Partial,
            _ => Pods::Ready,
        },
        has_false_condition: has("condition"),
        is_below_minimum: has("few"),
        is_waiting: has("waiting"),
        is_held: has("held"),
        is_maintenance_page: has("page"),
        is_drained: has("drained"),
        ipv4: (ipv4 != "none").then(|| probes(ipv4)),
        ipv6: families.next().map(probes),
    }
}

fn probes(text: &str) -> Probes {
    let health = Health::ALL.into_iter().rfind(|health| text.contains(health.label())).unwrap_or_default();
    let has = |word| text.contains(word);
    Probes { health, is_port_up: has("port"), request_succeeds: has("request"), is_lost: has("lost") }
}

#[test]
fn ranks_from_best_to_worst() {
    // The clusters of one row have the same rank.
    let rows: &[(Step, &[&str])] = &[
        (Step::Working, &["ok", "ok/down", "none/ok"]),
        (Step::Reserve, &["few", "waiting", "held", "lost", "condition+request"]),
        (Step::Reserve, &["page", "condition+request+few", "condition+request+held", "condition+request+lost"]),
        (Step::Reserve, &["drained", "drained+condition+request"]),
        (Step::Degraded, &["condition", "partial", "partial+request", "down+port", "suspect+port"]),
        (Step::Degraded, &["condition+down+port", "condition+few", "condition+partial+request"]),
        (Step::Degraded, &["drained+condition"]),
        (Step::Suspect, &["suspect", "suspect/ok"]),
        (Step::Failing, &["down", "down/ok", "down+page"]),
        (Step::Failing, &["no-pods", "no-pods+request"]),
        (Step::Failing, &["no-pods+suspect", "condition+suspect"]),
        (Step::Failing, &["no-pods+down", "no-pods+down+port", "condition+down"]),
        (Step::Failing, &["none"]),
    ];
    let rank = |text: &str| facts(text).standing().rank(Family::Ipv4);
    for (step, row) in rows {
        for text in *row {
            assert_eq!((rank(text).step(), rank(text)), (*step, rank(row[0])), "{text}");
        }
    }
    for pair in rows.windows(2) {
        assert!(rank(pair[0].1[0]) < rank(pair[1].1[0]), "{pair:?}");
    }
}

#[test]
fn only_failures_and_false_conditions_start_a_wait() {
    for text in ["no-pods", "partial", "condition+request", "suspect", "down/ok", "none/down"] {
        assert!(facts(text).starts_wait(), "{text}");
    }
    for text in ["ok", "ok/down", "few", "lost", "drained", "none"] {
        assert!(!facts(text).starts_wait(), "{text}");
    }
}

#[test]
fn ipv4_chooses_the_group_while_one_of_its_addresses_can_serve() {
    for (groups, expected) in [
        ("ok/down ok/ok", 0),
        ("down/ok ok/ok", 1),
        ("down/ok drained", 1),
        ("none/ok ok", 0),
        ("down/down down/ok", 1),
        ("down/ok none/ok", 0),
        ("lost page", 0),
        ("drained page", 1),
    ] {
        let contenders = (0..).zip(groups.split(' ').map(facts));
        let contenders = contenders.map(|(group, facts)| Contender {
            standing: facts.standing(),
            group,
            has_ipv4: facts.ipv4.is_some(),
        });
        assert_eq!(ActiveGroup::among(contenders).unwrap().group, expected, "{groups}");
    }
}

#[test]
fn a_name_has_the_worst_state_of_its_orders() {
    use NameState::{Down, FailedOver, Serving};
    // `|` separates the orders. Each cluster is a group of its own.
    for (text, state, is_on_last_cluster, has_empty_order) in [
        ("ok ok", Some(Serving), false, false),
        ("ok no-pods page", Some(Serving), true, false),
        ("drained ok", Some(FailedOver), false, false),
        ("down/ok ok", Some(FailedOver), true, false),
        ("waiting waiting", Some(Serving), false, false),
        ("condition+request down", Some(Serving), true, false),
        ("condition down", Some(Down), false, false),
        ("down/ok down/ok", Some(Down), false, false),
        ("no-pods page", Some(Down), false, false),
        ("drained page", Some(Down), false, false),
        ("ok no-pods | no-pods", Some(Down), false, false),
        ("ok | ", Some(Serving), false, true),
        ("ok | page", Some(Serving), false, true),
        ("page", Some(Down), false, true),
        ("", None, false, true),
    ] {
        let mut members = Vec::new();
        for (order, clusters) in (0..).zip(text.split('|')) {
            for (group, words) in (0..).zip(clusters.split_whitespace()) {
                members.push(Member { order, cluster: ClusterId(group), group, facts: facts(words) });
            }
        }
        let mut name = NameStandings::default();
        name.set(members.into_iter(), text.split('|').count());
        let found = (name.state(), name.is_on_last_cluster(), name.has_empty_order());
        assert_eq!(found, (state, is_on_last_cluster, has_empty_order), "{text}");
    }
}
