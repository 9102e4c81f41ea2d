//! Labels of the server's metrics, and counters by label.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use signpost_core::answer::{DropReason, RcodeClass, Transport, ViewClass};
use signpost_core::dns::wire::batch::DatagramDrop;
use signpost_core::metrics::Scrape;
use signpost_core::settings::Protocol;

/// Treatment of a response that exceeds the response rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitAction {
    Dropped,
    /// Replaced by a truncated or BADCOOKIE response, so that a genuine client retries over TCP or with a cookie.
    Slipped,
    /// Sent unchanged, because the rate limit is in log-only mode.
    Sent,
}

/// Reason why a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Closed by the peer between two messages.
    PeerClosed,
    /// Reset by the peer, closed by the peer within a message, or broken by a network failure.
    ConnectionLost,
    /// Timeout before the first complete message.
    FirstMessageTimeout,
    /// Timeout while a message other than the connection's first was only partly received.
    MessageTimeout,
    IdleTimeout,
    /// Timeout while sending, because the peer does not read its answers.
    AnswersUnread,
    /// Closed because the peer sent a message that is not a DNS query.
    NotAQuery,
    /// Missing or malformed PROXY header on the connection of a proxy.
    ProxyHeader,
    /// PROXY header above the maximum length.
    LongProxyHeader,
    /// PROXY header of a peer that is not a known proxy.
    UnknownProxy,
    /// Failed handshake of an encrypted transport, for example because the client's certificate is missing or invalid.
    Handshake,
    /// Valid client certificate that does not name exactly one cluster.
    UnknownCluster,
    /// Closed to make room for a new connection, because it had been idle the longest.
    Evicted,
    /// Closed immediately, because the client has the maximum number of connections.
    ClientLimit,
    Shutdown,
}

/// Reason why the admin interface refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminRefusal {
    /// The `Host` header names a host that is not allowed for the admin interface.
    Host,
    /// Another zone dump was in progress.
    Busy,
}

/// Result for a query that was sampled for the query log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueryLogResult {
    Written,
    /// The queue was full or the limit per second was reached.
    Dropped,
}

/// Result of reloading the configuration or the location files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReloadResult {
    Applied,
    /// The new content has errors; the old one stays in use.
    Rejected,
}

/// Closed set of label values. Each value has an index into an array of counters.
pub trait LabelSet: Copy {
    const LABELS: &'static [&'static str];
    /// Array with one counter for each value.
    type Array: Default + AsRef<[AtomicU64]>;

    fn index(self) -> usize;

    fn label(self) -> &'static str {
        Self::LABELS[self.index()]
    }
}

/// One counter for each value of a label.
pub struct Counters<L: LabelSet>(L::Array);

impl<L: LabelSet> Default for Counters<L> {
    fn default() -> Self {
        Counters(L::Array::default())
    }
}

impl<L: LabelSet> Counters<L> {
    #[inline]
    pub fn counter(&self, label: L) -> &AtomicU64 {
        &self.0.as_ref()[label.index()]
    }

    pub fn increment(&self, label: L) {
        self.counter(label).fetch_add(1, Relaxed);
    }

    /// Returns each value of the label with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        L::LABELS.iter().zip(self.0.as_ref()).map(|(label, count)| (*label, count.load(Relaxed)))
    }

    /// Adds all counters to a scrape as the metric `name`, in which their label is called `label`.
    pub fn write(&self, scrape: &mut Scrape, name: &'static str, label: &'static str, help: &'static str) {
        for (value, count) in self.counts() {
            scrape.counter(name, help, &[(label, value)], count);
        }
    }

    /// Adds the counts of `other` to these counters.
    pub(super) fn add(&self, other: &Counters<L>) {
        for (sum, (_, more)) in self.0.as_ref().iter().zip(other.counts()) {
            sum.fetch_add(more, Relaxed);
        }
    }
}

/// Implements [`LabelSet`]. The `match` has no catch-all arm, so a new variant does not compile without a
/// label.
macro_rules! label_set {
    ($set:ident { $($variant:ident = $label:literal),+ $(,)? }) => {
        impl $crate::metrics::LabelSet for $set {
            const LABELS: &'static [&'static str] = &[$($label),+];
            type Array = [std::sync::atomic::AtomicU64; [$($label),+].len()];
            fn index(self) -> usize {
                enum LabelIndex { $($variant),+ }
                match self { $($set::$variant { .. } => LabelIndex::$variant as usize),+ }
            }
        }
    };
}
pub(crate) use label_set;

label_set!(RcodeClass {
    NoError = "NOERROR",
    NoData = "NODATA",
    NxDomain = "NXDOMAIN",
    Refused = "REFUSED",
    FormErr = "FORMERR",
    NotImp = "NOTIMP",
    ServFail = "SERVFAIL",
    BadVers = "BADVERS",
    YxDomain = "YXDOMAIN",
    BadCookie = "BADCOOKIE",
});
label_set!(ViewClass { External = "external", Internal = "internal" });
label_set!(Transport { Udp = "udp", Tcp = "tcp" });
// The connections of a plain listener use TCP.
label_set!(Protocol { Plain = "tcp", Tls = "tls", Https = "https", Quic = "quic" });
label_set!(DropReason { TooShort = "short", Response = "response", RateLimit = "rate_limit" });
label_set!(LimitAction { Dropped = "dropped", Slipped = "slipped", Sent = "sent" });
label_set!(DatagramDrop {
    SourcePort = "source_port",
    SourceAddress = "source_address",
    DestinationAddress = "destination_address",
    Oversized = "oversized",
    ProxyHeader = "proxy_header",
    LongProxyHeader = "long_proxy_header",
    UnknownProxy = "unknown_proxy",
});
label_set!(CloseReason {
    PeerClosed = "peer",
    ConnectionLost = "broken",
    FirstMessageTimeout = "first_message_timeout",
    MessageTimeout = "message_timeout",
    IdleTimeout = "idle",
    AnswersUnread = "unread",
    NotAQuery = "no_query",
    ProxyHeader = "proxy_header",
    LongProxyHeader = "long_proxy_header",
    UnknownProxy = "unknown_proxy",
    Handshake = "handshake",
    UnknownCluster = "unknown_cluster",
    Evicted = "evicted",
    ClientLimit = "client_limit",
    Shutdown = "stop",
});
label_set!(ReloadResult { Applied = "applied", Rejected = "rejected" });
label_set!(AdminRefusal { Host = "host", Busy = "busy" });
label_set!(QueryLogResult { Written = "written", Dropped = "lost" });
