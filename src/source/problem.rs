//! Faults that the value of a field in a Kubernetes object can have.

use std::borrow::Cow;
use std::fmt;

use signpost_core::model::Category::{self, *};
use signpost_core::model::Reason;
use signpost_core::text::clip;

/// Maximum number of bytes of a quoted value. It prevents large objects from filling the log.
pub const MAX_VALUE_LENGTH: usize = 80;

/// Fault of a value, such as a port number above 65535. [`Fault::at`] combines it with the field and the value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    category: Category,
    /// Description of the fault, which follows the field and its value in the error message.
    text: Cow<'static, str>,
}

const fn fault(category: Category, text: &'static str) -> Fault {
    Fault { category, text: Cow::Borrowed(text) }
}

impl Fault {
    /// Creates a fault (description of an invalid value) with a text that is built at run time.
    pub fn new(category: Category, text: String) -> Fault {
        Fault { category, text: text.into() }
    }

    /// Returns the diagnostic that the field at `path` (such as `spec.ports[0].port`) has a `value` with this fault.
    pub fn at(&self, path: impl Into<String>, value: impl fmt::Display) -> Reason {
        let message = format!("{:?} {}", clip(&value.to_string(), MAX_VALUE_LENGTH), self.text);
        Reason::Field { path: path.into(), message, category: self.category }
    }

    /// Returns the fault of an annotation `signpost.dev/probe` that cannot be parsed.
    pub fn invalid_probe(error: impl fmt::Display) -> Fault {
        Fault::new(Annotation, format!("{error}; annotation ignored"))
    }

    pub const NOT_A_LABEL: Fault =
        fault(Name, "is not a DNS label (1 to 63 lower-case letters, digits and inner hyphens)");
    pub const NOT_A_SUBDOMAIN: Fault =
        fault(Name, "is not a DNS subdomain (up to 253 lower-case letters, digits, hyphens and dots)");
    pub const NOT_A_PORT: Fault = fault(Port, "is not a port number (1 to 65535)");
    pub const NOT_AN_ADDRESS: Fault = fault(Address, "is not an IP address");
    pub const NOT_IPV4: Fault = fault(Address, "is not an IPv4 address, although addressType is IPv4");
    pub const NOT_IPV6: Fault = fault(Address, "is not an IPv6 address, although addressType is IPv6");
    pub const UNUSABLE_ADDRESS: Fault = fault(
        Address,
        "cannot be returned to clients: it is an unspecified, loopback, link-local, multicast or broadcast address",
    );
    pub const NOT_A_SERVICE_TYPE: Fault = fault(Word, "is not ClusterIP, NodePort, LoadBalancer or ExternalName");
    pub const NOT_A_PROTOCOL: Fault = fault(Word, "is not TCP, UDP or SCTP");
    pub const NOT_AN_ADDRESS_TYPE: Fault = fault(Word, "is not IPv4, IPv6 or FQDN");
    pub const NOT_A_NAMESPACE_RULE: Fault = fault(Word, "is not Same, All or Selector");
    pub const NOT_AN_OPERATOR: Fault = fault(Word, "is not In, NotIn, Exists or DoesNotExist");
    pub const UNKNOWN_TO_THIS_VERSION: Fault =
        fault(Word, "is unknown to this version of Signpost; the default applies until this instance is upgraded");
    pub const LONG_SELECTOR_TERM: Fault =
        fault(Limit, "has more than 256 values, or is longer than a label can be; this term is ignored");
    pub const DUPLICATE_PORT_NAME: Fault = fault(Port, "is already the name of another port");
    pub const UNNAMED_PORT: Fault = fault(Port, "is empty; with several ports, each needs a name");
    pub const NULL_LIST: Fault = fault(List, "is not a list; write [] for an empty one");
    pub const EMPTY_LIST: Fault = fault(List, "is empty; at least one entry is required");

    // Parts of a load balancer's status. The entry is ignored and the rest of the object is used.
    pub const INVALID_INGRESS_HOSTNAME: Fault = fault(IngressHostname, "is not a host name; entry ignored");
    pub const UNUSABLE_INGRESS_ADDRESS: Fault =
        fault(IngressAddress, "is an unspecified, loopback, link-local, multicast or broadcast address; entry ignored");

    // Annotations. The annotation is ignored and the rest of the object is used.
    pub const INVALID_PRIORITY: Fault = fault(Annotation, "is not a whole number from 0 to 9; annotation ignored");
    pub const INVALID_WEIGHT: Fault = fault(
        Annotation,
        "is not a whole number from 0 to 100, a percentage of the cluster's weight; annotation ignored",
    );
    pub const INVALID_TTL: Fault =
        fault(Annotation, "is not a time from 5 seconds to 24 hours, such as 60 or 1m; annotation ignored");
    pub const ADDRESS_WITHOUT_CLUSTER_IP: Fault =
        fault(Annotation, "does not apply to headless Services and to those of type ExternalName; annotation ignored");
    pub const INVALID_TARGET_LIST: Fault = fault(
        Annotation,
        "is not a comma-separated list of host names, or IP addresses that clients can reach; annotation ignored",
    );
    pub const INVALID_EXCLUSION: Fault = fault(
        Annotation,
        "is not true, false or a comma-separated list of host names; all names of the object are excluded",
    );
    pub const INVALID_MIN_READY: Fault = fault(
        Annotation,
        "is not a number of pods from 1 to 65535, or a percentage from 1% to 100%; annotation ignored",
    );
    pub const INVALID_AUTOSCALER_NAME: Fault = fault(
        Annotation,
        "is not `none` or the name of a HorizontalPodAutoscaler; no autoscaler gives the Service a load",
    );
    pub const INVALID_INTERNAL: Fault = fault(Annotation, "is not true or false; the load balancer counts as internal");
    pub const INVALID_ALB_ANNOTATION: Fault =
        fault(Annotation, "is not the JSON that the AWS Load Balancer Controller expects; annotation ignored");
    pub const ANNOTATION_OF_OTHER_KIND: Fault =
        fault(Annotation, "does not apply to objects of this kind; annotation ignored");
    pub const NOT_A_LOAD_BALANCER: Fault = fault(
        Annotation,
        "only applies to Services of type LoadBalancer or with signpost.dev/address or a target; annotation ignored",
    );
    pub const UNKNOWN_ANNOTATION: Fault = fault(
        Annotation,
        "is the value of an unknown annotation (known: address, autoscaler, exclude, export, hostname, internal, min-ready, \
         priority, probe, ttl, weight); annotation ignored",
    );

    // Directives. The directive is rejected.
    pub const NOT_AN_ACTION: Fault = fault(Directive, "is not drain, undrain or force-up");
    pub const NOT_A_SERVICE: Fault = fault(Directive, "is not NAMESPACE/SERVICE or a host name with a domain");
    pub const NOT_A_TIME: Fault = fault(Directive, "is not a time such as 2026-01-31T18:00:00Z");
    pub const INVALID_DRAIN_DURATION: Fault = fault(Directive, "is not a duration from 1s to 24h, such as 30m");
    pub const DURATION_WITHOUT_DRAIN: Fault = fault(Directive, "is only possible with the actions drain and undrain");
    pub const MISSING_OVER: Fault = fault(Directive, "requires the key `over`; delete the drain to end it at once");
    pub const MISSING_FROM: Fault = fault(Directive, "requires the key `from`");
    pub const UNTIL_NOT_AFTER_FROM: Fault = fault(Directive, "is not later than `from`");

    // Published loads. The load becomes unknown.
    pub const INVALID_LOAD: Fault = fault(Load, "is not a number from 0 to 1; the load is unknown");
    pub const INVALID_VALIDITY: Fault =
        fault(Load, "is not a whole number of seconds from 5 to 3600; the load is unknown");

    // Autoscalers. The load becomes unknown.
    pub const MISSING_SCALE_TARGET: Fault = fault(Load, "is not the name of a workload; the load is unknown");
    pub const INVALID_REPLICAS: Fault = fault(Load, "is not a number of pods; the load is unknown");
    pub const INVALID_METRIC_TARGET: Fault =
        fault(Load, "is not a quantity above 0 and below 2^63, such as 60 or 500m; the load is unknown");
    pub const INVALID_METRIC_VALUE: Fault =
        fault(Load, "is not a quantity of at least 0 and below 2^63, such as 60 or 500m; the load is unknown");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_name_path_value_and_expectation_and_stay_short() {
        let port = Fault::NOT_A_PORT.at("spec.ports[0].port", 70000);
        assert_eq!(port.to_string(), r#"spec.ports[0].port: "70000" is not a port number (1 to 65535)"#);
        assert_eq!(port.category(), Category::Port);
        let long = Fault::NOT_A_LABEL.at("metadata.name", "ä".repeat(1000));
        assert!(long.to_string().len() < 300, "{long}");
        assert!(!Fault::NOT_A_LABEL.at("metadata.name", "a\nb").to_string().contains('\n'));
    }
}
