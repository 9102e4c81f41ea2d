//! All cases with the objects from a real API server.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use signpost::daemon::LoadedConfig;
use signpost::source::places::DiscoveredPlaces;
use signpost::source::status::{ErrorReason, SourceStatus};
use signpost::source::{Feed, SharedClusterId, SourceData, kube};
use signpost_core::index::{Object, ObjectKind, Update};
use signpost_core::model::ClusterId;
use signpost_core::settings::{self, ClusterSource, Config};
use signpost_testkit::bulk::{self, Etcd};
use signpost_testkit::cluster::{Cluster, Controllers, testbed_directory};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use crate::case_runner::{CaseFederation, run_cases};

/// A real API server. Its objects are replaced for each cluster of the test data.
struct ApiServer {
    cluster: Cluster,
    runtime: tokio::runtime::Runtime,
}

/// Deadline for operations that take milliseconds on an idle machine.
const DEADLINE: Duration = Duration::from_secs(60);

impl ApiServer {
    fn start() -> ApiServer {
        let cluster = Cluster::start_with("cases", Controllers::None);
        for directory in
            [Path::new(env!("CARGO_MANIFEST_DIR")).join("config/crds"), testbed_directory().join("mcs-crds")]
        {
            cluster.kubectl(&["apply", "-f", directory.to_str().expect("UTF-8")]);
        }
        cluster.install_gateway_crds();
        // A refused watch would count as an error of the source.
        let custom_kinds: [(&str, &[&str]); 3] = [
            ("signpost.dev/v1alpha1", &["serviceloads", "clusterloads"]),
            ("multicluster.x-k8s.io/v1beta1", &["serviceexports", "serviceimports"]),
            ("gateway.networking.k8s.io/v1", &["gateways", "listenersets", "httproutes", "grpcroutes", "tlsroutes"]),
        ];
        for (version, kinds) in custom_kinds {
            kinds.iter().for_each(|kind| cluster.wait_for_watch_cache(&format!("{version}/{kind}")));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        ApiServer { cluster, runtime }
    }

    /// Returns the prefix of the etcd keys for objects of the kind.
    ///
    /// The test writes objects into etcd, because the API server would reject their addresses. The API server
    /// also reads objects in JSON, although it writes most of them in its own encoding. This also keeps the
    /// status and the creation time of the objects.
    fn etcd_prefix(kind: &str) -> &'static str {
        match kind {
            "Service" => "/registry/services/specs",
            "EndpointSlice" => "/registry/endpointslices",
            "ServiceExport" => "/registry/multicluster.x-k8s.io/serviceexports",
            "ServiceImport" => "/registry/multicluster.x-k8s.io/serviceimports",
            "ServiceLoad" => "/registry/signpost.dev/serviceloads",
            "ClusterLoad" => "/registry/signpost.dev/clusterloads",
            "HorizontalPodAutoscaler" => "/registry/horizontalpodautoscalers",
            "Gateway" => "/registry/gateway.networking.k8s.io/gateways",
            "ListenerSet" => "/registry/gateway.networking.k8s.io/listenersets",
            "HTTPRoute" => "/registry/gateway.networking.k8s.io/httproutes",
            "GRPCRoute" => "/registry/gateway.networking.k8s.io/grpcroutes",
            "TLSRoute" => "/registry/gateway.networking.k8s.io/tlsroutes",
            "Ingress" => "/registry/ingress",
            "Namespace" => "/registry/namespaces",
            _ => panic!("expected a kind that Signpost reads, got {kind}"),
        }
    }

    /// Returns the objects in the manifests as the source for Kubernetes clusters lists them.
    fn list_objects(&self, federation: &CaseFederation, loaded: &LoadedConfig, id: ClusterId) -> Vec<Object> {
        let config = &loaded.config;
        let entries: Vec<bulk::Entry> = federation
            .documents(id)
            .into_iter()
            .map(|document| {
                let metadata = &document["metadata"];
                let segment = |key: &str| metadata[key].as_str().map(|text| format!("/{text}"));
                let prefix = ApiServer::etcd_prefix(document["kind"].as_str().expect("the key `kind`"));
                let namespace = segment("namespace").unwrap_or_default();
                let name = segment("name").expect("the key `name`");
                (format!("{prefix}{namespace}{name}"), document.to_string().into_bytes())
            })
            .collect();
        let file = self.cluster.kubeconfig();
        let source = ClusterSource::Kubeconfig { file: Some(file), context: None };
        let cluster = Arc::new(settings::ClusterConfig { source, ..config.cluster(id).clone() });
        self.runtime.block_on(async {
            let etcd = Etcd::of(&self.cluster).await.expect("a connection to etcd");
            // Directly after a transaction with several keys, a list from the API server can lack some of them.
            let transactions = entries.chunks(1);
            for entries in transactions.clone() {
                etcd.put(entries).await.expect("etcd stores the objects");
            }
            let objects = tokio::time::timeout(DEADLINE, read_first_lists(cluster, config))
                .await
                .expect("the source lists all objects before the deadline");
            for entries in transactions {
                etcd.delete(entries).await.expect("etcd deletes the objects");
            }
            objects
        })
    }
}

/// Returns the objects in the first list of each kind.
async fn read_first_lists(cluster: Arc<settings::ClusterConfig>, config: &Config) -> Vec<Object> {
    let (sender, mut updates) = mpsc::channel(1);
    let status = Arc::new(SourceStatus::new(Instant::now()));
    let stop = CancellationToken::new();
    let mut missing = cluster.kinds();
    let prepared = kube::prepare(&cluster).await.unwrap_or_else(|error| panic!("{error}"));
    let feed = Feed {
        cluster: SharedClusterId::new(ClusterId(0)),
        config: cluster,
        updates: sender,
        status: Arc::clone(&status),
        relist: Arc::new(Notify::new()),
        discovered: Arc::new(DiscoveredPlaces::default()),
        stop: stop.clone(),
        limits: Arc::new(config.limits.clone()),
    };
    let source = tokio::spawn(kube::run(prepared, feed, Arc::default()));
    let mut objects = Vec::new();
    while !missing.is_empty() {
        let (_, data) = updates.recv().await.expect("the source still runs");
        let SourceData::Update(update) = data else { panic!("only peers send copies") };
        match update {
            Update::Reset { kind, objects: listed, .. } => {
                missing.retain(|missing| *missing != kind);
                objects.extend(listed);
            }
            other => panic!("expected the lists of all kinds first, got {other:?}"),
        }
    }
    stop.cancel();
    source.await.expect("the source ends without a panic");
    assert_eq!(ErrorReason::ALL.iter().find(|reason| status.errors(**reason) != 0), None);
    assert_eq!(ObjectKind::ALL.into_iter().find(|kind| status.is_forbidden(*kind)), None);
    // The API server creates a Service with an EndpointSlice for itself.
    objects.retain(|object| match object {
        Object::Service(service) => service.key.name.as_str() != "kubernetes",
        Object::Slice(slice) => slice.service.as_str() != "kubernetes",
        _ => true,
    });
    objects
}

#[test]
fn cases_from_a_real_api_server() {
    let server = ApiServer::start();
    run_cases(&[("API server", &|federation, loaded, id| server.list_objects(federation, loaded, id))]);
}
