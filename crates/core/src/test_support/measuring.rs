//! Instances that measure round-trip times and exchange them, in simulated time.

use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use super::{label, port};
use crate::control::{Action, Control, Environment, Event};
use crate::dns::zonefile::ZoneData;
use crate::index::{Object, Update};
use crate::model::health::Ballot;
use crate::model::latency::LatencyReport;
use crate::model::{ClusterId, Exposure, Moment, Region, Service, View};
use crate::settings::{ClusterConfig, Config, HealthConfig, ProbeThresholds, QuorumConfig};
use crate::table::{ClientAddress, Publisher, TableReader};

/// Simulated time of one [`MeasuringFederation::step`].
pub const STEP: Duration = Duration::from_secs(4);

/// Returns a configuration with the voting clusters `c0`, `c1` and so on in these regions.
pub fn config(regions: &[Option<&str>]) -> Config {
    let cluster = |(n, region): (usize, &Option<&str>)| ClusterConfig {
        region: region.map(|name| Region(name.into())),
        vote_namespace: Some(label("signpost")),
        ..ClusterConfig::named(&format!("c{n}"))
    };
    super::config(regions.iter().enumerate().map(cluster).collect())
}

/// Returns `config` as an instance in the cluster `own` has it.
pub fn config_in(config: &Config, own: usize) -> Arc<Config> {
    let mut config = config.clone();
    let own_cluster = Some(ClusterId(own as u16));
    let thresholds = ProbeThresholds { fall: NonZeroU8::MIN, rise: NonZeroU8::MIN };
    config.health = Some(HealthConfig { interval: None, timeout: None, thresholds, quorum: QuorumConfig::Majority });
    config.own_cluster = own_cluster;
    Arc::new(config)
}

/// Returns the address of a cluster's load balancer.
pub fn address(cluster: usize) -> IpAddr {
    Ipv4Addr::new(104, 16, cluster as u8, 1).into()
}

/// Returns a Service whose load balancer has these addresses.
pub fn service(ingress: Vec<IpAddr>, port_number: u16) -> Object {
    let ports = vec![port("", port_number)];
    let example = Service::example("shop/web".parse().unwrap());
    Object::Service(Service { exposure: Exposure::LoadBalancer, ingress, ports, has_selector: false, ..example })
}

/// State machine of one instance, with what its driver and its threads would keep.
pub struct MeasuringInstance {
    pub cluster: usize,
    pub control: Control,
    reader: TableReader,
    /// Times in the last ballot.
    pub report: Arc<LatencyReport>,
}

impl MeasuringInstance {
    pub fn new(config: &Config, cluster: usize) -> MeasuringInstance {
        let config = config_in(config, cluster);
        let zones = Vec::from_iter(config.zones.iter().map(|zone| ZoneData::minimal(&zone.name)));
        let (publisher, reader) = Publisher::new(config.clone(), &zones, 1);
        let mut control = Control::new(publisher, Environment::default());
        config
            .clusters_with_ids()
            .for_each(|(id, _)| control.set_objects(id, vec![service(vec![address(id.index())], 80)]));
        control.settle();
        MeasuringInstance { cluster, control, reader, report: Arc::default() }
    }

    /// Passes an event, and performs the actions that concern round-trip times.
    pub fn handle(&mut self, now: Moment, event: Event) {
        for action in self.control.handle(now, event) {
            if let Action::WriteBallot(ballot) = action {
                self.report = ballot.latency;
            }
        }
    }

    /// Passes a ballot of a replica in the cluster `from`.
    pub fn receive(&mut self, now: Moment, from: usize, replica: &str, report: Arc<LatencyReport>) {
        let ballot = Object::Ballot(Ballot { instance: replica.into(), latency: report, ..Ballot::default() });
        self.handle(now, Event::ClusterUpdate(ClusterId(from as u16), Update::Apply(ballot)));
    }

    /// Returns the bands of clusters that answers use for a client, the nearest first, and the scope of a client subnet.
    pub fn bands_and_scope(&self, view: View, address: ClientAddress<'_>) -> (Vec<Vec<usize>>, u8) {
        self.reader.with(|table| {
            let context = table.client_context(view, || address);
            let mut clusters = Vec::from_iter(context.proximities().iter().map(|near| near.distance).zip(0..));
            clusters.sort();
            let bands = clusters.chunk_by(|one, other| one.0 == other.0);
            (bands.map(|band| band.iter().map(|(_, cluster)| *cluster).collect()).collect(), context.scope())
        })
    }

    pub fn bands_of_resolver(&self, client: IpAddr) -> Vec<Vec<usize>> {
        self.bands_and_scope(View::External, ClientAddress::new(&client, false)).0
    }

    /// Returns the bands of the other clusters for the clients inside `cluster`.
    pub fn bands_inside(&self, cluster: usize) -> Vec<Vec<usize>> {
        let view = View::Internal(ClusterId(cluster as u16));
        self.bands_and_scope(view, ClientAddress::new(&address(cluster), false)).0.split_off(1)
    }
}

/// Instances that read each other's ballots.
pub struct MeasuringFederation {
    pub instances: Vec<MeasuringInstance>,
    pub now: Moment,
}

impl MeasuringFederation {
    /// Starts `replicas` instances in each cluster. The first instances are those with the numbers of their clusters.
    pub fn new(config: &Config, replicas: usize) -> MeasuringFederation {
        let clusters = (0..config.clusters.len()).cycle().take(replicas * config.clusters.len());
        MeasuringFederation {
            instances: clusters.map(|n| MeasuringInstance::new(config, n)).collect(),
            now: Moment::default(),
        }
    }

    /// Lets each instance probe each cluster. `milliseconds` returns the time between two clusters, or `None` for a loss.
    pub fn probe(&mut self, mut milliseconds: impl FnMut(usize, usize) -> Option<f64>) {
        for instance in &mut self.instances {
            let time = |to| Some((address(to), Duration::from_secs_f64(milliseconds(instance.cluster, to)? / 1e3)));
            let times = (0..instance.control.config().clusters.len()).filter_map(time).collect();
            instance.handle(self.now, Event::ProbeTimes(times));
        }
    }

    /// Advances the time by [`STEP`], and passes on the ballot of each instance for which `is_written` returns true.
    pub fn step(&mut self, mut is_written: impl FnMut(usize) -> bool) {
        self.now = self.now + STEP;
        self.instances.iter_mut().for_each(|instance| instance.handle(self.now, Event::Timeout));
        for writer in (0..self.instances.len()).filter(|writer| is_written(*writer)) {
            let from = self.instances[writer].cluster;
            let replica = format!("r{writer}");
            let report = self.instances[writer].report.clone();
            self.instances.iter_mut().for_each(|reader| reader.receive(self.now, from, &replica, report.clone()));
        }
    }
}
