//! Autoscalers in the stream and in snapshots.

use signpost::files::snapshot::{self, SnapshotDraft, SnapshotHeader, SyncPoint};
use signpost_core::control::RestoredCluster;
use signpost_core::load::STEP_INTERVAL;
use signpost_core::model::{Autoscaler, Load, ServiceKey};

use super::*;

const PUT: &str = r#"{"put":{"kind":"horizontalpodautoscaler""#;

/// Returns an autoscaler in the namespace `shop` with two replicas and a CPU target of 50 %.
fn autoscaler(name: &str, percent: u32, millicores: u32) -> Object {
    let metric = |key: &str, values: Value| json!([{"type": "Resource", "resource": {"name": "cpu", key: values}}]);
    let current = json!({"averageUtilization": percent, "averageValue": format!("{millicores}m")});
    let object = json!({
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": name},
        "spec": {"scaleTargetRef": {"name": name}, "maxReplicas": 9, "metrics": metric("target", json!({"averageUtilization": 50}))},
        "status": {"currentReplicas": 2, "currentMetrics": metric("current", current)},
    });
    objects("shop", json!({"other": object}))
        .into_iter()
        .find(|object| object.kind() == ObjectKind::Autoscaler)
        .unwrap()
}

/// Returns the application `shop`. A route needs its Service `web`, and nothing needs its Service `b`.
fn shop(annotations: Value) -> Vec<Object> {
    let mut all = objects("shop", json!({"service": {"metadata": {"annotations": annotations}}, "service/b": {}}));
    all.extend(["web", "b", "worker"].map(|name| autoscaler(name, 20, 200)));
    all
}

fn received_autoscalers(lines: &str) -> Vec<Autoscaler> {
    let objects = listed_objects(decode(&mut StreamDecoder::new(&new_feed(&LOADED.config, OWN)), lines));
    objects
        .into_iter()
        .filter_map(|object| if let Object::Autoscaler(found) = object { Some(found) } else { None })
        .collect()
}

fn web() -> ServiceKey {
    "shop/web".parse().unwrap()
}

#[test]
fn only_the_autoscalers_of_needed_services_are_sent() {
    for (annotations, expected) in [
        (json!({}), &["web"][..]),
        (json!({"signpost.dev/autoscaler": "worker"}), &["worker"]),
        (json!({"signpost.dev/autoscaler": "none"}), &[]),
    ] {
        let received = received_autoscalers(&read_all(&mut new_sender(shop(annotations)).1));
        assert_eq!(Vec::from_iter(received.iter().map(|autoscaler| &*autoscaler.name)), expected);
        for Autoscaler { cpu_load, pod_millicores, ready_pods, .. } in received {
            assert_eq!((cpu_load, pod_millicores, ready_pods), (Some(Load::new(0.4)), Some(500), Some(1)));
        }
    }
}

#[test]
fn changes_of_autoscalers_are_sent_in_batches_and_without_jitter() {
    let (mut sender, mut stream) = new_sender(shop(json!({})));
    read_all(&mut stream);
    let mut sent_at = |seconds: u64, update: Option<Update>| {
        sender.apply(Moment(Duration::from_secs(seconds)), update);
        read_all(&mut stream)
    };
    assert_eq!(sent_at(1, Some(Update::Apply(autoscaler("web", 30, 300)))), "");
    assert_eq!(sent_at(14, Some(Update::Apply(autoscaler("web", 40, 400)))), "");
    let lines = sent_at(15, None);
    assert!(lines.matches(PUT).count() == 1 && lines.contains(r#""cpuLoad":80"#), "{lines}");
    assert_eq!(sent_at(30, Some(Update::Apply(autoscaler("web", 40, 403)))), "");

    let deletion = Update::Delete(ObjectKind::Autoscaler, autoscaler("web", 0, 0).key());
    assert_eq!(sent_at(31, Some(deletion)), "");
    assert!(sent_at(45, None).contains(r#"{"delete":{"kind":"horizontalpodautoscaler""#));
}

#[tokio::test]
async fn heartbeats_carry_the_age_of_the_last_change_of_a_status() {
    let (mut sender, _) = new_sender(shop(json!({})));
    assert_eq!(sender.status.autoscaler_status_age(), None);
    // Readers do not get this autoscaler, but it shows that the controller runs.
    sender.apply(START, Some(Update::Apply(autoscaler("worker", 21, 210))));
    sender.apply(START + Duration::from_secs(100), None);

    let feed = new_feed(&LOADED.config, OWN);
    let mut decoder = StreamDecoder::new(&feed);
    let mut stream = sender.copy.subscribe().unwrap();
    while feed.status.last_contact().is_none() {
        let lines = unpack(&mut stream.next_block().await.unwrap().into()).unwrap().unwrap();
        decoder.decode(&lines, &mut Vec::new()).unwrap();
    }
    let age = feed.status.autoscaler_status_age().unwrap();
    assert!((100..160).contains(&age.as_secs()), "{age:?}");
}

#[test]
fn a_sender_that_does_not_know_autoscalers_causes_no_problem() {
    let lines = read_all(&mut new_sender(objects("shop", json!({}))).1);
    let state = r#""horizontalpodautoscaler":"listed","#;
    assert!(lines.contains(state), "{lines}");
    let feed = new_feed(&LOADED.config, OWN);
    let mut decoder = StreamDecoder::new(&feed);
    // The reader has autoscalers from a replica of a later version.
    decode(&mut decoder, &read_all(&mut new_sender(shop(json!({}))).1));
    decoder.start_stream();

    let updates = decode(&mut decoder, &lines.replace(state, ""));
    assert!(updates.contains(&Update::Reset { kind: ObjectKind::Autoscaler, objects: Vec::new(), keep: Vec::new() }));
    assert_eq!(feed.status.conditions().errors().count(), 0);
    assert_eq!(feed.status.missing_kinds(&feed.config), []);
}

#[test]
fn the_reader_checks_autoscalers_and_the_annotation() {
    assert!(ALL_LINES.contains(PUT), "the tests with mutated streams cover autoscalers");
    let lines = read_all(&mut new_sender(shop(json!({"signpost.dev/autoscaler": "worker"}))).1);
    for (valid, invalid, problem) in [
        (r#""named":"worker""#, r#""named":"a/b""#, "autoscaler: "),
        (r#""named":"worker""#, r#""later":"worker""#, "is unknown to this version of Signpost"),
        (r#""podMillicores":500"#, r#""podMillicores":0"#, "podMillicores: "),
        (r#""name":"worker","target""#, r#""name":"web","target""#, "key: "),
    ] {
        let line = lines.lines().find(|line| line.contains(valid)).expect(valid);
        let (_, report) = read_put(&line.replace(valid, invalid).parse().unwrap());
        assert!(report.contains(problem), "{invalid}: {report}");
    }
}

#[test]
fn a_snapshot_keeps_autoscalers_and_the_share_that_a_cluster_passes_on() {
    let mut old = new_control(&LOADED.config, &LOADED.zones);
    old.set_objects(OWN, shop(json!({})));
    old.handle(START, Event::ClusterUpdate(OWN, Update::Apply(autoscaler("web", 100, 1000))));
    let now = START + STEP_INTERVAL;
    old.handle(now, Event::Timeout);
    let passes = old.loads().passes(OWN, Some(&web()));
    assert!(passes > 0.2, "{passes}");

    let directory = tempfile::tempdir().unwrap();
    let header = SnapshotHeader::new(LOADED.config.cluster(OWN), old.clock_at(now), SyncPoint::default());
    let mut lines = Vec::new();
    for object in
        objects("shop", json!({})).into_iter().chain(old.loads().autoscalers(OWN).cloned().map(Object::Autoscaler))
    {
        snapshot::write_object(&mut lines, object);
    }
    snapshot::write_loads(&mut lines, old.saved_loads(OWN, now));
    let mut draft = SnapshotDraft::begin(directory.path(), &header).unwrap();
    draft.append(&lines).unwrap();
    draft.finish().unwrap();

    let read = snapshot::read(directory.path(), &header.cluster).unwrap().unwrap();
    let restored =
        RestoredCluster { written: header.written, objects: read.objects, loads: read.loads, ..Default::default() };
    let mut new = new_control(&LOADED.config, &LOADED.zones);
    new.handle(START, Event::WallClock(header.written));
    new.handle(START, Event::Restored(OWN, restored));
    assert!(new.loads().passes(OWN, Some(&web())) >= passes);
    let measured = new.loads().measure(OWN, &web(), new.index(), START);
    assert_eq!(measured.map(|measurement| measurement.load), Ok(Load::new(2.0)));
}
