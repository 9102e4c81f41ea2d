//! Kubernetes objects as the API server or a manifest writes them, reduced to the fields that Signpost uses.
//! All other fields, such as managedFields and pod references, are skipped without allocation.
//!
//! A list of 100,000 Services contains two million strings. Nearly all of them are short enough for
//! `CompactString` to store them without an allocation.
//!
//! `null` has the same meaning as in the API server, which is written in Go: the empty value of the type.
//! Kubernetes itself writes `endpoints: null` for an empty list.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use compact_str::CompactString;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_path_to_error::Segment;
use signpost_core::index::ObjectKey;

use super::problem::ObjectProblem;

/// Service of `v1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawService {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub spec: ServiceSpec,
    #[serde(default, deserialize_with = "nullable")]
    pub status: ServiceStatus,
}

/// EndpointSlice of `discovery.k8s.io/v1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RawEndpointSlice {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub address_type: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub endpoints: Vec<RawEndpoint>,
    #[serde(default, deserialize_with = "nullable")]
    pub ports: Vec<EndpointPort>,
}

/// ServiceExport of `multicluster.x-k8s.io`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawServiceExport {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
}

/// ServiceImport of `multicluster.x-k8s.io`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawServiceImport {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub spec: ImportSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ImportSpec {
    #[serde(default, deserialize_with = "nullable")]
    pub ips: Vec<String>,
    #[serde(default)]
    pub ports: RawList<ServicePort>,
}

/// ServiceLoad or ClusterLoad of `signpost.dev/v1alpha1`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawLoad {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub spec: LoadSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadSpec {
    #[serde(default)]
    pub load: Option<NumberText>,
    #[serde(default)]
    pub valid_for_seconds: Option<i64>,
    /// Time of the measurement as text. It is only compared for equality, because the clocks of writers differ.
    #[serde(default, deserialize_with = "nullable")]
    pub measured_at: String,
}

/// Lease of `coordination.k8s.io/v1`: the heartbeat of a voter's replica. Its content is in annotations. The
/// times of the Lease are ignored, because they come from another clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawLease {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
}

/// ConfigMap of `v1` with the vote report of a voter's replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawConfigMap {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub data: ReportData,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ReportData {
    #[serde(default, rename = "report.json", deserialize_with = "nullable")]
    pub report: String,
}

/// ConfigMap of `v1` with an operator's directive for the cluster or one of its services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawDirective {
    #[serde(default, deserialize_with = "nullable")]
    pub metadata: RawMeta,
    #[serde(default, deserialize_with = "nullable")]
    pub data: BTreeMap<String, String>,
}

/// Label of the ConfigMaps with directives.
pub const DIRECTIVE_LABEL: &str = "signpost.dev/directive";

/// Number as written in JSON, or a string that should contain one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NumberText(pub String);

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RawMeta {
    #[serde(default, deserialize_with = "nullable")]
    pub name: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub namespace: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub uid: String,
    #[serde(default, deserialize_with = "nullable")]
    pub resource_version: CompactString,
    /// Counter of changes to `spec`.
    #[serde(default, deserialize_with = "nullable")]
    pub generation: i64,
    /// Digits of `creationTimestamp` in the form `yyyymmddhhmmss`.
    #[serde(default, rename = "creationTimestamp", deserialize_with = "digits_of_time")]
    pub created: Option<u64>,
    /// True if `deletionTimestamp` is set.
    #[serde(default, rename = "deletionTimestamp", deserialize_with = "present")]
    pub deleting: bool,
    #[serde(default, deserialize_with = "nullable")]
    pub annotations: RawAnnotations,
    #[serde(default, deserialize_with = "nullable")]
    pub labels: RawLabels,
}

/// Annotations below `signpost.dev/`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RawAnnotations {
    /// `signpost.dev/export`
    pub export: Option<String>,
    /// Remaining annotations, by their name after the slash.
    pub settings: BTreeMap<String, String>,
}

/// Labels that Signpost uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RawLabels {
    /// `kubernetes.io/service-name`
    pub service_name: Option<CompactString>,
    /// `endpointslice.kubernetes.io/managed-by`
    pub managed_by: Option<CompactString>,
    /// True if there is a label `multicluster.kubernetes.io/*`.
    pub multicluster: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceSpec {
    #[serde(default, rename = "type", deserialize_with = "nullable")]
    pub kind: CompactString,
    #[serde(default, rename = "clusterIP", deserialize_with = "nullable")]
    pub cluster_ip: CompactString,
    #[serde(default, rename = "clusterIPs", deserialize_with = "nullable")]
    pub cluster_ips: Vec<CompactString>,
    #[serde(default, deserialize_with = "nullable")]
    pub session_affinity: CompactString,
    #[serde(default)]
    pub ports: RawList<ServicePort>,
    /// True if `selector` has an entry.
    #[serde(default, rename = "selector", deserialize_with = "has_entries")]
    pub has_selector: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct ServicePort {
    #[serde(default, deserialize_with = "nullable")]
    pub name: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub protocol: CompactString,
    /// Port number. The type is wider than needed, so that errors can quote values such as 70000 and -1.
    #[serde(default, deserialize_with = "nullable")]
    pub port: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    #[serde(default, deserialize_with = "nullable")]
    pub load_balancer: LoadBalancer,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct LoadBalancer {
    #[serde(default, deserialize_with = "nullable")]
    pub ingress: Vec<LoadBalancerIngress>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadBalancerIngress {
    #[serde(default, deserialize_with = "nullable")]
    pub ip: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub hostname: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub ip_mode: CompactString,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct RawEndpoint {
    #[serde(default, deserialize_with = "nullable")]
    pub addresses: Vec<CompactString>,
    #[serde(default, deserialize_with = "nullable")]
    pub conditions: Conditions,
    #[serde(default, deserialize_with = "nullable")]
    pub hostname: CompactString,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Conditions {
    #[serde(default)]
    pub ready: Option<bool>,
    #[serde(default)]
    pub serving: Option<bool>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct EndpointPort {
    #[serde(default, deserialize_with = "nullable")]
    pub name: CompactString,
    #[serde(default, deserialize_with = "nullable")]
    pub protocol: CompactString,
    /// Port number; `None` means all ports.
    #[serde(default)]
    pub port: Option<i64>,
}

/// List that distinguishes `null` from an absent field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RawList<T> {
    #[default]
    Absent,
    Null,
    Items(Vec<T>),
}

/// Object that could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undecodable {
    /// Key of the object, if at least its metadata is readable.
    pub key: Option<ObjectKey>,
    pub problem: ObjectProblem,
}

impl Undecodable {
    /// Returns the error for an object without readable metadata.
    pub fn without_key(message: &str) -> Box<Undecodable> {
        Box::new(Undecodable { key: None, problem: ObjectProblem::syntax(message) })
    }
}

impl RawMeta {
    pub fn key(&self) -> ObjectKey {
        ObjectKey { namespace: self.namespace.as_str().into(), name: self.name.as_str().into() }
    }
}

/// Decodes one JSON object. After a failure, it is decoded again to find the path of the invalid field.
/// Tracking paths allocates for each key, which would be too expensive for the valid objects of a long list.
pub fn from_json<T: DeserializeOwned>(raw: &[u8]) -> Result<T, Box<Undecodable>> {
    serde_json::from_slice(raw).map_err(|error| {
        let problem = if error.is_data() {
            type_problem::<T, _>(&mut serde_json::Deserializer::from_slice(raw))
        } else {
            ObjectProblem::syntax(&error.to_string())
        };
        let key = key_of(&mut serde_json::Deserializer::from_slice(raw));
        Box::new(Undecodable { key, problem })
    })
}

/// Decodes one object of a parsed document.
pub fn from_value<T: DeserializeOwned>(raw: &serde_json::Value) -> Result<T, Box<Undecodable>> {
    T::deserialize(raw).map_err(|_| Box::new(Undecodable { key: key_of(raw), problem: type_problem::<T, _>(raw) }))
}

/// Returns the key of an object that may be invalid otherwise, or `None` if its name or namespace is not a string.
pub fn key_of<'de, D: Deserializer<'de>>(raw: D) -> Option<ObjectKey> {
    #[derive(Deserialize)]
    struct ObjectIdentity {
        metadata: ObjectIdentityMeta,
    }
    #[derive(Deserialize)]
    struct ObjectIdentityMeta {
        name: OptionalText,
        #[serde(default = "empty_text")]
        namespace: OptionalText,
    }
    /// Returns the namespace of an object without one.
    fn empty_text() -> OptionalText {
        OptionalText(Some("".into()))
    }
    let ObjectIdentity { metadata } = ObjectIdentity::deserialize(raw).ok()?;
    match (metadata.namespace, metadata.name) {
        (OptionalText(Some(namespace)), OptionalText(Some(name))) if !name.is_empty() => {
            Some(ObjectKey { namespace, name })
        }
        _ => None,
    }
}

fn type_problem<'de, T: Deserialize<'de>, D>(raw: D) -> ObjectProblem
where
    D: Deserializer<'de, Error = serde_json::Error>,
{
    match serde_path_to_error::deserialize::<D, T>(raw) {
        Ok(_) => ObjectProblem::syntax("decoding gave different results"),
        Err(error) => {
            let message = error.inner().to_string();
            // Line and column refer to the API server's response, which is not stored.
            let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
            ObjectProblem::wrong_type(format_path(error.path()), message)
        }
    }
}

/// Formats a path such as `metadata.annotations[signpost.dev/export]`. Keys with a dot are put into brackets.
fn format_path(path: &serde_path_to_error::Path) -> String {
    let mut text = String::new();
    for segment in path {
        match segment {
            Segment::Seq { index } => text.push_str(&format!("[{index}]")),
            Segment::Map { key } if key.contains('.') => text.push_str(&format!("[{key}]")),
            Segment::Map { key: name } | Segment::Enum { variant: name } => {
                if !text.is_empty() {
                    text.push('.');
                }
                text.push_str(name);
            }
            Segment::Unknown => text.push('?'),
        }
    }
    text
}

fn nullable<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(raw: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(raw)?.unwrap_or_default())
}

/// Reports whether the field has a value other than `null`.
fn present<'de, D: Deserializer<'de>>(raw: D) -> Result<bool, D::Error> {
    Ok(Option::<IgnoredAny>::deserialize(raw)?.is_some())
}

/// Parses the digits of a time such as `2026-01-31T23:59:59Z`, the API server's only format.
fn digits_of_time<'de, D: Deserializer<'de>>(raw: D) -> Result<Option<u64>, D::Error> {
    struct TimeVisitor;
    impl<'de> Visitor<'de> for TimeVisitor {
        type Value = Option<u64>;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a time")
        }
        fn visit_str<E>(self, text: &str) -> Result<Option<u64>, E> {
            let mut digits = 0;
            for (byte, pattern) in text.bytes().zip(*b"0000-00-00T00:00:00Z") {
                match (byte, pattern) {
                    (b'0'..=b'9', b'0') => digits = digits * 10 + u64::from(byte - b'0'),
                    _ if byte == pattern => {}
                    _ => return Ok(None),
                }
            }
            Ok((text.len() == 20).then_some(digits))
        }
        fn visit_unit<E>(self) -> Result<Option<u64>, E> {
            Ok(None)
        }
    }
    raw.deserialize_any(TimeVisitor)
}

/// Reports whether a map has at least one entry.
fn has_entries<'de, D: Deserializer<'de>>(raw: D) -> Result<bool, D::Error> {
    struct HasEntries(bool);
    impl<'de> Deserialize<'de> for HasEntries {
        fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
            struct HasEntriesVisitor;
            impl<'de> Visitor<'de> for HasEntriesVisitor {
                type Value = bool;
                fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str("a map")
                }
                fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<bool, A::Error> {
                    let mut any = false;
                    while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {
                        any = true;
                    }
                    Ok(any)
                }
            }
            raw.deserialize_map(HasEntriesVisitor).map(HasEntries)
        }
    }
    Ok(Option::<HasEntries>::deserialize(raw)?.is_some_and(|entries| entries.0))
}

impl<'de> Deserialize<'de> for NumberText {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct NumberTextVisitor;
        impl Visitor<'_> for NumberTextVisitor {
            type Value = NumberText;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number")
            }
            fn visit_u64<E>(self, number: u64) -> Result<NumberText, E> {
                Ok(NumberText(number.to_string()))
            }
            fn visit_i64<E>(self, number: i64) -> Result<NumberText, E> {
                Ok(NumberText(number.to_string()))
            }
            fn visit_f64<E>(self, number: f64) -> Result<NumberText, E> {
                Ok(NumberText(number.to_string()))
            }
            fn visit_str<E>(self, text: &str) -> Result<NumberText, E> {
                Ok(NumberText(text.to_owned()))
            }
        }
        raw.deserialize_any(NumberTextVisitor)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for RawList<T> {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        Ok(Option::deserialize(raw)?.map_or(RawList::Null, RawList::Items))
    }
}

/// Prefix of Signpost's annotations.
pub const ANNOTATION_PREFIX: &str = "signpost.dev/";

impl<'de> Deserialize<'de> for RawAnnotations {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct AnnotationsVisitor;
        impl<'de> Visitor<'de> for AnnotationsVisitor {
            type Value = RawAnnotations;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map of annotations")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawAnnotations, A::Error> {
                let mut annotations = RawAnnotations::default();
                while let Some(AnnotationKey(key)) = map.next_key()? {
                    match key {
                        None => {
                            map.next_value::<IgnoredAny>()?;
                        }
                        Some(key) => annotations.insert(key, map.next_value()?),
                    }
                }
                Ok(annotations)
            }
        }
        raw.deserialize_map(AnnotationsVisitor)
    }
}

/// Maximum number of Signpost annotations that are stored per object. Signpost knows far fewer annotations.
const MAX_ANNOTATIONS: usize = 32;

impl RawAnnotations {
    /// Adds an annotation; `key` is its name after [`ANNOTATION_PREFIX`].
    pub(super) fn insert(&mut self, key: String, value: Option<String>) {
        if key == "export" {
            self.export = value;
        } else if self.settings.len() < MAX_ANNOTATIONS {
            self.settings.extend(value.map(|value| (key, value)));
        }
    }
}

/// Name of an annotation after [`ANNOTATION_PREFIX`]; `None` for annotations of others.
struct AnnotationKey(Option<String>);

impl<'de> Deserialize<'de> for AnnotationKey {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct AnnotationKeyVisitor;
        impl Visitor<'_> for AnnotationKeyVisitor {
            type Value = AnnotationKey;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the key of an annotation")
            }
            fn visit_str<E>(self, key: &str) -> Result<AnnotationKey, E> {
                Ok(AnnotationKey(key.strip_prefix(ANNOTATION_PREFIX).map(str::to_owned)))
            }
        }
        raw.deserialize_str(AnnotationKeyVisitor)
    }
}

impl<'de> Deserialize<'de> for RawLabels {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct LabelsVisitor;
        impl<'de> Visitor<'de> for LabelsVisitor {
            type Value = RawLabels;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a map of labels")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawLabels, A::Error> {
                let mut labels = RawLabels::default();
                while let Some(key) = map.next_key()? {
                    match key {
                        LabelKey::ServiceName => labels.service_name = map.next_value()?,
                        LabelKey::ManagedBy => labels.managed_by = map.next_value()?,
                        LabelKey::Multicluster => {
                            labels.multicluster = true;
                            map.next_value::<IgnoredAny>()?;
                        }
                        LabelKey::Other => {
                            map.next_value::<IgnoredAny>()?;
                        }
                    }
                }
                Ok(labels)
            }
        }
        raw.deserialize_map(LabelsVisitor)
    }
}

pub(super) enum LabelKey {
    ServiceName,
    ManagedBy,
    Multicluster,
    Other,
}

impl LabelKey {
    pub(super) fn parse(key: &str) -> LabelKey {
        match key {
            "kubernetes.io/service-name" => LabelKey::ServiceName,
            "endpointslice.kubernetes.io/managed-by" => LabelKey::ManagedBy,
            _ if key.starts_with("multicluster.kubernetes.io/") => LabelKey::Multicluster,
            _ => LabelKey::Other,
        }
    }
}

impl<'de> Deserialize<'de> for LabelKey {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct LabelKeyVisitor;
        impl Visitor<'_> for LabelKeyVisitor {
            type Value = LabelKey;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the key of a label")
            }
            fn visit_str<E>(self, key: &str) -> Result<LabelKey, E> {
                Ok(LabelKey::parse(key))
            }
        }
        raw.deserialize_identifier(LabelKeyVisitor)
    }
}

/// String, or `None` for a value of another type.
struct OptionalText(Option<Arc<str>>);

impl<'de> Deserialize<'de> for OptionalText {
    fn deserialize<D: Deserializer<'de>>(raw: D) -> Result<Self, D::Error> {
        struct AnyValueVisitor;
        impl<'de> Visitor<'de> for AnyValueVisitor {
            type Value = OptionalText;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("anything")
            }
            fn visit_str<E>(self, text: &str) -> Result<OptionalText, E> {
                Ok(OptionalText(Some(text.into())))
            }
            fn visit_bool<E>(self, _: bool) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_i64<E>(self, _: i64) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_u64<E>(self, _: u64) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_f64<E>(self, _: f64) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_unit<E>(self) -> Result<OptionalText, E> {
                Ok(OptionalText(None))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<OptionalText, A::Error> {
                while seq.next_element::<IgnoredAny>()?.is_some() {}
                Ok(OptionalText(None))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<OptionalText, A::Error> {
                while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
                Ok(OptionalText(None))
            }
        }
        raw.deserialize_any(AnyValueVisitor)
    }
}
