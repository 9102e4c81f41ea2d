//! Parts of an application that one cluster can lack while another serves them.
//!
//! Nothing shows how many clients need a part. A cluster that lacks one therefore stays ready, and only gives way to complete
//! clusters that work.

use super::paths::Path;
use crate::model::{HTTPS_PORT, Reason};

/// Subset of the requests for a host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Https,
    /// Requests that meet the [match](crate::model::RouteBranch::matches) with this hash.
    Match(u32),
}

impl Part {
    pub fn served_by(path: &Path<'_>) -> impl Iterator<Item = Part> {
        let matches = path.served_matches.iter().copied().map(Part::Match);
        matches.chain(path.serves(HTTPS_PORT).then_some(Part::Https))
    }

    pub fn missing_in(path: &Path<'_>) -> impl Iterator<Item = Part> {
        let matches = path.failing_matches.iter().copied().map(Part::Match);
        matches.chain(path.skips_https.then_some(Part::Https))
    }
}

/// Describes a part that the `paths` through one gateway lack, although another cluster serves it.
pub(super) fn missing_part(paths: &[&Path<'_>], is_served_elsewhere: &dyn Fn(Part) -> bool) -> Option<Reason> {
    let has_https = paths.iter().any(|path| path.serves(HTTPS_PORT));
    paths.iter().find_map(|path| {
        let part =
            Part::missing_in(path).find(|part| (*part != Part::Https || !has_https) && is_served_elsewhere(*part))?;
        let route = path.route.key.to_string();
        Some(match part {
            Part::Https => Reason::HttpsServedElsewhere { route },
            Part::Match(_) => Reason::RuleServedElsewhere { route },
        })
    })
}
