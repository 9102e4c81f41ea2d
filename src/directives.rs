//! `signpost drain`, `undrain` and `force-up`: write or delete a directive.
//!
//! A directive is an object in the cluster that it is about, so all instances read it. The commands ask the
//! running server before and after they write it, so that a directive without effect is an error.

mod clocks;
mod confirmation;
mod failure;
mod identity;
mod store;
mod target;

use std::time::Duration;

use clap::Args;
use confirmation::Confirmation;
pub use failure::{DirectiveFailure, describe_drain_by_weight};
pub use identity::ClusterAccess;
use jiff::{SignedDuration, Timestamp};
use signpost_core::model::{FederatedKey, HostName, Label, ServiceKey, parse_duration};
use signpost_core::settings::{ClusterConfig, Config, ExportRule, Registration};
use store::DirectiveStore;
use target::{check_host, check_service, nearest_names, other_targets};

use crate::admin::client::Server;
use crate::diagnose::known_uids::KnownUids;
use crate::report::directives::ClusterDirectives;
use crate::report::names::parse_key;
use crate::source::directive::{self, DirectiveData};

#[derive(Debug, Default, Args)]
pub struct DirectiveOptions {
    /// Start: a time such as 2026-01-31T18:00:00Z, or a duration from now such as 30m or 1h30m. Default: now.
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// End, in the same format. Default: no end.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Free text that is shown with the directive.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Change that the operator requests: writing or deleting a directive (manual override, such as a drain).
#[derive(Debug)]
pub enum DirectiveCommand {
    /// `is_confirmed` is true if the operator accepts names without a working cluster.
    Drain {
        options: DirectiveOptions,
        over: Option<String>,
        is_confirmed: bool,
    },
    /// Replacement of a drain by a gradual return of the traffic.
    Undrain {
        over: String,
    },
    ForceUp(DirectiveOptions),
    /// Deletion of a drain, or of the gradual undrain that has replaced it.
    DeleteDrain,
    DeleteForceUp,
}

/// Maximum length of an object's name. Kubernetes allows 253 octets, but the name of a temporary manifest file adds up to
/// 29, and must not exceed 255.
const MAX_OBJECT_NAME: usize = 220;

/// Writes or deletes the directive of `target`, and waits up to `wait` for the running server; `None` needs no server.
/// Returns the written directive, and its state as text.
pub fn apply(
    config: &Config,
    server: &Server,
    target: &str,
    command: &DirectiveCommand,
    access: &ClusterAccess,
    wait: Option<Duration>,
) -> Result<(Option<DirectiveData>, String), DirectiveFailure> {
    let (cluster, service) = find(config, server, target, access.is_given())?;
    let name = object_name(service.as_ref());
    let mut data = data(command, service.as_ref(), Timestamp::now())?;
    let confirmation = Confirmation { config, server, cluster: &cluster, service: service.as_ref() };
    let state = execute(command, access, wait, &confirmation, &name, data.as_mut())
        .map_err(|failure| DirectiveFailure { message: format!("{target}: {}", failure.message), ..failure })?;
    Ok((data, state))
}

/// Writes the directive (operator's override) `name`, or deletes it if `data` is `None`. Returns its state as text.
/// Adds the author to `data`.
fn execute(
    command: &DirectiveCommand,
    access: &ClusterAccess,
    wait: Option<Duration>,
    confirmation: &Confirmation<'_>,
    name: &str,
    mut data: Option<&mut DirectiveData>,
) -> Result<String, DirectiveFailure> {
    let Confirmation { config, cluster, service, .. } = *confirmation;
    if cluster.source.has_addresses() {
        let message = "a cluster with `addresses` has no place for directives: to drain it, set its `weight` to 0";
        return Err(message.to_owned().into());
    }

    // Validate the directive with the parser of the instances that will read it.
    let directive = data.as_deref().map(directive::read).transpose().map_err(|problem| problem.to_string())?;
    let (known, uids) = if wait.is_none() {
        // A server that happens to run is still the best source for the identity of the cluster.
        (None, confirmation.ask().map(|known| known.uids).unwrap_or_default())
    } else {
        if directive.is_some() {
            check_effect(cluster)?;
        }
        let known = confirmation.ask()?;
        confirmation.check_cluster(&known)?;
        let uids = known.uids.clone();
        (Some(known), uids)
    };
    let names = config.clusters.iter().chain([cluster]).map(|cluster| &cluster.name);
    let store = DirectiveStore::open(confirmation, access, &KnownUids::collect(config, names, uids))?;

    match &mut data {
        Some(data) => {
            if let DirectiveCommand::Undrain { .. } = command {
                check_drained(known.as_ref(), name)?;
            }
            match service.zip(known.and_then(|known| known.service)) {
                Some((FederatedKey::Service(key), found)) => check_service(config, cluster, &store, key, &found)?,
                Some((FederatedKey::Host(host), found)) => check_host(config, cluster, host, &found)?,
                None => {}
            }
            if wait.is_some()
                && let DirectiveCommand::Drain { is_confirmed, .. } = command
            {
                confirmation.check_impact(*is_confirmed)?;
            }
            if let Some(author) = store.author() {
                data.insert("author".to_owned(), author);
            }
            store.write(name, data)?;
        }
        None => {
            // Operators may lack the right to read ConfigMaps. The running server knows the directive too.
            let action = store.read_action(name).or_else(|| known_action(&confirmation.ask().ok()?, name));
            check_deletable(command, action.as_deref())?;
            if !store.remove(name)? {
                let others = known.map(other_targets).unwrap_or_default();
                return Err(format!("there is no directive to delete{others}").into());
            }
        }
    }

    let Some(timeout) = wait else { return Ok("not confirmed".to_owned()) };
    Ok(confirmation.wait(name, data.as_deref(), timeout)?)
}

/// Returns the action of the directive `name`, as the running server knows it.
fn known_action(known: &ClusterDirectives, name: &str) -> Option<String> {
    let directive = known.directives.iter().find(|directive| directive.name == name)?;
    Some(directive.status.action.to_string())
}

/// Checks that `command` is the one that undoes a directive with this `action`. Both commands delete an invalid directive.
fn check_deletable(command: &DirectiveCommand, action: Option<&str>) -> Result<(), String> {
    match (command, action) {
        (DirectiveCommand::DeleteDrain, Some("force-up")) => {
            Err("its directive is a force-up, not a drain: use `signpost force-up --undo`".to_owned())
        }
        (DirectiveCommand::DeleteForceUp, Some("drain" | "undrain")) => {
            Err("its directive is a drain, not a force-up: use `signpost undrain`".to_owned())
        }
        _ => Ok(()),
    }
}

/// Checks that the directive `name` is a drain that has moved all traffic away. A gradual undrain starts without traffic, so
/// it would otherwise take clients away.
fn check_drained(known: Option<&ClusterDirectives>, name: &str) -> Result<(), String> {
    let current = known.into_iter().flat_map(|known| &known.directives).find(|directive| directive.name == name);
    match current.map(|directive| &directive.status) {
        Some(status) if status.action == "drain" && status.phase == "active" => Ok(()),
        Some(status) => {
            Err(format!("--over needs an active drain, but the {} is {}: omit --over", status.action, status.phase))
        }
        None => Err("--over needs an active drain, but there is no directive".to_owned()),
    }
}

/// Returns an error if an operator's override would do nothing, such as a drain of a cluster that exports no Services.
fn check_effect(cluster: &ClusterConfig) -> Result<(), String> {
    if cluster.export == ExportRule::Nothing {
        return Err("the cluster is configured with `export: none`, so no answer can change".to_owned());
    }
    if cluster.source.is_api_server() {
        store::namespace(cluster)?;
    }
    Ok(())
}

/// Parses `target` (`CLUSTER` or `CLUSTER/NAME`) into the cluster's settings and a service.
/// With `has_kubeconfig` (the option `--kubeconfig` or `--context`), an unknown cluster may be one that a Secret registers.
fn find(
    config: &Config,
    server: &Server,
    target: &str,
    has_kubeconfig: bool,
) -> Result<(ClusterConfig, Option<FederatedKey>), String> {
    let (name, service) = match target.split_once('/') {
        None => (target, None),
        Some((name, service)) => {
            let key = parse_key(config, service).map_err(|error| format!("{target}: {service:?} {error}"))?;
            (name, Some(key))
        }
    };
    if let Some(cluster) = config.clusters.iter().find(|cluster| cluster.name.as_str() == name) {
        return Ok((cluster.clone(), service));
    }
    // A registered cluster is not in the configuration, but all of them share their settings. Only the
    // credentials are missing.
    if has_kubeconfig
        && let Some(secrets) = &config.cluster_secrets
        && let Ok(name) = Label::parse(name)
    {
        return Ok((secrets.cluster_config(&name, &Registration::default()), service));
    }

    let known: Vec<String> = config.clusters.iter().map(|cluster| cluster.name.to_string()).collect();
    let known = nearest_names(name, &known);
    let hint =
        if config.cluster_secrets.is_some() { "; a registered cluster needs --kubeconfig or --context" } else { "" };
    Err(match server.pod() {
        Some(pod) => format!("{target}: {pod} has no Kubernetes cluster {name:?}, only {known}"),
        None => format!("{target}: there is no cluster {name:?} in {}, only {known}{hint}", config.path.display()),
    })
}

/// Returns the name of the directive's ConfigMap. Each target has one name, so a new directive replaces the previous one.
fn object_name(service: Option<&FederatedKey>) -> String {
    match service {
        None => "directive".to_owned(),
        Some(FederatedKey::Service(ServiceKey { namespace, name })) => format!("directive.{namespace}.{name}"),
        Some(FederatedKey::Host(host)) => host_object_name(host),
    }
}

/// Returns the ConfigMap name for an override of `host`, such as `directive.host.example.com`. It has more than three
/// labels, so it cannot collide with `directive.NAMESPACE.SERVICE`.
fn host_object_name(host: &HostName) -> String {
    let name = match host.wildcard_parent() {
        Some(parent) => format!("directive.wildcard.host.{parent}"),
        None => format!("directive.host.{host}"),
    };
    if name.len() <= MAX_OBJECT_NAME {
        return name;
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, host.as_str().as_bytes());
    let digest: Vec<String> = digest.as_ref()[..16].iter().map(|octet| format!("{octet:02x}")).collect();
    format!("directive.hashed.host.{}", digest.concat())
}

/// Returns the content of the directive (operator's override) that `command` writes, or `None` if it deletes one.
fn data(
    command: &DirectiveCommand,
    service: Option<&FederatedKey>,
    now: Timestamp,
) -> Result<Option<DirectiveData>, String> {
    let (action, options, over) = match command {
        DirectiveCommand::Drain { options, over, .. } => ("drain", options, over.clone()),
        DirectiveCommand::Undrain { over } => ("undrain", &DirectiveOptions::default(), Some(over.clone())),
        DirectiveCommand::ForceUp(options) => ("force-up", options, None),
        DirectiveCommand::DeleteDrain | DirectiveCommand::DeleteForceUp => return Ok(None),
    };
    let from = options.from.as_deref().map_or(Ok(now), |text| parse_time("--from", text, now))?;
    let until = options.until.as_deref().map(|text| parse_time("--until", text, now)).transpose()?;
    if until.is_some_and(|until| until <= now) {
        return Err(format!("--until {}: is in the past", options.until.as_deref().unwrap_or_default()));
    }

    let fields = [
        ("action", Some(action.to_owned())),
        ("service", service.map(ToString::to_string)),
        (if options.from.is_some() { "from" } else { "started" }, Some(format_time(from))),
        ("until", until.map(format_time)),
        ("over", over),
        ("reason", options.reason.clone()),
    ];
    Ok(Some(fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()))
}

fn format_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Parses a time, or a duration from `now`.
fn parse_time(option: &str, text: &str, now: Timestamp) -> Result<Timestamp, String> {
    if let Some(duration) = parse_duration(text) {
        let time = SignedDuration::try_from(duration).ok().and_then(|duration| now.checked_add(duration).ok());
        return time.ok_or_else(|| format!("{option} {text}: is out of range"));
    }
    text.parse().map_err(|_| {
        format!("{option} {text}: is neither a time such as 2026-01-31T18:00:00Z nor a duration such as 30m or 1d")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(from: Option<&str>, until: Option<&str>) -> DirectiveOptions {
        let text = |text: Option<&str>| text.map(str::to_owned);
        DirectiveOptions { from: text(from), until: text(until), reason: None }
    }

    #[test]
    fn each_target_has_its_own_valid_object_name() {
        let name = |target: &str| object_name(Some(&target.parse().unwrap()));
        assert_eq!(name("Shop.Example.com."), "directive.host.shop.example.com");
        let long = ["x".repeat(61).as_str(); 4].join(".");
        let long_host = format!("a.{long}");
        let long_wildcard = format!("*.{long}");
        let targets = [
            "host/com",
            "wildcard/com",
            "host.com",
            "*.com",
            "*.host.com",
            "wildcard.host.com",
            &long_host,
            &long_wildcard,
        ];
        let names: std::collections::BTreeSet<String> = targets.map(name).into();
        assert_eq!(names.len(), targets.len());
        for name in names {
            assert!(signpost_core::model::is_host_name(&name) && name.len() <= MAX_OBJECT_NAME, "{name}");
        }
    }

    #[test]
    fn options_become_fields_of_the_directive() {
        let now: Timestamp = "2026-01-31T18:00:00.5Z".parse().unwrap();
        let text = |command: &DirectiveCommand| {
            let service = "shop/cart".parse().ok();
            data(command, service.as_ref(), now).map(|data| serde_json::to_string(&data).unwrap())
        };
        let drain = |from, until, over: Option<&str>| DirectiveCommand::Drain {
            options: options(from, until),
            over: over.map(str::to_owned),
            is_confirmed: false,
        };
        assert_eq!(
            text(&drain(None, Some("2h"), Some("10m"))).unwrap(),
            r#"{"action":"drain","over":"10m","service":"shop/cart","started":"2026-01-31T18:00:00Z","until":"2026-01-31T20:00:00Z"}"#
        );
        assert_eq!(
            text(&DirectiveCommand::ForceUp(options(Some("2026-02-01T00:00:00+01:00"), None))).unwrap(),
            r#"{"action":"force-up","from":"2026-01-31T23:00:00Z","service":"shop/cart"}"#
        );
        assert_eq!(text(&DirectiveCommand::DeleteDrain).unwrap(), "null");
        for (command, error) in [
            (drain(None, Some("2026-01-31T17:00:00Z"), None), "--until 2026-01-31T17:00:00Z: is in the past"),
            (drain(None, Some("tomorrow"), None), "--until tomorrow: is neither a time"),
            (drain(Some("5"), None, None), "--from 5: is neither a time"),
            (drain(None, Some("999999999h"), None), "is out of range"),
        ] {
            assert!(text(&command).unwrap_err().contains(error), "{command:?}");
        }
    }
}
