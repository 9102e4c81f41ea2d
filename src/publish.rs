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

/// Waits until the clusters are synced, and prints the objects as YAML. Names that would not be written appear as comments.
pub async fn dry_run(Inputs { server, reader, .. }: Inputs) -> Result<(), String> {
    let config = server.config.load().config.clone();
    let sync_deadline = Instant::now() + config.limits.sync_wait;
    let mut synced_at = None;
    let names = loop {
        let reader = reader.clone();
        let plan = server.reports.inspector.inspect(move |state| {
            let knowledge = Knowledge::new(state);
            let names = all_names(state).into_iter().filter(|_| knowledge.pauses.is_empty());
            let desired =
                |name: String| (records::desired(state, &reader, &knowledge, &name, &Content::default()), name);
            // A cluster with weight 0 causes no pause, but a name may have no other addresses.
            let is_synced =
                state.control.config().clusters_with_ids().all(|(id, _)| state.control.cluster(id).is_synced);
            (names.map(desired).collect::<Vec<_>>(), knowledge.pauses, is_synced)
        });
        let (names, pauses, is_synced) = plan.await.ok_or("the server has stopped")?;
        let may_change = |(desired, _): &_| matches!(desired, Desired::Held(Hold::Resolving | Hold::NoRegion(_)));
        if !pauses.is_empty() && Instant::now() > sync_deadline {
            return Err(format!("{}; `signpost diagnose` shows why", pauses.join(", ")));
        } else if pauses.is_empty()
            && (is_synced && !names.iter().any(may_change)
                || synced_at.get_or_insert(Instant::now()).elapsed() > DRY_RUN_LOOKUP_WAIT)
        {
            break names;
        }
        sleep(DRY_RUN_INTERVAL).await;
    };
    let namespace = config.publish.as_ref().map_or_else(default_label, |publish| publish.namespace.clone());
    let mut text = String::new();
    for (desired, name) in names {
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
            let name = |zone: String| format!("{}.{}.{}", key.name, key.namespace, zone.trim_end_matches('.'));
            zones.map(|zone| name(zone.name.to_string())).collect()
        }
    }
}

fn all_names(state: &Inspector<'_>) -> BTreeSet<String> {
    state.control.index().keys().iter().flat_map(|key| names_of(key, state.control.config())).collect()
}
