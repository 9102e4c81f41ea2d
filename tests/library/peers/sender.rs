//! Sender without an API server. benches/peering.rs uses it too.

use std::sync::Arc;
use std::time::Instant;

use signpost::peering::{ClusterCopy, CopyWriter, SourceProgress};
use signpost::source::status::SourceStatus;
use signpost_core::control::{Control, Event};
use signpost_core::index::{Object, Update};
use signpost_core::model::{ClusterId, Moment};

/// Instance whose own cluster has the objects that a test gives it.
pub struct LocalSender {
    pub control: Control,
    pub copy: Arc<ClusterCopy>,
    pub status: Arc<SourceStatus>,
    own: ClusterId,
    pub writer: CopyWriter,
}

impl LocalSender {
    pub fn new(control: Control, own: ClusterId, mut objects: Vec<Object>) -> LocalSender {
        let copy = Arc::<ClusterCopy>::default();
        let status = Arc::new(SourceStatus::new(Instant::now()));
        let mut sender = LocalSender { control, writer: CopyWriter::new(copy.clone()), copy, status, own };
        for kind in sender.control.config().cluster(own).kinds() {
            let objects = objects.extract_if(.., |object| object.kind() == kind).collect();
            sender.status.progress()[kind as usize].lists = 1;
            sender.apply(Moment::default(), Some(Update::Reset { kind, objects, keep: Vec::new() }));
        }
        sender
    }

    /// Applies an update, or else the timers that are due, and sends the changes.
    pub fn apply(&mut self, now: Moment, update: Option<Update>) {
        let cluster = self.control.config().cluster(self.own).clone();
        update.iter().for_each(|update| self.writer.record(&cluster.name, update, usize::MAX));
        self.control.handle(now, update.map_or(Event::Timeout, |update| Event::ClusterUpdate(self.own, update)));
        self.status.record_contact(self.status.now());
        self.writer.publish(&mut self.control, self.own, &self.status, SourceProgress::read(&cluster, &self.status));
    }
}
