//! Addresses of a peer's name: their lookup, and the order in which connections try them.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{BoxFuture, select_ok};
use signpost_kube::ErrorReason;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use super::LinkError;

/// Time for a lookup. The C library waits 5 s for each name server that is dead.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a connection waits for a lookup if the name has addresses from an earlier one.
const REFRESH_WAIT: Duration = Duration::from_millis(250);
/// Time for a connection to any of the addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Time between the attempts to connect to the addresses of a name (RFC 8305 section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Function that starts to look up `HOST:PORT`.
type Resolver = Box<dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync>;

/// Addresses of one peer. They take turns, because each may lead to another replica, and one that accepts connections can
/// still refuse every request.
pub struct PeerAddresses {
    host_and_port: String,
    resolver: Resolver,
    /// Result of the last successful lookup, in the order for the next connection.
    queue: VecDeque<SocketAddr>,
    /// Lookup whose result has not been used yet. It continues while a stream is read.
    lookup: Option<AbortOnDropHandle<io::Result<Vec<SocketAddr>>>>,
    /// True if a failed lookup was logged, and none has succeeded since.
    has_logged_failure: bool,
}

impl PeerAddresses {
    /// Prepares connections to `HOST:PORT`, with the resolver of the operating system.
    pub fn new(host_and_port: &str) -> PeerAddresses {
        PeerAddresses {
            host_and_port: host_and_port.to_owned(),
            resolver: Box::new(|name| Box::pin(async { Ok(lookup_host(name).await?.collect()) })),
            queue: VecDeque::new(),
            lookup: None,
            has_logged_failure: false,
        }
    }

    /// Connects to one of the addresses. The next call starts with the address after that one.
    pub async fn connect(&mut self) -> Result<TcpStream, LinkError> {
        self.refresh()
            .await
            .map_err(|error| LinkError::new(ErrorReason::Connect, format!("lookup of the name failed: {error}")))?;
        let result = match timeout(CONNECT_TIMEOUT, connect_to_any(&self.queue)).await {
            Ok(Ok(connected)) => Ok(connected),
            Ok(Err(error)) => Err(LinkError::new(ErrorReason::Connect, format!("connection failed: {error}"))),
            Err(_) => Err(LinkError::new(ErrorReason::Timeout, "timeout while waiting for a connection")),
        };
        let used_position = result.as_ref().map_or(0, |(position, _)| *position);
        self.queue.rotate_left(used_position + 1);
        result.map(|(_, socket)| socket)
    }

    /// Lets the next connection start with the address of the last one, which has not failed.
    pub fn repeat_last(&mut self) {
        if let Some(last) = self.queue.pop_back() {
            self.queue.push_front(last);
        }
    }

    /// Starts a lookup unless one is outstanding, and applies its result if that arrives in time. Fails only if the name has
    /// never had an address.
    async fn refresh(&mut self) -> io::Result<()> {
        // A lookup that has outlasted the previous call may be hours old, so a new one follows.
        if let Some(finished) = self.lookup.take_if(|lookup| lookup.is_finished()) {
            self.apply(finished.await?)?;
        }
        let lookup = self.lookup.get_or_insert_with(|| {
            let addresses = (self.resolver)(self.host_and_port.clone());
            AbortOnDropHandle::new(tokio::spawn(limit_lookup(addresses)))
        });
        let result = if self.queue.is_empty() {
            lookup.await
        } else {
            let Ok(result) = timeout(REFRESH_WAIT, lookup).await else { return Ok(()) };
            result
        };
        self.lookup = None;
        self.apply(result?)
    }

    /// Applies the result of a lookup. After an error, the last addresses stay in use; without any, the error is returned.
    fn apply(&mut self, result: io::Result<Vec<SocketAddr>>) -> io::Result<()> {
        match result {
            Ok(addresses) => {
                // Known addresses keep their turns, in whatever order the name server lists them.
                self.queue.retain(|known| addresses.contains(known));
                for address in addresses {
                    if !self.queue.contains(&address) {
                        self.queue.push_back(address);
                    }
                }
                self.has_logged_failure = false;
            }
            Err(error) if self.queue.is_empty() => return Err(error),
            Err(_) if self.has_logged_failure => {}
            Err(error) => {
                let address = &self.host_and_port;
                warn!(%address, error = error.to_string(), "cannot look up the peer's name, using its last addresses");
                self.has_logged_failure = true;
            }
        }
        Ok(())
    }
}

/// Waits for `lookup` for at most [`LOOKUP_TIMEOUT`]. A result without addresses is an error.
async fn limit_lookup(lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>) -> io::Result<Vec<SocketAddr>> {
    let addresses = timeout(LOOKUP_TIMEOUT, lookup).await.map_err(|_| io::Error::other("no answer in time"))??;
    if addresses.is_empty() { Err(io::Error::other("the name has no address")) } else { Ok(addresses) }
}

/// Starts attempts for the `addresses`, which must not be empty, one after the other. Returns the first connection, with the
/// position of its address.
async fn connect_to_any(addresses: &VecDeque<SocketAddr>) -> io::Result<(usize, TcpStream)> {
    let mut attempts = Vec::new();
    for (position, address) in addresses.iter().enumerate() {
        attempts.push(Box::pin(async move {
            sleep(ATTEMPT_DELAY * position as u32).await;
            let socket = TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            io::Result::Ok((position, socket))
        }));
    }
    let (connected, _) = select_ok(attempts).await?;
    Ok(connected)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::Mutex;

    use tokio::time::Instant;

    use super::*;

    /// Returns a peer whose lookups take the given seconds and have the given results. A further lookup panics.
    fn peer(lookups: Vec<(u64, Vec<SocketAddr>)>) -> PeerAddresses {
        let lookups = Mutex::new(VecDeque::from(lookups));
        let resolver: Resolver = Box::new(move |_| {
            let (seconds, addresses) = lookups.lock().unwrap().pop_front().expect("too many lookups");
            Box::pin(async move {
                sleep(Duration::from_secs(seconds)).await;
                Ok(addresses)
            })
        });
        PeerAddresses { resolver, ..PeerAddresses::new("peer.example.net:8057") }
    }

    fn listen<const N: usize>() -> ([TcpListener; N], [SocketAddr; N]) {
        let listeners = [(); N].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        (listeners, addresses)
    }

    async fn connected_address(peer: &mut PeerAddresses) -> SocketAddr {
        peer.connect().await.unwrap().peer_addr().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_may_take_longer_than_a_connection() {
        let (_listeners, [address]) = listen();
        let mut peer = peer(vec![(3_600, vec![address]), (29, vec![address])]);
        let start = Instant::now();
        assert_eq!(peer.connect().await.unwrap_err().to_string(), "lookup of the name failed: no answer in time");
        assert_eq!(start.elapsed().as_secs(), 30);
        assert_eq!(connected_address(&mut peer).await, address);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_addresses_stay_in_use_during_a_lookup_and_after_an_error() {
        let [old, new] = ["192.0.2.1:8057", "192.0.2.2:8057"].map(|text| text.parse::<SocketAddr>().unwrap());
        let mut peer = peer(vec![(0, vec![old]), (0, Vec::new()), (10, vec![new]), (10, vec![new])]);
        let start = Instant::now();
        // The last two calls share the third lookup.
        for _ in 0..4 {
            peer.refresh().await.unwrap();
            assert_eq!(peer.queue, [old]);
        }
        assert!(start.elapsed() < Duration::from_secs(1));
        sleep(Duration::from_secs(11)).await;
        peer.refresh().await.unwrap();
        assert_eq!(peer.queue, [new]);
    }

    #[tokio::test]
    async fn addresses_that_accept_connections_take_turns_in_any_order_of_the_name_server() {
        let (_listeners, [a, b, c]) = listen();
        let orders = [[a, b, c], [a, b, c], [b, a, c], [c, b, a], [b, c, a]];
        let mut peer = peer(orders.map(|order| (0, order.to_vec())).into());
        for expected in [a, b, c, a] {
            assert_eq!(connected_address(&mut peer).await, expected);
        }
        peer.repeat_last();
        assert_eq!(connected_address(&mut peer).await, a);
    }

    #[tokio::test]
    async fn the_turn_passes_to_the_address_after_the_one_that_has_accepted() {
        let (_listeners, [b, c]) = listen();
        let refusing = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut peer = peer(vec![(0, vec![refusing, b, c]); 2]);
        for expected in [b, c] {
            assert_eq!(connected_address(&mut peer).await, expected);
        }
    }
}
