//! Annotations by which cloud providers and ingress controllers extend Services, Ingresses and Gateways.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use signpost_core::model::{HTTP_PORT, HTTPS_PORT, ListenerProtocol, Reason};

use super::conversion::omit;
use crate::source::problem::Fault;
use crate::source::raw::RawMeta;

/// Annotation that names the class of an Ingress without `spec.ingressClassName`.
pub(super) const INGRESS_CLASS: &str = "kubernetes.io/ingress.class";
/// Port name of an Ingress backend that stands for an action of the AWS Load Balancer Controller instead of a Service.
pub(super) const ALB_ACTION_PORT: &str = "use-annotation";
/// Maximum number of listeners of an AWS Application Load Balancer.
pub(super) const MAX_ALB_PORTS: usize = 50;

/// Annotations that request an internal load balancer, with the value that does so. `None`: any value except `false`.
const INTERNAL: [(&str, Option<&str>); 18] = [
    ("alb.ingress.kubernetes.io/scheme", Some("internal")),
    ("appgw.ingress.kubernetes.io/use-private-ip", None),
    ("cloud.google.com/load-balancer-type", Some("internal")),
    (INGRESS_CLASS, Some("gce-internal")),
    ("load-balancer.hetzner.cloud/disable-public-network", None),
    ("networking.gke.io/load-balancer-type", Some("internal")),
    ("oci-network-load-balancer.oraclecloud.com/internal", None),
    ("service.beta.kubernetes.io/alibaba-cloud-loadbalancer-address-type", Some("intranet")),
    ("service.beta.kubernetes.io/aws-load-balancer-internal", None),
    ("service.beta.kubernetes.io/aws-load-balancer-scheme", Some("internal")),
    ("service.beta.kubernetes.io/azure-load-balancer-internal", None),
    ("service.beta.kubernetes.io/cce-load-balancer-internal-vpc", None),
    ("service.beta.kubernetes.io/do-loadbalancer-network", Some("internal")),
    ("service.beta.kubernetes.io/oci-load-balancer-internal", None),
    ("service.beta.kubernetes.io/openstack-internal-load-balancer", None),
    ("service.beta.kubernetes.io/scw-loadbalancer-private", None),
    ("service.kubernetes.io/ibm-load-balancer-cloud-provider-ip-type", Some("private")),
    ("service.kubernetes.io/qcloud-loadbalancer-internal-subnetid", None),
];

/// Annotations that show that an Ingress has TLS although `spec.tls` may not list its names. Values are as in [`INTERNAL`].
const TLS: [(&str, Option<&str>); 8] = [
    ("alb.ingress.kubernetes.io/ssl-redirect", None),
    ("appgw.ingress.kubernetes.io/appgw-ssl-certificate", None),
    ("ingress.gcp.kubernetes.io/pre-shared-cert", None),
    ("kubernetes.io/ingress.allow-http", Some("false")),
    ("networking.gke.io/managed-certificates", None),
    ("nginx.ingress.kubernetes.io/force-ssl-redirect", None),
    ("nginx.ingress.kubernetes.io/ssl-passthrough", None),
    ("traefik.ingress.kubernetes.io/router.tls", None),
];
/// Annotation with which an AWS load balancer listens only on port 443, unless `listen-ports` is set.
const ALB_CERTIFICATE: &str = "alb.ingress.kubernetes.io/certificate-arn";

/// Reports whether one of the `annotations` is in `table` with the value that the table requires.
fn has_any<'a>(table: &[(&str, Option<&str>)], mut annotations: impl Iterator<Item = (&'a str, &'a [u8])>) -> bool {
    annotations.any(|(key, value)| match table.iter().find(|(known, _)| *known == key) {
        Some((_, Some(required))) => value.eq_ignore_ascii_case(required.as_bytes()),
        Some((_, None)) => !value.is_empty() && !value.eq_ignore_ascii_case(b"false"),
        None => false,
    })
}

/// Reports whether the annotations of a Service, an Ingress or a Gateway request an internal load balancer.
pub(super) fn requests_internal<'a>(annotations: impl Iterator<Item = (&'a str, &'a [u8])>) -> bool {
    has_any(&INTERNAL, annotations)
}

/// Reports whether a GatewayClass of GKE creates internal load balancers.
pub(super) fn is_internal_class(class: &str) -> bool {
    class.starts_with("gke-l7-rilb") || class.starts_with("gke-l7-cross-regional-internal")
}

/// Reports whether AWS has named a load balancer as internal. That is the default for an Ingress without a scheme.
pub(super) fn is_internal_name(name: &str) -> bool {
    name.starts_with("internal-")
        && [".elb.amazonaws.com", ".elb.amazonaws.com.cn"].iter().any(|end| name.ends_with(end))
}

/// Reports whether an Ingress is a canary of ingress-nginx that gets no share of the ordinary requests.
pub(super) fn is_idle_canary(meta: &RawMeta) -> bool {
    let canary = meta.foreign_annotation("nginx.ingress.kubernetes.io/canary");
    let weight = meta.foreign_annotation("nginx.ingress.kubernetes.io/canary-weight");
    canary.is_some_and(|canary| canary.value == "true") && weight.is_none_or(|weight| weight.value == "0")
}

/// Returns the ports on which the controller of an Ingress listens. `has_tls` is true if the Ingress has `spec.tls`.
pub(super) fn ingress_ports(
    meta: &RawMeta,
    has_tls: bool,
    omitted: &mut Vec<Reason>,
) -> Vec<(NonZeroU16, ListenerProtocol)> {
    // The HTTP versions of an ingress controller are unknown, as are those behind a TLS listener.
    let http = ListenerProtocol::Http;
    let tls = ListenerProtocol::Tls;
    let listed: Vec<BTreeMap<String, NonZeroU16>> =
        alb_annotation(meta, "alb.ingress.kubernetes.io/listen-ports", omitted).unwrap_or_default();
    let listed =
        listed.into_iter().flatten().map(|(protocol, port)| (port, if protocol == "HTTP" { http } else { tls }));
    let listed = Vec::from_iter(listed.take(MAX_ALB_PORTS));
    if !listed.is_empty() {
        listed
    } else if meta.foreign_annotation(ALB_CERTIFICATE).is_some() {
        vec![(HTTPS_PORT, tls)]
    } else if has_tls || has_any(&TLS, meta.annotations()) {
        vec![(HTTP_PORT, http), (HTTPS_PORT, tls)]
    } else {
        vec![(HTTP_PORT, http)]
    }
}

/// Action of the AWS Load Balancer Controller. Redirects and fixed responses have no targets.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AlbAction {
    #[serde(rename = "targetGroupARN", alias = "TargetGroupArn")]
    target_group_arn: Option<String>,
    target_group_name: Option<String>,
    #[serde(alias = "ForwardConfig")]
    forward_config: AlbForwardConfig,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct AlbForwardConfig {
    #[serde(alias = "TargetGroups")]
    target_groups: Vec<AlbTarget>,
}

/// Target of an action. Version 1 of the controller documented the keys with capitals, and Argo Rollouts still writes them.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct AlbTarget {
    /// Name of the Service; `None`: the target is a target group outside of Kubernetes.
    #[serde(alias = "ServiceName")]
    pub service_name: Option<String>,
    /// Number or name of the port. A number can be written as a string.
    #[serde(alias = "ServicePort")]
    pub service_port: serde_json::Value,
    #[serde(alias = "Weight")]
    pub weight: Option<i64>,
}

/// Returns the targets to which the action `name` forwards, or `None` if the Ingress has no such action.
pub(super) fn alb_targets(meta: &RawMeta, name: &str, omitted: &mut Vec<Reason>) -> Option<Vec<AlbTarget>> {
    let action: AlbAction = alb_annotation(meta, &format!("alb.ingress.kubernetes.io/actions.{name}"), omitted)?;
    // A target group that the action names directly is outside of Kubernetes.
    let outside = action.target_group_arn.or(action.target_group_name).map(|_| AlbTarget::default());
    Some(action.forward_config.target_groups.into_iter().chain(outside).collect())
}

/// Decodes the JSON in the annotation `key`. Invalid JSON is reported in `omitted`.
fn alb_annotation<T: DeserializeOwned>(meta: &RawMeta, key: &str, omitted: &mut Vec<Reason>) -> Option<T> {
    let annotation = meta.foreign_annotation(key)?;
    let decoded = serde_json::from_str(&annotation.value).ok();
    if decoded.is_none() {
        omit(omitted, Fault::INVALID_ALB_ANNOTATION.at(annotation.path(), &annotation.value));
    }
    decoded
}
