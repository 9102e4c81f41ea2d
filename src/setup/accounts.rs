//! Service accounts of Signpost in a cluster, and the objects that belong to them.

use clap::ValueEnum;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::error::Error;
use super::object::KubeObject;
use super::text::items;

pub(super) const NAMESPACE: &str = "signpost";

/// API versions and kinds of the objects that show that somebody uses Signpost's namespace.
const KINDS_IN_USE: [(&str, &str); 7] = [
    ("v1", "Secret"),
    ("v1", "ServiceAccount"),
    ("v1", "Service"),
    ("v1", "Pod"),
    ("v1", "PersistentVolumeClaim"),
    ("apps/v1", "Deployment"),
    ("apps/v1", "StatefulSet"),
];

/// Service account of config/rbac whose token may leave the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Account {
    /// Reads a cluster
    Signpost,
    /// Also writes votes on the health of addresses
    SignpostVoter,
    /// Reads the Secrets that register clusters
    SignpostRegistration,
    /// Writes the objects of a federation
    SignpostFederate,
    /// Writes DNSEndpoints for ExternalDNS
    SignpostPublish,
}

impl Account {
    pub(super) fn name(self) -> String {
        self.to_possible_value().expect("no account is hidden").get_name().to_owned()
    }

    /// Returns the directory of the repository whose manifests create the account.
    pub(super) fn manifest_directory(self) -> &'static str {
        match self {
            Account::Signpost | Account::SignpostVoter => "config/rbac",
            Account::SignpostRegistration => "config/rbac/registration",
            Account::SignpostFederate => "config/rbac/federation",
            Account::SignpostPublish => "config/rbac/publish",
        }
    }

    /// Returns a new name for a Secret with a token. A name is never used again, because Kubernetes identifies a permanent
    /// token by the name of its Secret, and a revoked token must stay revoked.
    pub(super) fn new_secret_name(self) -> Result<String, Error> {
        let random = getrandom::u32().map_err(Error::Random)?;
        Ok(format!("{}-token-{random:08x}", self.name()))
    }

    /// Returns the manifest of a Secret into which Kubernetes writes a token of this account that does not expire.
    pub(super) fn token_secret(self, name: &str) -> KubeObject {
        let mut secret = KubeObject::named("v1", "Secret", NAMESPACE, name);
        secret.json["type"] = json!("kubernetes.io/service-account-token");
        secret.json["metadata"]["annotations"] = json!({"kubernetes.io/service-account.name": self.name()});
        secret
    }
}

/// Returns the manifests of the namespace, the accounts and the roles, in the order of their creation. The last one is the
/// Secret `token_secret`. `account` is the one that reads or the one that publishes.
pub(super) fn manifests(account: Account, token_secret: &str) -> Vec<KubeObject> {
    let text = if account == Account::SignpostPublish {
        include_str!("../../config/rbac/publish/publish.yaml")
    } else {
        include_str!("../../config/rbac/rbac.yaml")
    };
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).expect("the manifests are valid YAML");
    let objects = documents.into_iter().map(KubeObject::new).chain([account.token_secret(token_secret)]);
    objects.map(KubeObject::with_owner_label).collect()
}

/// Reports whether `object` is a binding that gives rights to the account that only reads.
pub(super) fn binds_reader(object: &KubeObject) -> bool {
    let subjects = items(&object.json["subjects"]);
    subjects.iter().any(|subject| subject["namespace"] == NAMESPACE && subject["name"] == "signpost")
}

/// Looks for an object in Signpost's namespace that belongs to somebody else, such as the token of another setup or the
/// Service of an instance. The namespace and its accounts must then stay. `token_secret` is the Secret of this setup.
pub(super) async fn find_foreign_object(
    cluster: &Cluster,
    token_secret: Option<&str>,
) -> Result<Option<KubeObject>, Error> {
    // No object has an empty name.
    let expected = manifests(Account::Signpost, token_secret.unwrap_or_default());
    for (api_version, kind) in KINDS_IN_USE {
        for name in list_names(cluster, api_version, kind).await? {
            let is_expected = expected.iter().any(|object| object.kind() == kind && object.name() == name);
            if !is_expected && !is_in_every_namespace(kind, &name) {
                return Ok(Some(KubeObject::named(api_version, kind, NAMESPACE, &name)));
            }
        }
    }
    Ok(None)
}

/// Reports whether Kubernetes or OpenShift creates this object in every namespace.
fn is_in_every_namespace(kind: &str, name: &str) -> bool {
    match kind {
        "ServiceAccount" => ["default", "builder", "deployer"].contains(&name),
        "Secret" => name.contains("-dockercfg-"),
        _ => false,
    }
}

/// Returns the names of all objects of a kind in Signpost's namespace.
async fn list_names(cluster: &Cluster, api_version: &str, kind: &str) -> Result<Vec<String>, Error> {
    let any_object = KubeObject::named(api_version, kind, NAMESPACE, "");
    let mut names = Vec::new();
    let listing = cluster.api.list(any_object.collection(), Some(100), |object| {
        if let Some(metadata) = object.name() {
            names.push(metadata.name);
        }
        Ok(())
    });
    listing.await.map_err(|error| cluster.request_error(format!("list the {kind}s in {NAMESPACE}"), error))?;
    Ok(names)
}
