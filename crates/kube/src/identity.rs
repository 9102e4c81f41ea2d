//! Cluster identity: the UID of the namespace kube-system.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::error::ApiError;

/// Registry of which source (task that reads one cluster) owns each cluster UID, with at most one entry per source. A UID
/// has only one owner, because two names for the same cluster would count each of its endpoints twice.
#[derive(Debug, Default)]
pub struct Identities {
    owners: Mutex<HashMap<String, UidOwner>>,
}

/// Cluster name that has claimed a cluster UID (the UID of the namespace kube-system).
#[derive(Debug, Clone, PartialEq, Eq)]
struct UidOwner {
    name: String,
    /// True for clusters that are registered by a Secret. Their API server may report any UID, so they must
    /// not block a configured cluster.
    is_registered: bool,
}

impl Identities {
    /// Makes `claimant` the owner of the cluster UID `uid`, or fails if it has another owner. As an exception, a cluster
    /// from the configuration file takes the UID from a cluster that a Secret has registered.
    fn claim(&self, uid: &str, claimant: &UidOwner) -> Result<(), ApiError> {
        let mut owners = self.owners.lock().unwrap_or_else(PoisonError::into_inner);
        let owner = owners.entry(uid.to_owned()).or_insert_with(|| claimant.clone());
        if owner.is_registered && !claimant.is_registered {
            *owner = claimant.clone();
        }
        if owner == claimant {
            Ok(())
        } else {
            Err(ApiError::DuplicateCluster { other: owner.name.clone(), uid: uid.to_owned() })
        }
    }

    fn release(&self, uid: &str, owner: &UidOwner) {
        let mut owners = self.owners.lock().unwrap_or_else(PoisonError::into_inner);
        if owners.get(uid) == Some(owner) {
            owners.remove(uid);
        }
    }
}

/// Expected identity (UID of the namespace kube-system) of one cluster. Once a UID is confirmed, an API server with another
/// UID is rejected. An operator can reset it in two ways: reload with a changed kubeconfig of the cluster,
/// or start the process without the cluster's snapshot.
#[derive(Debug)]
pub struct ClusterIdentity {
    owner: UidOwner,
    identities: Arc<Identities>,
    uid: Mutex<UidState>,
}

#[derive(Debug)]
struct UidState {
    known: Option<String>,
    /// True while the cluster is registered in [`Identities`] as the only owner of this UID.
    claimed: bool,
}

impl ClusterIdentity {
    /// Creates the identity of the cluster `name`. `known` is the UID from a snapshot or an earlier source.
    pub fn new(name: &str, is_registered: bool, identities: Arc<Identities>, known: Option<String>) -> ClusterIdentity {
        ClusterIdentity {
            owner: UidOwner { name: name.to_owned(), is_registered },
            identities,
            uid: Mutex::new(UidState { known, claimed: false }),
        }
    }

    /// Checks that the UID `got` from the API server is the known one, and that no other cluster name already has it.
    pub fn confirm(&self, got: &str) -> Result<(), ApiError> {
        let mut uid = self.uid.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = uid.known.as_deref().filter(|known| *known != got) {
            return Err(ApiError::OtherCluster { known: known.to_owned(), got: got.to_owned() });
        }
        // The UID is claimed again at each check, because a configured cluster may have replaced this source
        // as its owner.
        self.identities.claim(got, &self.owner)?;
        if !uid.claimed {
            *uid = UidState { known: Some(got.to_owned()), claimed: true };
        }
        Ok(())
    }
}

impl Drop for ClusterIdentity {
    fn drop(&mut self) {
        if let UidState { known: Some(uid), claimed: true } = self.uid.get_mut().unwrap_or_else(PoisonError::into_inner)
        {
            self.identities.release(uid, &self.owner);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_uid_belongs_to_one_name_and_a_name_to_one_uid() {
        let identities = Arc::new(Identities::default());
        let identity = |name| ClusterIdentity::new(name, false, Arc::clone(&identities), None);
        let a = identity("a");
        let b = identity("b");
        a.confirm("one").unwrap();
        a.confirm("one").unwrap();
        assert!(matches!(b.confirm("one"), Err(ApiError::DuplicateCluster { other, .. }) if other == "a"));
        b.confirm("two").unwrap();
        assert!(matches!(b.confirm("one"), Err(ApiError::OtherCluster { known, .. }) if known == "two"));
        assert!(matches!(a.confirm("three"), Err(ApiError::OtherCluster { .. })));
        drop(a);
        let restarted = identity("a");
        restarted.confirm("three").unwrap();
        identity("c").confirm("one").unwrap();
        // A UID from a snapshot is binding, but has no owner until it is confirmed.
        let restored = ClusterIdentity::new("d", false, Arc::clone(&identities), Some("four".to_owned()));
        assert!(matches!(restored.confirm("five"), Err(ApiError::OtherCluster { known, .. }) if known == "four"));
        identity("e").confirm("four").unwrap();
        restored.confirm("four").unwrap();
        assert!(matches!(identity("f").confirm("four"), Err(ApiError::DuplicateCluster { other, .. }) if other == "d"));
    }

    #[test]
    fn a_configured_cluster_replaces_a_registered_owner() {
        let identities = Arc::new(Identities::default());
        let identity = |name, is_registered| ClusterIdentity::new(name, is_registered, Arc::clone(&identities), None);
        let impostor = identity("impostor", true);
        let other = identity("other", true);
        let configured = identity("a", false);
        impostor.confirm("one").unwrap();
        assert!(matches!(other.confirm("one"), Err(ApiError::DuplicateCluster { other, .. }) if other == "impostor"));
        configured.confirm("one").unwrap();
        assert!(matches!(impostor.confirm("one"), Err(ApiError::DuplicateCluster { other, .. }) if other == "a"));
        drop(impostor);
        assert!(matches!(other.confirm("one"), Err(ApiError::DuplicateCluster { other, .. }) if other == "a"));
        drop(configured);
        other.confirm("one").unwrap();
    }
}
