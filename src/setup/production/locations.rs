//! Check that new pods know the locations of clients. A pod becomes ready even if it cannot download its database.

use signpost_core::model::Label;

use super::rollout::SELECTOR;
use crate::admin::client::Server;
use crate::admin::pods::{PodSearch, UserContext};
use crate::report::status::{LOCATION_PROBLEM, ServerStatus};
use crate::setup::accounts::NAMESPACE;
use crate::setup::cluster::Cluster;

/// Prints the problems that one pod of a cluster has with its location files.
pub async fn warn_of_missing_locations(cluster: &Cluster) {
    match read_problems(cluster).await {
        Ok(problems) => {
            for problem in problems.iter().filter(|problem| problem.starts_with(LOCATION_PROBLEM)) {
                eprintln!("warning: in {}, {problem}", cluster.name());
            }
        }
        Err(error) => {
            eprintln!("{}: cannot check the locations of clients ({error}); run `signpost status`", cluster.name());
        }
    }
}

async fn read_problems(cluster: &Cluster) -> Result<Vec<String>, String> {
    // The first release in a cluster only has Services, and that of a publisher serves no clients.
    if cluster.list("Pod", SELECTOR).await.map_err(|error| error.to_string())?.is_empty() {
        return Ok(Vec::new());
    }
    let choice = &cluster.choice;
    let context = UserContext { file: choice.kubeconfig.clone(), name: choice.context.clone(), zones: Vec::new() };
    let search = PodSearch { contexts: vec![context], namespace: Label::parse(NAMESPACE).expect("a valid label") };
    let status = tokio::task::spawn_blocking(move || read_status(&search));
    Ok(status.await.map_err(|panic| panic.to_string())??.problems)
}

fn read_status(search: &PodSearch) -> Result<ServerStatus, String> {
    let forward = search.first_answering().ok_or("no pod answers")?;
    Server::at(Some(forward.address), None).json("/status", ())
}
