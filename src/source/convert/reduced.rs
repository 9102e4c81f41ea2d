//! Objects that a peer has already converted. A peer is trusted no more than its API server, so the reader applies its own
//! settings, and rejects every object that the conversion could not have produced.
//!
//! Labels, host names, port numbers and loads are validated when they are decoded.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use signpost_core::index::{Object, ObjectKey, ObjectKind};
use signpost_core::model::directive::{Directive, DirectiveAction, MAX_DRAIN_DURATION};
use signpost_core::model::probe_spec::{ProbeSpec, is_grpc_route, is_path};
use signpost_core::model::{
    Alpn, AnnotationOverrides, AutoscalerAnnotation, Category, ClusterAddress, Condition, EndpointSlice, Exposure,
    Gateway, GatewayAddresses, GatewayKind, HTTPS_SCHEME, MAX_PORTS, NamespaceSelector, Port, Reason, Route,
    RouteAnnotations, RouteBackend, RouteKind, RouteRule, Service, ServiceBinding, is_host_name,
};
use signpost_core::settings::ClusterConfig;
use signpost_core::table::missing_export;
use signpost_core::text::clip;

use super::controllers::MAX_ALB_PORTS;
use super::fields::{TTL_SECONDS, class_name, is_unusable, subdomain};
use super::gateways::MAX_REQUESTED_ADDRESSES;
use super::ingresses::MAX_TOTAL_BACKENDS;
use super::loads::VALIDITY_SECONDS;
use super::namespaces::{MAX_LABELS, MAX_TERMS, is_within_limits};
use super::routes::{MAX_MATCHES, MAX_REASON_LENGTH};
use super::unknown_values::{OBJECT_FALLBACKS, replace_unknown_values};
use super::{
    Converted, Fault, MAX_ADDRESSES, MAX_BACKENDS, MAX_CLUSTER_IPS, MAX_ENDPOINTS, MAX_HOSTNAMES, MAX_HOSTS,
    MAX_INGRESS, MAX_LISTENERS, MAX_PARENTS, is_in_excluded_namespace,
};
use crate::files::snapshot::SnapshotLine;
use crate::source::raw::JsonObject;

/// Maximum length in octets of a probe, and of a directive's reason and author.
const MAX_TEXT_LENGTH: usize = 4096;

type Checked = Result<(), Reason>;

/// Reports whether an API server could have an object with this key.
pub fn is_valid_key(key: &ObjectKey) -> bool {
    subdomain("", &key.name).is_ok() && (key.namespace.is_empty() || subdomain("", &key.namespace).is_ok())
}

/// Decodes and checks the object that a peer sends under `key`. `line` has the form of a line of a snapshot; it is `None`
/// if the peer has no valid version.
pub fn from_reduced(kind: ObjectKind, key: ObjectKey, line: Option<&str>, cluster: &ClusterConfig) -> Converted {
    if is_in_excluded_namespace(kind, &key.namespace, cluster) {
        return Converted::NotExported(key, Reason::OtherNamespace);
    }
    let is_wanted = match kind {
        ObjectKind::Namespace => cluster.namespaces.allows(&key.name),
        ObjectKind::Directive => is_in_configured_namespace(kind, &key, cluster),
        ObjectKind::AcmeUpdates => {
            is_in_configured_namespace(kind, &key, cluster)
                && cluster.acme.iter().flat_map(|acme| &acme.names).any(|name| **name == *key.name)
        }
        _ => true,
    };
    if !is_wanted {
        return Converted::Ignored(key);
    }
    match decode(kind, &key, line) {
        Ok((Object::Service(service), omitted)) => select_service(service, omitted, key, cluster),
        Ok((Object::Directive(key, directive), omitted)) => {
            let reason = clip(&directive.reason, MAX_TEXT_LENGTH).into();
            let author = clip(&directive.author, MAX_TEXT_LENGTH).into();
            Converted::Object { object: Object::Directive(key, Directive { reason, author, ..directive }), omitted }
        }
        Ok((object, omitted)) => Converted::Object { object, omitted },
        Err(problem) => Converted::Malformed { key: Some(key), problem },
    }
}

/// Reports whether an object is in the namespace from which the reader wants its kind, if the configuration names one.
fn is_in_configured_namespace(kind: ObjectKind, key: &ObjectKey, cluster: &ClusterConfig) -> bool {
    kind.namespaces(cluster).iter().all(|namespace| namespace.as_str() == &*key.namespace)
}

/// Applies the reader's rule for exports, and removes what its zones do not use.
fn select_service(mut service: Service, omitted: Vec<Reason>, key: ObjectKey, cluster: &ClusterConfig) -> Converted {
    // With `signpost.dev/address`, the exposure does not show the type.
    let is_load_balancer =
        service.exposure == Exposure::LoadBalancer && (service.exported || service.replaced_status.is_none());
    service.exported = cluster.export.selects(is_load_balancer, service.has_export_annotation);
    if !cluster.hosts {
        if !service.exported && !cluster.uses_service_exports() {
            return Converted::NotExported(key, missing_export(cluster.export));
        }
        service.route = None;
        service.gateway = None;
    }
    Converted::Object { object: Object::Service(service), omitted }
}

/// Returns the checked object in `line`, and reports of the values in it that only a later version knows.
fn decode(kind: ObjectKind, key: &ObjectKey, line: Option<&str>) -> Result<(Object, Vec<Reason>), Reason> {
    let line = line.ok_or_else(|| Reason::unreadable(&"the peer has no valid version; its status shows why"))?;
    decode_json(kind, key, JsonObject::Text(line.as_bytes()), Vec::new()).or_else(|problem| {
        let (known_parts, omitted) = replace_unknown_values(line, OBJECT_FALLBACKS).ok_or(problem)?;
        decode_json(kind, key, JsonObject::Parsed(&known_parts), omitted)
    })
}

/// Decodes and checks an object. Returns it with `omitted`, to which a probe that this version does not know is added.
fn decode_json(
    kind: ObjectKind,
    key: &ObjectKey,
    json: JsonObject<'_>,
    mut omitted: Vec<Reason>,
) -> Result<(Object, Vec<Reason>), Reason> {
    let line: SnapshotLine = json.decode()?;
    if let Some(probe) = line.unknown_probe() {
        omitted.push(Fault::UNKNOWN_TO_THIS_VERSION.at("probe", probe));
    }
    let object = line.into_object();
    let object = object.filter(|object| object.kind() == kind && object.key() == *key).ok_or_else(|| invalid("key"))?;
    match &object {
        Object::Service(service) => check_service(service),
        Object::Slice(slice) => check_slice(slice),
        Object::Import(import) => {
            check_ips("addresses", &import.addresses, MAX_CLUSTER_IPS).and(check_ports(&import.ports))
        }
        Object::Route(route) => require("key", route.key.kind != RouteKind::Service).and(check_route(route)),
        Object::Gateway(gateway) => check_gateway(gateway),
        Object::Namespace(namespace) => {
            let is_short =
                namespace.labels.iter().all(|(key, value)| is_within_limits(key, std::slice::from_ref(value)));
            check_length("labels", namespace.labels.len(), MAX_LABELS).and(require("labels", is_short))
        }
        // The key contains the name, and the reader has checked it.
        Object::Autoscaler(autoscaler) => require("podMillicores", autoscaler.pod_millicores != Some(0)),
        Object::Load(report) => {
            require("validFor", VALIDITY_SECONDS.contains(&report.valid_for.as_secs().cast_signed()))
        }
        Object::Directive(_, directive) => check_directive(directive),
        // The module `acme` verifies the signatures, and ballots travel as the annotations of their Leases.
        Object::Export(_) | Object::AcmeUpdates(..) | Object::Ballot(_) => Ok(()),
    }?;
    Ok((object, omitted))
}

fn check_service(service: &Service) -> Checked {
    if let ClusterAddress::Virtual(addresses) = &service.cluster_address {
        check_ips("clusterAddress", addresses, MAX_CLUSTER_IPS)?;
    }
    check_balancer("ingress", &service.ingress, &service.hostnames)?;
    let has_no_balancer = service.ingress.is_empty() && service.hostnames.is_empty();
    require("exposure", has_no_balancer || service.exposure == Exposure::LoadBalancer)?;
    if let Some(status) = &service.replaced_status {
        check_addresses("replacedStatus", status)?;
    }
    if let Some(gateway) = &service.gateway {
        subdomain("gateway", &gateway.name)?;
    }
    if let Some(AutoscalerAnnotation::Named(name)) = service.autoscaler.as_deref() {
        subdomain("autoscaler", name)?;
    }
    check_ports(&service.ports)?;
    check_overrides(&service.overrides)?;
    check_bindings(&service.bindings, &service.ports)?;

    let reported = service.readiness.as_ref().ok_or_else(|| invalid("readiness"))?;
    for ports in reported.as_backend.iter().chain([&reported.overall]).map(|readiness| &readiness.unready_ports) {
        check_ports(ports)?;
        require("unreadyPorts", ports.iter().all(|port| service.ports.contains(port)))?;
    }

    let Some(route) = &service.route else { return Ok(()) };
    // The route's namespace decides which names it may claim.
    let belongs_to_service = route.key.kind == RouteKind::Service
        && ObjectKey::new(&route.key.namespace, &route.key.name) == ObjectKey::from(&service.key)
        && matches!(&route.rules[..], [rule] if rule.backends == [RouteBackend { service: service.key.clone(), port: None }]);
    require("route", belongs_to_service).and(check_route(route))
}

fn check_bindings(bindings: &[ServiceBinding], ports: &[Port]) -> Checked {
    check_length("bindings", bindings.len(), ports.len())?;
    let is_sorted = bindings.is_sorted_by(|first, second| (&first.scheme, first.port) < (&second.scheme, second.port));
    let all_have_ports = bindings.iter().all(|binding| ports.iter().any(|port| is_binding_of(binding, port)));
    require("bindings", is_sorted && all_have_ports)
}

/// Reports whether an `appProtocol` of `port` could have resulted in `binding`.
fn is_binding_of(binding: &ServiceBinding, port: &Port) -> bool {
    match binding.scheme.as_str() {
        HTTPS_SCHEME => binding.port == port.number && !binding.alpn.is_empty() && Alpn::ALL.contains(binding.alpn),
        scheme => ServiceBinding::from_app_protocol(scheme, port).as_ref() == Some(binding),
    }
}

fn check_slice(slice: &EndpointSlice) -> Checked {
    check_length("endpoints", slice.endpoints.len(), MAX_ENDPOINTS)?;
    for endpoint in &slice.endpoints {
        require("addresses", !endpoint.addresses.is_empty())?;
        check_ips("addresses", &endpoint.addresses, MAX_ADDRESSES)?;
    }
    check_ports(&slice.ports)
}

fn check_route(route: &Route) -> Checked {
    // An Ingress has a rule for each name. Other routes have one for the names in `spec`, and one for those in annotations.
    let is_ingress = route.key.kind == RouteKind::Ingress;
    let max_rules = if is_ingress { MAX_HOSTS } else { 2 };
    let max_hosts_per_rule = if is_ingress { 1 } else { MAX_HOSTS };
    check_length("rules", route.rules.len(), max_rules)?;
    for rule in &route.rules {
        check_length("hosts", rule.hosts.len(), max_hosts_per_rule)?;
        check_rule(rule)?;
    }
    check_length("backends", route.rules.iter().map(|rule| rule.backends.len()).sum(), MAX_TOTAL_BACKENDS + MAX_HOSTS)?;

    let has_parents = !route.rules.is_empty() && !matches!(route.key.kind, RouteKind::Ingress | RouteKind::Service);
    check_length("parents", route.parents.len(), if has_parents { MAX_PARENTS } else { 0 })?;
    for parent in &route.parents {
        if let Some(listener) = &parent.listener {
            subdomain("parents", listener)?;
        }
        subdomain("parents", &parent.gateway.name)?;
        check_conditions([&parent.accepted, &parent.resolved_refs])?;
    }

    check_length("ports", route.ports.len(), MAX_ALB_PORTS)?;
    // An Ingress always has ports, and other routes never.
    require("ports", route.ports.is_empty() != is_ingress)?;
    require("class", route.class.as_deref().and_then(class_name) == route.class)?;
    check_addresses("addresses", &route.addresses).and(check_annotations(&route.annotations))
}

fn check_rule(rule: &RouteRule) -> Checked {
    check_length("backends", rule.backends.len(), MAX_BACKENDS)?;
    let Some(split) = &rule.split else { return Ok(()) };
    check_length("matches", split.branches.iter().map(|branch| branch.matches.len().max(1)).sum(), MAX_MATCHES)?;
    for weights in split.branches.iter().map(|branch| &branch.weights) {
        check_length("weights", weights.len(), rule.backends.len() + 1)?;
        require(
            "weights",
            weights.iter().all(|(backend, _)| backend.is_none_or(|position| position < rule.backends.len())),
        )?;
    }
    require("probeTarget", split.probe_target.as_ref().is_none_or(|target| is_path(target) || is_grpc_route(target)))
}

fn check_gateway(gateway: &Gateway) -> Checked {
    let parent_kind = (gateway.key.kind == GatewayKind::ListenerSet).then_some(GatewayKind::Gateway);
    require("parent", gateway.parent.as_ref().map(|parent| parent.kind) == parent_kind)?;
    if let Some(parent) = &gateway.parent {
        subdomain("parent", &parent.name)?;
    }
    require("class", gateway.class.as_deref().and_then(class_name) == gateway.class)?;
    check_length("listeners", gateway.listeners.len(), MAX_LISTENERS)?;
    for listener in &gateway.listeners {
        subdomain("listeners", &listener.name)?;
        require("routeKinds", listener.route_kinds.is_sorted_by(|first, second| first < second))?;
        check_selector(&listener.route_namespaces)?;
        check_conditions([&listener.programmed])?;
    }
    check_selector(&gateway.listener_namespaces)?;
    check_length("services", gateway.services.len(), MAX_REQUESTED_ADDRESSES)?;
    check_conditions([&gateway.accepted, &gateway.programmed])?;
    check_addresses("addresses", &gateway.addresses).and(check_annotations(&gateway.annotations))
}

fn check_selector(NamespaceSelector(terms): &NamespaceSelector) -> Checked {
    check_length("selector", terms.len(), MAX_TERMS)?;
    require(
        "selector",
        terms.iter().all(|term| is_within_limits(&term.key, term.values.as_deref().unwrap_or_default())),
    )
}

fn check_conditions<const N: usize>(conditions: [&Condition; N]) -> Checked {
    for condition in conditions {
        if let Condition::False(reason) = condition {
            let is_printable = reason.chars().all(|character| character.is_ascii_graphic());
            require("conditions", reason.len() <= MAX_REASON_LENGTH && is_printable)?;
        }
    }
    Ok(())
}

fn check_annotations(annotations: &RouteAnnotations) -> Checked {
    let RouteAnnotations { overrides, probe, target, is_excluded: _, excluded_hosts } = annotations;
    if let Some(probe) = probe {
        require("probe", probe.len() <= MAX_TEXT_LENGTH && ProbeSpec::parse_for_route(probe).is_ok())?;
    }
    check_length("excludedHosts", excluded_hosts.len(), MAX_HOSTS)?;
    check_addresses("target", target).and(check_overrides(overrides))
}

fn check_overrides(overrides: &AnnotationOverrides) -> Checked {
    let AnnotationOverrides { weight, ttl, priority, min_ready: _ } = *overrides;
    require("weight", weight <= Some(AnnotationOverrides::MAX_WEIGHT))?;
    require("priority", priority <= Some(AnnotationOverrides::MAX_PRIORITY))?;
    require("ttl", ttl.is_none_or(|ttl| TTL_SECONDS.contains(&ttl)))
}

fn check_directive(directive: &Directive) -> Checked {
    let Directive { action, from, until, .. } = *directive;
    if let DirectiveAction::Drain { duration } | DirectiveAction::Undrain { duration } = action {
        require("duration", duration.is_zero() || (duration <= MAX_DRAIN_DURATION && from.is_some()))?;
    }
    require("until", [Some(jiff::Timestamp::UNIX_EPOCH), from, until].into_iter().flatten().is_sorted())
}

fn check_ports(ports: &[Port]) -> Checked {
    check_length("ports", ports.len(), MAX_PORTS)?;
    require("ports", are_distinct(ports.iter().map(|port| &port.name)))
}

fn check_addresses(path: &str, addresses: &GatewayAddresses) -> Checked {
    check_balancer(path, &addresses.ips, &addresses.hostnames)
}

fn check_balancer(path: &str, ips: &[IpAddr], names: &[Arc<str>]) -> Checked {
    check_ips(path, ips, MAX_INGRESS)?;
    check_length(path, names.len(), MAX_HOSTNAMES)?;
    require(path, are_distinct(ips) && are_distinct(names) && names.iter().all(|name| is_host_name(name)))
}

fn check_ips(path: &str, ips: &[IpAddr], limit: usize) -> Checked {
    check_length(path, ips.len(), limit)?;
    // Ranges of IPv4 addresses would not apply to one that is written as IPv6.
    require(path, ips.iter().all(|ip| *ip == ip.to_canonical()))?;
    match ips.iter().find(|ip| is_unusable(**ip)) {
        Some(ip) => Err(Fault::UNUSABLE_ADDRESS.at(path, ip)),
        None => Ok(()),
    }
}

fn are_distinct<T: Ord>(items: impl IntoIterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    items.into_iter().all(|item| seen.insert(item))
}

fn check_length(path: &str, length: usize, limit: usize) -> Checked {
    if length <= limit {
        return Ok(());
    }
    Err(Reason::Field {
        path: path.into(),
        message: format!("has more than {limit} entries"),
        category: Category::Limit,
    })
}

fn require(path: &str, is_valid: bool) -> Checked {
    if is_valid { Ok(()) } else { Err(invalid(path)) }
}

fn invalid(path: &str) -> Reason {
    Reason::Field { path: path.into(), message: "the peer has sent an invalid value".into(), category: Category::Word }
}
