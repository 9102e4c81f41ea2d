//! Checks of the interfaces that listeners name in `xdp`. They change nothing, so a server can be running.

use std::collections::BTreeSet;

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CapabilitySet, capabilities};
use signpost_core::settings::Listener;

use super::Finding;
use signpost_xdp::interface::{DriverFeatures, Interface, driver_name};
use signpost_xdp::socket::LOCKED_MEMORY;
use signpost_xdp::{XdpError, missing_capabilities};

/// Checks each network interface on which a listener uses XDP. Returns the findings, each with its interface's name.
pub(super) fn check_interfaces(listeners: &[Listener]) -> Vec<(&str, Finding)> {
    let names = BTreeSet::from_iter(listeners.iter().filter_map(|listener| Some(&*listener.xdp.as_ref()?.interface)));
    names.into_iter().flat_map(|name| check_interface(name).into_iter().map(move |finding| (name, finding))).collect()
}

fn check_interface(name: &str) -> Vec<Finding> {
    let interface = match Interface::find(name) {
        Ok(interface) => interface,
        Err(error) => return vec![Finding::failed(error.to_string())],
    };
    let driver = driver_name(name).unwrap_or_else(|| "unknown".to_owned());
    let facts = format!("driver {driver}, receive queues: {}", interface.queues);
    let mut findings = vec![match interface.driver_features() {
        Some(DriverFeatures { driver_mode: true, zero_copy }) => {
            Finding::passed(format!("{facts}, driver mode, {}", if zero_copy { "zero copy" } else { "no zero copy" }))
        }
        Some(_) => Finding::failed(format!("{facts}: {}", XdpError::Driver)),
        None => Finding::warned(format!("{facts}: Linux before 6.3 does not report XDP support; see the server's log")),
    }];

    // The server may have other rights than this command, so these are no failures.
    let condition = "if the server runs with the same privileges as this command";
    let missing = missing_capabilities();
    if !missing.is_empty() {
        findings.push(Finding::warned(format!("{condition}, {}", XdpError::Capabilities(missing))));
    }
    let can_lock_all = capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    let needed = LOCKED_MEMORY as u64 * u64::from(interface.queues);
    if !can_lock_all && getrlimit(Resource::Memlock).current.is_some_and(|limit| limit < needed) {
        findings.push(Finding::warned(format!("{condition}, {}", XdpError::LockedMemory)));
    }
    findings
}
