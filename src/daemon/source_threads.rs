//! Threads for the sources. All tasks that follow one cluster run on the same thread.
//!
//! A list of 100,000 Services arrives in some 20,000 parts, each of which passes from the connection's task
//! to the reading task. On a multi-threaded runtime, each part would wake another thread, which takes as long
//! as reading it.

use std::io;
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Single-threaded runtimes for the sources (tasks that each read one cluster). They stop when this value is dropped.
#[derive(Default)]
pub struct SourceThreads {
    runtimes: Vec<Handle>,
    /// Number of sources (tasks that read a cluster) that were assigned to a runtime so far.
    assigned: usize,
    stop: CancellationToken,
}

impl SourceThreads {
    /// Returns the runtime on which the next task that reads a cluster should run. The tasks are spread evenly over at most
    /// one thread per core.
    pub fn next(&mut self) -> Handle {
        let cores = thread::available_parallelism().map_or(1, |cores| cores.get());
        if self.runtimes.len() < cores {
            match self.start() {
                Ok(handle) => self.runtimes.push(handle),
                Err(error) => warn!(
                    error = error.to_string(),
                    "cannot start a thread to read a cluster, sharing one with other clusters"
                ),
            }
        }
        let index = self.assigned.checked_rem(self.runtimes.len());
        self.assigned += 1;
        // There is no index if no thread could be started.
        index.map_or_else(Handle::current, |index| self.runtimes[index].clone())
    }

    fn start(&self) -> io::Result<Handle> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let stop = self.stop.clone();
        thread::Builder::new().name("source".to_owned()).spawn(move || {
            runtime.block_on(stop.cancelled());
            // Does not wait for blocking tasks, because a credential plugin can hang.
            runtime.shutdown_background();
        })?;
        Ok(handle)
    }
}

impl Drop for SourceThreads {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test]
    async fn sources_are_spread_over_one_thread_per_core() {
        let cores = thread::available_parallelism().unwrap().get();
        let mut threads = SourceThreads::default();
        let mut seen = Vec::new();
        for _ in 0..3 * cores {
            seen.push(threads.next().spawn(async { thread::current().id() }).await.unwrap());
        }
        let different: BTreeSet<String> = seen.iter().map(|id| format!("{id:?}")).collect();
        assert_eq!(different.len(), cores);
        assert!(!seen.contains(&thread::current().id()));
        let handle = threads.next();
        let stop = threads.stop.clone();
        drop(threads);
        assert!(stop.is_cancelled());
        // The runtime's tasks end with its thread.
        assert!(handle.spawn(std::future::pending::<()>()).await.is_err());
    }
}
