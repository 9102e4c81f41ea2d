//! Listening addresses of the DNS server and of the admin interface, and conflicts between them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;

use super::values::{is_not, partial_cidr, socket_address};
use super::{ClusterNames, ExposedListener, Key, Leak, MAX_CIDRS, Protocol, TlsSettings};
use crate::dns::names::Name;
use crate::model::{ListenerPolicy, View, ViewRule, are_labels};

/// Address of the listener if the configuration has none. Its port needs no privileges.
pub const DEFAULT_LISTENER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8053);
/// Port of the admin interface of `signpost serve` if the configuration has none.
pub const DEFAULT_ADMIN_PORT: u16 = 8055;

/// Maximum number of listening addresses of all listeners. Each address has its own sockets and UDP workers.
const MAX_ADDRESSES: usize = 512;
/// Maximum number of listening addresses with XDP on one interface. The XDP program compares each frame with all of them.
const MAX_XDP_ADDRESSES: usize = 8;

/// Address on which queries are answered: over UDP and TCP, or over one encrypted transport.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Listener {
    pub address: SocketAddr,
    pub policy: ListenerPolicy,
    /// Proxies that pass on the addresses of their clients with the PROXY protocol.
    pub proxies: Arc<[IpNet]>,
    /// Use of XDP in addition to the sockets; `None`: off.
    pub xdp: Option<XdpSettings>,
    /// Encryption; `None`: plain UDP and TCP.
    pub tls: Option<Arc<TlsSettings>>,
}

/// Settings for receiving a listener's UDP queries directly from the driver of a network interface.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct XdpSettings {
    /// Name of the interface, such as `eth0`.
    pub interface: String,
    /// True if frames are copied even if the driver supports zero copy. It is the same for all listeners of an interface.
    pub copy: bool,
}

impl Listener {
    /// Returns a plain listener without proxies and XDP.
    pub fn new(address: SocketAddr, policy: impl Into<ListenerPolicy>) -> Listener {
        Listener { address, policy: policy.into(), proxies: Arc::default(), xdp: None, tls: None }
    }

    pub fn protocol(&self) -> Protocol {
        self.tls.as_ref().map_or(Protocol::Plain, |tls| tls.protocol)
    }

    /// Returns a copy without the XDP settings, which leaves those that affect the listener's UDP and TCP sockets.
    pub fn without_xdp(&self) -> Listener {
        Listener { xdp: None, ..self.clone() }
    }
}

impl XdpSettings {
    /// Reads a listener's `xdp` setting: the name of a network interface, or a mapping with the name and options.
    fn read(at: &Key<'_>) -> Option<XdpSettings> {
        let name = if at.is_mapping() { at.required("interface") } else { at.clone() };
        let copy = at.is_mapping() && at.key("copy").flag() == Some(true);
        let interface = name.text()?;
        // `xdp: true` looks like a switch, but would name an interface that does not exist.
        let is_switch = interface.to_ascii_lowercase().parse::<bool>().is_ok() || interface.parse::<u64>().is_ok();
        at.report_if(is_switch && !at.is_mapping(), "expected the name of a network interface, or `{interface: NAME}`");
        let has_valid_characters = interface.bytes().all(|byte| byte.is_ascii_graphic() && !b"/:".contains(&byte));
        if !(1..16).contains(&interface.len()) || !has_valid_characters {
            let syntax = "it has 1 to 15 characters, without `/`, `:` and spaces";
            at.report(is_not(interface, &format!("the name of a network interface, as in eth0: {syntax}")));
        }
        Some(XdpSettings { interface: interface.to_owned(), copy })
    }
}

/// Parsed configuration section `listeners`, with the data needed to check for conflicts and to word warnings.
#[derive(Default)]
pub struct Listeners {
    pub(super) all: Vec<Listener>,
    /// Configuration path of each listener's address, such as `listeners[0].addresses[1]`, for messages.
    keys: Vec<String>,
    pub(super) exposed: Vec<ExposedListener>,
}

impl Listeners {
    /// Reads the configuration section `listeners`. `in_pod` is true if this process runs in a Pod.
    pub(super) fn read(at: &Key<'_>, clusters: &ClusterNames<'_>, in_pod: bool) -> Listeners {
        let entries = at.list(usize::MAX, "listeners");
        at.report_if(at.is_empty_list(), "at least one listener is needed");
        let mut listeners = Listeners::default();
        if !at.is_set() {
            listeners.all.push(Listener::new(DEFAULT_LISTENER, ViewRule::Fixed(View::External)));
            listeners.keys.push("the default listener".to_owned());
        }
        let mut count = 0;
        for entry in &entries {
            count += listeners.read_entry(entry, clusters, in_pod);
        }
        at.check_count(count, MAX_ADDRESSES, "addresses of listeners");
        listeners
    }

    /// Adds one listener for each address of an entry, up to the limit. Returns the number of its addresses.
    fn read_entry(&mut self, at: &Key<'_>, clusters: &ClusterNames<'_>, in_pod: bool) -> usize {
        let addresses = at.required("addresses").list(usize::MAX, "addresses");
        at.key("addresses").report_if(addresses.is_empty(), "at least one address is needed");
        let view = read_view(&at.key("view"), clusters).unwrap_or(ViewRule::Fixed(View::External));
        let client_subnet = at.key("clientSubnet").flag().unwrap_or(ListenerPolicy::from(view).client_subnet);
        at.key("clientSubnet").report_if(
            client_subnet && view.is_internal(),
            "`clientSubnet: true` is not possible with an internal view: all its clients are inside one cluster",
        );
        let proxies: Arc<[IpNet]> = at.key("proxyProtocol").values(MAX_CIDRS, "CIDRs", proxy_cidr).into();
        let tls = TlsSettings::read(at, view, !proxies.is_empty()).map(Arc::new);
        let has_client_ca = tls.as_ref().is_some_and(|tls| tls.client_ca.is_some());
        let is_protected = at.key("protected").flag().unwrap_or(false) || has_client_ca;
        let xdp = XdpSettings::read(&at.key("xdp"));

        for at in addresses.iter().take(MAX_ADDRESSES - self.all.len()) {
            let Some(address) = at.parse(socket_address) else { continue };
            let policy = ListenerPolicy { view, client_subnet };
            let listener = Listener { address, policy, proxies: proxies.clone(), xdp: xdp.clone(), tls: tls.clone() };
            self.check_overlap(address, listener.protocol(), false, at);
            if xdp.is_some() && address.ip().is_unspecified() {
                let reason = "the XDP program cannot tell which addresses belong to this host";
                at.report(format!("`xdp` needs a single address instead of {address}: {reason}"));
            }
            if !is_protected && let Some(leak) = Leak::find(address.ip(), view, in_pod) {
                self.exposed.push(ExposedListener { key: at.path.clone(), address, leak });
            }
            self.all.push(listener);
            self.keys.push(at.path.clone());
        }
        if let Some(xdp) = &xdp {
            self.check_interface(xdp, &at.key("xdp"));
        }
        addresses.len()
    }

    /// Reports an error if the network interface of `xdp` has too many XDP listeners, or they differ in the option `copy`.
    fn check_interface(&self, xdp: &XdpSettings, at: &Key<'_>) {
        let name = &xdp.interface;
        let all_settings = self.all.iter().filter_map(|listener| listener.xdp.as_ref());
        let on_interface: Vec<&XdpSettings> = all_settings.filter(|settings| settings.interface == *name).collect();
        at.report_if(
            on_interface.iter().any(|settings| settings.copy != xdp.copy),
            format!("another listener uses {name:.80} with another value of `copy`; all listeners of an interface must agree"),
        );
        at.check_count(on_interface.len(), MAX_XDP_ADDRESSES, "addresses on one interface");
    }

    /// Reports a configuration error at `at` if `address` conflicts with the address of an earlier listener.
    /// `is_dual_stack` is true if `address` is `[::]` and also accepts IPv4.
    fn check_overlap(&self, address: SocketAddr, protocol: Protocol, is_dual_stack: bool, at: &Key<'_>) {
        for (listener, key) in self.all.iter().zip(&self.keys) {
            let taken = listener.address;
            if taken.port() != address.port() || !protocol.competes_with(listener.protocol()) {
                continue;
            }
            let is_wildcard = address.ip().is_unspecified() || taken.ip().is_unspecified();
            let shares_family = address.is_ipv4() == taken.is_ipv4() || is_dual_stack;
            if address.ip() == taken.ip() || (is_wildcard && shares_family) {
                at.report(format!("{address} overlaps {taken} of {key}"));
                return;
            }
        }
    }

    /// Reads the section `admin`, whose address must differ from those of the listeners. Returns the address, or `None`
    /// if the interface is off, and the accepted host names. The default address is 127.0.0.1 with this port.
    pub fn read_admin(&self, at: &Key<'_>, port: u16) -> (Option<SocketAddr>, Vec<String>) {
        if at.word(&[("off", false), ("{address: ADDRESS}", true)]) == Some(false) {
            return (None, Vec::new());
        }
        let address = at.key("address").parse(socket_address).unwrap_or((Ipv4Addr::LOCALHOST, port).into());
        self.check_unused(address, &at.key("address"));
        (Some(address), at.key("hosts").values(64, "host names", admin_host))
    }

    /// Reports an error if a listener uses `address`, which is that of the admin interface or of ACME updates.
    pub(super) fn check_unused(&self, address: SocketAddr, at: &Key<'_>) {
        // Only DNS listeners set `IPV6_V6ONLY`, so `[::]` usually covers both families here.
        let is_dual_stack = address.is_ipv6() && address.ip().is_unspecified();
        self.check_overlap(address, Protocol::Plain, is_dual_stack, at);
    }
}

fn read_view(at: &Key<'_>, clusters: &ClusterNames<'_>) -> Option<ViewRule> {
    let choices = [
        ("external", Some(ViewRule::Fixed(View::External))),
        ("bySource", Some(ViewRule::BySource)),
        ("byCertificate", Some(ViewRule::ByCertificate)),
        ("{internal: CLUSTER}", None),
    ];
    let Some(view) = at.word(&choices)? else {
        let cluster = at.required("internal").parse(|name| clusters.find(name))?;
        return Some(ViewRule::Fixed(View::Internal(cluster)));
    };
    at.report_if(
        view == ViewRule::BySource && !clusters.has_client_cidrs,
        "`bySource` needs at least one cluster with `clientCidrs`; without them, use `external`",
    );
    Some(view)
}

fn proxy_cidr(text: &str) -> Result<IpNet, String> {
    partial_cidr(text, ", so anyone could forge a source address: list only the proxies")
}

/// Parses a host name of the admin interface, and returns it in lower case and without a final dot.
fn admin_host(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_valid = Name::parse(&name).is_ok() && are_labels(&name) && name.parse::<IpAddr>().is_err();
    let expected = "a host name without a port, as in signpost.example.com (IP addresses need no entry)";
    if is_valid { Ok(name) } else { Err(is_not(text, expected)) }
}
