//! `signpost federate plan`: shows what the federation control plane would change.

use std::fmt;
use std::path::Path;

use signpost_federation::controller::PlannedChange;

use super::{OutputFormat, to_json};
use crate::federate;
use crate::report::columns;

/// Returns the planned changes as text, or one sentence that describes the error.
pub fn plan(path: &Path, output: OutputFormat) -> Result<String, String> {
    let plan = federate::plan(path).map_err(|error| error.to_string())?;
    match output {
        OutputFormat::Table => {
            let mut text = ChangeTable(&plan.changes).to_string();
            for member in &plan.unreadable {
                text += &format!("{}: {}\n", member.cluster, member.error);
            }
            Ok(text)
        }
        OutputFormat::Json => to_json(&plan),
    }
}

struct ChangeTable<'a>(&'a [PlannedChange]);

impl fmt::Display for ChangeTable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return writeln!(f, "no changes");
        }
        let mut rows = vec![["CLUSTER", "ACTION", "OBJECT", "DETAIL"].map(str::to_owned)];
        for PlannedChange { cluster, object, action, detail } in self.0 {
            rows.push([cluster.clone(), action.clone(), object.clone(), detail.clone()]);
        }
        columns(f, "", &rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_shows_one_change_per_line() {
        assert_eq!(ChangeTable(&[]).to_string(), "no changes\n");
        let change = |cluster: &str, action: &str, detail: &str| PlannedChange {
            cluster: cluster.to_owned(),
            object: "Service shop/cart".to_owned(),
            action: action.to_owned(),
            detail: detail.to_owned(),
        };
        let changes = [change("oslo", "create", ""), change("rome", "update", "/spec/ports/0/port")];
        let expected = "\
CLUSTER  ACTION  OBJECT             DETAIL
oslo     create  Service shop/cart
rome     update  Service shop/cart  /spec/ports/0/port
";
        assert_eq!(ChangeTable(&changes).to_string(), expected);
    }
}
