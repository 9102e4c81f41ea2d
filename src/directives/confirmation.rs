//! Questions of the directive commands to the running server: would a directive have an effect, and have the
//! answers changed?

use std::io::{IsTerminal, stdin};
use std::thread::sleep;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use serde::de::DeserializeOwned;
use signpost_core::model::{FederatedKey, count_of};
use signpost_core::settings::{ClusterConfig, Config};

use super::failure::describe_rollout;
use super::target::nearest_names;
use crate::admin::client::Server;
use crate::report::directives::{ClusterDirectives, DirectiveStatus, DirectivesRequest};
use crate::report::drain_impact::DrainImpact;
use crate::source::directive::{DirectiveData, start};
use crate::source::directive_namespace;

/// Pause between two requests that ask the running server whether it has applied the directive.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Client that asks the running server whether a directive (such as a drain) for a cluster or service has taken effect.
pub struct Confirmation<'c> {
    pub config: &'c Config,
    pub server: &'c Server,
    pub cluster: &'c ClusterConfig,
    pub service: Option<&'c FederatedKey>,
}

impl Confirmation<'_> {
    /// Asks the running server for the cluster's directives (overrides such as drains) and the target service's state.
    pub fn ask(&self) -> Result<ClusterDirectives, String> {
        self.request("/directives")
    }

    fn request<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        let cluster = self.cluster.name.to_string();
        let service = self.service.map(ToString::to_string);
        self.server.json(path, DirectivesRequest { cluster, service })
    }

    /// Warns if a drain would leave names without a working cluster. On a terminal, it then asks whether to go on, unless
    /// the drain `is_confirmed`. A script goes on, because such names keep their addresses or get their maintenance page.
    pub fn check_impact(&self, is_confirmed: bool) -> Result<(), String> {
        let DrainImpact { count, names } = self.request("/drain-impact")?;
        if count == 0 {
            return Ok(());
        }
        let more = if count > names.len() { format!(" and {} more", count - names.len()) } else { String::new() };
        let cluster = &self.cluster.name;
        let count = count_of(count, "name");
        let names = names.join(", ");
        eprintln!("warning: {cluster} is the last working cluster of {count}: {names}{more}");
        if is_confirmed || !stdin().is_terminal() {
            return Ok(());
        }
        eprint!("Their clients stay in {cluster}, or get the maintenance page if there is one. Drain anyway? [y/N] ");
        let mut reply = String::new();
        stdin().read_line(&mut reply).map_err(|error| format!("cannot read the reply: {error}"))?;
        match reply.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err("nothing was drained".to_owned()),
        }
    }

    /// Checks that the running server will see a directive (such as a drain) that this command writes to the cluster.
    /// `known` is the server's report of its clusters and of the namespace from which it reads directives.
    pub fn check_cluster(&self, known: &ClusterDirectives) -> Result<(), String> {
        let name = &self.cluster.name;
        if !known.clusters.iter().any(|cluster| cluster == name.as_str()) {
            let others = nearest_names(name.as_str(), &known.clusters);
            return Err(format!("the running server has no cluster {name}, only {others}: reload its configuration"));
        }
        let expected = directive_namespace(self.cluster);
        if !known.is_read {
            return Err(format!("the running server reads no directives of {name}: reload its configuration"));
        }
        if let (Some(read), Some(expected)) = (&known.namespace, expected)
            && read != expected.as_str()
        {
            return Err(format!(
                "the running server reads the directives of {name} from the namespace {read}, but the configuration names \
                 {expected}: reload it"
            ));
        }
        if known.is_denied {
            let namespace = known.namespace.as_deref().unwrap_or_default();
            return Err(format!(
                "the running server may not read the directives of {name} (ConfigMaps in the namespace {namespace}): apply \
                 config/rbac"
            ));
        }
        Ok(())
    }

    /// Waits until the running server has applied the directive `name` (such as a drain) with the content `data`. If `data`
    /// is `None`, waits for the directive's deletion. Returns the directive's state as text for the user.
    pub fn wait(&self, name: &str, data: Option<&DirectiveData>, timeout: Duration) -> Result<String, String> {
        let start = Instant::now();
        loop {
            let reason = match self.ask() {
                Ok(known) => match progress(&known, name, data, Timestamp::now()) {
                    Ok(state) if known.lagging_voters.is_empty() => return Ok(state),
                    Ok(_) => {
                        let lagging = known.lagging_voters.join(", ");
                        format!("it has applied the change, but the ballots of {lagging} do not show it")
                    }
                    Err(reason) => reason.to_owned(),
                },
                Err(error) => error,
            };
            if start.elapsed() >= timeout {
                let cluster = &self.cluster.name;
                let server = self.server;
                let is_for_pods = server.pod().is_some();
                let mut advice = String::new();
                if self.config.has_peers() || is_for_pods {
                    let rollout = describe_rollout(&self.config.path, is_for_pods);
                    advice = format!("; if a cluster is dead or cut off, set its `weight: 0` and run {rollout}");
                }
                return Err(format!(
                    "the change is written to {cluster}, but {server} has not confirmed it within {timeout:?}: \
                     {reason}{advice}"
                ));
            }
            sleep(POLL_INTERVAL);
        }
    }
}

/// Checks whether the server's report `known` shows that the directive `name` is applied with the content `data` (`None`:
/// deleted). `Ok` has the directive's state, and `Err` the reason to keep waiting, both as text for the user.
fn progress(
    known: &ClusterDirectives,
    name: &str,
    data: Option<&DirectiveData>,
    now: Timestamp,
) -> Result<String, &'static str> {
    let current = known.directives.iter().find(|directive| directive.name == name).map(|directive| &directive.status);
    let is_read = match (current, data) {
        (Some(current), Some(data)) => is_same(current, data),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    };
    if !is_read {
        return Err("it has not read the change yet; its status shows the connection to the cluster");
    }
    if !known.is_applied {
        return Err("it has read the change, but is still computing answers");
    }

    let from: Option<Timestamp> = data.and_then(|data| data.get("from")?.parse().ok());
    let starts_later = from.is_some_and(|from| from > now);
    if !starts_later && current.is_some_and(|current| current.phase == "scheduled") {
        return Err("it has read the change, but its clock is behind, so the directive starts later");
    }

    let fails_open = known.service.as_ref().is_some_and(|service| service.fails_open);
    Ok(match current {
        None => "confirmed".to_owned(),
        Some(current) if current.action == "drain" && current.phase == "active" && fails_open => {
            "active, but no other cluster is ready, so answers still contain the addresses".to_owned()
        }
        Some(current) => current.phase.clone(),
    })
}

/// Reports whether the directive (operator's override) that the server reports in `status` has the content `data`.
fn is_same(status: &DirectiveStatus, data: &DirectiveData) -> bool {
    Some(&status.action) == data.get("action")
        && status.service.as_ref() == data.get("service")
        && status.from.as_deref() == start(data)
        && status.until.as_ref() == data.get("until")
        && status.reason == data.get("reason").map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_directive_is_confirmed_when_the_answers_reflect_this_version_of_it() {
        let now: Timestamp = "2026-01-31T18:00:00Z".parse().unwrap();
        let status = |changes: serde_json::Value| -> ClusterDirectives {
            let mut directive = json!({
                "name": "directive", "cluster": "a", "action": "drain", "phase": "active", "from": "2026-01-31T18:00:00Z",
                "until": null, "reason": "", "author": "", "service": null
            });
            changes.as_object().unwrap().iter().for_each(|(key, value)| directive[key] = value.clone());
            serde_json::from_value(json!({
                "clusters": ["a"], "isRead": true, "namespace": null, "isDenied": false, "directives": [directive],
                "service": {"exportedBy": ["a"], "alternatives": [], "failsOpen": directive["failsOpen"] == true},
                "isApplied": directive["pending"] != true
            }))
            .unwrap()
        };
        let data: DirectiveData =
            [("action", "drain"), ("from", "2026-01-31T18:00:00Z")].map(|(k, v)| (k.to_owned(), v.to_owned())).into();
        let state = |changes| progress(&status(changes), "directive", Some(&data), now);
        assert_eq!(state(json!({})), Ok("active".to_owned()));
        assert!(state(json!({"failsOpen": true})).unwrap().starts_with("active, but no other cluster is ready"));
        for (changes, part) in [
            (json!({"pending": true}), "computing answers"),
            (json!({"name": "directive.shop.cart"}), "has not read"),
            (json!({"reason": "an earlier version"}), "has not read"),
            (json!({"until": "2026-01-31T19:00:00Z"}), "has not read"),
            (json!({"phase": "scheduled"}), "clock is behind"),
        ] {
            assert!(state(changes.clone()).unwrap_err().contains(part), "{changes}");
        }
        assert!(progress(&status(json!({})), "directive", None, now).is_err(), "the directive still exists");
        assert_eq!(progress(&status(json!({})), "another", None, now), Ok("confirmed".to_owned()));
        // A start in the future is no sign of a wrong clock.
        let earlier = now - Duration::from_secs(60);
        let scheduled = status(json!({"phase": "scheduled"}));
        assert_eq!(progress(&scheduled, "directive", Some(&data), earlier), Ok("scheduled".to_owned()));
    }
}
