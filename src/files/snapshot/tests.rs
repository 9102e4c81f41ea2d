use std::net::IpAddr;
use std::sync::Arc;

use signpost_core::model::{
    AnnotationOverrides, ClusterAddress, Endpoint, Exposure, MinReady, Port, Protocol, directive::DirectiveAction,
};
use signpost_core::settings::{ExportRule, Namespaces};

use super::*;
use crate::source::convert::{self, Converted};
use crate::source::raw::JsonObject;

fn label(text: &str) -> Label {
    Label::parse(text).unwrap()
}

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn key(text: &str) -> ServiceKey {
    text.parse().unwrap()
}

fn port(name: Option<&str>, protocol: Protocol, number: u16) -> Port {
    Port { name: name.map(label), protocol, number: number.try_into().unwrap() }
}

fn header(cluster: &str) -> SnapshotHeader {
    let versions = [((ObjectKind::Service, None), "17"), ((ObjectKind::EndpointSlice, Some(label("n"))), "18")];
    let sync_point = SyncPoint {
        cluster_uid: Some("u-1".to_owned()),
        resource_versions: versions.map(|(kind, version)| (kind, version.to_owned())).into(),
    };
    SnapshotHeader::new(&ClusterConfig::named(cluster), "2026-11-29T05:00:00Z".parse().unwrap(), sync_point)
}

/// Returns a service with all fields set, one with as few as possible, slices, and an object of each other kind.
fn sample_objects() -> (Vec<ServiceObjects>, ServiceExport, ServiceImport, ObjectKey, Directive) {
    let ports = vec![port(Some("http"), Protocol::Tcp, 80), port(None, Protocol::Sctp, 65_535)];
    let full = Service {
        exposure: Exposure::LoadBalancer,
        cluster_address: ClusterAddress::Virtual(vec![address("10.0.0.1"), address("fd00::1")]),
        ingress: vec![address("192.0.2.1"), address("2001:db8::1")],
        hostnames: vec!["lb.example".into()],
        sticky: true,
        overrides: AnnotationOverrides {
            weight: Some(7),
            ttl: Some(60),
            priority: Some(1),
            min_ready: MinReady::parse("50%"),
        },
        probe: Some(Arc::new(ProbeSpec::parse("https path=/healthz port=http", &ports).unwrap())),
        ports: ports.clone(),
        ..Service::example(key("n/full"))
    };
    let empty = Service { exported: false, ..Service::example(key("n/empty")) };
    let endpoint = |addresses: &[&str], hostname: Option<&str>, ready| Endpoint {
        addresses: addresses.iter().map(|text| address(text)).collect(),
        hostname: hostname.map(label),
        ready,
        serving: !ready,
        terminating: !ready,
    };
    let slice = |name: &str, endpoints| EndpointSlice {
        namespace: label("n"),
        name: name.into(),
        service: label("full"),
        endpoints,
        ports: ports.clone(),
        has_all_ports: false,
    };
    let slices = vec![
        slice(
            "full-abc.d",
            vec![endpoint(&["10.1.0.1", "10.1.0.2"], Some("web-0"), true), endpoint(&["fd00::2"], None, false)],
        ),
        slice("other", vec![]),
    ];
    let services = vec![
        ServiceObjects { service: Some(full), slices_overdue: false, slices },
        ServiceObjects { service: Some(empty), slices_overdue: true, slices: vec![] },
        ServiceObjects { service: None, slices_overdue: false, slices: vec![slice("orphan", vec![])] },
    ];
    let import = ServiceImport { key: key("n/full"), addresses: vec![address("10.9.0.1")], ports };
    let directive = Directive {
        service: Some(key("n/full").into()),
        action: DirectiveAction::Drain { duration: Duration::from_secs(600) },
        from: None,
        until: Some("2026-11-30T00:00:00Z".parse().unwrap()),
        reason: "a \"new\" rack\n".into(),
        author: "".into(),
        has_started: false,
    };
    let name = ObjectKey { namespace: "signpost".into(), name: "drain-x".into() };
    (services, ServiceExport { key: key("n/full"), created_at: 20_261_129_050_000 }, import, name, directive)
}

fn write(directory: &Path) -> ClusterSnapshot {
    let header = header("c");
    let mut draft = SnapshotDraft::begin(directory, &header).unwrap();
    let (services, export, import, name, directive) = sample_objects();
    let mut lines = Vec::new();
    write_object(&mut lines, Object::Export(export.clone()));
    write_object(&mut lines, Object::Import(import.clone()));
    write_object(&mut lines, Object::Directive(name.clone(), directive.clone()));
    let waits = vec![SavedWait { name: Some(key("n/full").into()), ends: Some(header.written) }];
    write_waits(&mut lines, waits.clone());
    draft.append(&lines).unwrap();
    let mut objects = vec![Object::Export(export), Object::Import(import), Object::Directive(name, directive)];
    for service in services {
        let mut lines = Vec::new();
        write_service(&mut lines, service.clone());
        draft.append(&lines).unwrap();
        objects.extend(service.service.map(Object::Service));
        objects.extend(service.slices.into_iter().map(Object::Slice));
    }
    assert!(read(directory, &label("c")).unwrap().is_none(), "an unfinished snapshot is not visible");
    draft.finish().unwrap();
    ClusterSnapshot {
        header,
        hostnames: ResolvedHostnames::new(),
        objects,
        overdue: vec![key("n/empty")],
        health: Vec::new(),
        waits,
        loads: SavedLoads::default(),
    }
}

fn files(directory: &Path) -> Vec<String> {
    let mut names: Vec<String> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name != ".gitignore");
    names.sort();
    names
}

#[test]
fn a_snapshot_survives_writing_and_reading() {
    let directory = tempfile::tempdir().unwrap();
    let written = write(directory.path());
    assert_eq!(files(directory.path()), ["c.snapshot"]);
    let read = read(directory.path(), &label("c")).unwrap().expect("the snapshot exists");
    assert_eq!(read, written);
    assert_eq!(read.header.sync_point().resource_versions.len(), 2);
    assert_eq!(
        SnapshotHeader::new(&ClusterConfig::named("c"), read.header.written, read.header.sync_point()),
        read.header
    );
}

/// Reads a file that an earlier version wrote. All versions with the same format number must be able to read it.
#[test]
fn snapshots_of_earlier_versions_are_readable() {
    let text = include_bytes!("format-1.snapshot");
    let directory = tempfile::tempdir().unwrap();
    let mut expected = write(directory.path());
    // The file is older than these fields, so they have their defaults.
    expected.waits.clear();
    for object in &mut expected.objects {
        match object {
            Object::Service(service) => (service.overrides.priority, service.overrides.min_ready) = (None, None),
            Object::Slice(slice) => slice.endpoints.iter_mut().for_each(|endpoint| endpoint.terminating = false),
            _ => {}
        }
    }
    assert_eq!(read_from(&text[..], &label("c")).expect("format 1 is readable"), expected);
}

#[test]
fn damaged_snapshots_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    write(directory.path());
    let good = fs::read(path(directory.path(), &label("c"))).unwrap();
    for length in 0..good.len() {
        assert!(read_from(&good[..length], &label("c")).is_err(), "a snapshot of {length} bytes is incomplete");
    }
    for at in 0..good.len() {
        for flip in [1, 0x20, 0xFF] {
            let mut bad = good.clone();
            bad[at] ^= flip;
            let read = read_from(&bad[..], &label("c"));
            assert!(read.is_err(), "byte {at} of {}: {:?}", good.len(), String::from_utf8_lossy(&bad));
        }
    }
}

fn with_trailer(lines: &[&str]) -> Vec<u8> {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    let mut digest = Context::new(&SHA256);
    digest.update(text.as_bytes());
    let end = SnapshotTrailer { lines: lines.len() as u64, sha256: hex(&digest) };
    let mut bytes = text.into_bytes();
    push_line(&mut bytes, &SnapshotLine { end: Some(end), ..SnapshotLine::default() });
    bytes
}

#[test]
fn unusable_snapshots_are_rejected_with_a_reason() {
    let first = |format: u32, cluster: &str| {
        let mut out = Vec::new();
        push_line(
            &mut out,
            &SnapshotLine { header: Some(SnapshotHeader { format, ..header(cluster) }), ..SnapshotLine::default() },
        );
        String::from_utf8(out).unwrap().trim().to_owned()
    };
    let good = first(FORMAT, "c");
    let cases: [(&[&str], &str); 7] = [
        (&["something else"], "is not a snapshot"),
        (&["{}"], "is not a snapshot"),
        (
            &[r#"{"header":{"format":2,"services":{}}}"#],
            "has format 2, but this version of Signpost only reads format 1",
        ),
        (&[&first(0, "c")], "has format 0, but this version of Signpost only reads format 1"),
        (&[&first(FORMAT, "d")], "belongs to cluster d"),
        (&[r#"{"header":{"format":1,"cluster":"C"}}"#], "line 1: \"C\" is not a DNS label"),
        (&[&good, r#"{"service":{"key":"n"}}"#], "line 2: \"n\" is not NAMESPACE/SERVICE"),
    ];
    for (lines, message) in cases {
        let problem = read_from(&with_trailer(lines)[..], &label("c")).unwrap_err().to_string();
        assert!(problem.starts_with(message), "{problem:?} does not start with {message:?}");
    }
    let newer = with_trailer(&[&good.replacen('{', "{\"unknown\":1,", 1), r#"{"lease":{"name":"x"}}"#]);
    let read = read_from(&newer[..], &label("c")).expect("unknown keys are ignored");
    assert_eq!(read.objects, []);
}

#[test]
fn a_snapshot_is_replaced_only_by_a_complete_one() {
    let directory = tempfile::tempdir().unwrap();
    let before = write(directory.path());
    let read = || read(directory.path(), &label("c")).unwrap();
    let mut draft = SnapshotDraft::begin(directory.path(), &header("c")).unwrap();
    draft.append(b"{\"slice\":").unwrap();
    assert_eq!(read().as_ref(), Some(&before));
    drop(draft);
    assert_eq!((read().as_ref(), files(directory.path()).len()), (Some(&before), 1));
    // A draft remains after SIGKILL. It is not deleted while it could belong to a running process.
    std::mem::forget(SnapshotDraft::begin(directory.path(), &header("c")).unwrap());
    let now = SystemTime::now();
    remove_abandoned_drafts(directory.path(), now + Duration::from_secs(60));
    assert_eq!(files(directory.path()).len(), 2);
    remove_abandoned_drafts(directory.path(), now + 2 * DRAFT_MAX_AGE);
    assert_eq!((read().as_ref(), files(directory.path())), (Some(&before), vec!["c.snapshot".to_owned()]));
    assert!(move_aside(directory.path(), &label("c")).unwrap().ends_with("c.snapshot.unusable"));
    assert_eq!(read(), None);
}

#[test]
fn a_snapshot_is_used_only_if_the_settings_still_allow_its_content() {
    let only = |names: &[&str]| Namespaces::Only(names.iter().map(|name| label(name)).collect());
    let scope = |export, namespaces| ClusterScope { manifests: false, export, namespaces };
    let all = scope(ExportRule::All, Namespaces::All);
    let load_balancers = scope(ExportRule::LoadBalancer, Namespaces::All);
    assert!(all.is_within(&all) && load_balancers.is_within(&all) && load_balancers.is_within(&load_balancers));
    assert!(!all.is_within(&load_balancers));
    assert!(!all.is_within(&ClusterScope { manifests: true, ..all.clone() }));
    assert!(!all.is_within(&scope(ExportRule::All, only(&["a"]))));
    assert!(scope(ExportRule::All, only(&["a"])).is_within(&scope(ExportRule::All, only(&["a", "b"]))));
    assert!(!scope(ExportRule::All, only(&["a", "b"])).is_within(&scope(ExportRule::All, only(&["a"]))));
}

#[test]
fn routes_and_gateways_survive_writing_and_reading() {
    // An object that is valid as each of the kinds.
    let object: serde_json::Value = serde_saphyr::from_str(
        "
metadata:
  {name: web, namespace: shop, annotations: {signpost.dev/hostname: '*.example.com', signpost.dev/probe: tcp, signpost.dev/ttl: '9'}}
spec:
  parentRef: {name: main}
  parentRefs: [{name: main, sectionName: https, port: 443}]
  hostnames: [a.example.com]
  rules: [{host: a.example.com, backendRefs: [{name: web}]}]
  listeners: [{name: https, port: 443, protocol: HTTPS, hostname: a.example.com}]
  ports: [{port: 443, appProtocol: h2}]
status:
  addresses: [{value: 192.0.2.1}, {type: Hostname, value: lb.example.net}]
  conditions: [{type: Programmed, status: 'False', reason: Pending}]
",
    )
    .unwrap();
    let cluster = ClusterConfig { hosts: true, ..ClusterConfig::named("c") };
    let mut lines = Vec::new();
    let mut objects = Vec::new();
    for kind in [
        ObjectKind::Service,
        ObjectKind::Gateway,
        ObjectKind::ListenerSet,
        ObjectKind::TlsRoute,
        ObjectKind::Ingress,
        ObjectKind::Namespace,
    ] {
        let converted = convert::from_json(kind, JsonObject::Parsed(&object), &cluster);
        let Converted::Object { object, .. } = converted else { panic!("{converted:?}") };
        objects.push(object.clone());
        match object {
            Object::Service(service) => {
                assert!(service.route.is_some() && !service.bindings.is_empty());
                write_service(
                    &mut lines,
                    ServiceObjects { service: Some(service), slices_overdue: false, slices: vec![] },
                );
            }
            other => write_object(&mut lines, other),
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let mut draft = SnapshotDraft::begin(directory.path(), &header("c")).unwrap();
    draft.append(&lines).unwrap();
    draft.finish().unwrap();
    assert_eq!(read(directory.path(), &label("c")).unwrap().expect("the snapshot exists").objects, objects);
}
