//! Tests of vote reports that are forged, deleted or written for other voters.

use super::voters::{TestVoting, endpoint};
use super::*;
use crate::health::IgnoreReason;
use crate::index::{Object, ObjectKey, ObjectKind};
use crate::model::votes::{EndpointVote, Heartbeat, HeartbeatContent, ReportContent, VoteReport};
use crate::settings::MajorityConfig;

#[test]
fn forged_reports_affect_only_the_vote_of_their_cluster() {
    let mut voting = TestVoting::new(3, 3, None, false);
    let before = voting.monitor.inner.voters();
    // 100 replicas with 40 shards each vote Down on all endpoints, including those of unknown clusters.
    let electorate = voting.replicas[0].electorate;
    for round in 0..2 {
        for n in 0..100 {
            let replica: Arc<str> = format!("forged-{n}").into();
            let down: Vec<EndpointVote> = (0..5)
                .flat_map(|cluster| (1..6).map(move |n| endpoint(cluster, &format!("104.16.{cluster}.{n}:80"))))
                .map(|endpoint| EndpointVote { endpoint, up: false })
                .collect();
            for shard in 0..40 {
                let content = ReportContent { incarnation: 1, generation: 1, electorate, votes: down.clone().into() };
                let report = VoteReport { replica: replica.clone(), shard, content: Some(content) };
                voting.apply_object(2, Object::Report(report), 1);
            }
            let content = Some(HeartbeatContent { incarnation: 1, sequence: round, generations: vec![1; 32] });
            voting.apply_object(
                2,
                Object::Heartbeat(Heartbeat { replica: replica.clone(), content, latency: None }),
                1,
            );
        }
    }
    for cluster in 0..3 {
        for n in 1..6 {
            let health = voting.monitor.health(cluster, &format!("104.16.{cluster}.{n}"));
            assert_eq!(health, Health::Fine, "one vote changes nothing");
        }
    }
    let after = voting.monitor.inner.voters();
    assert_eq!(before[..2], after[..2]);
    assert!(after[2].counted == 8 && after[2].ignored.iter().sum::<usize>() <= 32);
    assert!(voting.monitor.inner.tracker.unknown_endpoint_votes() > 0);
    // The votes end when the objects are deleted.
    let deleted = |kind| Update::Reset { kind, objects: vec![], keep: vec![] };
    voting.apply_update(2, deleted(ObjectKind::Lease), 2);
    voting.apply_update(2, deleted(ObjectKind::HealthReport), 2);
    assert!((0..3).all(|cluster| voting.web_health(cluster) == Health::Fine));
    assert_eq!(voting.ignore_reasons(2), []);
}

#[test]
fn reports_count_again_when_the_former_voters_are_restored() {
    let mut voting = TestVoting::new(3, 3, None, false);
    voting.set_votes(&[0, 2], 1, false, 0);
    assert_eq!(voting.web_health(1), Health::Down);
    let mut config = voting.monitor.config.clone();
    let namespace = || Label::parse("signpost").unwrap();
    config.clusters.push(ClusterConfig { vote_namespace: Some(namespace()), ..ClusterConfig::named("d") });
    let majority =
        MajorityConfig { own_cluster: None, namespace: namespace(), replica: None, allow_single_voter: false };
    let health_config = HealthConfig { quorum: QuorumConfig::Majority(majority), ..CONFIG };
    let web: Vec<ClusterBackend> = (0..3).map(|cluster| backend(cluster, &[&format!("104.16.{cluster}.1")])).collect();
    // The replicas do not know the new voter yet, so their reports are ignored. The verdict stays for a
    // while.
    let TestMonitor { inner, .. } = voting.monitor;
    let mut inner = inner.reconfigured(&config, &health_config, replica(), at(1));
    inner.update_service(&key("web"), &web, &config.clusters, &no_hostname);
    inner.remove_unused(at(1));
    let counted = |inner: &HealthMonitor| inner.voters().iter().map(|voter| voter.counted).sum::<usize>();
    assert_eq!(counted(&inner), 0);
    let health = |inner: &HealthMonitor| inner.health_of(&key("web"), &web[1], web[1].ingress[0], &no_hostname);
    assert_eq!(health(&inner), Health::Down);
    // After the former voters are restored, all reports count immediately.
    let config = voting.monitor.config;
    let mut inner = inner.reconfigured(&config, &health_config, replica(), at(2));
    inner.update_service(&key("web"), &web, &config.clusters, &no_hostname);
    inner.remove_unused(at(2));
    assert_eq!((counted(&inner), health(&inner)), (3, Health::Down));
}

#[test]
fn a_deleted_or_changed_report_is_written_again() {
    let mut voting = TestVoting::new(3, 3, Some(0), false);
    let key = ObjectKey { namespace: "signpost".into(), name: "r.0".into() };
    let rewrites = |voting: &mut TestVoting| {
        voting.monitor.take_vote_updates().into_iter().filter(|update| *update == VoteUpdate::Republish).count()
    };
    voting.apply_update(0, Update::Delete(ObjectKind::HealthReport, key), 1);
    assert_eq!(rewrites(&mut voting), 0, "a new version may be on its way");
    voting.tick(6);
    assert_eq!((rewrites(&mut voting), voting.ignore_reasons(0)), (1, vec![IgnoreReason::Mismatch]));
    voting.advance(7..16, &[1, 2]);
    assert_eq!(rewrites(&mut voting), 0, "the interval between two rewrites is ten seconds");
    voting.advance(16..21, &[1, 2]);
    assert_eq!(rewrites(&mut voting), 1);
    voting.send_heartbeat(0, 21);
    voting.advance(21..40, &[0, 1, 2]);
    assert_eq!((rewrites(&mut voting), voting.counted_replicas(0)), (0, 1));
}
