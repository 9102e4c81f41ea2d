//! Round-trip times that Signpost has measured for the client of an explanation.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use signpost_core::control::Control;
use signpost_core::latency::Unusable;
use signpost_core::model::Label;
use signpost_core::model::latency::{ClientNetwork, RoundTrip};

pub(super) enum MeasuredClient {
    Cluster(Label),
    Resolver(IpAddr),
}

impl MeasuredClient {
    /// Returns the source of the client's times, and the milliseconds by cluster name. If the times do not decide the order,
    /// returns the reason and no milliseconds. Returns `None` if nothing was measured.
    pub fn explain(&self, control: &Control) -> Option<(String, BTreeMap<String, f64>)> {
        let (config, latency) = (control.config(), control.latency());
        let name = |id| &config.cluster(id).name;
        let named = |(id, time): (_, RoundTrip)| (name(id).to_string(), time.milliseconds());
        let unused = |reason: String| Some((format!("not used: {reason}"), BTreeMap::new()));
        match self {
            MeasuredClient::Cluster(cluster) => {
                let (id, times) = (config.find_cluster(cluster)?.0, latency.between_clusters());
                times.from(id).next()?;
                match times.decide_order(config, id) {
                    true => {
                        Some((format!("measured by the probes from {cluster}"), times.from(id).map(named).collect()))
                    }
                    false => unused(format!("location.distances has an entry for the region of {cluster}")),
                }
            }
            MeasuredClient::Resolver(address) => {
                let network =
                    Some(ClientNetwork::of(&address.to_canonical())).filter(|of| latency.resolvers().contains(*of))?;
                let prefix = IpNet::from(network);
                match control.publisher().geo_map().resolver_times(&latency.ranking(), network)? {
                    Ok(times) => {
                        let times = times.into_iter().map(|(id, time)| named((id, time.into())));
                        Some((format!("measured on TCP connections from {prefix}"), times.collect()))
                    }
                    Err(Unusable::Missing(id)) => unused(format!("{} has not measured {prefix}", name(id))),
                    Err(Unusable::TooNear(id)) => {
                        unused(format!("the time from {} is too short for the location of {prefix}", name(id)))
                    }
                    Err(Unusable::Inconsistent(one, other)) => unused(format!(
                        "{prefix} cannot be as near to both {} and {} as they report",
                        name(one),
                        name(other)
                    )),
                }
            }
        }
    }
}
