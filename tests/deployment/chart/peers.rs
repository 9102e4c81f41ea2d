//! The chart with peers. berlin and oregon have addresses, and office only reads.

use std::fs;

use serde_json::{Value, json};
use signpost::config::{ConfigOrigin, load, peer_key};
use signpost_core::settings::{ClusterSource, Config};
use tempfile::TempDir;

use super::{VARIANTS, admitted, chart, decoded, documents, run};

/// Rendered objects, and a directory with the keys of all clusters.
struct PeerRelease {
    cluster: &'static str,
    objects: Vec<Value>,
    directory: TempDir,
}

impl PeerRelease {
    fn render(cluster: &'static str, set: &str) -> Result<PeerRelease, String> {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let entry = |(name, address): (&str, Option<&str>)| {
            let key = peer_key::read_or_create(&directory.path().join(name)).expect("a key");
            json!({"name": name, "peer": {"address": address, "keys": [key.public]}})
        };
        let clusters = [("berlin", Some("192.0.2.1:8057")), ("oregon", Some("192.0.2.2:8057")), ("office", None)];
        let config = json!({"cluster": cluster, "health": {"quorum": "majority"}, "zones": [{"name": "fed.example.com"}], "clusters": clusters.map(entry)});
        let words = ["template", "config/helm/signpost", "--namespace=signpost", "--values=-", "--set", set];
        let objects = documents(&run("helm", &words, &config.to_string())?);
        Ok(PeerRelease { cluster, objects, directory })
    }

    fn object(&self, kind: &str) -> &Value {
        self.objects.iter().find(|object| object["kind"] == kind).expect(kind)
    }

    fn pod(&self) -> &Value {
        &self.object("Deployment")["spec"]["template"]["spec"]
    }

    fn peer_service(&self) -> Option<&Value> {
        self.objects.iter().find(|object| object["metadata"]["name"] == "signpost-peer").map(|object| &object["spec"])
    }

    /// Returns the roles of the Pods' account as `KIND/NAME`, sorted.
    fn roles(&self) -> Vec<String> {
        let account =
            json!({"kind": "ServiceAccount", "name": self.pod()["serviceAccountName"], "namespace": "signpost"});
        let is_bound = |object: &&Value| object["subjects"].as_array().is_some_and(|all| all.contains(&account));
        let roles = self.objects.iter().filter(is_bound).map(|binding| &binding["roleRef"]);
        let mut roles = Vec::from_iter(roles.map(|role| format!("{}/{}", role["kind"], role["name"]).replace('"', "")));
        roles.sort();
        roles
    }

    /// Loads the configuration as the Pods do, with the cluster's key in place of the mounted Secret.
    fn load(&self) -> Config {
        let container = &self.pod()["containers"][0];
        assert_eq!(named(&self.pod()["volumes"], "peer-key")["secret"]["secretName"], "signpost-peer");
        let mount = named(&container["volumeMounts"], "peer-key")["mountPath"].as_str().expect("a path");
        let text = decoded(self.object("Secret"), "signpost.yaml").replace(&format!("{mount}/peer.key"), self.cluster);
        let path = self.directory.path().join("signpost.yaml");
        fs::write(&path, text).expect("a writable directory");
        let loaded = if container["args"][0] == "publish" { ConfigOrigin::Publish(path).load() } else { load(&path) };
        loaded.unwrap_or_else(|error| panic!("{error}"))
    }

    fn assert_no_port(&self) {
        assert_eq!(self.peer_service(), None);
        assert!(named(&self.pod()["containers"][0]["ports"], "peer").is_null());
        assert!(admitted(self.object("NetworkPolicy"), "peer").is_empty());
    }
}

/// Returns the item of a list that has this name, or null.
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().expect("a list").iter().find(|item| item["name"] == name).unwrap_or(&Value::Null)
}

#[test]
fn pods_read_their_own_cluster_and_serve_it_before_they_are_ready() {
    for variant in VARIANTS {
        assert!(!chart(variant).contains("peer"), "the example has no peers");
        let set = format!("{variant},chart.peer.service.loadBalancerSourceRanges={{192.0.2.0/24}}");
        let release = PeerRelease::render("oregon", &set).unwrap();
        let config = release.load();
        assert!(config.clusters[0].source.peer().is_some());
        assert_eq!(config.cluster(config.own_voter().expect("a vote")).source, ClusterSource::InCluster);
        let roles = ["ClusterRole/signpost", "ClusterRole/signpost-events", "Role/signpost", "Role/signpost-voter"];
        assert_eq!(release.roles(), roles);
        let expected = json!({
            "type": "LoadBalancer",
            "publishNotReadyAddresses": true,
            "loadBalancerSourceRanges": ["192.0.2.0/24"],
            "selector": release.object("Deployment")["spec"]["selector"]["matchLabels"],
            "ports": [{"name": "peer", "port": 8057, "targetPort": "peer", "protocol": "TCP"}],
        });
        assert_eq!(release.peer_service(), Some(&expected));
        let port = config.peering.expect("a server for peers").address.port();
        assert_eq!(named(&release.pod()["containers"][0]["ports"], "peer")["containerPort"], port);
        assert_eq!(admitted(release.object("NetworkPolicy"), "peer"), [Value::Null]);
    }
    assert_eq!(PeerRelease::render("oregon", "chart.peer.service.create=false").unwrap().peer_service(), None);
    let moving = PeerRelease::render("oregon", "clusters[1].kubeconfig=oregon.kubeconfig").unwrap();
    assert!(moving.load().peering.is_some());
}

#[test]
fn a_cluster_without_an_address_only_reads() {
    let release = PeerRelease::render("office", "chart.mode=serve").unwrap();
    release.assert_no_port();
    let config = release.load();
    assert_eq!((&config.clusters[2].source, config.own_voter()), (&ClusterSource::Reader, None));
}

#[test]
fn the_mode_publish_gets_only_the_roles_that_its_cluster_needs() {
    let roles = ["ClusterRole/signpost", "Role/signpost", "Role/signpost-publish", "Role/signpost-voter"];
    let hub =
        ["name=hub", "inCluster=true", "export=none", "voter=false"].map(|key| format!("clusters[3].{key}")).join(",");
    for (cluster, set, roles) in [
        ("office", &*format!("chart.mode=publish,publish.cluster=hub,{hub}"), &roles[2..3]),
        ("berlin", "chart.mode=publish,publish.cluster=berlin,health.quorum=local", &roles[..3]),
        ("berlin", "chart.mode=publish,publish.cluster=berlin", &roles[..]),
    ] {
        let release = PeerRelease::render(cluster, set).unwrap();
        release.assert_no_port();
        assert_eq!(release.roles(), roles, "{set}");
        assert_eq!(release.load().publish.expect("the section").source, ClusterSource::InCluster, "{set}");
    }
}

#[test]
fn values_with_which_the_pods_would_not_start_are_rejected() {
    for (cluster, set, reason) in [
        ("", "chart.mode=serve", "cluster: to read the peer \"berlin\", name the cluster"),
        ("oregon", "chart.mode=publish", "the mode publish needs this section"),
        ("oregon", "chart.mode=publish,publish.cluster=berlin", "must name the cluster of this release"),
    ] {
        let error = PeerRelease::render(cluster, set).err().expect(set);
        assert!(error.contains(reason), "{set}: {error}");
    }
}
