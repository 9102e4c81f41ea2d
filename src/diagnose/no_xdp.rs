//! Replacement for the checks of XDP on systems other than Linux.

use std::collections::BTreeSet;

use signpost_core::settings::Listener;

use super::Finding;

/// Returns a failure for each network interface on which a listener uses XDP, with the interface's name.
pub(super) fn check_interfaces(listeners: &[Listener]) -> Vec<(&str, Finding)> {
    let settings = listeners.iter().filter_map(|listener| listener.xdp.as_ref());
    let names: BTreeSet<&str> = settings.map(|xdp| xdp.interface.as_str()).collect();
    let problem = "XDP needs Linux; run this command on the server's host, or remove `xdp` from the listeners";
    names.into_iter().map(|name| (name, Finding::failed(problem))).collect()
}
