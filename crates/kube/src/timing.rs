//! Timeouts and intervals.
//!
//! The default values lead to these limits: An API server that stops responding is detected within 35 s, when its
//! watch does not end in time. After it has returned, the next attempt starts within 15 s. An attempt that hangs is
//! aborted after 10 s. All changes during an outage are therefore listed within 60 s.

use std::time::Duration;

use crate::backoff::BackoffConfig;

/// Timeouts, intervals and page size of the requests to an API server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Timeout for a connection with its handshake, for the headers of a watch response, and for small responses.
    pub request_timeout: Duration,
    /// Timeout for the response to a request that changes an object.
    pub write_timeout: Duration,
    /// Timeout for a credential plugin.
    pub plugin_timeout: Duration,
    /// Maximum pause within a list response, and maximum duration of a watch. It must exceed `watch_timeout`
    /// by at least 5 s, because the server decides when exactly a watch ends.
    pub read_timeout: Duration,
    /// Timeout for a list with all its pages. A small API server needs 15 s for 100,000 Services.
    pub list_timeout: Duration,
    /// `timeoutSeconds` in watch requests. The server usually sends a bookmark before it ends a watch.
    pub watch_timeout: Duration,
    /// Shortest time between the starts of two watches. It does not apply after a watch that delivered changes.
    pub min_watch_interval: Duration,
    /// Longest time without data from the API server for which an interrupted watch may still be resumed. After that, all
    /// objects of the kind are listed again.
    pub max_resume_age: Duration,
    /// Time between two complete lists of a kind while its watch works, randomised by ±10 %.
    pub relist_interval: Duration,
    /// Minimum delay before a failed periodic list is retried. It applies while the watch on that kind still works.
    pub relist_retry_delay: Duration,
    /// Time between two attempts to list a kind that the API server does not have. A kind with objects counts as removed
    /// after it has been missing for this time.
    pub missing_kind_interval: Duration,
    /// Time between two lists of the nodes.
    pub node_list_interval: Duration,
    pub backoff: BackoffConfig,
    /// Objects per page of a list. 10,000 objects are about 10 MB, which the API server holds in memory.
    pub page_size: u32,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            request_timeout: Duration::from_secs(10),
            write_timeout: Duration::from_secs(10),
            plugin_timeout: Duration::from_secs(30),
            read_timeout: Duration::from_secs(35),
            list_timeout: Duration::from_secs(300),
            watch_timeout: Duration::from_secs(25),
            min_watch_interval: Duration::from_secs(1),
            max_resume_age: Duration::from_secs(60),
            relist_interval: Duration::from_secs(3600),
            relist_retry_delay: Duration::from_secs(30),
            missing_kind_interval: Duration::from_secs(30),
            node_list_interval: Duration::from_secs(600),
            backoff: BackoffConfig {
                initial: Duration::from_millis(500),
                max: Duration::from_secs(15),
                max_retry_after: Duration::from_secs(30),
            },
            page_size: 10_000,
        }
    }
}
