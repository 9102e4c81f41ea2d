//! Checks of a service's names against the limits of DNS and against the zone file.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::entry::{HostParts, flag};
use super::{Zone, ZoneNode};
use crate::dns::names::{MAX_NAME_LENGTH, Name};
use crate::dns::wire::rtype;
use crate::model::{ClusterBackend, FederatedService, Label, Note, Reason, sorted_unique};
use crate::settings::{self, ClusterConfig};

/// Checker for the DNS names of a service. It adds a note for each name that answers must omit.
pub(super) struct NameChecker<'a> {
    pub zone: &'a Zone,
    /// Name of the service in wire form: `SERVICE.NAMESPACE.ZONE` or a host name.
    pub owner: &'a [u8],
    /// Zones of the configuration.
    pub zones: &'a [settings::ZoneConfig],
    pub notes: Vec<Note>,
}

impl NameChecker<'_> {
    /// Groups the pods of a headless service by hostname, in sorted order, and checks each resulting DNS name. Several pods
    /// can have the same hostname, for example if the template of a Deployment sets it.
    pub fn hosts<'s>(&mut self, backend: &'s ClusterBackend, cluster: &ClusterConfig) -> Vec<HostParts<'s>> {
        let mut hosts = Vec::new();
        for pods in backend.pods.chunk_by(|left, right| left.hostname == right.hostname) {
            let addresses = sorted_unique(pods.iter().flat_map(|pod| &pod.addresses).copied());
            let label = &pods[0].hostname;
            let flags = self.name_flags(&[label.as_bytes(), cluster.name.as_bytes()]);
            let ports = match pods {
                [only] => Cow::Borrowed(&*only.ports),
                _ => pods.iter().flat_map(|pod| pod.ports.iter().cloned()).collect(),
            };
            hosts.push(HostParts { label, flags, addresses, ports });
        }
        hosts
    }

    /// Returns the host names of the load balancers, without those in our own zones, which could form loops.
    pub fn aliases(&self, backend: &ClusterBackend) -> Vec<Name> {
        let names = backend.hostnames.iter().filter_map(|name| Name::parse(name).ok());
        names.filter(|name| !self.zones.iter().any(|zone| name.is_at_or_below(&zone.name))).collect()
    }

    /// Reports whether the zone file has records at the service's own name.
    pub fn has_static_records(&self) -> bool {
        self.zone.has_deep_names() && self.zone.node(self.owner).is_some_and(ZoneNode::has_rrsets)
    }

    /// Reports whether the name is a host name for which the zone file answers A, AAAA or HTTPS queries.
    pub fn is_overridden_host(&self) -> bool {
        if !self.zone.has_hosts() {
            return false;
        }
        let Some(node) = self.zone.node(self.owner) else { return false };
        node.replaces_service() || node.rrsets.find(rtype::HTTPS, false).is_some()
    }

    /// Warns if the host name is a wildcard such as `*.example.com`, and the zone file has a name such as `a.example.com`.
    /// The wildcard does not apply to that name, because wildcards never match existing names (RFC 4592).
    pub fn check_wildcard(&mut self) {
        let Some(parent) = self.owner.strip_prefix(b"\x01*").and_then(|parent| Name::from_wire(parent).ok()) else {
            return;
        };
        if let [name, others @ ..] = self.zone.static_children.of(&parent) {
            self.notes.push(Reason::StaticBelowWildcard { name: name.to_string(), more: others.len() }.into());
        }
    }

    /// Adds a note for each SRV name `_port._proto.SERVICE.NAMESPACE.ZONE` that is too long or hidden by the zone file.
    pub fn check_ports(&mut self, service: &FederatedService) {
        // `_port` and `_proto` have at most 70 octets, so most names need no check.
        let may_be_too_long = self.owner.len() + 70 > MAX_NAME_LENGTH;
        let mut names: BTreeSet<(&Label, &'static str)> = BTreeSet::new();
        for backend in &service.backends {
            // Most pods share one list, which needs only one check.
            let same_list = backend.pods.chunk_by(|left, right| left.ports.as_ptr() == right.ports.as_ptr());
            let pod_ports = same_list.flat_map(|pods| pods[0].ports.iter());
            for port in backend.ports.iter().chain(pod_ports) {
                let Some(name) = &port.name else { continue };
                if self.zone.has_deep_names() || may_be_too_long || name.as_bytes().len() > 62 {
                    names.insert((name, port.protocol.label()));
                }
            }
        }
        for (name, protocol) in names {
            self.name_flags(&[format!("_{name}").as_bytes(), protocol.as_bytes()]);
        }
    }

    /// Checks a name below the service's, formed by prepending `labels`. Returns the flag `NAME_TOO_LONG`, the flag
    /// `STATIC` (the zone file overrides the name), or 0 if the name can be served.
    pub fn name_flags(&mut self, labels: &[&[u8]]) -> u8 {
        // Host names have no names for ports, clusters and pods.
        if self.zone.has_hosts() {
            return 0;
        }
        let length: usize = labels.iter().map(|label| 1 + label.len()).sum();
        if labels.iter().any(|label| label.len() > 63) || length + self.owner.len() > MAX_NAME_LENGTH {
            let name = labels.iter().map(|label| String::from_utf8_lossy(label)).collect::<Vec<_>>().join(".");
            self.notes.push(Reason::LongName { zone: self.zone.apex.to_string(), name }.into());
            return flag::NAME_TOO_LONG;
        }
        if self.check_static(labels) { flag::STATIC } else { 0 }
    }

    /// Reports whether the zone file overrides or occludes the name that consists of `labels` and the service's name. If
    /// so, adds a diagnostic note.
    pub fn check_static(&mut self, labels: &[&[u8]]) -> bool {
        if !self.zone.has_deep_names() {
            return false;
        }
        let name = self.name(labels);
        if self.zone.is_occluded(&name) {
            self.notes.push(Reason::Occluded { name: name.to_string() }.into());
        } else if self.zone.node(name.as_wire()).is_some_and(ZoneNode::replaces_service) {
            self.notes.push(Reason::ReplacedByStatic { name: name.to_string() }.into());
        } else {
            return false;
        }
        true
    }

    /// Returns the service's name with `labels` in front of it.
    pub fn name(&self, labels: &[&[u8]]) -> Name {
        let mut name = Name::from_wire(self.owner).expect("the owner is a valid name");
        for label in labels.iter().rev() {
            name = name.child(label).expect("the length was checked");
        }
        name
    }
}
