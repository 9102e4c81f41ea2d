//! Secrets that register clusters: validation and conversion into credentials.
//!
//! Authors of such Secrets are not trusted with this machine. Their kubeconfig may name an API server and
//! contain credentials for it. It must not make Signpost run a program, read a file or connect through
//! another server. A new kubeconfig is therefore built from the fields that are known to be harmless. Error
//! messages never quote a Secret's data.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use k8s_openapi::ByteString;
use kube::config::{AuthInfo, Cluster, Context, Kubeconfig, NamedAuthInfo, NamedCluster, NamedContext};
use serde::Deserialize;
use signpost_core::model::{Label, Region};
use signpost_core::settings::{Credentials, MAX_CLUSTERS, Registration, RegistrationConflict};

use crate::config::is_topology;

/// Label of the Secrets that register clusters. Its value does not matter.
pub const LABEL: &str = "signpost.dev/cluster";
/// Annotation with the cluster's region. Without it, the region comes from the labels of the nodes.
const REGION_ANNOTATION: &str = "signpost.dev/region";
/// Key of the kubeconfig in the Secret's `data`.
const KUBECONFIG_KEY: &str = "kubeconfig";
/// Maximum size of a kubeconfig in bytes. One with two certificates and a key has 8 kB.
const MAX_KUBECONFIG_SIZE: usize = 64 << 10;
/// Name of the cluster, user and context in the generated kubeconfig.
const ENTRY_NAME: &str = "registered";

/// Reason why a Secret cannot register its cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error(
        "metadata.name is not a DNS label (1 to 63 lower-case letters, digits and inner hyphens), \
         which a cluster's name must be"
    )]
    InvalidName,
    #[error("metadata.name is already the name of a cluster in the configuration")]
    NameTaken,
    #[error("the limit of {MAX_CLUSTERS} clusters is reached")]
    TooManyClusters,
    #[error(
        "metadata.annotations[{REGION_ANNOTATION}] is not a region name (1 to 63 letters, digits and inner `-`, `_`, `.`)"
    )]
    InvalidRegion,
    #[error("data cannot be decoded; expected base64 strings")]
    InvalidObject,
    #[error("data.{KUBECONFIG_KEY} is missing")]
    NoKubeconfig,
    #[error("data.{KUBECONFIG_KEY} exceeds the limit of {MAX_KUBECONFIG_SIZE} bytes")]
    KubeconfigTooLarge,
    /// Invalid YAML or a field of a wrong type, with its line and column if known.
    #[error("data.{KUBECONFIG_KEY} is not a valid kubeconfig{}", format_position(.0))]
    InvalidKubeconfig(Option<(u64, u64)>),
    #[error("data.{KUBECONFIG_KEY}: {field} is missing or undefined")]
    MissingField { field: String },
    #[error("data.{KUBECONFIG_KEY}: {field} is not allowed in a registration Secret")]
    ForbiddenField { field: String },
    #[error("data.{KUBECONFIG_KEY}: {field} is not an https:// URL with a host and an optional port")]
    InvalidServer { field: String },
    #[error(
        "data.{KUBECONFIG_KEY}: {field} refers to a loopback, link-local, multicast or unspecified address; \
         clusterSecrets.localServers: true allows it"
    )]
    LocalServer { field: String },
    #[error("data.{KUBECONFIG_KEY}: certificate-authority-data, client-certificate-data or client-key-data is invalid")]
    InvalidCredentials,
}

fn format_position(position: &Option<(u64, u64)>) -> String {
    position.map_or(String::new(), |(line, column)| format!(" (line {line}, column {column})"))
}

impl SecretError {
    pub const REASONS: [&str; 6] = ["name", "object", "kubeconfig", "forbidden", "server", "limit"];

    /// Returns the metric's label, one of [`REASONS`](SecretError::REASONS).
    pub fn reason(&self) -> &'static str {
        match self {
            SecretError::InvalidName | SecretError::NameTaken => "name",
            SecretError::InvalidRegion | SecretError::InvalidObject | SecretError::NoKubeconfig => "object",
            SecretError::InvalidKubeconfig(_) | SecretError::MissingField { .. } | SecretError::InvalidCredentials => {
                "kubeconfig"
            }
            SecretError::ForbiddenField { .. } => "forbidden",
            SecretError::InvalidServer { .. } | SecretError::LocalServer { .. } => "server",
            SecretError::KubeconfigTooLarge | SecretError::TooManyClusters => "limit",
        }
    }
}

impl From<RegistrationConflict> for SecretError {
    fn from(conflict: RegistrationConflict) -> SecretError {
        match conflict {
            RegistrationConflict::NameTaken => SecretError::NameTaken,
            RegistrationConflict::TooManyClusters => SecretError::TooManyClusters,
        }
    }
}

#[derive(Deserialize)]
struct RegistrationSecret {
    metadata: SecretMetadata,
    data: Option<SecretData>,
}

#[derive(Deserialize)]
struct SecretMetadata {
    annotations: Option<BTreeMap<String, String>>,
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct SecretData {
    kubeconfig: Option<ByteString>,
}

/// Parses the Secret `name` into a cluster's registration. `local_servers` permits loopback and link-local API servers.
pub fn read(name: &str, raw: &[u8], local_servers: bool) -> Result<(Label, Registration), SecretError> {
    let name = Label::parse(name).map_err(|_| SecretError::InvalidName)?;
    let RegistrationSecret { metadata, data } = serde_json::from_slice(raw).map_err(|_| SecretError::InvalidObject)?;
    let region = metadata.annotations.and_then(|mut all| all.remove(REGION_ANNOTATION));
    if region.as_deref().is_some_and(|region| !is_topology(region)) {
        return Err(SecretError::InvalidRegion);
    }
    let ByteString(text) = data.and_then(|data| data.kubeconfig).ok_or(SecretError::NoKubeconfig)?;
    if text.len() > MAX_KUBECONFIG_SIZE {
        return Err(SecretError::KubeconfigTooLarge);
    }
    let text = str::from_utf8(&text).map_err(|_| SecretError::InvalidKubeconfig(None))?;
    let credentials = Some(build_credentials(text, local_servers)?);
    let region = region.map(|region| Region(Arc::from(region)));
    Ok((name, Registration { credentials, region, labels: metadata.labels.unwrap_or_default() }))
}

/// Validates the kubeconfig `text` and returns a copy with only the current context's server, TLS data and token.
fn build_credentials(text: &str, local_servers: bool) -> Result<Credentials, SecretError> {
    use kube::config::KubeconfigError::Parse;
    let kubeconfig = Kubeconfig::from_yaml(text).map_err(|error| match error {
        Parse(yaml) => SecretError::InvalidKubeconfig(yaml.location().map(|at| (at.line(), at.column()))),
        _ => SecretError::InvalidKubeconfig(None),
    })?;
    // Unused contexts are checked, too. Otherwise, forbidden fields would surface only after a change of the context.
    for (i, named) in kubeconfig.clusters.iter().enumerate() {
        let cluster = named
            .cluster
            .as_ref()
            .ok_or_else(|| SecretError::MissingField { field: format!("clusters[{i}].cluster") })?;
        check_cluster(cluster, local_servers, &format!("clusters[{i}].cluster"))?;
    }
    for (i, named) in kubeconfig.auth_infos.iter().enumerate() {
        if let Some(user) = &named.auth_info {
            check_user(user, &format!("users[{i}].user"))?;
        }
    }

    let current = kubeconfig.current_context.filter(|name| !name.is_empty()).ok_or(missing("current-context"))?;
    let context = kubeconfig.contexts.into_iter().find(|named| named.name == current);
    let context = context.and_then(|named| named.context).ok_or(missing("current-context"))?;
    let cluster = kubeconfig.clusters.into_iter().find(|named| named.name == context.cluster);
    let cluster = cluster.and_then(|named| named.cluster).ok_or(missing("the current context's cluster"))?;
    // Without a user, the API server would treat requests as anonymous and answer 401 without a reason.
    let user = context.user.ok_or(missing("the current context's user"))?;
    let user = kubeconfig.auth_infos.into_iter().find(|named| named.name == user);
    let user = user.and_then(|named| named.auth_info).ok_or(missing("the current context's user"))?;

    let cluster = Cluster {
        server: cluster.server,
        certificate_authority_data: cluster.certificate_authority_data,
        tls_server_name: cluster.tls_server_name,
        ..Cluster::default()
    };
    let user = AuthInfo {
        token: user.token,
        client_certificate_data: user.client_certificate_data,
        client_key_data: user.client_key_data,
        ..AuthInfo::default()
    };
    let context = Context { cluster: ENTRY_NAME.to_owned(), user: Some(ENTRY_NAME.to_owned()), ..Context::default() };
    let kubeconfig = Kubeconfig {
        clusters: vec![NamedCluster { name: ENTRY_NAME.to_owned(), cluster: Some(cluster), ..NamedCluster::default() }],
        auth_infos: vec![NamedAuthInfo {
            name: ENTRY_NAME.to_owned(),
            auth_info: Some(user),
            ..NamedAuthInfo::default()
        }],
        contexts: vec![NamedContext { name: ENTRY_NAME.to_owned(), context: Some(context), ..NamedContext::default() }],
        current_context: Some(ENTRY_NAME.to_owned()),
        ..Kubeconfig::default()
    };
    let text = serde_json::to_string(&kubeconfig).map_err(|_| SecretError::InvalidKubeconfig(None))?;
    Ok(Credentials::new(&text))
}

fn missing(field: &str) -> SecretError {
    SecretError::MissingField { field: field.to_owned() }
}

/// Rejects forbidden kubeconfig fields. `fields` has (name, is set) pairs; `path` is that of their parent.
fn forbid(fields: &[(&str, bool)], path: &str) -> Result<(), SecretError> {
    match fields.iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => Err(SecretError::ForbiddenField { field: format!("{path}.{name}") }),
        None => Ok(()),
    }
}

fn check_cluster(cluster: &Cluster, local_servers: bool, path: &str) -> Result<(), SecretError> {
    forbid(
        &[
            ("insecure-skip-tls-verify", cluster.insecure_skip_tls_verify == Some(true)),
            ("certificate-authority", is_set(&cluster.certificate_authority)),
            ("proxy-url", is_set(&cluster.proxy_url)),
        ],
        path,
    )?;
    let field = format!("{path}.server");
    let Some(server) = &cluster.server else { return Err(SecretError::MissingField { field }) };
    match is_local_server(server) {
        None => Err(SecretError::InvalidServer { field }),
        Some(true) if !local_servers => Err(SecretError::LocalServer { field }),
        Some(_) => Ok(()),
    }
}

/// Reports whether the URL of an API server has a local host. `None`: it is no plain `https://` URL with a valid host.
fn is_local_server(server: &str) -> Option<bool> {
    let url: http::Uri = server.parse().ok()?;
    let authority = url.authority()?;
    if url.scheme_str() != Some("https") || authority.as_str().contains('@') || url.query().is_some() {
        return None;
    }
    is_local_host(authority.host())
}

fn check_user(user: &AuthInfo, path: &str) -> Result<(), SecretError> {
    forbid(
        &[
            ("exec", user.exec.is_some()),
            ("auth-provider", user.auth_provider.is_some()),
            ("tokenFile", is_set(&user.token_file)),
            ("client-certificate", is_set(&user.client_certificate)),
            ("client-key", is_set(&user.client_key)),
            ("username", is_set(&user.username)),
            ("password", user.password.is_some()),
            ("as", is_set(&user.impersonate)),
            ("as-uid", is_set(&user.impersonate_uid)),
            ("as-groups", user.impersonate_groups.as_ref().is_some_and(|groups| !groups.is_empty())),
            ("as-user-extra", user.impersonate_user_extra.as_ref().is_some_and(|extra| !extra.is_empty())),
        ],
        path,
    )
}

fn is_set(field: &Option<String>) -> bool {
    field.as_ref().is_some_and(|value| !value.is_empty())
}

/// Reports whether a URL's host is local, such as a loopback or link-local address. `None`: `text` is not a valid host.
///
/// Names are not resolved, because the result could be another address when the connection is made.
fn is_local_host(text: &str) -> Option<bool> {
    let inner = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    if let Ok(address) = inner.unwrap_or(text).parse::<IpAddr>() {
        return Some(is_local(address));
    }
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let last = name.rsplit('.').next().unwrap_or_default();
    // A name whose last label is a number is an old notation of an address, such as 127.1 or 0x7f.1, which
    // the C library would accept.
    let is_number = last.starts_with("0x") || last.bytes().all(|byte| byte.is_ascii_digit());
    if inner.is_some() || last.is_empty() || is_number {
        return None;
    }
    Some(last == "localhost")
}

fn is_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => is_local_v4(address),
        IpAddr::V6(address) => {
            address.is_loopback()
                || address.is_unspecified()
                || address.is_multicast()
                || address.is_unicast_link_local()
                || embedded_ipv4(address).is_some_and(is_local_v4)
        }
    }
}

fn is_local_v4(address: Ipv4Addr) -> bool {
    address.is_loopback()
        || address.is_link_local()
        || address.is_multicast()
        || address.is_broadcast()
        // Network 0 (RFC 791): Linux connects to this machine.
        || address.octets()[0] == 0
}

/// Returns the embedded IPv4 address of a mapped (RFC 4291), compatible or translated (RFC 6052) address.
fn embedded_ipv4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    let segments = address.segments();
    let well_known = segments[..6] == [0x64, 0xff9b, 0, 0, 0, 0];
    let [.., a, b, c, d] = address.octets();
    if well_known { Some([a, b, c, d].into()) } else { address.to_ipv4() }
}

#[cfg(test)]
mod tests;
