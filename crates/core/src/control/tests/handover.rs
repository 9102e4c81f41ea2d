//! Tests of the state that a successor process takes over.

use super::*;
use crate::load::LoadSubject;
use crate::model::{Load, LoadReport};

const C0: ClusterId = ClusterId(0);

/// Returns the state of a process that has run for an hour. Its only cluster is synced and has an API server.
fn predecessor() -> Control {
    let mut control = control(&["a"]);
    for kind in ObjectKind::CORE {
        control.apply_all(0, list(kind, names(0)));
    }
    control.wait(3600);
    control
}

/// Returns the state of a new process that has taken over from `old`. The last contact was at `last_contact`.
fn successor(old: &Control, last_contact: Moment) -> Control {
    let mut new = Control::new(Publisher::new(old.config().clone(), &[], 0).0, Environment::default());
    if old.index.is_synced(C0) {
        let mut objects = Vec::new();
        for stored in old.index.stored_keys(C0).iter().filter_map(|key| old.index.service_objects(C0, key)) {
            objects.extend(stored.service.map(Object::Service));
            objects.extend(stored.slices.into_iter().map(Object::Slice));
        }
        let (written, overdue, reached_endpoints) = Default::default();
        new.send(Event::Restored(C0, RestoredCluster { written, objects, overdue, reached_endpoints }));
    }
    new.send(Event::HandedOver(Box::new(old.memory(|_| Some(last_contact), old.now))));
    assert_eq!(new.pending_work(), None);
    new
}

fn put_service(control: &mut Control, name: &str, change: impl FnOnce(&mut Service)) -> Vec<Action> {
    let Object::Service(mut service) = service(name) else { unreachable!("`service` returns a Service") };
    service.exposure = Exposure::LoadBalancer;
    change(&mut service);
    control.apply_all(0, Update::Apply(Object::Service(service)))
}

#[test]
fn grace_periods_end_at_their_original_times() {
    let mut old = predecessor();
    put_service(&mut old, "web", |service| service.ingress = vec![[104, 16, 0, 1].into()]);
    put_service(&mut old, "web", |service| service.has_selector = true);
    old.wait(10);
    let mut new = successor(&old, old.now);
    let mut state_after = |seconds| {
        new.wait(seconds);
        let backend = new.services().remove(0).backends.remove(0);
        (backend.ready, backend.ingress.len())
    };
    // The Service has no EndpointSlice, so it is never ready.
    assert_eq!([289, 1].map(&mut state_after), [(false, 1), (false, 0)]);

    put_service(&mut old, "new", |service| service.has_selector = true);
    old.wait(10);
    assert_eq!(successor(&old, old.now).index.next_deadline(), Some(Moment(Duration::from_secs(20))));
}

#[test]
fn a_mass_loss_of_readiness_continues() {
    let mut old = predecessor();
    for ready in [true, false] {
        for name in names(12) {
            put_service(&mut old, &name, |_| {});
            let endpoint = Endpoint { addresses: vec![[10, 1, 0, 1].into()], hostname: None, ready, serving: ready };
            let ports = vec![Port { name: None, protocol: Protocol::Tcp, number: 80.try_into().unwrap() }];
            let (namespace, service) = (Label::parse("ns").unwrap(), Label::parse(&name).unwrap());
            let slice = EndpointSlice {
                namespace,
                name: name.into(),
                service,
                endpoints: vec![endpoint],
                ports,
                has_all_ports: false,
            };
            old.apply_all(0, Update::Apply(Object::Slice(slice)));
        }
    }
    old.wait(600);
    let mut new = successor(&old, old.now);
    let mut state_after = |seconds| {
        new.wait(seconds);
        (new.services().iter().filter(|service| service.backends[0].ready).count(), new.cluster(C0).is_mass_unready)
    };
    assert_eq!([0, 2999, 1].map(&mut state_after), [(12, true), (12, true), (0, false)]);
}

#[test]
fn shedding_continues_and_load_reports_do_not_become_valid_again() {
    let report =
        LoadReport { service: None, load: Some(Load::FULL), valid_for: Duration::from_secs(60), fingerprint: 7 };
    let mut old = predecessor();
    old.apply_all(0, Update::Apply(Object::Load(report.clone())));
    (0..40).for_each(|_| drop(old.wait(1)));
    let (mut new, subject) = (successor(&old, old.now), LoadSubject::Cluster(C0));
    assert!(old.loads().shedding(&subject).overloaded);
    assert_eq!(new.loads().shedding(&subject), old.loads().shedding(&subject));
    assert_eq!(new.loads().counts(), old.loads().counts());
    new.apply_all(0, Update::Apply(Object::Load(report)));
    let load_at = |second| new.loads().load(&subject, Moment(Duration::from_secs(second)));
    assert_eq!([19, 20].map(load_at), [Some(Load::FULL), None]);
}

#[test]
fn hostnames_keep_their_addresses() {
    let mut old = predecessor();
    let actions = put_service(&mut old, "web", |service| service.hostnames = vec!["lb.example.com".into()]);
    let lookup = actions.into_iter().find_map(|action| match action {
        Action::Resolve(lookup) => Some(lookup),
        _ => None,
    });
    let resolved = ResolvedAddresses { addresses: vec![[104, 16, 0, 1].into()], ttl: 60 };
    old.send(Event::BalancerNameResolved(lookup.unwrap(), [Ok(resolved.clone()), Err(LookupError::NoData)]));
    let new = successor(&old, old.now);
    let mut backends = new.services().remove(0).backends;
    new.hostnames().add_addresses(&mut backends);
    assert_eq!(backends[0].ingress, resolved.addresses);
}

#[test]
fn the_silence_of_a_cluster_counts_from_the_last_contact_of_the_predecessor() {
    let mut old = predecessor();
    let last_contact = old.now;
    old.wait(50);
    let mut new = successor(&old, last_contact);
    assert_eq!((new.cluster(C0).is_unresponsive, new.cluster(C0).snapshot_time()), (false, None));
    new.wait(10);
    new.send(Event::Contact(C0, None));
    assert!(new.cluster(C0).is_unresponsive);
    old.wait(10);
    assert!(successor(&old, last_contact).cluster(C0).is_unresponsive);
}

#[test]
fn an_absent_cluster_stays_absent() {
    let mut old = control(&["a"]);
    assert!(!successor(&old, old.now).is_absent(C0));
    old.wait(3600);
    assert!(successor(&old, old.now).is_absent(C0));
}
