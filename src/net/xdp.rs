//! Connection to the crate `signpost_xdp`, whose workers answer with the same handler as those of the sockets.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use signpost_core::settings::Listener;
use signpost_xdp::{FrameBatch, FrameHandler, XdpHost, XdpMetrics};

use super::datagram::AnswerHandler;
use super::{Resources, udp};

impl XdpHost for Resources {
    fn handler(&self, listener: &Listener) -> io::Result<Box<dyn FrameHandler>> {
        Ok(Box::new(self.datagram_handler(listener)?))
    }

    fn export(&self, metrics: &Arc<XdpMetrics>) {
        self.metrics.add_xdp_interface(metrics);
    }

    fn pin_worker(&self, number: usize, workers: usize) {
        udp::pin_worker(number, workers);
    }
}

impl FrameHandler for AnswerHandler {
    fn handle(&mut self, batch: &mut FrameBatch) {
        self.answer(batch);
    }

    fn record_duration(&mut self, answers: u64, time: Duration) {
        self.counters.record_duration(answers, time);
    }
}
