//! Operator directives that follow the clock.

use std::collections::BTreeSet;

use signpost_testkit::fixtures::directives::{DirectiveTestBed, EFFECT_TIMEOUT};
use signpost_testkit::{check_equal, wait_for};

#[test]
fn a_drain_can_start_later_end_by_itself_and_shift_traffic_slowly() {
    let test_bed = DirectiveTestBed::new();
    // The drain starts in two minutes, before the normal TTL of 180 s ends. New answers therefore have a
    // short TTL.
    test_bed.run_command(&["drain", "cluster-2/n/web", "--from", "2m", "--until", "1h"]);
    wait_for("a short TTL", EFFECT_TIMEOUT, || check_equal(test_bed.ttls("web")?, vec!["5".to_owned(); 3]));
    assert_eq!(test_bed.answered_clusters("web"), Ok(BTreeSet::from([1, 2, 3])), "the drain has not started");
    // A new directive replaces the previous one and ends by itself.
    test_bed.run_command(&["drain", "cluster-2/n/web", "--until", "6s"]);
    test_bed.expect_clusters("web", &[1, 3]);
    test_bed.expect_clusters("web", &[1, 2, 3]);
    let explained = test_bed.explain("web").expect("an explanation");
    assert!(explained.contains("\"phase\": \"over\""), "{explained}");
    // A slow drain omits the cluster from more and more answers.
    test_bed.run_command(&["drain", "cluster-2/n/web", "--over", "10s"]);
    wait_for("shifting", EFFECT_TIMEOUT, || match test_bed.explain("web")? {
        explained if explained.contains("\"phase\": \"shifting\"") => Ok(()),
        explained => Err(explained),
    });
    test_bed.expect_clusters("web", &[1, 2, 3]);
    wait_for("the end of the shift", EFFECT_TIMEOUT, || {
        (0..100).try_for_each(|_| check_equal(test_bed.answered_clusters("web")?, BTreeSet::from([1, 3])))
    });
    // A whole cluster can be drained slowly, too.
    test_bed.run_command(&["undrain", "cluster-2/n/web"]);
    test_bed.run_command(&["drain", "cluster-3", "--over", "10s"]);
    wait_for("shifting", EFFECT_TIMEOUT, || match test_bed.explain("shop")? {
        explained if explained.contains("\"drainingPercent\": 5") || explained.contains("\"drainingPercent\": 6") => {
            Ok(())
        }
        explained => Err(explained),
    });
    test_bed.expect_clusters("shop", &[1, 2]);
}
