//! Metrics of the interfaces with XDP.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use signpost_core::metrics::Scrape;

/// Metrics of one interface.
#[derive(Default)]
pub struct XdpMetrics {
    interface: String,
    queues: AtomicU32,
    is_zero_copy: AtomicBool,
    counters: [AtomicU64; XdpCounter::FillRingEmpty as usize + 1],
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum XdpCounter {
    AttachFailures,
    Packets,
    /// Frame with a wrong IPv4 or UDP checksum.
    Checksum,
    // The others are the kernel's `XDP_STATISTICS`.
    RxRingFull,
    RxOther,
    /// Invalid descriptor in the receive ring, or frame that is shorter than its headers state.
    RxInvalid,
    TxInvalid,
    FillRingEmpty,
}

impl XdpMetrics {
    pub(crate) fn new(interface: &str) -> XdpMetrics {
        XdpMetrics { interface: interface.to_owned(), ..XdpMetrics::default() }
    }

    pub(crate) fn add(&self, counter: XdpCounter, count: u64) {
        self.counters[counter as usize].fetch_add(count, Relaxed);
    }

    fn count(&self, counter: XdpCounter) -> u64 {
        self.counters[counter as usize].load(Relaxed)
    }

    /// Sets the number of queues with a worker.
    pub(crate) fn set_queues(&self, queues: u32, is_zero_copy: bool) {
        self.queues.store(queues, Relaxed);
        self.is_zero_copy.store(is_zero_copy, Relaxed);
    }

    /// Adds the current values to a scrape.
    pub fn write(&self, scrape: &mut Scrape) {
        let interface = ("interface", self.interface.as_str());
        let help = "Receive queues that XDP serves; 0 while the sockets answer instead.";
        scrape.gauge("signpost_xdp_queues", help, &[interface], u64::from(self.queues.load(Relaxed)));
        let help = "1 if the driver and the workers exchange frames without copies.";
        scrape.gauge("signpost_xdp_zero_copy", help, &[interface], u64::from(self.is_zero_copy.load(Relaxed)));
        let help = "Failed attempts to start XDP, and failures while it was running.";
        scrape.counter(
            "signpost_xdp_attach_failures_total",
            help,
            &[interface],
            self.count(XdpCounter::AttachFailures),
        );
        let help = "Packets that XDP workers have received.";
        scrape.counter("signpost_xdp_packets_total", help, &[interface], self.count(XdpCounter::Packets));
        let help = "Times that the kernel found no free buffer for a frame.";
        scrape.counter("signpost_xdp_fill_ring_empty_total", help, &[interface], self.count(XdpCounter::FillRingEmpty));
        for (reason, counter) in [
            ("checksum", XdpCounter::Checksum),
            ("rx_ring_full", XdpCounter::RxRingFull),
            ("rx_other", XdpCounter::RxOther),
            ("rx_invalid", XdpCounter::RxInvalid),
            ("tx_invalid", XdpCounter::TxInvalid),
        ] {
            let help =
                "Frames that the XDP program passed to Signpost, but that were dropped before they were answered.";
            scrape.counter("signpost_xdp_dropped_total", help, &[interface, ("reason", reason)], self.count(counter));
        }
    }
}
