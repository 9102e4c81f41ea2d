//! Steps that turn new clusters into peers. The entry of a peer needs its public key and the address of its load balancer.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::json;

use super::file::ProductionFile;
use super::helm::HelmCommand;
use super::load_balancers::LoadBalancers;
use super::site::{PEER_KEY, Site};
use crate::config::peer_key;
use crate::setup::accounts::NAMESPACE;
use crate::setup::cluster::Cluster;
use crate::setup::error::{ClusterProblem, Error};
use crate::setup::object::KubeObject;
use crate::setup::plan::Progress;

/// Step that waits for the load balancers of new clusters, and lists the clusters in the file.
pub struct NewPeers {
    /// Configuration file as the earlier steps leave it.
    pub(super) file: ProductionFile,
    pub(super) peers: Vec<NewPeer>,
}

pub(super) struct NewPeer {
    pub cluster: Rc<Cluster>,
    /// Namespace and Secret with the private key, as far as the cluster lacks them.
    pub missing_objects: Vec<KubeObject>,
    public_key: String,
    /// Further lines for the entry in `clusters`, such as the region.
    settings: String,
}

/// Step that creates the key and the load balancers of one new cluster. An interrupted run may have created either already.
pub struct Preparation {
    /// Namespace and Secret for the key.
    pub(super) objects: Vec<KubeObject>,
    pub(super) load_balancers: Option<HelmCommand>,
}

impl NewPeers {
    pub fn describe(&self) -> String {
        let names: Vec<&str> = self.peers.iter().map(|peer| peer.cluster.name().as_str()).collect();
        format!("Write {} with {}.", self.file.path.display(), names.join(", "))
    }

    /// Carries out the step. A cluster whose load balancers get no addresses is skipped.
    pub async fn add_to_file(mut self, progress: &mut Progress) -> Result<(), Error> {
        for peer in &self.peers {
            match LoadBalancers::wait_for(&peer.cluster, &self.file).await {
                Ok(addresses) => {
                    self.file.add_peer(peer.cluster.name(), &peer.public_key, &addresses, &peer.settings)?;
                }
                Err(error) => progress.skip(&peer.cluster, error),
            }
        }
        Ok(self.file.take_edits().carry_out()?)
    }
}

impl NewPeer {
    /// Takes the key that the cluster has, or generates one. The private key is never written to this machine's disk.
    pub async fn new(site: &Site, settings: String) -> Result<NewPeer, Error> {
        let cluster = Rc::clone(&site.cluster);
        if site.peer_secret.exists() {
            let Some(public_key) = site.public_key() else {
                return Err(cluster.error(ClusterProblem::InvalidPeerKey { secret: site.peer_secret.name.clone() }));
            };
            return Ok(NewPeer { cluster, missing_objects: Vec::new(), public_key, settings });
        }

        let mut missing_objects = Vec::new();
        let metadata = json!({"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}});
        let namespace = KubeObject::new(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}));
        if namespace.find_in(&cluster).await?.is_none() {
            missing_objects.push(namespace);
        }
        let private_key = peer_key::generate().map_err(Error::Random)?;
        let public_key = peer_key::parse(&private_key).expect("a new key is valid").public;
        missing_objects.push(site.peer_secret.manifest(&BTreeMap::from([(PEER_KEY.to_owned(), private_key)])));
        Ok(NewPeer { cluster, missing_objects, public_key, settings })
    }
}

impl Preparation {
    /// Returns the line for the plan, or `None` if the cluster has everything.
    pub fn describe(&self) -> Option<String> {
        let needs_key = !self.objects.is_empty();
        let parts = match (needs_key, self.load_balancers.is_some()) {
            (true, true) => "a key for peers and the load balancers",
            (true, false) => "a key for peers",
            (false, true) => "the load balancers",
            (false, false) => return None,
        };
        Some(format!("create {parts} in the namespace {NAMESPACE}"))
    }

    pub async fn carry_out(&self, cluster: &Cluster) -> Result<(), Error> {
        for object in &self.objects {
            object.create_in(cluster).await?;
        }
        if let Some(command) = &self.load_balancers {
            command.run_or_print(cluster).await?;
        }
        Ok(())
    }
}
