//! Settings for peers: instances that serve a reduced copy of their own cluster to each other. See docs/peers.md.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU16;

use super::values::{earlier_use, is_not, socket_address};
use super::{ClusterConfig, ClusterSource, Key, ZoneConfig};
use crate::dns::names::Name;
use crate::model::{ClusterId, Label, is_host_name};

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
    pub own: Option<ClusterId>,
    /// Settings for serving the own cluster; `None` if its entry has no address.
    pub serving: Option<PeeringConfig>,
}

impl Peers {
    /// Reads the section `at`, and the key `peer` in the `entries` of `clusters`.
    pub fn read(at: &Key<'_>, entries: &[Key<'_>]) -> Peers {
        let file = at.required("key");
        let key = file.relative_path().and_then(|path| file.check(at.document.machine.peer_key(&path)));
        let address = at.key("address").parse(socket_address).unwrap_or(([0; 4], DEFAULT_PORT).into());
        let own_source =
            at.key("kubeconfig").if_set().map_or(ClusterSource::InCluster, |at| ClusterSource::read_kubeconfig(&at));

        let mut listed = Vec::new();
        let mut readers = BTreeMap::new();
        let mut uses = HashMap::new();
        for (id, entry) in (0..).map(ClusterId).zip(entries) {
            let Some(peer) = entry.key("peer").if_set() else { continue };
            let keys = peer.required("keys").values(MAX_KEYS, "keys", public_key);
            for key in &keys {
                if let Some(first) = earlier_use(&mut uses, key.clone(), &entry.path) {
                    peer.key("keys").report(format!("{first} already has the key {key}; each cluster needs its own"));
                }
                let name = entry.key("name").text().and_then(|name| Label::parse(name).ok());
                readers.extend(name.map(|name| (key.clone(), name)));
            }
            let address = peer.key("address").if_set().map(|at| at.parse(peer_address).unwrap_or_default());
            listed.push((id, entry.path.clone(), address, keys));
        }
        let identity = key.and_then(|key| {
            let unlisted = || format!("add the public key {} to `peer.keys` of this instance's cluster", key.public);
            Some(PeerIdentity { cluster: file.check(readers.get(&key.public).ok_or_else(unlisted))?.clone(), key })
        });

        let mut peers = Peers::default();
        for (id, path, peer_address, keys) in listed {
            let own = identity.clone().filter(|own| keys.contains(&own.key.public));
            peers.own = peers.own.or(own.is_some().then_some(id));
            let source = match (peer_address, own) {
                (None, _) => ClusterSource::Reader,
                (Some(address), None) => {
                    ClusterSource::Peer(PeerLink { address, keys, identity: identity.clone() }.into())
                }
                (Some(_), Some(identity)) => {
                    peers.serving = Some(PeeringConfig { identity, address, readers: readers.clone() });
                    own_source.clone()
                }
            };
            peers.sources.insert(path, source);
        }
        peers
    }

    /// Returns the cluster of this instance. `named` is the one that the key `at` or `inCluster` selects.
    pub fn own_cluster(&self, at: &Key<'_>, named: Option<ClusterId>, clusters: &[ClusterConfig]) -> Option<ClusterId> {
        if let Some(cluster) = named.filter(|id| Some(*id) != self.own).map(|id| &clusters[id.index()]) {
            at.report_if(
                self.own.is_some() || cluster.source.peer().is_some(),
                format_args!("this instance runs in {}, so `peering.key` must be a key of that cluster", cluster.name),
            );
        }
        self.own.or(named)
    }

    /// Rejects addresses in the `zones`. After a restart of all instances, nobody could resolve them.
    pub fn check_addresses(entries: &[Key<'_>], zones: &[ZoneConfig]) {
        for at in entries.iter().filter_map(|entry| entry.key("peer").if_set()).map(|peer| peer.key("address")) {
            let host = at.text().and_then(|text| Name::parse(&text.rsplit_once(':')?.0.to_ascii_lowercase()).ok());
            if let Some(zone) = host.and_then(|host| zones.iter().find(|zone| host.is_at_or_below(&zone.name))) {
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
    match digits.len() == 43 && digits.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/')) {
        true => Ok(text.to_owned()),
        false => Err(format!("expected a public key from `signpost keys peer`: 60 characters, {PUBLIC_KEY_PREFIX}...")),
    }
}

fn peer_address(text: &str) -> Result<String, String> {
    let lower = text.to_ascii_lowercase();
    let (host, port) = lower.rsplit_once(':').unwrap_or_default();
    let is_name = is_host_name(host.strip_suffix('.').unwrap_or(host)) && host.contains(char::is_alphabetic);
    let is_ip = socket_address(text).is_ok_and(|address| !address.ip().is_unspecified());
    match is_ip || is_name && port.parse::<NonZeroU16>().is_ok() {
        true => Ok(lower),
        false => Err(is_not(text, "an IP address or a host name with a port, as in 192.0.2.1:8057")),
    }
}
