//! Memory for the addresses that host names get from their gateways.
//!
//! A name with its own settings or its own HTTP probe has its own copy of these addresses. Their memory is thus the product
//! of two objects' sizes, which neither object shows alone.

use std::collections::{BTreeMap, HashMap};

use signpost_core::index::Object;
use signpost_core::model::GatewayKey;

use super::size::{address_count, copied_addresses_size, name_count};

/// Part that one object has in the product.
#[derive(Default, Clone)]
pub enum Attachment {
    #[default]
    None,
    /// Route, whose host names get the addresses of these gateways.
    Route { names: usize, gateways: Box<[GatewayKey]> },
    /// Gateway or ListenerSet, whose listeners can each have a host name.
    Gateway { key: Box<GatewayKey>, listeners: usize, addresses: usize },
    /// Service, which may have the addresses of a gateway that has none itself.
    Service { addresses: usize },
}

/// Host names and addresses of all gateways of one peer.
#[derive(Default)]
pub struct Attachments {
    gateways: HashMap<GatewayKey, GatewayUse>,
    /// Memory in bytes for the names of the gateways that have addresses.
    direct_size: usize,
    /// Number of the names of all other stored gateways. They may get the addresses of any Gateway or Service.
    indirect_names: usize,
    /// Number of Gateways and Services for each number of addresses.
    address_counts: BTreeMap<usize, usize>,
}

#[derive(Default, Clone, Copy, PartialEq)]
struct GatewayUse {
    names: usize,
    /// `None` if routes name the gateway, but it is not stored.
    addresses: Option<usize>,
}

impl Attachment {
    pub fn of(object: &Object) -> Attachment {
        match object {
            Object::Route(route) => Attachment::Route {
                names: name_count(route),
                gateways: route.parents.iter().map(|parent| parent.gateway.clone()).collect(),
            },
            Object::Gateway(gateway) => Attachment::Gateway {
                key: Box::new(gateway.key.clone()),
                listeners: gateway.listeners.len(),
                addresses: address_count(&gateway.addresses).max(address_count(&gateway.annotations.target)),
            },
            Object::Service(service) => {
                Attachment::Service { addresses: service.ingress.len() + service.hostnames.len() }
            }
            Object::Slice(_) | Object::Export(_) | Object::Import(_) | Object::Namespace(_) => Attachment::None,
            Object::Load(_)
            | Object::Autoscaler(_)
            | Object::Ballot(_)
            | Object::Directive(..)
            | Object::AcmeUpdates(..) => Attachment::None,
        }
    }
}

impl Attachments {
    /// Returns the estimated memory in bytes.
    pub fn size(&self) -> usize {
        let most_addresses = self.address_counts.last_key_value().map_or(0, |(addresses, _)| *addresses);
        self.direct_size + copied_addresses_size(self.indirect_names, most_addresses)
    }

    pub fn add(&mut self, attachment: &Attachment) {
        match attachment {
            Attachment::None => {}
            Attachment::Route { names, gateways } => {
                for key in gateways {
                    self.update(key, |gateway| gateway.names += names);
                }
            }
            Attachment::Gateway { key, listeners, addresses } => {
                self.update(key, |gateway| {
                    *gateway = GatewayUse { names: gateway.names + listeners, addresses: Some(*addresses) }
                });
                *self.address_counts.entry(*addresses).or_default() += 1;
            }
            Attachment::Service { addresses } => *self.address_counts.entry(*addresses).or_default() += 1,
        }
    }

    /// Undoes [`add`](Self::add).
    pub fn remove(&mut self, attachment: &Attachment) {
        match attachment {
            Attachment::None => {}
            Attachment::Route { names, gateways } => {
                for key in gateways {
                    self.update(key, |gateway| gateway.names -= names);
                }
            }
            Attachment::Gateway { key, listeners, addresses } => {
                self.update(key, |gateway| *gateway = GatewayUse { names: gateway.names - listeners, addresses: None });
                self.remove_address_count(*addresses);
            }
            Attachment::Service { addresses } => self.remove_address_count(*addresses),
        }
    }

    fn remove_address_count(&mut self, addresses: usize) {
        let objects = self.address_counts.get_mut(&addresses).expect("the object was added");
        *objects -= 1;
        if *objects == 0 {
            self.address_counts.remove(&addresses);
        }
    }

    /// Applies `change` to the gateway `key`, and corrects the sums.
    fn update(&mut self, key: &GatewayKey, change: impl FnOnce(&mut GatewayUse)) {
        let old = self.gateways.remove(key).unwrap_or_default();
        let mut new = old;
        change(&mut new);
        self.direct_size = self.direct_size - old.direct_size() + new.direct_size();
        self.indirect_names = self.indirect_names - old.indirect_names() + new.indirect_names();
        if new != GatewayUse::default() {
            self.gateways.insert(key.clone(), new);
        }
    }
}

impl GatewayUse {
    fn direct_size(self) -> usize {
        copied_addresses_size(self.names, self.addresses.unwrap_or(0))
    }

    fn indirect_names(self) -> usize {
        if self.addresses == Some(0) { self.names } else { 0 }
    }
}
