//! State and results that the conversions of all kinds share.

use signpost_core::index::ObjectKind;
use signpost_core::model::Reason;
use signpost_core::settings::ClusterConfig;

use crate::source::raw::JsonObject;

/// Maximum number of problems that are reported for one route, Ingress or Gateway. These objects have nested lists, so one
/// of them could otherwise cause very many reports.
const MAX_OMITTED: usize = 32;

/// State of the conversion of one object.
pub(super) struct Conversion<'a> {
    pub kind: ObjectKind,
    pub cluster: &'a ClusterConfig,
    /// Undecoded object; `None` if it came in Protocol Buffers.
    pub json: Option<JsonObject<'a>>,
    /// Invalid parts of the object so far.
    pub omitted: Vec<Reason>,
}

/// Reason why a decoded object yields no object of the model. See the variants of [`Converted`](super::Converted).
pub(super) enum Unconverted {
    NotExported(Reason),
    Ignored,
    Malformed(Reason),
}

impl From<Reason> for Unconverted {
    fn from(problem: Reason) -> Unconverted {
        Unconverted::Malformed(problem)
    }
}

/// Adds `problem` to `omitted`, which lists why parts of an object are ignored. Skips duplicates and respects the limit.
pub(super) fn omit(omitted: &mut Vec<Reason>, problem: Reason) {
    if omitted.len() < MAX_OMITTED && !omitted.contains(&problem) {
        omitted.push(problem);
    }
}
