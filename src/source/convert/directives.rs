//! ConfigMaps with an operator's directive, such as a drain. The module `source::directive` describes their data.

use signpost_core::index::Object;

use super::conversion::{Conversion, Unconverted};
use crate::source::directive::{DirectiveData, read};
use crate::source::raw::RawConfigMap;

/// Converts the ConfigMap of an operator directive. An invalid one is rejected whole; its last valid version stays.
pub(super) fn directive(raw: &RawConfigMap<DirectiveData>, _: &mut Conversion<'_>) -> Result<Object, Unconverted> {
    Ok(Object::Directive(raw.metadata.key(), read(&raw.data)?))
}
