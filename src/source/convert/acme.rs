//! ConfigMaps with the dynamic updates of ACME clients. The module `acme` verifies and decodes their data.

use std::collections::BTreeMap;

use signpost_core::index::Object;

use super::conversion::{Conversion, Unconverted};
use crate::source::raw::RawConfigMap;

/// Converts the ConfigMap of a key. Those of keys that the configuration does not have are ignored.
pub(super) fn updates(
    raw: &RawConfigMap<BTreeMap<String, String>>,
    conversion: &mut Conversion<'_>,
) -> Result<Object, Unconverted> {
    let is_known = conversion.cluster.acme.as_ref().is_some_and(|acme| acme.names.contains(&raw.metadata.name));
    if !is_known {
        return Err(Unconverted::Ignored);
    }
    Ok(Object::AcmeUpdates(raw.metadata.key(), raw.data.clone()))
}
