//! Conversion of Ingresses.

use std::collections::BTreeSet;

use signpost_core::index::Object;
use signpost_core::model::{
    GatewayAddresses, HostName, Label, Reason, Route, RouteKey, RouteKind, RouteRule, ServiceKey,
};
use signpost_core::settings::ClusterConfig;

use super::fields::label_at;
use super::hosts::{
    AnnotatedKind, HOST_NAMES, MAX_HOSTS, add_backend, annotated_hosts, created_at, host_name, object_name, omit,
    route_annotations,
};
use super::services::{LoadBalancerAddresses, load_balancer_addresses};
use super::{Converted, exclusion};
use crate::source::raw::routes::{IngressBackend, IngressRule, IngressSpec, RawIngress};

const RULES: &str = "spec.rules";
/// Maximum number of backends of all host names of an Ingress together. Beyond it, a name only has its first backend.
/// The index reads the whole object for each of its names.
const MAX_TOTAL_BACKENDS: usize = 1024;

/// Converts an Ingress. One that names no host is ignored.
pub fn ingress(raw: RawIngress, cluster: &ClusterConfig) -> Converted {
    let key = raw.metadata.key();
    if let Some(reason) = exclusion(&raw.metadata, cluster) {
        return Converted::NotExported(key, reason);
    }
    let mut omitted = Vec::new();
    match build_ingress(&raw, &mut omitted) {
        Ok(route) if route.rules.is_empty() && omitted.is_empty() => Converted::Ignored(key),
        Ok(route) => Converted::Object { object: Object::Route(route), omitted },
        Err(problem) => Converted::malformed(key, problem),
    }
}

fn build_ingress(raw: &RawIngress, omitted: &mut Vec<Reason>) -> Result<Route, Reason> {
    let (namespace, name) = object_name(&raw.metadata)?;
    let annotated = annotated_hosts(&raw.metadata.annotations, omitted);
    let mut rules = RuleBuilder { namespace: &namespace, rules: Vec::new(), omitted }.build(&raw.spec, annotated);
    let tls_hosts =
        raw.spec.tls.iter().flat_map(|tls| &tls.hosts).filter_map(|host| HostName::parse(host).ok()).collect();
    for rule in &mut rules {
        rule.tls = rule.hosts.iter().all(|host| has_certificate(host, &tls_hosts));
    }
    let (annotations, addresses) = route_annotations(&raw.metadata.annotations, AnnotatedKind::Ingress, omitted);
    let addresses = match addresses {
        Some(addresses) => addresses,
        None => {
            let LoadBalancerAddresses { ingress, hostnames, .. } =
                load_balancer_addresses(&raw.status.load_balancer.ingress, omitted)?;
            GatewayAddresses { ips: ingress, hostnames }
        }
    };
    let key = RouteKey { kind: RouteKind::Ingress, namespace, name };
    Ok(Route { key, created_at: created_at(&raw.metadata), rules, parents: Vec::new(), addresses, annotations })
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
    /// Returns the rules. The names in `annotated` that `spec` lacks get all backends of the Ingress.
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
