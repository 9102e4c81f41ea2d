//! Probes the load balancers of a member. They tell a lost cluster from one that has only lost its API server.

use std::collections::BTreeSet;
use std::future::ready;
use std::net::SocketAddr;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use super::contact::Contacts;
use super::shared::SharedController;
use crate::model::{Balancer, ClusterName};

/// Time between two rounds of probes.
const INTERVAL: Duration = Duration::from_secs(3);
/// Time for the lookup of a load balancer's name. The C library waits 5 s for each name server that is dead.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of load balancers of one member that are probed at the same time.
const MAX_PARALLEL: usize = 64;
/// Maximum number of addresses of one load balancer that are probed.
const MAX_ADDRESSES: usize = 8;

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
    let addresses = Vec::from_iter(timeout(LOOKUP_TIMEOUT, lookup_host((&**host, *port))).await.ok()?.ok()?);
    accepts_at_any(addresses).await.then_some(balancer)
}

/// Reports whether one of the `addresses` accepts a connection. They are tried together, so that a silent one cannot use up
/// the time of the others.
async fn accepts_at_any(addresses: Vec<SocketAddr>) -> bool {
    let attempts = addresses.into_iter().take(MAX_ADDRESSES).map(TcpStream::connect);
    let any_success = FuturesUnordered::from_iter(attempts).any(|result| ready(result.is_ok()));
    timeout(CONNECT_TIMEOUT, any_success).await.unwrap_or(false)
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

    #[tokio::test]
    async fn a_silent_first_address_does_not_hide_a_working_one() {
        let listeners = [1, 8].map(|backlog| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
            socket.listen(backlog).unwrap()
        });
        let [silent, working] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        // A listener with a full queue drops further handshakes.
        let mut queued = Vec::new();
        while let Ok(Ok(connection)) = timeout(Duration::from_millis(100), TcpStream::connect(silent)).await {
            queued.push(connection);
        }
        assert!(accepts_at_any(vec![silent, working]).await);
    }
}
