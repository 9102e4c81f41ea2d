//! Record of the objects whose copies for peers may be outdated.

use super::{ObjectKey, ObjectKind};
use crate::model::{Gateway, Route, ServiceKey};

/// Keys of changed objects, which may repeat. Nothing is recorded before the first call of [`take`](Journal::take), so
/// clusters that are not served to peers need no memory for it.
#[derive(Debug, Default)]
pub(super) struct Journal(Option<Vec<(ObjectKind, ObjectKey)>>);

impl Journal {
    /// Returns the keys since the last call; `None` for the first call.
    pub fn take(&mut self) -> Option<Vec<(ObjectKind, ObjectKey)>> {
        self.0.replace(Vec::new())
    }

    pub fn add(&mut self, kind: ObjectKind, namespace: &str, name: &str) {
        if let Some(keys) = &mut self.0 {
            keys.push((kind, ObjectKey { namespace: namespace.into(), name: name.into() }));
        }
    }

    pub fn add_services<'a>(&mut self, services: impl IntoIterator<Item = &'a ServiceKey>) {
        if let Some(keys) = &mut self.0 {
            keys.extend(services.into_iter().map(|key| (ObjectKind::Service, key.into())));
        }
    }

    pub fn add_route(&mut self, route: &Route) {
        self.add(route.key.kind.into(), route.key.namespace.as_str(), &route.key.name);
        self.add_services(route.rules.iter().flat_map(|rule| &rule.backends).map(|backend| &backend.service));
    }

    pub fn add_gateway(&mut self, gateway: &Gateway) {
        self.add(gateway.key.kind.into(), gateway.key.namespace.as_str(), &gateway.key.name);
        self.add_services(&gateway.services);
    }
}
