//! Ingresses of `networking.k8s.io/v1`.

use std::collections::BTreeSet;

use serde::Deserialize;
use signpost_core::index::Object;
use signpost_core::model::{HostName, Label, Reason, Route, RouteKey, RouteKind, RouteRule, ServiceKey};

use super::fields::{HOST_NAMES, label_at, object_name};
use super::hosts::{AnnotatedKind, MAX_HOSTS, add_backend, annotated_hosts, host_name, omit, route_annotations};
use super::load_balancers::RawStatus;
use super::{Conversion, Rejection};
use crate::source::raw::RawObject;

const RULES: &str = "spec.rules";
/// Maximum number of backends of an Ingress, summed over its host names. A rule that would exceed the limit keeps only its
/// first backend. The limit bounds CPU time, because the whole Ingress is decoded once per host name.
const MAX_TOTAL_BACKENDS: usize = 1024;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct IngressSpec {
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
    backend: IngressBackend,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressBackend {
    /// Backend Service; `None`: no backend, or a resource of another kind.
    service: Option<IngressService>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IngressService {
    name: String,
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
) -> Result<Object, Rejection> {
    let omitted = &mut conversion.omitted;
    let (namespace, name) = object_name(&raw.metadata)?;
    let annotated = annotated_hosts(&raw.metadata, omitted);
    let mut rules = RuleBuilder { namespace: &namespace, rules: Vec::new(), omitted }.build(&raw.spec, annotated);
    let tls_hosts =
        raw.spec.tls.iter().flat_map(|tls| &tls.hosts).filter_map(|host| HostName::parse(host).ok()).collect();
    for rule in &mut rules {
        rule.tls = rule.hosts.iter().all(|host| has_certificate(host, &tls_hosts));
    }
    let (annotations, addresses) = route_annotations(&raw.metadata, AnnotatedKind::Ingress, omitted);
    let addresses = addresses.map_or_else(|| raw.status.addresses(omitted), Ok)?;
    if rules.is_empty() && omitted.is_empty() {
        return Err(Rejection::Ignored);
    }
    let (key, created_at) = (RouteKey { kind: RouteKind::Ingress, namespace, name }, raw.metadata.created_at());
    Ok(Object::Route(Route { key, created_at, rules, parents: Vec::new(), addresses, annotations }))
}

/// Reports whether the names in `spec.tls` include a host. As in a certificate, `*` stands for exactly one label.
fn has_certificate(host: &HostName, tls_hosts: &BTreeSet<HostName>) -> bool {
    let wildcard = || HostName::parse(&format!("*.{}", host.as_str().split_once('.')?.1)).ok();
    tls_hosts.contains(host) || wildcard().is_some_and(|wildcard| tls_hosts.contains(&wildcard))
}

/// Builder of one rule for each host name of an Ingress.
struct RuleBuilder<'a> {
    namespace: &'a Label,
    rules: Vec<RouteRule>,
    omitted: &'a mut Vec<Reason>,
}

impl RuleBuilder<'_> {
    /// Returns one rule per host name. Hosts that appear only in annotations (`annotated`) get all the Ingress's backends.
    fn build(mut self, spec: &IngressSpec, annotated: Vec<HostName>) -> Vec<RouteRule> {
        let default_backend = self.service(&spec.default_backend, || "spec.defaultBackend".to_owned());
        let mut all_services = Vec::from_iter(default_backend.clone());
        for (i, rule) in spec.rules.iter().enumerate() {
            let services = match rule.http.paths.as_slice() {
                [] => Vec::from_iter(default_backend.clone()),
                _ => self.services_of_paths(rule, i),
            };
            if !annotated.is_empty() {
                services.iter().for_each(|key| add_backend(&mut all_services, key.clone(), RULES, self.omitted));
            }
            if !rule.host.is_empty()
                && let Some(host) = host_name(|| format!("{RULES}[{i}].host"), &rule.host, self.omitted)
            {
                self.add(host, services);
            }
        }
        for host in annotated {
            if !self.rules.iter().any(|rule| rule.hosts.contains(&host)) {
                self.add(host, all_services.clone());
            }
        }
        self.rules
    }

    /// Adds backends to the rule of a host name. Several rules of an Ingress can have the same name.
    fn add(&mut self, host: HostName, mut services: Vec<ServiceKey>) {
        let total: usize = self.rules.iter().map(|rule| rule.services.len()).sum();
        if services.len() > 1 && total + services.len() > MAX_TOTAL_BACKENDS {
            services.truncate(1);
            let (path, limit) = (RULES.to_owned(), MAX_TOTAL_BACKENDS);
            omit(self.omitted, Reason::long_list(path, limit, "backends of all host names"));
        }
        if let Some(rule) = self.rules.iter_mut().find(|rule| rule.hosts.contains(&host)) {
            services.into_iter().for_each(|key| add_backend(&mut rule.services, key, RULES, self.omitted));
        } else if self.rules.len() < MAX_HOSTS {
            self.rules.push(RouteRule { hosts: vec![host], services, ..RouteRule::default() });
        } else {
            omit(self.omitted, Reason::long_list(RULES, MAX_HOSTS, HOST_NAMES));
        }
    }

    fn services_of_paths(&mut self, rule: &IngressRule, index: usize) -> Vec<ServiceKey> {
        let mut services = Vec::new();
        for (i, path) in rule.http.paths.iter().enumerate() {
            if let Some(key) = self.service(&path.backend, || format!("{RULES}[{index}].http.paths[{i}].backend")) {
                add_backend(&mut services, key, RULES, self.omitted);
            }
        }
        services
    }

    fn service(&mut self, backend: &IngressBackend, path: impl FnOnce() -> String) -> Option<ServiceKey> {
        let name = label_at(|| format!("{}.service.name", path()), &backend.service.as_ref()?.name);
        let name = name.map_err(|problem| omit(self.omitted, problem)).ok()?;
        Some(ServiceKey { namespace: self.namespace.clone(), name })
    }
}
