//! `signpost publish`: writes one DNSEndpoint object per name, which ExternalDNS carries to a DNS provider.
//!
//! The process is a server without listeners. `clusters` decides whether its data is complete enough, `records` derives
//! the content of an object from the record table, `merge` keeps what another instance has written from newer data,
//! `objects` watches the stored objects, and `writer` removes the differences. docs/providers.md has the rules.

mod clusters;
mod merge;
mod objects;
mod records;
mod writer;

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use signpost_core::model::FederatedKey;
use signpost_core::settings::values::default_label;
use signpost_core::settings::{Config, Schema};
use signpost_core::table::{ChangedServices, TableReader};
use tokio::time::{Instant, sleep};

use self::clusters::Knowledge;
pub use self::objects::{Content, DNS_ENDPOINTS, RecordSet, StoredObject, describe_error};
pub use self::records::WILDCARD_REPLACEMENT;
use self::records::{Desired, Hold};
pub use self::writer::{CLIENT_NAME, run};
use crate::admin::AdminState;
use crate::mailbox::Mailbox;
use crate::report::Inspector;

/// Time between two attempts of a dry run while the clusters are not synced.
const DRY_RUN_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a dry run waits for the addresses of load balancers, for regions, and for clusters with weight 0.
const DRY_RUN_LOOKUP_WAIT: Duration = Duration::from_secs(5);

/// Parts of the running server from which the objects are made.
pub struct Inputs {
    pub server: AdminState,
    pub reader: TableReader,
    pub changes: Arc<Mailbox<ChangedServices>>,
}

/// Result of one attempt of a dry run.
struct DryRunPlan {
    /// Desired state of each name; empty if there are `pauses`.
    names: Vec<(String, Desired)>,
    /// Reasons why nothing may be written yet.
    pauses: Vec<String>,
    /// True if all clusters are synced. One with weight 0 causes no pause, but a name may have no other addresses.
    is_synced: bool,
}

impl DryRunPlan {
    /// Computes the objects from the current data, as if none were stored.
    fn new(state: &Inspector<'_>, reader: &TableReader) -> DryRunPlan {
        let knowledge = Knowledge::new(state);
        let mut names = Vec::new();
        if knowledge.pauses.is_empty() {
            for name in all_names(state) {
                let desired = records::desired(state, reader, &knowledge, &name, &Content::default());
                names.push((name, desired));
            }
        }
        let is_synced = state.control.config().clusters_with_ids().all(|(id, _)| state.control.cluster(id).is_synced);
        DryRunPlan { names, pauses: knowledge.pauses, is_synced }
    }

    /// Reports whether no name waits for a cluster, for the addresses of a load balancer, or for a region.
    fn is_final(&self) -> bool {
        let mut states = self.names.iter().map(|(_, desired)| desired);
        self.is_synced && !states.any(|desired| matches!(desired, Desired::Held(Hold::Resolving | Hold::NoRegion(_))))
    }
}

/// Waits until the clusters are synced, and prints the objects as YAML. Names that would not be written appear as comments.
pub async fn dry_run(Inputs { server, reader, .. }: Inputs) -> Result<(), String> {
    let config = server.config.load().config.clone();
    let sync_deadline = Instant::now() + config.limits.sync_wait;
    let mut unpaused_at = None;
    let plan = loop {
        let reader = reader.clone();
        let inspected = server.reports.inspector.inspect(move |state| DryRunPlan::new(state, &reader));
        let plan = inspected.await.ok_or("the server has stopped")?;
        if plan.pauses.is_empty() {
            let waited = unpaused_at.get_or_insert_with(Instant::now).elapsed();
            if plan.is_final() || waited > DRY_RUN_LOOKUP_WAIT {
                break plan;
            }
        } else if Instant::now() > sync_deadline {
            return Err(format!("{}; `signpost diagnose` shows why", plan.pauses.join(", ")));
        }
        sleep(DRY_RUN_INTERVAL).await;
    };

    let namespace = config.publish.as_ref().map_or_else(default_label, |publish| publish.namespace.clone());
    let mut text = String::new();
    for (name, desired) in plan.names {
        match desired {
            Desired::Present { content, .. } => {
                let yaml = serde_saphyr::to_string(&content.to_object(&name, &namespace));
                text += &format!("---\n{}", yaml.map_err(|error| error.to_string())?);
            }
            Desired::Held(hold) => text += &format!("# {name} is not written: {hold}\n"),
            Desired::Absent => {}
        }
    }
    // The reader may have closed the pipe.
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(())
}

/// Returns the names that a service or host name can have in the external view, without a final dot.
fn names_of(key: &FederatedKey, config: &Config) -> Vec<String> {
    match key {
        FederatedKey::Host(host) => {
            let owner = config.host_zone(host).and_then(|zone| zone.owner_of(host));
            Vec::from_iter(owner.map(|owner| owner.to_string().trim_end_matches('.').to_owned()))
        }
        FederatedKey::Service(key) => {
            let zones = config.zones.iter().filter(|zone| zone.schema == Schema::Federation);
            let zone_names = zones.map(|zone| zone.name.to_string());
            zone_names.map(|zone| format!("{}.{}.{}", key.name, key.namespace, zone.trim_end_matches('.'))).collect()
        }
    }
}

fn all_names(state: &Inspector<'_>) -> BTreeSet<String> {
    state.control.index().keys().iter().flat_map(|key| names_of(key, state.control.config())).collect()
}
