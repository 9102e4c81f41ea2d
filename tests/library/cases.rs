//! All cases with the objects from manifests, from JSON and from a peer.

mod signed;

use std::sync::Arc;

use signpost::daemon::LoadedConfig;
use signpost::source::convert::{self, Converted};
use signpost::source::raw;
use signpost_core::index::{Object, ObjectKind};
use signpost_core::model::{ClusterId, Moment};

use crate::case_runner::{CaseFederation, OBJECT_AGE, run_cases};
use crate::peers::{new_control, pass_through};

/// Converts the manifests in the format of an API server's lists: JSON without apiVersion and kind.
fn convert_json(federation: &CaseFederation, loaded: &LoadedConfig, id: ClusterId) -> Vec<Object> {
    let cluster = loaded.config.cluster(id);
    let mut objects = Vec::new();
    for mut document in federation.documents(id) {
        let object = document.as_object_mut().expect("a mapping");
        object.remove("apiVersion");
        let kind = object.remove("kind").expect("the key `kind`");
        let json = serde_json::to_vec(&document).expect("valid JSON");
        let known = ObjectKind::ALL.into_iter().find(|known| !known.is_vote() && kind == known.name());
        let kind = known.unwrap_or_else(|| panic!("expected a kind that Signpost reads, got {kind}"));
        match convert::from_json(kind, raw::JsonObject::Text(&json), cluster) {
            Converted::Object { object, omitted } => {
                assert!(omitted.is_empty(), "{omitted:?}");
                objects.push(object);
            }
            Converted::NotExported(..) | Converted::Ignored(_) => {}
            Converted::Malformed { key, problem } => panic!("{key:?}: {problem}"),
        }
    }
    objects
}

/// Returns the objects in the stream of a peer that has read the JSON.
fn read_from_peer(federation: &CaseFederation, loaded: &LoadedConfig, id: ClusterId) -> Vec<Object> {
    let config = Arc::new(federation.simulated_config(&loaded.config));
    let sender = new_control(&config, &loaded.zones);
    pass_through(sender, id, convert_json(federation, loaded, id), Moment(OBJECT_AGE))
}

#[test]
fn cases_from_manifests_and_json() {
    run_cases(&[("manifests", &CaseFederation::read_manifests), ("JSON", &convert_json)]);
}

#[test]
fn cases_from_a_peer() {
    run_cases(&[("peer", &read_from_peer)]);
}
