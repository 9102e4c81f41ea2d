//! Ingresses of `networking.k8s.io/v1`.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::IgnoredAny;
use signpost_core::index::Object;
use signpost_core::model::{
    BackendPort, HostName, Label, Reason, Route, RouteBackend, RouteKey, RouteKind, RouteRule, ServiceKey,
};

use super::controllers::{ALB_ACTION_PORT, AlbTarget, INGRESS_CLASS, alb_targets, ingress_ports, is_idle_canary};
use super::conversion::{Conversion, Unconverted, omit};
use super::fields::{HOST_NAMES, class_name, label_at, object_name, port_name, port_number};
use super::hosts::{
    AnnotatedKind, HostSource, MAX_HOSTS, add_backend, annotated_hosts, host_name, is_acme_solver, route_annotations,
};
use super::load_balancers::{RawStatus, mark_internal};
use crate::source::raw::{RawMeta, RawObject};

const RULES: &str = "spec.rules";
/// Maximum number of backends of an Ingress, summed over its host names. A rule that would exceed the limit keeps only its
/// first backend. The limit bounds CPU time, because the whole Ingress is decoded once per host name.
pub(super) const MAX_TOTAL_BACKENDS: usize = 1024;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct IngressSpec {
    ingress_class_name: String,
    default_backend: IngressBackend,
    rules: Vec<IngressRule>,
    tls: Vec<IngressTls>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressRule {
    host: String,
    http: IngressPaths,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressPaths {
    paths: Vec<IngressPath>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressPath {
    path: String,
    backend: IngressBackend,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressBackend {
    service: Option<IngressService>,
    /// Backend of another kind, such as a storage bucket.
    resource: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressService {
    name: String,
    port: IngressPort,
}

/// Port of a backend Service. One of the fields is set.
#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressPort {
    name: String,
    number: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressTls {
    hosts: Vec<String>,
}

/// Converts an Ingress. One that names no host is ignored.
pub(super) fn ingress(
    raw: &RawObject<IngressSpec, RawStatus>,
    conversion: &mut Conversion<'_>,
) -> Result<Object, Unconverted> {
    let omitted = &mut conversion.omitted;
    let (namespace, name) = object_name(&raw.metadata)?;
    let meta = &raw.metadata;
    let spec = &raw.spec;
    let mut rules = RuleBuilder { meta, namespace: &namespace, rules: Vec::new(), omitted }.build(spec);
    let tls_hosts =
        raw.spec.tls.iter().flat_map(|tls| &tls.hosts).filter_map(|host| HostName::parse(host).ok()).collect();
    for rule in &mut rules {
        rule.tls = rule.hosts.iter().all(|host| has_certificate(host, &tls_hosts));
    }
    let annotations = route_annotations(meta, AnnotatedKind::Ingress, omitted);
    let mut addresses = raw.status.addresses(omitted)?;
    mark_internal(&mut addresses, meta, omitted);
    if rules.is_empty() && omitted.is_empty() {
        return Err(Unconverted::Ignored);
    }

    let class =
        class_name(&spec.ingress_class_name).or_else(|| class_name(&meta.foreign_annotation(INGRESS_CLASS)?.value));
    Ok(Object::Route(Route {
        key: RouteKey { kind: RouteKind::Ingress, namespace, name },
        created_at: meta.created_at(),
        rules,
        parents: Vec::new(),
        addresses,
        class,
        ports: ingress_ports(meta, !spec.tls.is_empty(), omitted),
        annotations,
    }))
}

/// Reports whether the names in `spec.tls` include a host. As in a certificate, `*` stands for exactly one label.
fn has_certificate(host: &HostName, tls_hosts: &BTreeSet<HostName>) -> bool {
    if tls_hosts.contains(host) {
        return true;
    }
    let Some((_, parent)) = host.as_str().split_once('.') else { return false };
    HostName::parse(&format!("*.{parent}")).is_ok_and(|wildcard| tls_hosts.contains(&wildcard))
}

/// Builder of one rule for each host name of an Ingress.
struct RuleBuilder<'a> {
    meta: &'a RawMeta,
    namespace: &'a Label,
    rules: Vec<RouteRule>,
    omitted: &'a mut Vec<Reason>,
}

impl RuleBuilder<'_> {
    /// Returns one rule per host name. Hosts that appear only in annotations get all the Ingress's backends.
    fn build(mut self, spec: &IngressSpec) -> Vec<RouteRule> {
        let source = HostSource::read(self.meta, "ingress-hostname-source");
        let annotated =
            if source == HostSource::OnlySpec { Vec::new() } else { annotated_hosts(self.meta, self.omitted) };
        let mut default = RouteRule::default();
        self.add_backends(&mut default, &spec.default_backend, "spec.defaultBackend");
        let mut all_backends = default.clone();

        for (i, raw) in spec.rules.iter().enumerate() {
            let mut paths = raw
                .http
                .paths
                .iter()
                .enumerate()
                .filter(|(_, entry)| !is_acme_solver(self.meta, &entry.path))
                .peekable();
            // A rule without paths sends all requests to the default backend.
            let mut rule = if paths.peek().is_none() { default.clone() } else { RouteRule::default() };
            for (j, IngressPath { backend, .. }) in paths {
                self.add_backends(&mut rule, backend, &format!("{RULES}[{i}].http.paths[{j}].backend"));
            }
            if !annotated.is_empty() {
                merge(&mut all_backends, rule.clone(), self.omitted);
            }
            if !raw.host.is_empty()
                && let Some(host) = host_name(|| format!("{RULES}[{i}].host"), &raw.host, self.omitted)
                && (source != HostSource::OnlyAnnotations || annotated.contains(&host))
            {
                self.add(host, rule);
            }
        }

        for host in annotated {
            if !self.rules.iter().any(|rule| rule.hosts.contains(&host)) {
                self.add(host, all_backends.clone());
            }
        }
        self.rules
    }

    /// Adds the backends of `new` to the rule of a host name. Several rules of an Ingress can have the same name.
    fn add(&mut self, host: HostName, mut new: RouteRule) {
        let total: usize = self.rules.iter().map(|rule| rule.backends.len()).sum();
        if new.backends.len() > 1 && total + new.backends.len() > MAX_TOTAL_BACKENDS {
            new.backends.truncate(1);
            omit(self.omitted, Reason::long_list(RULES, MAX_TOTAL_BACKENDS, "backends of all host names"));
        }
        if let Some(rule) = self.rules.iter_mut().find(|rule| rule.hosts.contains(&host)) {
            merge(rule, new, self.omitted);
        } else if self.rules.len() < MAX_HOSTS {
            self.rules.push(RouteRule { hosts: vec![host], ..new });
        } else {
            omit(self.omitted, Reason::long_list(RULES, MAX_HOSTS, HOST_NAMES));
        }
    }

    /// Adds to `rule` the Service of the backend at `path`, or the targets of the action that the backend stands for.
    fn add_backends(&mut self, rule: &mut RouteRule, backend: &IngressBackend, path: &str) {
        if is_idle_canary(self.meta) {
            return;
        }
        rule.has_unknown_backend |= backend.resource.is_some();
        let Some(IngressService { name, port }) = &backend.service else { return };
        let action = if port.name == ALB_ACTION_PORT { alb_targets(self.meta, name, self.omitted) } else { None };
        let Some(targets) = action else { return self.add_service(rule, name, port, path) };
        for AlbTarget { service_name, service_port, .. } in targets.iter().filter(|target| target.weight != Some(0)) {
            let name = service_port.as_str().unwrap_or_default();
            let port = match service_port.as_i64().or_else(|| name.parse().ok()) {
                Some(number) => IngressPort { name: String::new(), number },
                None => IngressPort { name: name.to_owned(), number: 0 },
            };
            match service_name {
                Some(name) => self.add_service(rule, name, &port, path),
                None => rule.has_unknown_backend = true,
            }
        }
    }

    fn add_service(&mut self, rule: &mut RouteRule, name: &str, port: &IngressPort, path: &str) {
        let port = match port.number {
            0 => port_name(|| format!("{path}.service.port.name"), &port.name).map(|name| name.map(BackendPort::Name)),
            number => port_number(|| format!("{path}.service.port.number"), number).map(BackendPort::Number).map(Some),
        };
        let name = label_at(|| format!("{path}.service.name"), name);
        match (name, port) {
            (Ok(name), Ok(port)) => {
                let service = ServiceKey { namespace: self.namespace.clone(), name };
                add_backend(&mut rule.backends, RouteBackend { service, port }, RULES, self.omitted);
            }
            (Err(problem), _) | (_, Err(problem)) => omit(self.omitted, problem),
        }
    }
}

/// Adds the backends of `other` to `rule`.
fn merge(rule: &mut RouteRule, other: RouteRule, omitted: &mut Vec<Reason>) {
    rule.has_unknown_backend |= other.has_unknown_backend;
    for backend in other.backends {
        add_backend(&mut rule.backends, backend, RULES, omitted);
    }
}
