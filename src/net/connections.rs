//! Limits for the open connections of all listeners and transports, and eviction of idle ones.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures::task::AtomicWaker;
use ipnet::IpNet;
use tokio::time::Instant;

/// Minimum time between two warnings about refused connections.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Number of connections that each external client may always have, unless the configuration sets a limit.
const ASSURED_PER_CLIENT: u32 = 32;

/// Table of all open TCP connections. Clones share the same table.
#[derive(Clone)]
pub struct Connections(Arc<ConnectionTable>);

struct ConnectionTable {
    limit: usize,
    /// Limit for each [`ClientKey::Network`]; `None`: it depends on the number of free connections.
    per_client: Option<u32>,
    /// Limit for each [`ClientKey::Address`].
    per_resolver: u32,
    start: Instant,
    state: Mutex<ConnectionState>,
    crowded: AtomicBool,
}

#[derive(Default)]
struct ConnectionState {
    /// ID of the newest connection.
    last_id: u64,
    /// Open connections by ID, each with the client whose per-client limit it counts against.
    open: HashMap<u64, (ClientKey, Arc<OpenConnection>)>,
    clients: HashMap<ClientKey, u32>,
    /// Connections that wait for their PROXY header or their client's certificate, oldest first.
    pending: BTreeMap<u64, Arc<OpenConnection>>,
    /// Time of the last warning about a resolver that has reached its limit.
    last_resolver_warning: Option<Instant>,
    /// Time of the last warning about an external client. With one shared time, such clients could hide a warning
    /// about a resolver.
    last_network_warning: Option<Instant>,
}

#[derive(Default)]
struct OpenConnection {
    /// Time of the last answer, in microseconds since [`ConnectionTable::start`].
    last_active: AtomicU64,
    evicted: Signal,
    deadline_changed: Signal,
}

/// Flag for which one task can wait. Unlike Tokio's channels, it needs no lock for each wait, and thus for each query.
#[derive(Default)]
struct Signal {
    is_set: AtomicBool,
    waker: AtomicWaker,
}

impl Signal {
    fn set(&self) {
        self.is_set.store(true, Release);
        self.waker.wake();
    }

    fn wait(&self) -> impl Future<Output = ()> + '_ {
        poll_fn(|context| {
            self.waker.register(context.waker());
            if self.is_set.load(Acquire) { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    async fn wait_and_clear(&self) {
        self.wait().await;
        // Unlike a store, a swap also synchronises with a second `set` that has happened meanwhile.
        self.is_set.swap(false, Acquire);
    }
}

/// Identity of a client for the per-client limit of TCP connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ClientKey {
    /// Address of a resolver inside a cluster. It may use half of all connections, because CoreDNS needs one for each query
    /// in flight, and returns SERVFAIL if a new one is closed.
    Address(IpAddr),
    /// [Network](super::network_of) of the address. Used for external clients, because a client with one address of
    /// the network usually controls all of them.
    Network(IpNet),
    /// Connection from a proxy whose PROXY header has no client address. The per-client limit does not apply, because a
    /// proxy has many clients.
    Proxy,
}

/// Permission for one open TCP connection. Dropping the permission frees its place in the table.
pub struct ConnectionPermit {
    table: Arc<ConnectionTable>,
    id: u64,
    entry: Arc<OpenConnection>,
}

impl Connections {
    /// Creates a table with a limit for all connections together and one for each external client. Both are at least 1.
    pub fn new(limit: u32, per_client: Option<u32>) -> Connections {
        Connections(Arc::new(ConnectionTable {
            limit: usize::try_from(limit).unwrap_or(usize::MAX).max(1),
            per_client: per_client.map(|count| count.max(1)),
            per_resolver: per_client.unwrap_or(ASSURED_PER_CLIENT.min(limit)).max(limit / 2).max(1),
            start: Instant::now(),
            state: Mutex::default(),
            crowded: AtomicBool::new(false),
        }))
    }

    /// Admits a connection, or returns `None` if the client has reached its limit. If the table is full, the
    /// connection that has been idle longest is closed.
    pub fn admit(&self, client: ClientKey) -> Option<ConnectionPermit> {
        let mut state = self.0.lock();
        if self.0.refuses(&mut state, client) {
            return None;
        }
        let permit = self.new_permit(&mut state);
        self.0.insert(&mut state, client, &permit);
        Some(permit)
    }

    /// Admits a connection as pending: it stays outside the table until [`ConnectionPermit::set_client`]. The
    /// client is still unknown and may be at its limit, so the connection must not yet evict others or shorten their
    /// time-outs.
    ///
    /// The limit of the table also applies to pending connections. Above it, the one that has waited longest is closed.
    pub fn admit_pending(&self) -> ConnectionPermit {
        let mut state = self.0.lock();
        if state.pending.len() >= self.0.limit {
            state.evict_oldest_pending();
        }
        let permit = self.new_permit(&mut state);
        state.pending.insert(permit.id, Arc::clone(&permit.entry));
        permit
    }

    fn new_permit(&self, state: &mut ConnectionState) -> ConnectionPermit {
        let entry = Arc::new(OpenConnection { last_active: AtomicU64::new(self.0.now()), ..Default::default() });
        state.last_id += 1;
        ConnectionPermit { table: Arc::clone(&self.0), id: state.last_id, entry }
    }

    /// Closes a connection to free a file descriptor: the oldest that awaits its PROXY header, else the longest idle one.
    pub fn evict_one(&self) {
        let mut state = self.0.lock();
        if state.pending.is_empty() {
            state.evict_longest_idle();
        } else {
            state.evict_oldest_pending();
        }
    }

    /// Makes all waiting connections compute their deadlines again.
    pub fn recheck_deadlines(&self) {
        self.0.lock().recheck_deadlines();
    }

    /// Returns the number of open connections, without those that still wait for their PROXY header.
    pub fn open(&self) -> usize {
        self.0.lock().open.len()
    }
}

impl ConnectionTable {
    /// Locks the table. This happens when connections open and close, and not for each query.
    fn lock(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reports whether the client has reached its limit, and warns, because the clients of a resolver then get errors.
    fn refuses(&self, state: &mut ConnectionState, client: ClientKey) -> bool {
        let open = state.clients.get(&client).copied().unwrap_or(0);
        match client {
            ClientKey::Address(address) if open >= self.per_resolver => {
                warn_about_refusal(&mut state.last_resolver_warning, &address, open, "tcpConnections");
                true
            }
            ClientKey::Network(network) if open >= self.per_network(state) => {
                let key = if self.per_client.is_some() { "tcpConnectionsPerClient" } else { "tcpConnections" };
                warn_about_refusal(&mut state.last_network_warning, &network, open, key);
                true
            }
            ClientKey::Address(_) | ClientKey::Network(_) | ClientKey::Proxy => false,
        }
    }

    /// Returns the current limit of an external client. PowerDNS Recursor opens a connection for each query in flight, so
    /// the default permits bursts. They end at 70 % of the table, before others are evicted or get shorter time-outs.
    fn per_network(&self, state: &ConnectionState) -> u32 {
        if let Some(configured) = self.per_client {
            return configured;
        }
        let has_room = state.open.len() * 10 < self.limit * 7;
        if has_room { self.per_resolver } else { self.per_resolver.min(ASSURED_PER_CLIENT) }
    }

    /// Counts a connection for its client, and makes room for it if the table is full.
    fn insert(&self, state: &mut ConnectionState, client: ClientKey, permit: &ConnectionPermit) {
        while state.open.len() >= self.limit {
            state.evict_longest_idle();
        }
        state.open.insert(permit.id, (client, Arc::clone(&permit.entry)));
        *state.clients.entry(client).or_default() += 1;
        self.update_crowded(state);
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Updates the table's `crowded` state, which shortens time-outs. It begins above 80 % of the limit and ends below 70
    /// %. With a single threshold, one reconnecting client could toggle the state and wake all connections each time.
    fn update_crowded(&self, state: &ConnectionState) {
        let open = state.open.len();
        let was_crowded = self.crowded.load(Relaxed);
        let is_crowded = if was_crowded { open * 10 >= self.limit * 7 } else { open * 10 > self.limit * 8 };
        if is_crowded != was_crowded {
            self.crowded.store(is_crowded, Relaxed);
            state.recheck_deadlines();
        }
    }
}

/// Warns that `client` has reached the limit with the configuration key `key`, at most once in [`WARNING_INTERVAL`].
fn warn_about_refusal(last_warning: &mut Option<Instant>, client: &dyn Display, open: u32, key: &str) {
    if last_warning.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
        *last_warning = Some(Instant::now());
        tracing::warn!(%client, open, "a client has too many TCP connections, closing its new ones: raise limits.{key}");
    }
}

impl ConnectionState {
    fn recheck_deadlines(&self) {
        for (_, entry) in self.open.values() {
            entry.deadline_changed.set();
        }
        for entry in self.pending.values() {
            entry.deadline_changed.set();
        }
    }

    /// Closes the connection that has been idle longest. The scan takes about 1 µs with the default limit of
    /// 1,024, and is needed only if the table is full.
    fn evict_longest_idle(&mut self) {
        let oldest = self.open.iter().min_by_key(|(id, (_, entry))| (entry.last_active.load(Relaxed), **id));
        if let Some(id) = oldest.map(|(id, _)| *id) {
            let entry = self.remove(id).expect("the id was read from the map under the same lock");
            entry.evicted.set();
        }
    }

    fn evict_oldest_pending(&mut self) {
        if let Some((_, entry)) = self.pending.pop_first() {
            entry.evicted.set();
        }
    }

    fn remove(&mut self, id: u64) -> Option<Arc<OpenConnection>> {
        let (client, entry) = self.open.remove(&id)?;
        self.release(client);
        Some(entry)
    }

    fn release(&mut self, client: ClientKey) {
        if let Some(count) = self.clients.get_mut(&client) {
            *count -= 1;
            if *count == 0 {
                self.clients.remove(&client);
            }
        }
    }
}

impl ConnectionPermit {
    /// Moves a pending connection into the table, like [`Connections::admit`]. Returns false if the client has reached
    /// its limit.
    pub fn set_client(&self, client: ClientKey) -> bool {
        let mut state = self.table.lock();
        if self.table.refuses(&mut state, client) {
            return false;
        }
        // An evicted connection is not counted any more.
        if state.pending.remove(&self.id).is_some() {
            self.table.insert(&mut state, client, self);
        }
        true
    }

    /// Records an answered query. Incomplete messages do not count as activity, so that slow senders cannot
    /// avoid eviction.
    pub fn mark_active(&self) {
        self.entry.last_active.store(self.table.now(), Relaxed);
    }

    /// Returns the time-out to use: `normal`, but at most `crowded` while the connection table is nearly full.
    pub fn timeout(&self, normal: Duration, crowded: Duration) -> Duration {
        if self.table.crowded.load(Relaxed) { normal.min(crowded) } else { normal }
    }

    /// Returns two futures for a `select!`. The first one completes if the connection must close, because the
    /// table is full, the second one if [`timeout`](Self::timeout) has changed or a listener stops.
    pub fn signals(&mut self) -> (impl Future<Output = ()> + '_, impl Future<Output = ()> + '_) {
        (self.entry.evicted.wait(), self.entry.deadline_changed.wait_and_clear())
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut state = self.table.lock();
        // An evicted connection was already removed.
        state.remove(self.id);
        state.pending.remove(&self.id);
        self.table.update_crowded(&state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(last: u8) -> ClientKey {
        ClientKey::Network(crate::net::network_of(IpAddr::from([192, 0, last, 1])))
    }

    fn is_evicted(permit: &ConnectionPermit) -> bool {
        permit.entry.evicted.is_set.load(Relaxed)
    }

    #[test]
    fn clients_of_one_network_have_one_key() {
        let p = |a: &str| ClientKey::Network(crate::net::network_of(a.parse().unwrap()));
        assert_eq!(p("192.0.2.1"), p("192.0.2.255"));
        assert_ne!(p("192.0.2.1"), p("192.0.3.1"));
        assert_eq!(p("2001:db8:0:1::1"), p("2001:db8:0:ff::1"));
        assert_ne!(p("2001:db8:0:1::1"), p("2001:db8:0:100::1"));
    }

    #[test]
    fn a_full_table_evicts_the_longest_idle_connection() {
        let table = Connections::new(3, Some(10));
        let mut permits = Vec::new();
        for n in 0..3 {
            permits.push(table.admit(key(n)).unwrap());
            let now = table.0.now();
            while table.0.now() == now {}
        }
        permits[0].mark_active();
        let fourth = table.admit(key(3)).unwrap();
        assert_eq!(permits.iter().map(is_evicted).collect::<Vec<_>>(), [false, true, false]);
        assert_eq!(table.open(), 3);
        // Dropping an evicted connection must not free a second place.
        drop(permits.remove(1));
        assert_eq!(table.open(), 3);
        drop((permits, fourth));
        assert_eq!(table.open(), 0);
        assert!(table.0.lock().clients.is_empty());
    }

    #[test]
    fn connections_per_client_are_limited() {
        let table = Connections::new(100, Some(2));
        let first = table.admit(key(1)).unwrap();
        let _second = table.admit(key(1)).unwrap();
        assert!(table.admit(key(1)).is_none());
        let _other = table.admit(key(2)).unwrap();
        drop(first);
        assert!(table.admit(key(1)).is_some());
    }

    #[test]
    fn bursts_leave_room_for_other_clients() {
        let table = Connections::new(1000, None);
        let bursts = [1, 2, 3].map(|client| Vec::from_iter((0..1000).map_while(|_| table.admit(key(client)))));
        assert_eq!(bursts.each_ref().map(Vec::len), [500, 200, 32]);
        assert_eq!(bursts[2][0].timeout(Duration::MAX, Duration::ZERO), Duration::MAX);
    }

    #[test]
    fn connections_of_a_proxy_count_for_its_clients() {
        let table = Connections::new(100, Some(2));
        let permits: Vec<_> = (0..5).map(|_| table.admit_pending()).collect();
        assert_eq!(
            permits.iter().map(|permit| permit.set_client(key(1))).collect::<Vec<_>>(),
            [true, true, false, false, false]
        );
        assert!(table.admit(key(1)).is_none());
        assert!(permits[2].set_client(key(2)));
        drop(permits);
        assert_eq!(table.open(), 0);
        assert!(table.0.lock().clients.is_empty());
    }

    #[test]
    fn pending_connections_are_limited_and_do_not_affect_the_table() {
        let table = Connections::new(2, Some(1));
        let other = table.admit(key(1)).unwrap();
        let pending: Vec<_> = (0..3).map(|_| table.admit_pending()).collect();
        assert_eq!(pending.iter().map(is_evicted).collect::<Vec<_>>(), [true, false, false]);
        assert_eq!(other.timeout(Duration::MAX, Duration::ZERO), Duration::MAX);
        table.evict_one();
        assert!(is_evicted(&pending[1]) && !is_evicted(&other));
        // A header that arrives after the eviction takes no place.
        pending[0].set_client(key(2));
        assert_eq!(table.open(), 1);
        drop(pending);
        assert!(table.0.lock().pending.is_empty());
    }

    #[test]
    fn the_table_is_crowded_above_80_percent_until_below_70() {
        let table = Connections::new(10, Some(100));
        let normal = Duration::from_secs(10);
        let crowded = Duration::from_secs(1);
        let mut permits: Vec<_> = (0..8).map(|_| table.admit(key(0)).unwrap()).collect();
        assert_eq!(permits[0].timeout(normal, crowded), normal);
        permits.push(table.admit(key(0)).unwrap());
        assert_eq!(permits[0].timeout(normal, crowded), crowded);
        permits.truncate(7);
        assert_eq!(permits[0].timeout(normal, crowded), crowded);
        permits.truncate(6);
        assert_eq!(permits[0].timeout(normal, crowded), normal);
    }
}
