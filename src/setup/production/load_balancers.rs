//! Addresses at which a cluster's Signpost is reached from outside.

use std::path::Path;
use std::time::Duration;

use super::file::ProductionFile;
use super::rollout::ordinary_delay;
use crate::setup::cluster::{Cluster, retry};
use crate::setup::error::{ClusterProblem, Error};
use crate::setup::text::items;

/// Time limit for a cloud to assign the addresses of load balancers.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(300);

/// Names of the chart's Services for resolvers and for peers.
pub const PUBLIC_SERVICE: &str = "signpost-public";
const PEER_SERVICE: &str = "signpost-peer";

/// IP addresses or host names of a cluster's load balancers.
pub struct LoadBalancers {
    pub peer: String,
    /// Empty if the cluster does not serve the Internet.
    pub public: Vec<String>,
}

impl LoadBalancers {
    /// Reads the addresses. Fails if a load balancer that `file` asks for has none yet.
    pub async fn read(cluster: &Cluster, file: &ProductionFile) -> Result<LoadBalancers, Error> {
        let mut public = Vec::new();
        if *file.chart_value(cluster.name(), "/publicService/create") == true {
            public = read_addresses(cluster, PUBLIC_SERVICE).await?;
            if public.is_empty() {
                return Err(no_address(cluster, PUBLIC_SERVICE, "chart.publicService", file));
            }
        }
        match read_addresses(cluster, PEER_SERVICE).await?.into_iter().next() {
            Some(peer) => Ok(LoadBalancers { peer, public }),
            None => Err(no_address(cluster, PEER_SERVICE, "chart.peer.service", file)),
        }
    }

    pub async fn wait_for(cluster: &Cluster, file: &ProductionFile) -> Result<LoadBalancers, Error> {
        let delay = ordinary_delay();
        if let Ok(addresses) = retry(delay, async || LoadBalancers::read(cluster, file).await).await {
            return Ok(addresses);
        }
        eprintln!("{}: waiting for the addresses of the load balancers", cluster.name());
        retry(ADDRESS_TIMEOUT.saturating_sub(delay), async || LoadBalancers::read(cluster, file).await).await
    }
}

/// Returns the IP addresses or host names of the load balancer of a Service. A missing Service has none.
pub async fn read_addresses(cluster: &Cluster, service: &str) -> Result<Vec<String>, Error> {
    let Some(service) = cluster.get("v1", "Service", service).await? else { return Ok(Vec::new()) };
    let ingresses = items(&service.json["status"]["loadBalancer"]["ingress"]);
    let addresses = ingresses.iter().filter_map(|ingress| ingress["ip"].as_str().or(ingress["hostname"].as_str()));
    Ok(addresses.map(str::to_owned).collect())
}

/// Returns the error for a Service without an address. `key` has the settings of that Service in `file`.
fn no_address(cluster: &Cluster, service: &'static str, key: &'static str, file: &ProductionFile) -> Error {
    let kubectl = cluster.choice.kubectl();
    cluster.error(ClusterProblem::NoAddress { service, key, config: file.path.clone(), kubectl })
}

/// Prints a warning for each address of a cluster's load balancers that the file `config` lacks.
pub async fn warn_of_unlisted_addresses(cluster: &Cluster, config: &Path) -> Result<(), Error> {
    let file = ProductionFile::read(config)?;
    // Without addresses, there is nothing to compare.
    let Ok(load_balancers) = LoadBalancers::read(cluster, &file).await else { return Ok(()) };
    for address in file.unlisted(&load_balancers) {
        eprintln!(
            "warning: the file lacks the address {address} of a load balancer in {}: if it is new, correct \
             `peer.address` or `nameServers`",
            cluster.name()
        );
    }
    Ok(())
}
