//! DNS labels, and the keys of services, which consist of two labels.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::text::{MAX_QUOTED, clip};

/// Lower-case LDH label of 1 to 63 octets (RFC 9499). Kubernetes calls it an RFC 1123 label.
#[derive(Clone)]
pub struct Label(LabelRepr);

/// Approximate number of bytes that an `Arc<str>` allocates in addition to its text.
pub const ALLOCATION_OVERHEAD: usize = 32;

/// Storage of a [`Label`]. A list of a million Services has millions of labels, so short ones need no allocation.
#[derive(Clone)]
enum LabelRepr {
    Short { length: u8, octets: [u8; Label::SHORT] },
    Long(Arc<str>),
}

/// Error for a text that is not a [`Label`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a DNS label (1 to 63 lower-case letters, digits and inner hyphens)")]
pub struct LabelError {
    pub text: String,
}

impl Label {
    pub fn parse(text: &str) -> Result<Label, LabelError> {
        if !is_label(text.as_bytes()) {
            // Limits the log line that a hostile object can cause; 80 characters show the mistake in any label.
            return Err(LabelError { text: clip(text, MAX_QUOTED) });
        }
        Ok(Label::from_valid(text.as_bytes()))
    }

    /// Makes a label from octets that are known to be valid. Only debug builds check them.
    pub fn from_valid(label: &[u8]) -> Label {
        debug_assert!(is_label(label));
        if label.len() > Label::SHORT {
            return Label(LabelRepr::Long(std::str::from_utf8(label).expect("a label is ASCII").into()));
        }
        let mut octets = [0; Label::SHORT];
        octets[..label.len()].copy_from_slice(label);
        Label(LabelRepr::Short { length: label.len() as u8, octets })
    }

    /// Longest label that is stored without an allocation, in octets.
    const SHORT: usize = 22;

    /// Returns the approximate size of the label's allocation in bytes. A short label has none.
    pub fn allocated_size(&self) -> usize {
        match &self.0 {
            LabelRepr::Short { .. } => 0,
            LabelRepr::Long(text) => text.len() + ALLOCATION_OVERHEAD,
        }
    }

    pub fn as_str(&self) -> &str {
        match &self.0 {
            LabelRepr::Short { .. } => std::str::from_utf8(self.as_bytes()).expect("a label is ASCII"),
            LabelRepr::Long(text) => text,
        }
    }

    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            LabelRepr::Short { length, octets } => &octets[..usize::from(*length)],
            LabelRepr::Long(text) => text.as_bytes(),
        }
    }
}

impl PartialEq for Label {
    fn eq(&self, other: &Label) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Label {}

impl PartialOrd for Label {
    fn partial_cmp(&self, other: &Label) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Label {
    fn cmp(&self, other: &Label) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl Hash for Label {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Label").field(&self.as_str()).finish()
    }
}

/// Reports whether `octets` are a valid [`Label`].
pub fn is_label(octets: &[u8]) -> bool {
    (1..=63).contains(&octets.len())
        && octets.first() != Some(&b'-')
        && octets.last() != Some(&b'-')
        && octets.iter().all(|octet| octet.is_ascii_lowercase() || octet.is_ascii_digit() || *octet == b'-')
}

/// Reports whether `text` consists of valid labels, separated by dots.
pub fn are_labels(text: &str) -> bool {
    text.split('.').all(|label| is_label(label.as_bytes()))
}

/// Reports whether `text` is a host name without the final dot. Its last label is not a number (RFC 1123
/// section 2.1), and it has at most 253 octets (RFC 1035 section 2.3.4).
pub fn is_host_name(text: &str) -> bool {
    const MAX_LENGTH: usize = 253;
    let ends_in_number = text.rsplit('.').next().is_some_and(|last| last.bytes().all(|b| b.is_ascii_digit()));
    text.len() <= MAX_LENGTH && !ends_in_number && are_labels(text)
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Label {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Label {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Label, D::Error> {
        let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
        Label::parse(&text).map_err(de::Error::custom)
    }
}

/// Namespace and name of a federated service. Services with the same key in several clusters are one service
/// ("namespace sameness").
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceKey {
    pub namespace: Label,
    pub name: Label,
}

/// Error for a text that is not a [`ServiceKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not NAMESPACE/SERVICE")]
pub struct ServiceKeyError;

impl FromStr for ServiceKey {
    type Err = ServiceKeyError;

    fn from_str(text: &str) -> Result<ServiceKey, ServiceKeyError> {
        let (namespace, name) = text.split_once('/').ok_or(ServiceKeyError)?;
        let namespace = Label::parse(namespace).map_err(|_| ServiceKeyError)?;
        let name = Label::parse(name).map_err(|_| ServiceKeyError)?;
        Ok(ServiceKey { namespace, name })
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Serialize for ServiceKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ServiceKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ServiceKey, D::Error> {
        let text = <std::borrow::Cow<'_, str>>::deserialize(deserializer)?;
        text.parse().map_err(|error| de::Error::custom(format_args!("{text:?} {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_of_any_length_compare_like_their_text() {
        let long: Vec<String> = [21, 22, 23, 63].iter().map(|length| "x".repeat(*length)).collect();
        let good = ["a", "my-service", "0", "1a"].into_iter().chain(long.iter().map(String::as_str));
        let labels: Vec<Label> = good.clone().map(|text| Label::parse(text).unwrap()).collect();
        for (label, text) in labels.iter().zip(good) {
            assert_eq!((label.as_str(), label.as_bytes()), (text, text.as_bytes()));
            assert_eq!((label.to_string(), format!("{label:?}")), (text.to_owned(), format!("Label({text:?})")));
            for other in &labels {
                assert_eq!(label.cmp(other), text.cmp(other.as_str()));
                assert_eq!(label == other, text == other.as_str());
            }
        }
        for bad in ["", "-a", "a-", "A", "a.b", "a_b", "ä", "a b", &"x".repeat(64)] {
            assert!(Label::parse(bad).is_err(), "{bad:?}");
        }
    }
}
