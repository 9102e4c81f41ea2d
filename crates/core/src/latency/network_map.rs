//! Bounded map with networks of resolvers as keys.

use crate::model::latency::ClientNetwork;

/// Maximum number of networks for each cluster.
pub const MAX_NETWORKS: usize = 100_000;

/// Sorted list of up to [`MAX_NETWORKS`] entries. Networks are rarely added, and a hash table or tree would need up to
/// twice the memory.
#[derive(Debug, Clone)]
pub struct NetworkMap<T> {
    networks: Vec<ClientNetwork>,
    /// Value of the network at the same index.
    values: Vec<T>,
}

impl<T> Default for NetworkMap<T> {
    fn default() -> NetworkMap<T> {
        NetworkMap { networks: Vec::new(), values: Vec::new() }
    }
}

impl<T> NetworkMap<T> {
    pub fn get(&self, network: ClientNetwork) -> Option<&T> {
        self.networks.binary_search(&network).ok().map(|at| &self.values[at])
    }

    /// Returns the value of a network. If there is none, the result of `new` is added, provided that there is room.
    pub fn get_or_insert(&mut self, network: ClientNetwork, new: impl FnOnce() -> Option<T>) -> Option<&mut T> {
        let len = self.networks.len();
        let at = match self.networks.binary_search(&network) {
            Ok(at) => at,
            Err(_) if len == MAX_NETWORKS => return None,
            Err(at) => {
                let value = new()?;
                if len == self.networks.capacity() {
                    let more = (len / 4 + 1).min(MAX_NETWORKS - len);
                    self.networks.reserve_exact(more);
                    self.values.reserve_exact(more);
                }
                self.networks.insert(at, network);
                self.values.insert(at, value);
                at
            }
        };
        Some(&mut self.values[at])
    }

    /// Returns the networks in ascending order.
    pub fn networks(&self) -> &[ClientNetwork] {
        &self.networks
    }

    /// Returns the map without the entries that `is_removed` selects, or `None` if it selects none.
    pub fn without(&self, is_removed: impl Fn(&T) -> bool) -> Option<NetworkMap<T>>
    where
        T: Clone,
    {
        self.values.iter().find(|value| is_removed(value))?;
        let kept =
            self.networks.iter().copied().zip(self.values.iter().cloned()).filter(|(_, value)| !is_removed(value));
        let (mut networks, mut values): (Vec<_>, Vec<_>) = kept.unzip();
        networks.shrink_to_fit();
        values.shrink_to_fit();
        Some(NetworkMap { networks, values })
    }
}
