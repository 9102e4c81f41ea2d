//! Check of the link to a peer for `signpost diagnose`.

use std::time::Duration;

use signpost_core::model::Label;
use signpost_core::settings::PeerLink;
use tokio::time::timeout;

use super::Finding;
use crate::report::age;
use crate::source::peer::PeerClient;
use crate::source::peer::format::{KindVersions, StreamLine};

/// Time for the lists of a peer and its first heartbeat.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the stream of `cluster` up to its first heartbeat. `check_uid` judges the UID of its namespace kube-system.
pub async fn check(cluster: &Label, link: &PeerLink, check_uid: impl FnOnce(String) -> Finding) -> Vec<Finding> {
    let Ok(client) = PeerClient::new(cluster, link) else {
        return vec![Finding::warned("its peer is not checked, because the configuration has no `peering.key`")];
    };
    let subject = format!("its peer at {}", link.address);
    match timeout(TIMEOUT, read(&client)).await.unwrap_or_else(|_| Err("it sends no heartbeat".into())) {
        Ok((uid, seconds)) => {
            let mut findings = vec![Finding::passed(format!("{subject} answers, with data from {} ago", age(seconds)))];
            if let Some(uid) = uid {
                findings.push(check_uid(uid));
            }
            findings
        }
        Err(error) => vec![Finding::failed(format!("{subject} cannot be read: {error}"))],
    }
}

/// Returns the cluster's UID, and the seconds since the peer's last contact with its API server.
async fn read(client: &PeerClient) -> Result<(Option<String>, f64), Box<dyn std::error::Error>> {
    let mut stream = client.open(KindVersions::new()).await?;
    let mut uid = None;
    loop {
        for line in stream.next_block().await?.split_inclusive(|octet| *octet == b'\n') {
            match StreamLine::decode(line)? {
                Some(StreamLine::Cluster(facts)) => uid = facts.uid.as_deref().map(signpost_kube::shorten),
                Some(StreamLine::Heartbeat { contact_age_ms, .. }) => return Ok((uid, contact_age_ms as f64 / 1e3)),
                _ => {}
            }
        }
    }
}
