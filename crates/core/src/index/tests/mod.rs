//! Scenarios for the index. Each step states a time, an update, the services that change and the resulting index.

use std::time::Duration;

use super::*;
use crate::model::{
    AutoscalerAnnotation, ClusterAddress, Endpoint, EndpointSlice, Exposure, Label, Port, Protocol, Service,
};

mod exports;
pub mod hosts;
mod limits;
mod losses;
mod property;
mod readiness_losses;
mod rules;

pub(super) const C0: ClusterId = ClusterId(0);
pub(super) const C1: ClusterId = ClusterId(1);

pub(super) fn moment(seconds: u64) -> Moment {
    Moment(Duration::from_secs(seconds))
}

pub(super) fn label(text: &str) -> Label {
    Label::parse(text).unwrap()
}

/// Returns a service key in the namespace `ns`, unless `name` contains another namespace.
pub(super) fn key(name: &str) -> ServiceKey {
    let (namespace, name) = name.split_once('/').unwrap_or(("ns", name));
    ServiceKey { namespace: label(namespace), name: label(name) }
}

fn federated_key(name: &str) -> FederatedKey {
    key(name).into()
}

/// Parses a Service: its name, followed by `lb` or `lb=1.1.1.1,2.2.2.2`, `headless`, `noselector`, `port=N`,
/// `ports=NAME,NAME`, `weight=N`, `ttl=N`, `autoscaler=NAME` or `host=NAME`.
pub(super) fn service(text: &str) -> Service {
    let mut words = text.split_whitespace();
    let mut service = Service {
        cluster_address: ClusterAddress::Virtual(vec!["10.0.0.1".parse().unwrap()]),
        ..Service::example(key(words.next().unwrap()))
    };
    for word in words {
        match word.split_once('=').unwrap_or((word, "")) {
            ("lb", "") => service.exposure = Exposure::LoadBalancer,
            ("lb", addresses) => {
                service.exposure = Exposure::LoadBalancer;
                service.ingress = addresses.split(',').map(|a| a.parse().unwrap()).collect();
            }
            ("host", names) => {
                service.exposure = Exposure::LoadBalancer;
                service.hostnames = names.split(',').map(Into::into).collect();
            }
            ("headless", _) => service.cluster_address = ClusterAddress::Headless,
            ("noselector", _) => service.has_selector = false,
            ("weight", weight) => service.overrides.weight = Some(weight.parse().unwrap()),
            ("autoscaler", name) => service.autoscaler = Some(Box::new(AutoscalerAnnotation::Named(name.into()))),
            ("ttl", ttl) => service.overrides.ttl = Some(ttl.parse().unwrap()),
            ("port", number) => service.ports = vec![port(number.parse().unwrap())],
            ("ports", names) => service.ports = named_ports(names),
            _ => panic!("unknown setting {word:?}"),
        }
    }
    service
}

pub(super) fn port(number: u16) -> Port {
    Port { name: None, protocol: Protocol::Tcp, number: number.try_into().unwrap() }
}

/// Parses port names, separated by commas, and numbers the ports from 1.
fn named_ports(names: &str) -> Vec<Port> {
    (1..).zip(names.split(',')).map(|(number, name)| Port { name: Some(label(name)), ..port(number) }).collect()
}

/// Parses an EndpointSlice: its name and service, followed by `port=N`, `ports=NAME,NAME`, `allports` or endpoints of the form
/// `address[,address][@hostname][!]`. `!` means neither ready nor serving, `!ready` not ready, and `!serving`
/// not serving.
pub(super) fn slice(text: &str) -> EndpointSlice {
    let mut words = text.split(' ');
    let name = words.next().unwrap();
    let owner = key(words.next().unwrap());
    let mut slice = EndpointSlice {
        namespace: owner.namespace,
        name: name.into(),
        service: owner.name,
        endpoints: vec![],
        ports: vec![],
        has_all_ports: false,
    };
    for word in words {
        if let Some(number) = word.strip_prefix("port=") {
            slice.ports.push(port(number.parse().unwrap()));
            continue;
        }
        if word == "allports" {
            slice.has_all_ports = true;
            continue;
        }
        if let Some(names) = word.strip_prefix("ports=") {
            slice.ports = named_ports(names);
            continue;
        }
        let (word, not) = word.split_once('!').map_or((word, None), |(word, not)| (word, Some(not)));
        let (addresses, hostname) = word.split_once('@').map_or((word, None), |(a, h)| (a, Some(h)));
        slice.endpoints.push(Endpoint {
            addresses: addresses.split(',').map(|a| a.parse().unwrap()).collect(),
            hostname: hostname.map(label),
            ready: not.is_none_or(|not| not == "serving"),
            serving: not.is_none_or(|not| not == "ready"),
            terminating: not == Some("terminating"),
        });
    }
    slice
}

pub(super) fn object_key(name: &str) -> ObjectKey {
    let (namespace, name) = name.split_once('/').unwrap_or(("ns", name));
    ObjectKey { namespace: namespace.into(), name: name.into() }
}

/// Parses an update: `service ...` and `slice ...` add or replace an object; `no service NAME` and `no slice
/// NAME` delete one; `services: A; B; keep C` and `slices: ...` are lists. Returns `None` for `tick`, which
/// only advances the time.
fn update(text: &str) -> Option<Update> {
    let list = |kind: ObjectKind, text: &str| {
        let mut objects = vec![];
        let mut keep = vec![];
        for item in text.split(';').map(str::trim).filter(|item| !item.is_empty()) {
            match (item.strip_prefix("keep "), kind) {
                (Some(kept), _) => keep.push(object_key(kept)),
                (None, ObjectKind::Service) => objects.push(Object::Service(service(item))),
                (None, ObjectKind::EndpointSlice) => objects.push(Object::Slice(slice(item))),
                (None, other) => unreachable!("no test uses {}", other.name()),
            }
        }
        Update::Reset { kind, objects, keep }
    };
    Some(if text == "tick" {
        return None;
    } else if let Some(text) = text.strip_prefix("service ") {
        Update::Apply(Object::Service(service(text)))
    } else if let Some(text) = text.strip_prefix("slice ") {
        Update::Apply(Object::Slice(slice(text)))
    } else if let Some(name) = text.strip_prefix("no service ") {
        Update::Delete(ObjectKind::Service, object_key(name))
    } else if let Some(name) = text.strip_prefix("no slice ") {
        Update::Delete(ObjectKind::EndpointSlice, object_key(name))
    } else if let Some(text) = text.strip_prefix("services:") {
        list(ObjectKind::Service, text)
    } else if let Some(text) = text.strip_prefix("slices:") {
        list(ObjectKind::EndpointSlice, text)
    } else {
        panic!("unknown update {text:?}")
    })
}

/// Formats all backends with their ingress, ports, unready ports and pods: `a ready 1.1.1.1 :80 !http | b unready`.
fn format_index(index: &Index) -> String {
    let mut all = vec![];
    for key in index.keys() {
        let service = index.service(&key).expect("every key has a service");
        for backend in service.backends {
            let mut text = key.to_string().trim_start_matches("ns/").to_owned();
            if backend.cluster != C0 {
                text += &format!("@{}", backend.cluster.0);
            }
            text += if backend.ready { " ready" } else { " unready" };
            backend.ingress.iter().for_each(|address| text += &format!(" {address}"));
            backend.ports.iter().for_each(|port| text += &format!(" :{}", port.number));
            backend.unready_ports.iter().for_each(|port| text += &format!(" !{}", port.name.as_ref().unwrap()));
            backend.pods.iter().for_each(|pod| text += &format!(" {}={:?}", pod.hostname, pod.addresses));
            all.push(text);
        }
    }
    all.join(" | ")
}

/// Step of a scenario: time in seconds, update, names of the changed services, index after the step, next
/// deadline in seconds.
type ScenarioStep = (u64, &'static str, &'static str, &'static str, Option<u64>);

/// Runs a scenario with a synced, empty cluster.
fn run_scenario(name: &str, policy: SlicePolicy, steps: &[ScenarioStep]) {
    let mut index = Index::new(vec![policy]);
    for list in ["services:", "slices:"] {
        index.apply(C0, update(list).unwrap(), moment(0));
    }
    run_steps(name, &mut index, steps);
}

fn run_steps(name: &str, index: &mut Index, steps: &[ScenarioStep]) {
    for (number, (second, text, changed, expected, deadline)) in steps.iter().enumerate() {
        let changes = match update(text) {
            Some(update) => index.apply(C0, update, moment(*second)),
            None => index.tick(moment(*second)),
        };
        let changes = changes.merge_readiness();
        let names: Vec<&str> = changes.services.iter().map(|key| key.as_service().unwrap().name.as_str()).collect();
        let step = format!("{name}, step {number}: {second} s, {text:?}");
        assert_eq!(names.join(" "), *changed, "changes, {step}");
        assert_eq!(format_index(index), *expected, "{step}");
        assert_eq!(index.next_deadline(), deadline.map(moment), "deadline, {step}");
    }
}
