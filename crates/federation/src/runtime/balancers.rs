//! Probes the load balancers of a member. They tell a lost cluster from one that has only lost its API server.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::contact::Contacts;
use super::shared::SharedController;
use crate::model::{Balancer, ClusterName};

/// Time between two rounds of probes.
const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of connection attempts to one member at the same time.
const MAX_PARALLEL: usize = 64;

/// Results of the probes of one member.
#[derive(Default)]
struct Probes {
    /// Load balancer that last accepted a connection, and the time.
    reached: Option<(Balancer, Instant)>,
}

impl Probes {
    /// Probes `balancers` until one accepts a connection. If none does, returns the time of the last success. Returns `None`
    /// if there was none, because a firewall can hide working load balancers from this instance.
    async fn dead_since(&mut self, balancers: BTreeSet<Balancer>) -> Option<Instant> {
        self.reached.take_if(|(balancer, _)| !balancers.contains(balancer));
        // The load balancer that worked last is tried alone first, so a member that works gets one connection in each round.
        let last_reached = self.reached.iter().map(|(balancer, _)| balancer.clone()).collect();
        for candidates in [last_reached, balancers] {
            let mut attempts = stream::iter(candidates).map(connect).buffer_unordered(MAX_PARALLEL);
            while let Some(result) = attempts.next().await {
                if let Some(balancer) = result {
                    self.reached = Some((balancer, Instant::now()));
                    return None;
                }
            }
        }
        self.reached.as_ref().map(|(_, time)| *time)
    }
}

/// Returns `balancer` if it accepts a connection.
async fn connect(balancer: Balancer) -> Option<Balancer> {
    let (host, port) = &balancer;
    let result = timeout(TIMEOUT, TcpStream::connect((&**host, *port))).await;
    matches!(result, Ok(Ok(_))).then_some(balancer)
}

/// Probes the load balancers of `cluster` forever, and stores the results in `contacts`.
pub async fn run(cluster: &ClusterName, controller: &SharedController, contacts: &Contacts) {
    let mut probes = Probes::default();
    loop {
        let dead_since = probes.dead_since(controller.balancers(cluster)).await;
        contacts.set_balancers_dead_since(cluster, dead_since);
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn load_balancers_are_dead_if_one_was_reached_and_none_is() {
        let [(first, one), (second, other)] = ["127.73.0.1", "127.73.0.2"].map(|host| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(format!("{host}:0").parse().unwrap()).unwrap();
            let balancer: Balancer = (host.into(), socket.local_addr().unwrap().port());
            (socket, balancer)
        });
        let mut probes = Probes::default();
        let both = BTreeSet::from([one.clone(), other]);
        assert_eq!(probes.dead_since(both.clone()).await, None, "none was ever reached");
        for socket in [first, second] {
            let listener = socket.listen(8).unwrap();
            assert_eq!(probes.dead_since(both.clone()).await, None);
            drop(listener);
            assert!(probes.dead_since(both.clone()).await.is_some());
        }
        assert_eq!(probes.dead_since([one].into()).await, None, "the one that was reached last is deleted");
    }
}
