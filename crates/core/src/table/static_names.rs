//! Rules for names that both the zone file and a cluster have.

use std::collections::HashMap;

use crate::names::Name;
use crate::wire::rtype;
use crate::zonefile::ZoneData;

/// Reports whether zone file records of this type replace all records of a service with the same name. These types say
/// where clients connect. Others, such as CAA, HTTPS, MX and TXT, are served beside the records of the service.
pub fn replaces_service(rtype: u16) -> bool {
    matches!(rtype, rtype::A | rtype::AAAA | rtype::CNAME | rtype::DNAME | rtype::SRV)
}

/// Names in a zone file, by parent name. They exist, so a route's wildcard `*.PARENT` must not match them (RFC 4592).
#[derive(Default)]
pub(super) struct StaticChildren(HashMap<Name, Vec<Name>, foldhash::fast::FixedState>);

impl StaticChildren {
    pub fn new(data: &ZoneData) -> StaticChildren {
        let mut children = StaticChildren::default();
        // Empty non-terminals count, too.
        let names = data.sets.keys().flat_map(|owner| std::iter::successors(Some(owner.clone()), Name::parent));
        for name in names.filter(|name| name.labels().next().is_some_and(crate::model::is_label)) {
            children.0.entry(name.parent().expect("a name with a label has a parent")).or_default().push(name);
        }
        for names in children.0.values_mut() {
            names.sort();
            names.dedup();
        }
        children
    }

    pub fn of(&self, parent: &Name) -> &[Name] {
        self.0.get(parent).map_or(&[], Vec::as_slice)
    }
}
