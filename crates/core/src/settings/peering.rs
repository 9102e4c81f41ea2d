//! Settings for peers: instances that serve a reduced copy of their own cluster to each other. See docs/peers.md.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::SocketAddr;

use super::values::{earlier_use, host_and_port, socket_address};
use super::{ClusterConfig, ClusterSource, Key, ZoneConfig};
use crate::dns::names::Name;
use crate::model::{ClusterId, Label};

/// Port on which an instance serves its peers by default.
const DEFAULT_PORT: u16 = 8057;
/// Maximum number of keys of one cluster. A rotation needs two.
const MAX_KEYS: usize = 8;
/// Start of each Ed25519 SubjectPublicKeyInfo (RFC 8410 section 4) in base64.
const PUBLIC_KEY_PREFIX: &str = "MCowBQYDK2VwAyEA";

/// Settings with which this instance serves its own cluster to its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeeringConfig {
    pub identity: PeerIdentity,
    /// Address of the listening socket.
    pub address: SocketAddr,
    /// Clusters that may read, by their public keys.
    pub readers: BTreeMap<String, Label>,
}

/// Key of this instance, with the name of the cluster that lists it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PeerIdentity {
    pub cluster: Label,
    pub key: PeerKey,
}

/// Ed25519 key pair. `Debug` shows only the public key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PeerKey {
    /// SubjectPublicKeyInfo in base64, as in the output of `openssl pkey -pubout`.
    pub public: String,
    /// Private key in the format PKCS #8 (RFC 5958).
    pub pkcs8: Vec<u8>,
}

/// Way to the instances of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PeerLink {
    /// `HOST:PORT`, with an IP address or a name.
    pub address: String,
    /// Public keys of which the peer must have one.
    pub keys: Vec<String>,
    /// Identity of this instance; `None` in a file without the section `peering`, which only commands can use.
    pub identity: Option<PeerIdentity>,
}

impl fmt::Debug for PeerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerKey({})", self.public)
    }
}

impl PeerLink {
    /// Returns the address without the port and without the brackets of IPv6.
    pub fn host(&self) -> &str {
        self.address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']'])
    }
}

/// Content of the section `peering` and of each cluster's key `peer`.
#[derive(Default)]
pub(super) struct Peers {
    /// Source of each cluster with the key `peer`, by the path of its entry. `kubeconfig` and `inCluster` take precedence.
    pub sources: HashMap<String, ClusterSource>,
    /// Cluster that lists the key of this instance.
    pub key_owner: Option<ClusterId>,
    /// Settings for serving the own cluster; `None` if its entry has no address.
    pub serving: Option<PeeringConfig>,
}

/// Key `peer` of one cluster.
struct PeerEntry {
    cluster: ClusterId,
    /// Path of the cluster's entry, such as `clusters[1]`.
    path: String,
    address: Option<String>,
    keys: Vec<String>,
}

impl PeerEntry {
    /// Reads the key `peer` in the `entries` of `clusters`. Also returns the name of the cluster of each public key.
    fn read_all(entries: &[Key<'_>]) -> (Vec<PeerEntry>, BTreeMap<String, Label>) {
        let mut listed = Vec::new();
        let mut readers = BTreeMap::new();
        let mut uses = HashMap::new();
        for (cluster, entry) in (0..).map(ClusterId).zip(entries) {
            let Some(peer) = entry.key("peer").if_set() else { continue };
            let keys = peer.required("keys").values(MAX_KEYS, "keys", public_key);
            for key in &keys {
                if let Some(first) = earlier_use(&mut uses, key.clone(), &entry.path) {
                    peer.key("keys").report(format!("{first} already has the key {key}; each cluster needs its own"));
                }
                // `ClusterConfig::read` reports an invalid name.
                if let Some(Ok(name)) = entry.key("name").text().map(Label::parse) {
                    readers.insert(key.clone(), name);
                }
            }
            let address = peer
                .key("address")
                .if_set()
                .map(|at| at.parse(|text| host_and_port(text, DEFAULT_PORT)).unwrap_or_default());
            listed.push(PeerEntry { cluster, path: entry.path.clone(), address, keys });
        }
        (listed, readers)
    }
}

impl PeerIdentity {
    /// Returns the identity of the cluster that lists `key`, or the error message if none does.
    fn find(key: PeerKey, readers: &BTreeMap<String, Label>) -> Result<PeerIdentity, String> {
        match readers.get(&key.public) {
            Some(cluster) => Ok(PeerIdentity { cluster: cluster.clone(), key }),
            None => Err(format!("add the public key {} to `peer.keys` of this instance's cluster", key.public)),
        }
    }
}

impl Peers {
    /// Reads the section `at`, and the key `peer` in the `entries` of `clusters`.
    pub fn read(at: &Key<'_>, entries: &[Key<'_>]) -> Peers {
        let file = at.required("key");
        let key = file.relative_path().and_then(|path| file.check(at.document.machine.peer_key(&path)));
        let address = at.key("address").parse(socket_address).unwrap_or(([0; 4], DEFAULT_PORT).into());
        let own_source =
            at.key("kubeconfig").if_set().map_or(ClusterSource::InCluster, |at| ClusterSource::read_kubeconfig(&at));

        let (listed, readers) = PeerEntry::read_all(entries);
        let identity = key.and_then(|key| file.check(PeerIdentity::find(key, &readers)));

        let mut peers = Peers::default();
        for entry in listed {
            // The entry that lists the key of this instance is its own cluster.
            let own_identity = identity.clone().filter(|identity| entry.keys.contains(&identity.key.public));
            if own_identity.is_some() && peers.key_owner.is_none() {
                peers.key_owner = Some(entry.cluster);
            }
            let source = match (entry.address, own_identity) {
                (None, _) => ClusterSource::Reader,
                (Some(address), None) => {
                    ClusterSource::Peer(Box::new(PeerLink { address, keys: entry.keys, identity: identity.clone() }))
                }
                // This instance reads its own cluster from the API server, and serves it to the peers.
                (Some(_), Some(identity)) => {
                    peers.serving = Some(PeeringConfig { identity, address, readers: readers.clone() });
                    own_source.clone()
                }
            };
            peers.sources.insert(entry.path, source);
        }
        peers
    }

    /// Returns the cluster of this instance. `named` is the one that the key `at` or `inCluster` selects.
    pub fn own_cluster(&self, at: &Key<'_>, named: Option<ClusterId>, clusters: &[ClusterConfig]) -> Option<ClusterId> {
        if let Some(id) = named
            && named != self.key_owner
        {
            let cluster = &clusters[id.index()];
            at.report_if(
                self.key_owner.is_some() || cluster.source.peer().is_some(),
                format_args!("this instance runs in {}, so `peering.key` must be a key of that cluster", cluster.name),
            );
        }
        self.key_owner.or(named)
    }

    /// Rejects addresses in the `zones`. After a restart of all instances, nobody could resolve them.
    pub fn check_addresses(entries: &[Key<'_>], zones: &[ZoneConfig]) {
        for entry in entries {
            let Some(peer) = entry.key("peer").if_set() else { continue };
            let at = peer.key("address");
            let Some((host, _port)) = at.text().and_then(|text| text.rsplit_once(':')) else { continue };
            let Ok(host) = Name::parse(&host.to_ascii_lowercase()) else { continue };
            if let Some(zone) = zones.iter().find(|zone| host.is_at_or_below(&zone.name)) {
                at.report(format_args!(
                    "the name is in the zone {}, which is not served before the peers are read; use an IP address or a \
                     name in another zone",
                    zone.name
                ));
            }
        }
    }
}

/// Parses a public key. The error does not quote the text, which may be a private key.
fn public_key(text: &str) -> Result<String, String> {
    let digits = text.strip_prefix(PUBLIC_KEY_PREFIX).and_then(|rest| rest.strip_suffix('=')).unwrap_or_default();
    let is_base64 = digits.chars().all(|digit| digit.is_ascii_alphanumeric() || matches!(digit, '+' | '/'));
    if digits.len() != 43 || !is_base64 {
        return Err(format!("expected a public key from `signpost keys peer`: 60 characters, {PUBLIC_KEY_PREFIX}..."));
    }
    Ok(text.to_owned())
}
