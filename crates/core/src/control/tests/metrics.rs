//! Series for the alerts about names and clusters.

use super::sets::{Gateways, name};
use super::*;

fn scrape(control: &Control) -> Scrape {
    let mut scrape = Scrape::default();
    write_metrics(control, control.now, &mut scrape);
    scrape
}

/// Returns the numbers of even and of odd names with a series of `metric`, and the number of omitted names in `state`.
fn series(all: &Gateways, metric: &str, state: &str) -> [usize; 3] {
    let scrape = scrape(&all.control);
    let listed = Vec::from_iter((0..300).filter(|n| scrape.get(metric, &[("name", &name(*n).to_string())]).is_some()));
    let odd = listed.iter().filter(|n| *n % 2 == 1).count();
    let omitted = scrape.get("signpost_name_series_omitted", &[("state", state)]).unwrap();
    [listed.len() - odd, odd, omitted as usize]
}

#[test]
fn the_names_that_entered_a_state_last_have_series() {
    for shares in [true, false] {
        let all = &mut Gateways::new(300, shares, None, 0);
        // The even names lead to the Service 1, and the odd ones to the Service 2.
        for (cluster, service, is_ready, down, on_last_cluster) in [
            (0, 1, false, [0, 0, 0], [100, 0, 50]),
            (1, 1, false, [100, 0, 50], [0, 0, 0]),
            (0, 2, false, [100, 0, 50], [0, 100, 50]),
            (1, 2, false, [0, 100, 200], [0, 0, 0]),
            (1, 2, true, [100, 0, 50], [0, 100, 50]),
        ] {
            all.set_pods(cluster, service, is_ready);
            all.finish();
            assert_eq!(series(all, "signpost_name_down", "down"), down);
            assert_eq!(series(all, "signpost_name_on_last_cluster", "on_last_cluster"), on_last_cluster);
        }
    }
}

#[test]
fn a_cluster_fails_for_names_that_another_one_can_serve_until_it_is_drained() {
    let all = &mut Gateways::new(4, true, None, 0);
    all.set_pods(0, 1, false);
    all.finish();
    assert_eq!(all.control.metric("signpost_cluster_replaceable_names", &[]), [Some(4.0), Some(2.0)]);
    assert_eq!(all.control.metric("signpost_cluster_replaceable_names_failing", &[]), [Some(2.0), Some(0.0)]);
    all.drain(0, None, true);
    all.finish();
    assert_eq!(all.control.metric("signpost_cluster_replaceable_names_failing", &[]), [Some(0.0); 2]);
}

#[test]
fn a_starting_instance_reports_no_name_until_its_wait_for_a_cluster_ends() {
    let (mut control, _) = control_with_zone(Schema::Federation);
    control.apply_all(0, load_balancers(0, 0..1));
    control.apply_all(0, slices(1, false));
    assert_eq!(scrape(&control).get("signpost_name_down", &[("name", "ns/s0")]), None);
    assert_eq!(control.metric("signpost_cluster_replaceable_names", &[]), [None; 2]);
    control.wait(100);
    assert_eq!(scrape(&control).get("signpost_name_down", &[("name", "ns/s0")]), Some(1.0));
}
