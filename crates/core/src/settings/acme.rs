//! Settings for dynamic updates (RFC 2136), with which ACME clients store their DNS challenges (RFC 8555 section 8.4).

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;

use super::values::{earlier_use, is_not, pod_name, socket_address, zone_name};
use super::{ClusterConfig, Key, Schema, ZoneConfig};
use crate::dns::names::Name;
use crate::model::{ClusterId, Label};

/// Maximum number of keys. Each has its own ConfigMap in each cluster.
pub const MAX_ACME_KEYS: usize = 64;

/// Keys of the ACME clients, and the place where this instance stores their updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeConfig {
    /// Address for the updates, over UDP and TCP.
    pub listen: SocketAddr,
    pub keys: Vec<AcmeKey>,
    /// Cluster to which this instance writes; `None`: updates are refused if there are peers, and otherwise stay in memory.
    pub own_cluster: Option<ClusterId>,
}

/// TSIG key (RFC 8945) of an ACME client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeKey {
    /// Name in lower case, without a final dot.
    pub name: String,
    pub secret: TsigSecret,
    /// Names for which, and below which, the key may store challenges.
    pub suffixes: Vec<Name>,
}

/// Secret of a TSIG key. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TsigSecret(pub Vec<u8>);

impl fmt::Debug for TsigSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TsigSecret(..)")
    }
}

/// ConfigMaps of a cluster that hold the updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeStorage {
    pub namespace: Label,
    /// Names of the ConfigMaps, one for each key.
    pub names: Vec<String>,
}

impl AcmeKey {
    /// Reads an entry of `keys`. `used` has the names of the earlier entries.
    fn read(at: &Key<'_>, zones: &[ZoneConfig], used: &mut HashMap<String, String>) -> AcmeKey {
        // An invalid name is empty and already has an error.
        let name = at.required("name").parse(key_name).unwrap_or_default();
        if !name.is_empty()
            && let Some(first) = earlier_use(used, name.clone(), &at.path)
        {
            at.key("name").report(format!("the key {name} is listed twice, first as {first}"));
        }

        let file = at.required("secretFile");
        let secret = file.relative_path().and_then(|path| file.check(at.document.machine.tsig_secret(&path)));
        let suffixes = at.required("suffixes").values(256, "suffixes", |text| suffix(text, zones));
        at.key("suffixes").report_if(at.key("suffixes").is_empty_list(), "at least one suffix is needed");
        AcmeKey { name, secret: secret.unwrap_or_default(), suffixes }
    }

    pub fn config_map_name(&self) -> String {
        format!("acme.{}", self.name)
    }
}

impl AcmeConfig {
    /// Reads the section `acme`. This instance runs in `own_cluster`.
    pub(super) fn read(
        at: &Key<'_>,
        zones: &[ZoneConfig],
        clusters: &[ClusterConfig],
        own_cluster: Option<ClusterId>,
    ) -> AcmeConfig {
        let mut used = HashMap::new();
        let entries = at.required("keys").list(MAX_ACME_KEYS, "keys");
        let keys = entries.iter().map(|entry| AcmeKey::read(entry, zones, &mut used)).collect();
        at.key("keys").report_if(at.key("keys").is_empty_list(), "at least one key is needed");

        let own_cluster = own_cluster.filter(|id| clusters[id.index()].can_store_challenges());
        let has_peers = clusters.iter().any(|cluster| cluster.source.peer().is_some());
        let has_api_servers = clusters.iter().any(|cluster| cluster.source.is_api_server());
        at.report_if(
            own_cluster.is_none() && !has_peers && has_api_servers,
            "the top-level key `cluster` must name the cluster that stores this instance's updates: one with an API \
             server that exports Services or votes",
        );
        let listen = at.required("listen").parse(socket_address).unwrap_or(([0; 4], 0).into());
        AcmeConfig { listen, keys, own_cluster }
    }

    /// Reports whether a key may store challenges in a zone.
    pub(super) fn covers(&self, zone: &Name) -> bool {
        let mut suffixes = self.keys.iter().flat_map(|key| &key.suffixes);
        suffixes.any(|suffix| suffix.is_at_or_below(zone) || zone.is_at_or_below(suffix))
    }
}

/// Parses the name of a key, which becomes part of the name of a ConfigMap.
fn key_name(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    pod_name(&name)
        .map_err(|_| is_not(text, "a key name: letters, digits and inner hyphens or dots, as in cert-manager"))
}

/// Parses a suffix of a key. Its closest enclosing zone must be able to serve the challenges.
fn suffix(text: &str, zones: &[ZoneConfig]) -> Result<Name, String> {
    let name = zone_name(text).map_err(|_| is_not(text, "a domain name without a wildcard, as in shop.example.com"))?;
    let zone = zones.iter().filter(|zone| name.is_at_or_below(&zone.name)).max_by_key(|zone| zone.name.label_count());
    match zone.filter(|zone| zone.schema != Schema::Mcs) {
        None => Err(format!("{name} is in no zone that external clients may query")),
        Some(ZoneConfig { name: zone, acme_challenges: Some(_), .. }) => {
            Err(format!("the zone {zone} delegates its challenges; remove its `acmeChallenges`, or this suffix"))
        }
        Some(_) => Ok(name),
    }
}
