//! Parts of an application that one cluster can lack while another serves them.
//!
//! Nothing shows how many clients need a part. A cluster that lacks one therefore stays ready, and only gives way to complete
//! clusters that work.

use super::paths::Path;
use crate::model::{HTTPS_PORT, Reason};

/// Subset of the requests for a host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// Requests on port 443.
    Https,
    /// Requests that meet the [match](crate::model::RouteBranch::matches) with this hash.
    Match(u32),
}

/// Part that another cluster serves. It counts only for gateways of the same visibility: a public gateway need not
/// serve what only a private one serves elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartElsewhere {
    pub part: Part,
    /// True if external clients may get an address of the gateway that serves the part.
    pub may_be_public: bool,
}

impl Part {
    /// Returns the parts that `path` serves: its matches with ready endpoints, and HTTPS if it has a working port 443.
    pub fn served_by(path: &Path<'_>) -> impl Iterator<Item = Part> {
        let matches = path.served_matches.iter().copied().map(Part::Match);
        matches.chain(path.serves(HTTPS_PORT).then_some(Part::Https))
    }

    /// Returns the parts that `path` should serve but does not: its matches without ready endpoints, and HTTPS if its
    /// route ignores an HTTPS listener for the host name.
    pub fn missing_in(path: &Path<'_>) -> impl Iterator<Item = Part> {
        let matches = path.failing_matches.iter().copied().map(Part::Match);
        matches.chain(path.skips_https.then_some(Part::Https))
    }
}

/// Returns a reason if the `paths` through one gateway lack a [`Part`] of the requests that another cluster serves.
pub(super) fn missing_part(paths: &[&Path<'_>], is_served_elsewhere: impl Fn(Part) -> bool) -> Option<Reason> {
    let has_https = paths.iter().any(|path| path.serves(HTTPS_PORT));
    for path in paths {
        for part in Part::missing_in(path) {
            // One route may serve only HTTP, while another route on the same gateway serves HTTPS.
            let is_served_here = part == Part::Https && has_https;
            if is_served_here || !is_served_elsewhere(part) {
                continue;
            }
            let route = path.route.key.to_string();
            return Some(match part {
                Part::Https => Reason::HttpsServedElsewhere { route },
                Part::Match(_) => Reason::RuleServedElsewhere { route },
            });
        }
    }
    None
}
