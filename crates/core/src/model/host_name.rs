//! Host names that routes claim, and the key that identifies a service or a host name in all clusters.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{ALLOCATION_OVERHEAD, ServiceKey, is_host_name};

/// Host name such as `shop.example.com`, or wildcard such as `*.apps.example.com`: lower case, no final dot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostName(Arc<str>);

/// Error for a text that is not a [`HostName`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not a host name such as shop.example.com or *.apps.example.com")]
pub struct HostNameError;

/// Maximum length of a name without its final dot in octets (RFC 1035 section 2.3.4).
const MAX_LENGTH: usize = 253;

impl HostName {
    /// Parses a name in any case, with or without the final dot.
    pub fn parse(text: &str) -> Result<HostName, HostNameError> {
        let text = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let is_valid = text.len() <= MAX_LENGTH && is_host_name(text.strip_prefix("*.").unwrap_or(&text));
        if is_valid { Ok(HostName(text.into())) } else { Err(HostNameError) }
    }

    /// Returns the placeholder `*`, which is in no zone. Problems of routes without a host name are reported under it.
    pub fn unnamed() -> HostName {
        HostName("*".into())
    }

    /// Returns the placeholder that stands for all names of a candidate set, such as `shop.example.com and others #3`. No
    /// route can claim it.
    pub(crate) fn of_set(first_member: &HostName, number: u64) -> HostName {
        HostName(format!("{first_member} and others #{number}").into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the part of a wildcard after `*.`, or `None` for other names.
    pub fn wildcard_parent(&self) -> Option<&str> {
        self.0.strip_prefix("*.")
    }

    /// Reports whether `other` is this name or matches this wildcard. As in the Gateway API, `*` stands for one or
    /// more labels.
    pub fn covers(&self, other: &HostName) -> bool {
        self == other || self.0.strip_prefix('*').is_some_and(|suffix| other.0.ends_with(suffix))
    }

    /// Returns the ends by which names can [cover](HostName::covers) this one, longest first: `a.example.com`,
    /// `.example.com` and `.com`. Each is the [`suffix`](HostName::suffix) of such a name.
    pub fn suffixes(&self) -> impl Iterator<Item = &str> {
        let exact = self.wildcard_parent().is_none().then_some(&*self.0);
        exact.into_iter().chain(self.0.match_indices('.').map(|(dot, _)| &self.0[dot..]))
    }

    /// Returns the name without the `*` of a wildcard.
    pub fn suffix(&self) -> &str {
        self.0.trim_start_matches('*')
    }

    /// Returns the more specific name if one covers the other (Gateway API, "Hostname intersection").
    pub fn intersection<'a>(&'a self, other: &'a HostName) -> Option<&'a HostName> {
        if self.covers(other) { Some(other) } else { other.covers(self).then_some(self) }
    }
}

/// Identity of a federated service in all clusters: the key of its Services, or a host name that routes claim.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FederatedKey {
    Service(ServiceKey),
    Host(HostName),
}

/// Error for a text that is not a [`FederatedKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("is not NAMESPACE/SERVICE or a host name with a domain")]
pub struct FederatedKeyError;

impl FederatedKey {
    pub fn as_service(&self) -> Option<&ServiceKey> {
        match self {
            FederatedKey::Service(key) => Some(key),
            FederatedKey::Host(_) => None,
        }
    }

    pub fn as_host(&self) -> Option<&HostName> {
        match self {
            FederatedKey::Service(_) => None,
            FederatedKey::Host(host) => Some(host),
        }
    }

    /// Returns the number of the candidate set for which this key [stands](HostName::of_set), or `None` for a real name.
    pub(crate) fn set_number(&self) -> Option<u64> {
        let (_, number) = self.as_host()?.as_str().rsplit_once('#')?;
        number.parse().ok()
    }

    /// Returns the approximate size of the key's allocations in bytes.
    pub fn allocated_size(&self) -> usize {
        match self {
            FederatedKey::Service(key) => key.namespace.allocated_size() + key.name.allocated_size(),
            FederatedKey::Host(host) => host.0.len() + ALLOCATION_OVERHEAD,
        }
    }
}

impl From<ServiceKey> for FederatedKey {
    fn from(key: ServiceKey) -> FederatedKey {
        FederatedKey::Service(key)
    }
}

impl From<HostName> for FederatedKey {
    fn from(host: HostName) -> FederatedKey {
        FederatedKey::Host(host)
    }
}

impl FromStr for FederatedKey {
    type Err = FederatedKeyError;

    /// Parses `NAMESPACE/SERVICE` or a host name. A single label is rejected: it is usually a Service without its
    /// namespace.
    fn from_str(text: &str) -> Result<FederatedKey, FederatedKeyError> {
        if let Ok(service) = text.parse() {
            return Ok(FederatedKey::Service(service));
        }
        match HostName::parse(text) {
            Ok(host) if host.0.contains('.') => Ok(FederatedKey::Host(host)),
            Ok(_) | Err(_) => Err(FederatedKeyError),
        }
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for FederatedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FederatedKey::Service(key) => key.fmt(f),
            FederatedKey::Host(host) => host.fmt(f),
        }
    }
}

impl Serialize for HostName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for HostName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<HostName, D::Error> {
        let text = String::deserialize(deserializer)?;
        HostName::parse(&text).map_err(|error| de::Error::custom(format_args!("{text:?} {error}")))
    }
}

impl Serialize for FederatedKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for FederatedKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<FederatedKey, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(|error| de::Error::custom(format_args!("{text:?} {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_label_can_be_a_wildcard() {
        assert_eq!(HostName::parse("Shop.Example.com.").unwrap().as_str(), "shop.example.com");
        assert_eq!(HostName::parse("*.example.com").unwrap().wildcard_parent(), Some("example.com"));
        let long = format!("*.{}", ["x".repeat(62).as_str(); 4].join(".") + "x");
        for bad in ["", "*", "a.*.com", "*a.com", "*.*.com", "a..com", "a_b.com", "192.0.2.1", &long] {
            assert_eq!(HostName::parse(bad), Err(HostNameError), "{bad}");
        }
    }

    #[test]
    fn the_intersection_is_the_more_specific_name() {
        for (one, other, expected) in [
            ("a.example.com", "a.example.com", Some("a.example.com")),
            ("a.example.com", "b.example.com", None),
            ("*.example.com", "a.b.example.com", Some("a.b.example.com")),
            ("*.example.com", "*.b.example.com", Some("*.b.example.com")),
            ("*.example.com", "example.com", None),
            ("*.example.com", "anexample.com", None),
        ] {
            let [one, other] = [one, other].map(|text| HostName::parse(text).unwrap());
            assert_eq!(one.intersection(&other).map(HostName::as_str), expected, "{one} {other}");
            assert_eq!(other.intersection(&one).map(HostName::as_str), expected, "{other} {one}");
        }
    }

    #[test]
    fn a_key_is_a_service_or_a_host_name() {
        for text in ["shop/cart", "shop.example.com", "*.example.com"] {
            let key: FederatedKey = text.parse().unwrap();
            assert_eq!((key.to_string().as_str(), key.as_service().is_some()), (text, text.contains('/')));
        }
        for bad in ["cart", "cart.", "shop/", "shop/a.b", ""] {
            assert_eq!(bad.parse::<FederatedKey>(), Err(FederatedKeyError), "{bad}");
        }
    }
}
