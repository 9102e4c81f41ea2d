//! Probes that the addresses need, and their latest results. Addresses with an equal probe share it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::num::NonZeroU16;
use std::sync::Arc;

use super::probe::{Probe, ProbeState, ProbeUpdate, ProberCommand};
use crate::model::health::{BalancerHost, ProbedAddress};
use crate::model::probe_spec::{ProbeMethod, ProbeSpec};
use crate::model::{ClusterBackend, ClusterId, FederatedKey, HTTP_PORT, HTTPS_PORT, Label};
use crate::settings::ClusterConfig;

/// Maximum number of probes that one call starts or pauses. The verdict on a gateway must not wait for those of all its names.
const PROBES_PER_TURN: usize = 1_024;

/// All probes. The order puts each shared TCP probe directly before the other probes of its IP address and port.
///
/// HTTP and gRPC probes pause while their shared probe is not up. One TCP probe thus finds a dead gateway, however many
/// names it has.
#[derive(Debug, Default)]
pub struct ProbeTargets {
    targets: BTreeMap<Probe, TargetState>,
    /// First probe that has not been started or paused yet, for each shared probe that has changed.
    unfinished: BTreeMap<Probe, Probe>,
}

#[derive(Debug, Default)]
struct TargetState {
    is_running: bool,
    /// Result since the probe was last started.
    result: Option<ProbeState>,
    /// Reason of the last reported failure.
    failure: Option<Arc<str>>,
    /// Addresses that need the probe. Boxed, because most sets have one element.
    addresses: BTreeSet<Box<ProbedAddress>>,
}

impl ProbeTargets {
    /// Changes the probes of an address from `old` to `new`.
    pub fn replace(
        &mut self,
        address: &ProbedAddress,
        old: &[Probe],
        new: &[Probe],
        commands: &mut Vec<ProberCommand>,
    ) {
        for probe in new.iter().filter(|probe| !old.contains(probe)) {
            let target = self.targets.entry(probe.clone()).or_default();
            target.addresses.insert(Box::new(address.clone()));
            if target.is_running {
                commands.push(ProberCommand::Start(probe.clone(), address.cluster.clone()));
            }
            self.start_or_stop(probe, probe, commands);
        }
        for probe in old.iter().filter(|probe| !new.contains(probe)) {
            let Some(target) = self.targets.get_mut(probe) else { continue };
            let was_listed = target.addresses.remove(address);
            if was_listed && target.addresses.is_empty() {
                if target.is_running {
                    commands.push(ProberCommand::Stop(probe.clone()));
                }
                self.targets.remove(probe);
                self.start_or_stop(probe, probe, commands);
            }
        }
    }

    /// Stores a result, and returns the addresses that it affects.
    pub fn record(&mut self, update: &ProbeUpdate, commands: &mut Vec<ProberCommand>) -> Vec<ProbedAddress> {
        // The probe may have been stopped while this update was on its way, or its pause may be pending.
        let counts = !update.probe.sends_request() || self.is_port_up(&update.probe);
        let Some(target) = self.targets.get_mut(&update.probe).filter(|target| target.is_running && counts) else {
            return Vec::new();
        };
        target.failure.clone_from(&update.failure);
        let previous = target.result.replace(update.state);
        // A new reason alone does not concern the probes that depend on this one.
        if previous == Some(update.state) {
            return target.addresses.iter().map(|address| (**address).clone()).collect();
        }
        self.take_turn(&update.probe, &update.probe, commands)
    }

    /// Reports whether [`resume`](ProbeTargets::resume) has work.
    pub fn is_unfinished(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Starts or pauses further probes whose shared probe has changed. Returns the addresses that this affects.
    pub fn resume(&mut self, commands: &mut Vec<ProberCommand>) -> Vec<ProbedAddress> {
        let Some((probe, first)) = self.unfinished.pop_first() else { return Vec::new() };
        self.take_turn(&probe, &first, commands)
    }

    /// Calls [`start_or_stop`](ProbeTargets::start_or_stop), and returns the addresses of the probes that it has covered.
    fn take_turn(&mut self, probe: &Probe, first: &Probe, commands: &mut Vec<ProberCommand>) -> Vec<ProbedAddress> {
        self.start_or_stop(probe, first, commands);
        let affected =
            self.targets.range(first..).take_while(|(dependent, _)| affects(probe, dependent)).take(PROBES_PER_TURN);
        affected.flat_map(|(_, target)| &target.addresses).map(|address| (**address).clone()).collect()
    }

    fn is_port_up(&self, probe: &Probe) -> bool {
        self.targets.get(&shared(probe)).is_none_or(|shared| shared.result == Some(ProbeState::Up))
    }

    /// Starts or pauses `probe` and the probes that depend on it, from `first` on and up to [`PROBES_PER_TURN`].
    fn start_or_stop(&mut self, probe: &Probe, first: &Probe, commands: &mut Vec<ProberCommand>) {
        let is_port_up = self.is_port_up(probe);
        let mut affected = self.targets.range_mut(first..).take_while(|(dependent, _)| affects(probe, dependent));
        for (dependent, target) in affected.by_ref().take(PROBES_PER_TURN) {
            let should_run = is_port_up || !dependent.sends_request();
            if target.is_running == should_run {
                continue;
            }
            target.is_running = should_run;
            if should_run {
                let clusters: BTreeSet<&Label> = target.addresses.iter().map(|address| &address.cluster).collect();
                for cluster in clusters {
                    commands.push(ProberCommand::Start(dependent.clone(), cluster.clone()));
                }
            } else {
                target.result = None;
                commands.push(ProberCommand::Stop(dependent.clone()));
            }
        }
        if let Some((next, _)) = affected.next() {
            self.unfinished.insert(probe.clone(), next.clone());
        }
    }

    /// Returns the best result of an address's running probes. While they are undecided or paused, a `previous` failure
    /// stays valid: only a success ends it.
    pub fn conclude(&self, probes: &[Probe], previous: Option<ProbeState>) -> Option<ProbeState> {
        let running = probes.iter().filter_map(|probe| self.targets.get(probe)).filter(|target| target.is_running);
        let is_decided = running.clone().all(|target| target.result.is_some());
        match running.filter_map(|target| target.result).min() {
            Some(best) if is_decided || best == ProbeState::Up => Some(best),
            Some(_) | None => previous.filter(|state| *state != ProbeState::Up),
        }
    }

    /// Returns the reason why one of these probes fails.
    pub fn failure(&self, probes: &[Probe]) -> Option<Arc<str>> {
        probes.iter().find_map(|probe| self.targets.get(probe)?.failure.clone())
    }

    /// Reports whether a probe runs, but has no result yet.
    pub fn is_undecided(&self, probe: &Probe) -> bool {
        self.targets.get(probe).is_some_and(|target| target.is_running && target.result.is_none())
    }

    pub fn is_up(&self, probe: &Probe) -> bool {
        self.targets.get(probe).is_some_and(|target| target.result == Some(ProbeState::Up))
    }

    /// Reports whether this probe or its shared probe is in use.
    pub fn is_probed(&self, probe: &Probe) -> bool {
        self.targets.contains_key(probe) || self.targets.contains_key(&shared(probe))
    }

    /// Returns the cluster behind an IP address, or `None` if several clusters or none use it.
    pub fn only_cluster_at(&self, ip: IpAddr) -> Option<&Label> {
        let probes = self.targets.range(Probe { address: ip, port: NonZeroU16::MIN, spec: None }..);
        let at_ip = probes.take_while(|(probe, _)| probe.address == ip);
        // Addresses are ordered by cluster, so it is enough to compare the first and the last one of each probe.
        let ends = at_ip.flat_map(|(_, target)| [target.addresses.first(), target.addresses.last()]);
        let mut clusters = ends.flatten().map(|address| &address.cluster);
        let first = clusters.next()?;
        clusters.all(|cluster| cluster == first).then_some(first)
    }
}

fn shared(probe: &Probe) -> Probe {
    Probe { spec: None, ..*probe }
}

/// Reports whether `probe` is `dependent` itself or its shared probe.
fn affects(probe: &Probe, dependent: &Probe) -> bool {
    probe == dependent || *probe == shared(dependent)
}

/// Function that finds the load balancer host name from which an IP address of a backend was resolved. It returns `None` if
/// the Service's status contains the IP address directly.
pub type BalancerNameLookup<'a> = dyn Fn(&ClusterBackend, IpAddr) -> Option<Arc<str>> + 'a;

/// Returns the probes for one IP address of a service's backend in `cluster`: the shared TCP probe, the service's own probe,
/// or both if that one sends a request.
pub fn probes_of(
    key: &FederatedKey,
    backend: &ClusterBackend,
    cluster: &Label,
    ip: IpAddr,
    hostname: &BalancerNameLookup<'_>,
) -> impl Iterator<Item = (ProbedAddress, Probe)> {
    let probes = probed_ports(backend).map(move |port| Probe { address: ip, port, spec: probe_spec(backend, port) });
    probes.flat_map(with_shared_probe).map(move |probe| {
        let host = hostname(backend, ip).map_or(BalancerHost::Ip(ip), BalancerHost::Name);
        let service = probe.spec.is_some().then(|| key.clone());
        (ProbedAddress { cluster: cluster.clone(), host, port: probe.port, service }, probe)
    })
}

/// Returns `probe`, preceded by its shared probe if it sends a request.
fn with_shared_probe(probe: Probe) -> impl Iterator<Item = Probe> {
    let shared = probe.sends_request().then(|| shared(&probe));
    shared.into_iter().chain([probe])
}

/// Returns the settings of a backend's own probe for one of its [probed ports](probed_ports); `None`: it has only the shared one.
pub fn probe_spec(backend: &ClusterBackend, port: NonZeroU16) -> Option<Arc<ProbeSpec>> {
    if backend.probe.is_some() {
        return backend.probe.clone();
    }
    let origin = backend.origin.as_ref().filter(|origin| origin.web_ports.contains(&port))?;
    Some(Arc::new(origin.web_probe.as_ref()?.on_web_port(port)))
}

/// Returns the ports to probe: that of the probe's settings, or else the [web ports](crate::model::HostOrigin::web_ports),
/// or else the first TCP port.
pub fn probed_ports(backend: &ClusterBackend) -> impl Iterator<Item = NonZeroU16> {
    let web_ports = backend.origin.as_ref().map_or(&[][..], |origin| &origin.web_ports);
    let https = web_ports.contains(&HTTPS_PORT).then_some(HTTPS_PORT);
    let http = web_ports.contains(&HTTP_PORT).then_some(HTTP_PORT);
    let first = backend.tcp_ports().next();
    let ports = match backend.probe.as_deref().map(|spec| (&spec.method, spec.port)) {
        Some((ProbeMethod::Disabled, _)) => [None, None],
        Some((_, Some(port))) => [Some(port), None],
        Some((ProbeMethod::Request(request), None)) if request.tls => [https.or(first), None],
        Some((ProbeMethod::Request(_), None)) => [http.or(first), None],
        Some((ProbeMethod::Connect, None)) | None if https.is_some() || http.is_some() => [https, http],
        Some((ProbeMethod::Connect, None)) | None => [first, None],
    };
    ports.into_iter().flatten()
}

/// Reports whether `address`, which `cluster` publishes, belongs to another cluster according to the configured load
/// balancer ranges. An address within the ranges of `cluster` itself never does.
///
/// Clusters registered by Secrets never count as the owner, because they all share the same ranges. Clusters
/// with `addresses` take no part: a maintenance page can be on the gateway of another cluster.
pub fn belongs_to_another_cluster(address: IpAddr, cluster: ClusterId, clusters: &[ClusterConfig]) -> bool {
    let publisher = &clusters[cluster.index()];
    if publisher.source.has_addresses() || publisher.ingress.contains(address) {
        return false;
    }
    clusters
        .iter()
        .any(|owner| !owner.is_registered() && !owner.source.has_addresses() && owner.ingress.contains(address))
}
