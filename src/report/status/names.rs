//! Names that need attention, for the first lines of the status.
//!
//! They are no problems of the server: a preview without pods is down for weeks, and `signpost diagnose` must still pass.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use signpost_core::ladder::{NameStandings, NameState};
use signpost_core::model::count_of;
use signpost_core::table::{Publisher, Trouble};

use crate::report::strings;

/// Maximum number of names in each list of [`NameExamples`].
const MAX_EXAMPLES: usize = 5;

/// Numbers of the services and host names. A Service counts once for each zone.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NameSummary {
    pub name_states: BTreeMap<NameState, usize>,
    /// Number of names for which `order` or an entry of `clients` lists none of their clusters.
    pub names_with_empty_order: usize,
    pub name_examples: NameExamples,
}

/// Some of the counted names, as `NAMESPACE/SERVICE` or host name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NameExamples {
    /// Names that went down last, so that idle ones do not hide an outage.
    pub down: Vec<String>,
    pub failed_over: Vec<String>,
    pub with_empty_order: Vec<String>,
}

impl NameSummary {
    /// Counts the names, and leaves the examples empty.
    pub(super) fn new(publisher: &Publisher) -> NameSummary {
        let census = publisher.census();
        NameSummary {
            name_states: NameState::ALL.map(|state| (state, census.count(|name| name.state() == Some(state)))).into(),
            names_with_empty_order: census.count(NameStandings::has_empty_order),
            name_examples: NameExamples::default(),
        }
    }

    /// Fills in the examples. This can read the whole record table.
    pub fn find_examples(&mut self, publisher: &Publisher) {
        self.name_examples = NameExamples {
            down: strings(publisher.newest_names(Trouble::Down, MAX_EXAMPLES)),
            failed_over: find(publisher, |name| name.state() == Some(NameState::FailedOver)),
            with_empty_order: find(publisher, NameStandings::has_empty_order),
        };
    }

    fn count(&self, state: NameState) -> usize {
        self.name_states.get(&state).copied().unwrap_or_default()
    }
}

/// Writes a line for each kind of names that occurs.
impl fmt::Display for NameSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NameExamples { down, failed_over, with_empty_order } = &self.name_examples;
        let lines = [
            ("down", self.count(NameState::Down), "without a working cluster", down),
            ("failover", self.count(NameState::FailedOver), "moved to another cluster", failed_over),
            ("note", self.names_with_empty_order, "without any cluster in one of the orders", with_empty_order),
        ];
        for (label, count, description, examples) in lines {
            if count == 0 {
                continue;
            }
            let rest = if examples.len() == MAX_EXAMPLES && count > MAX_EXAMPLES { " and others" } else { "" };
            writeln!(f, "{label:<10} {} {description}: {}{rest}", count_of(count, "name"), examples.join(", "))?;
        }
        Ok(())
    }
}

/// Returns some of the names that meet a condition.
fn find(publisher: &Publisher, condition: impl Fn(&NameStandings) -> bool) -> Vec<String> {
    let mut names = strings(publisher.find_names(MAX_EXAMPLES, condition));
    names.sort();
    names
}
