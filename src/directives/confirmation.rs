//! Questions of the directive commands to the running server: would a directive have an effect, and have the
//! answers changed?

use std::io::{IsTerminal, stdin};
use std::thread::sleep;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use signpost_core::directives::MAX_DIRECTIVES_PER_CLUSTER;
use signpost_core::model::FederatedKey;
use signpost_core::settings::{ClusterConfig, Config};

use super::clocks::describe_wrong_clocks;
use super::failure::describe_rollout;
use super::target::nearest_names;
use crate::admin::client::Server;
use crate::report::directives::{ClusterDirectives, DirectiveStatus, DirectivesRequest};
use crate::report::forecast::{Forecast, ForecastRequest};
use crate::source::directive::{DirectiveData, read, start};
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
        let cluster = self.cluster.name.to_string();
        let service = self.service.map(ToString::to_string);
        self.server.json("/directives", DirectivesRequest { cluster, service })
    }

    /// Warns if a drain would leave names without a working cluster or without room. For the former, it asks on a terminal
    /// whether to go on, unless the drain `is_confirmed`. A script goes on, because such names keep their addresses or get
    /// their maintenance page.
    pub fn check_impact(&self, is_confirmed: bool) -> Result<(), String> {
        let cluster = &self.cluster.name;
        let request = ForecastRequest { without: cluster.to_string(), service: self.service.map(ToString::to_string) };
        let forecast: Forecast = match self.server.json("/forecast", request) {
            Ok(forecast) => forecast,
            // A drain may be urgent, so the lack of a forecast must not prevent it.
            Err(error) => {
                eprintln!("warning: cannot tell whether other clusters can take over: {error}");
                return Ok(());
            }
        };
        eprint!("{}", forecast.warnings());
        if forecast.no_cluster.count == 0 || is_confirmed || !stdin().is_terminal() {
            return Ok(());
        }
        eprint!("Clients without another cluster stay in {cluster}, or get the maintenance page. Drain anyway? [y/N] ");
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

    /// Waits until the running server and all voters have applied the directive `name` (such as a drain) with the content
    /// `data`. If `data` is `None`, waits for the directive's deletion. Returns the directive's state as text for the user.
    pub fn wait(&self, name: &str, data: Option<&DirectiveData>, timeout: Duration) -> Result<String, String> {
        let start = Instant::now();
        loop {
            let known = self.ask().map_err(Obstacle::NotArrived);
            let obstacle = match known.and_then(|known| progress(&known, name, data, Timestamp::now())) {
                Ok(state) => return Ok(state),
                Err(obstacle) => obstacle,
            };
            if start.elapsed() >= timeout {
                let cluster = &self.cluster.name;
                let server = self.server;
                let reason = self.describe(obstacle);
                return Err(format!(
                    "the change is written to {cluster}, but {server} has not confirmed it within {timeout:?}: {reason}"
                ));
            }
            sleep(POLL_INTERVAL);
        }
    }

    fn describe(&self, obstacle: Obstacle) -> String {
        let is_for_pods = self.server.pod().is_some();
        match obstacle {
            Obstacle::NotArrived(reason) if self.config.has_peers() || is_for_pods => {
                let rollout = describe_rollout(&self.config.path, is_for_pods);
                format!("{reason}; if a cluster is dead or cut off, set its `weight: 0` and run {rollout}")
            }
            Obstacle::NotArrived(reason) | Obstacle::NoEffect(reason) => reason,
        }
    }
}

/// Reason why a change is not confirmed, as text for the user.
#[derive(Debug, PartialEq, Eq)]
enum Obstacle {
    /// The change has not reached the answers of an instance, or nothing shows that it has.
    NotArrived(String),
    /// An instance gets the directive, but does not follow it.
    NoEffect(String),
}

/// Checks whether the server's report `known` shows that all instances apply the directive `name` with the content `data`
/// (`None`: deleted). Returns the directive's state as text for the user.
fn progress(
    known: &ClusterDirectives,
    name: &str,
    data: Option<&DirectiveData>,
    now: Timestamp,
) -> Result<String, Obstacle> {
    let current = known.directives.iter().find(|directive| directive.name == name).map(|directive| &directive.status);
    let is_read = match (current, data) {
        (Some(current), Some(data)) => is_same(current, data),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    };
    if !is_read && current.is_none() && known.directives.len() >= MAX_DIRECTIVES_PER_CLUSTER {
        return Err(Obstacle::NoEffect(format!(
            "it ignores more than {MAX_DIRECTIVES_PER_CLUSTER} directives of one cluster; delete those that have ended, \
             and repeat the command"
        )));
    }
    if !is_read {
        let reason = "it has not read the change yet; its status shows the connection to the cluster";
        return Err(Obstacle::NotArrived(reason.to_owned()));
    }
    if !known.is_applied {
        return Err(Obstacle::NotArrived("it has read the change, but is still computing answers".to_owned()));
    }
    // An instance reads its clock again when a directive arrives, so only the ballots after that have the right one.
    if !known.lagging_voters.is_empty() {
        return Err(Obstacle::NotArrived(format!(
            "it has applied the change, but the ballots of {} do not show it; `signpost status` there shows whether they \
             can read the cluster's directives",
            known.lagging_voters.join(", ")
        )));
    }
    if let Some(data) = data {
        let directive = read(data).expect("the directive was validated before it was written");
        if let Some(reason) = describe_wrong_clocks(known, &directive, now) {
            return Err(Obstacle::NoEffect(reason));
        }
        if directive.until.is_some_and(|until| until <= now) {
            return Err(Obstacle::NoEffect("the directive has ended in the meantime; use a later --until".to_owned()));
        }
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
    use std::num::NonZeroU8;
    use std::sync::Arc;

    use jiff::SignedDuration;
    use serde_json::json;
    use signpost_core::control::{Action, Control, Environment, Event};
    use signpost_core::index::{Object, ObjectKey, Update};
    use signpost_core::model::health::Ballot;
    use signpost_core::model::{ClusterId, Moment};
    use signpost_core::settings::{HealthConfig, ProbeThresholds, QuorumConfig};
    use signpost_core::table::Publisher;
    use signpost_core::test_support::label;

    use super::*;
    use crate::report::Inspector;
    use crate::source::status::SourceStatus;

    /// Time since their start at which the instances write their ballots.
    const SENT: Moment = Moment(Duration::from_secs(2));

    /// Starts an instance of the voters `a` and `b` at the time `clock`, and gives it a directive for `a`. Returns its ballot.
    fn start_instance(cluster: u16, clock: Timestamp, data: Option<&DirectiveData>) -> (Control, Ballot) {
        let voter = |name| ClusterConfig { vote_namespace: Some(label("signpost")), ..ClusterConfig::named(name) };
        let mut config = Config::with_clusters(vec![voter("a"), voter("b")]);
        let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
        config.health =
            Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Majority });
        config.own_cluster = Some(ClusterId(cluster));
        let environment = Environment { started: clock, instance: "r0".into(), ..Environment::default() };
        let mut control = Control::new(Publisher::new(Arc::new(config), &[], 0).0, environment);
        if let Some(data) = data {
            let key = ObjectKey { namespace: "signpost".into(), name: "directive".into() };
            let update = Update::Apply(Object::Directive(key, read(data).unwrap()));
            control.handle(Moment::default(), Event::ClusterUpdate(ClusterId(0), update));
        }
        while control.pending_work().is_some() {
            control.handle(Moment::default(), Event::Compile);
        }
        let mut actions = control.handle(SENT, Event::Timeout).into_iter();
        let ballot =
            actions.find_map(|action| if let Action::WriteBallot(ballot) = action { Some(ballot) } else { None });
        (control, ballot.unwrap())
    }

    #[test]
    fn a_voter_confirms_a_drain_only_if_its_clock_lets_it_apply() {
        let written: Timestamp = "2026-01-31T18:00:00Z".parse().unwrap();
        let fields = [("action", "drain"), ("started", "2026-01-31T18:00:00Z"), ("until", "2026-01-31T19:00:00Z")];
        let data: DirectiveData = fields.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let ballot = |hours, data| start_instance(1, written + SignedDuration::from_hours(hours), data).1;
        for (ballot, seconds, expected) in [
            (Some(ballot(0, Some(&data))), 6, r#"Ok("active")"#),
            (Some(ballot(3, Some(&data))), 6, "the clock of b/r0 is 3h ahead"),
            (Some(ballot(-3, Some(&data))), 6, "the clock of b/r0 is 3h behind"),
            (Some(ballot(0, None)), 6, "the ballots of b/r0 do not show it"),
            // Without a clock in the ballot, only the arrival of the directive can be checked.
            (Some(Ballot { clock: None, ..ballot(3, Some(&data)) }), 6, r#"Ok("active")"#),
            (None, 6, r#"Ok("active")"#),
            (None, 3_601, "has ended in the meantime"),
        ] {
            let (mut control, _) = start_instance(0, written, Some(&data));
            if let Some(ballot) = ballot {
                control.handle(SENT, Event::ClusterUpdate(ClusterId(1), Update::Apply(Object::Ballot(ballot))));
            }
            let now = Moment(Duration::from_secs(seconds));
            control.handle(now, Event::Timeout);
            while control.pending_work().is_some() {
                control.handle(now, Event::Compile);
            }
            let source = &SourceStatus::new(Instant::now());
            let request = DirectivesRequest { cluster: "a".to_owned(), service: None };
            let known =
                ClusterDirectives::new(&Inspector { control: &control, sources: vec![source; 2], now }, &request);
            let result = format!("{:?}", progress(&known, "directive", Some(&data), written + now.0));
            assert!(result.contains(expected), "{expected}: {result}");
        }
    }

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
                "isApplied": directive["pending"] != true, "clock": directive["clock"]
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
            (json!({"phase": "scheduled", "clock": "2026-01-31T17:59:58Z"}), "clock of the server is 2s behind"),
        ] {
            assert!(format!("{:?}", state(changes.clone()).unwrap_err()).contains(part), "{changes}");
        }
        assert!(progress(&status(json!({})), "directive", None, now).is_err(), "the directive still exists");
        assert_eq!(progress(&status(json!({})), "another", None, now), Ok("confirmed".to_owned()));
        // A start in the future is no sign of a wrong clock.
        let earlier = now - Duration::from_secs(60);
        let scheduled = status(json!({"phase": "scheduled", "clock": earlier}));
        assert_eq!(progress(&scheduled, "directive", Some(&data), earlier), Ok("scheduled".to_owned()));

        let mut full = status(json!({}));
        full.directives = vec![full.directives[0].clone(); MAX_DIRECTIVES_PER_CLUSTER];
        assert!(matches!(progress(&full, "another", Some(&data), now), Err(Obstacle::NoEffect(_))));
    }
}
