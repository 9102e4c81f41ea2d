//! Tests of the loops between the state machine and its driver: an action leads to an event that changes answers.

use super::*;
use crate::health::{ProbeState, ProbeUpdate, ProberCommand};
use crate::model::directive::{Directive, DirectiveAction};
use crate::settings::{HealthConfig, ProbeThresholds, QuorumConfig};

const A: [u8; 4] = [104, 0, 0, 0];
const B: [u8; 4] = [104, 1, 0, 0];

/// Returns two synced clusters with 30 load balancers each, and a function that returns the addresses of the first service.
fn synced() -> (Control, impl Fn() -> Vec<[u8; 4]>) {
    let (mut control, reader) = control_with_zone(Schema::Federation);
    for cluster in 0..2 {
        control.apply_all(cluster, load_balancers(cluster as u8, 0..30));
        control.apply_all(cluster, slices(30, true));
    }
    (control, move || query_addresses(&reader, View::External, "s0.ns"))
}

/// Passes timeouts like a driver. Returns the seconds at which an action occurred.
fn times_of(control: &mut Control, until: u64, is_wanted: impl Fn(&Action) -> bool) -> Vec<u64> {
    let mut times = Vec::new();
    while let Some(at) = control.next_deadline().filter(|at| at.0.as_secs() <= until) {
        times.extend(
            control.handle(at, Event::Timeout).iter().filter(|action| is_wanted(action)).map(|_| at.0.as_secs()),
        );
        assert!(control.next_deadline().is_none_or(|next| next > at), "a timeout must clear its deadline");
        control.send(Event::Compile);
    }
    times
}

fn set_quorum(control: &mut Control, quorum: Option<QuorumConfig>) -> Vec<Action> {
    let thresholds = ProbeThresholds { fall: 3.try_into().unwrap(), rise: 2.try_into().unwrap() };
    let health = quorum.map(|quorum| HealthConfig { interval: None, timeout: None, thresholds, quorum });
    control.reload(Arc::new(Config { health, ..Config::clone(control.config()) }))
}

#[test]
fn lists_are_requested_until_one_confirms_held_deletions() {
    let (mut control, answer) = synced();
    let is_relist = |action: &Action| matches!(action, Action::Relist(ClusterId(1)));
    control.apply_all(1, load_balancers(1, 1..2));
    assert_eq!((times_of(&mut control, 70, is_relist), answer()), (vec![30, 60], vec![A, B]));
    control.apply_all(1, load_balancers(1, 1..2));
    assert_eq!((times_of(&mut control, 200, is_relist), answer()), (vec![], vec![A]));
}

#[test]
fn a_resolved_hostname_changes_answers_and_is_resolved_again_after_its_ttl() {
    let (mut control, answer) = synced();
    let Object::Service(service) = service("s0") else { panic!("not a Service") };
    let service = Service { exposure: Exposure::LoadBalancer, hostnames: vec!["lb.example".into()], ..service };
    let mut actions = control.apply_all(1, Update::Apply(Object::Service(service)));
    assert!(actions.iter().any(|action| matches!(action, Action::SaveSnapshot(ClusterId(1)))));
    let Some(Action::Resolve(lookup)) = actions.pop() else { panic!("expected a lookup") };
    assert_eq!((&*lookup.hostname, answer()), ("lb.example", vec![A]));
    let result = [Ok(ResolvedAddresses { addresses: vec![B.into()], ttl: 40 }), Err(LookupError::NoData)];
    control.send(Event::BalancerNameResolved(lookup, result));
    control.send(Event::Compile);
    assert_eq!(answer(), [A, B]);
    assert_eq!(times_of(&mut control, 100, |action| matches!(action, Action::Resolve(_))), [40]);
}

#[test]
fn probes_start_and_stop_with_the_configuration() {
    let (mut control, answer) = synced();
    let actions = set_quorum(&mut control, Some(QuorumConfig::Local)).into_iter();
    let mut commands =
        actions.filter_map(|action| if let Action::Probe(command) = action { Some(command) } else { None });
    assert!(matches!(commands.next(), Some(ProberCommand::Configure(_))));
    for command in commands {
        let ProberCommand::Start(probe, _) = command else { continue };
        let state = if probe.address == Ipv4Addr::from(B) { ProbeState::Rejected } else { ProbeState::Up };
        control.send(Event::ProbeResults(vec![ProbeUpdate { probe, state, failure: None }]));
    }
    control.send(Event::Compile);
    assert_eq!(answer(), [A]);
    assert!(set_quorum(&mut control, None).iter().any(|action| matches!(action, Action::StopProber)));
    assert_eq!(answer(), [A, B]);
}

#[test]
fn a_directive_ends_by_the_wall_clock() {
    let (mut control, answer) = synced();
    let time = |second| Timestamp::from_second(second).unwrap();
    control.send(Event::WallClock(time(1_000)));
    control.wait(10);
    let drain = Directive {
        service: None,
        action: DirectiveAction::Drain { duration: Duration::ZERO },
        from: None,
        until: Some(time(1_100)),
        reason: "".into(),
        author: "".into(),
        has_started: false,
    };
    let key = ObjectKey { namespace: "signpost".into(), name: "drain".into() };
    control.apply_all(1, Update::Apply(Object::Directive(key, drain)));
    assert_eq!(answer(), [A]);
    assert_eq!(control.metric("signpost_directives", &[("action", "drain"), ("phase", "active")]), [None, Some(1.0)]);
    times_of(&mut control, 99, |_| false);
    assert_eq!(answer(), [A]);
    times_of(&mut control, 100, |_| false);
    assert_eq!(answer(), [A, B]);
}

#[test]
fn force_up_keeps_an_address_that_is_down_until_the_directive_is_deleted() {
    let (mut control, answer) = synced();
    control.send(Event::WallClock(Timestamp::UNIX_EPOCH));
    control.assume_health(B.into(), crate::model::Health::Down);
    let up = Directive {
        service: None,
        action: DirectiveAction::ForceUp,
        from: None,
        until: None,
        reason: "".into(),
        author: "".into(),
        has_started: false,
    };
    let key = ObjectKey { namespace: "signpost".into(), name: "up".into() };
    control.apply_all(1, Update::Apply(Object::Directive(key.clone(), up)));
    assert_eq!(answer(), [A, B]);
    control.apply_all(1, Update::Delete(ObjectKind::Directive, key));
    assert_eq!(answer(), [A]);
}

#[test]
fn many_short_updates_are_compiled_in_several_turns() {
    let (mut control, _) = synced();
    let before = control.publisher.name_count();
    let Update::Reset { objects, .. } = load_balancers(0, 30..31 + SERVICES_PER_TURN) else { panic!("not a list") };
    for object in objects {
        control.send(Event::ClusterUpdate(ClusterId(0), Update::Apply(object)));
    }
    for (added, pending) in [(SERVICES_PER_TURN, Some(PendingWork::Batch)), (SERVICES_PER_TURN + 1, None)] {
        control.send(Event::Compile);
        assert_eq!((control.publisher.name_count() - before, control.pending_work()), (added, pending));
    }
}
