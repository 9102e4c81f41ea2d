//! Settings of a process, and the checks before the start.

use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::{Api, ListParams};
use tokio::time::sleep;

use super::client::within;
use super::error::RunError;
use super::votes::lease_name;
use crate::controller::Settings;

/// Time between two attempts to reach the federation API at the start.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of one `signpost federate` process.
#[derive(Debug, Clone)]
pub struct ProcessSettings {
    pub federation: Settings,
    /// Name of this instance in its Leases, such as the pod's name. Each instance needs its own.
    pub identity: String,
    /// Address of the HTTP server for metrics, health checks and the status.
    pub admin: Option<SocketAddr>,
    /// Names under which clients may reach this server, in lower case. IP addresses and `localhost` are always accepted.
    pub admin_hosts: Vec<String>,
}

impl ProcessSettings {
    /// Reports the first unusable setting.
    pub fn check(&self) -> Result<(), RunError> {
        let Settings { federation, zone, namespace, .. } = &self.federation;
        let lease = lease_name(&self.identity);
        let checks = [
            ("federation", federation, is_label_value(federation), "up to 63 letters, digits, '-', '_' and '.'"),
            ("zone", zone, is_dns_name(zone), "a DNS name in lower case without a final dot"),
            ("namespace", namespace, is_dns_label(namespace), "up to 63 lower-case letters, digits and '-'"),
            ("identity", &self.identity, is_dns_name(&lease), "lower-case letters, digits, '-' and '.'"),
        ];
        match checks.into_iter().find(|(_, _, is_valid, _)| !is_valid) {
            Some((name, value, _, expected)) => Err(RunError::InvalidSetting { name, value: value.clone(), expected }),
            None => Ok(()),
        }
    }
}

/// Reports whether `text` is a valid, non-empty Kubernetes label value. An empty value would select nothing.
fn is_label_value(text: &str) -> bool {
    let octets = text.as_bytes();
    octets.len() <= 63
        && octets.first().is_some_and(u8::is_ascii_alphanumeric)
        && octets.last().is_some_and(u8::is_ascii_alphanumeric)
        && octets.iter().all(|octet| octet.is_ascii_alphanumeric() || matches!(octet, b'-' | b'_' | b'.'))
}

/// Reports whether the text is a label according to RFC 1123, in lower case.
fn is_dns_label(text: &str) -> bool {
    let has_valid_octets = text.bytes().all(|octet| matches!(octet, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    (1..=63).contains(&text.len()) && !text.starts_with('-') && !text.ends_with('-') && has_valid_octets
}

fn is_dns_name(text: &str) -> bool {
    text.len() <= 253 && text.split('.').all(is_dns_label)
}

/// Waits until the federation's API server responds, and checks that it has no Nodes. It must only store the federated
/// workloads; with Nodes, it would also run their Pods.
pub async fn check_federation(client: &Client) -> Result<(), RunError> {
    let nodes: Api<Node> = Api::all(client.clone());
    let mut is_logged = false;
    loop {
        match within(REQUEST_TIMEOUT, nodes.list_metadata(&ListParams::default().limit(1))).await {
            Ok(list) => {
                let Some(node) = list.items.into_iter().next() else { return Ok(()) };
                return Err(RunError::HasNodes(node.metadata.name.unwrap_or_default()));
            }
            Err(_) if is_logged => {}
            Err(error) => tracing::warn!(error, "cannot list the Nodes of the federation API, retrying"),
        }
        is_logged = true;
        sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_settings_are_named() {
        let settings = |federation: &str, zone: &str, namespace: &str, identity: &str| ProcessSettings {
            federation: Settings {
                federation: federation.to_owned(),
                zone: zone.to_owned(),
                dead_after: Duration::from_secs(300),
                namespace: namespace.to_owned(),
                secret_namespace: String::new(),
            },
            identity: identity.to_owned(),
            admin: None,
            admin_hosts: Vec::new(),
        };
        for (settings, unusable) in [
            (settings("My_fed.1", "fed.example.com", "signpost", "signpost-0"), None),
            (settings("", "fed.example.com", "signpost", "signpost-0"), Some("federation")),
            (settings("-fed", "fed.example.com", "signpost", "signpost-0"), Some("federation")),
            (settings("fed", "fed.example.com.", "signpost", "signpost-0"), Some("zone")),
            (settings("fed", "fed.example.com", "a.b", "signpost-0"), Some("namespace")),
            (settings("fed", "fed.example.com", "signpost", ""), Some("identity")),
            (settings("fed", "fed.example.com", "signpost", "My host"), Some("identity")),
        ] {
            let found = match settings.check() {
                Ok(()) => None,
                Err(RunError::InvalidSetting { name, .. }) => Some(name),
                Err(error) => panic!("{error}"),
            };
            assert_eq!(found, unusable, "{settings:?}");
        }
    }
}
