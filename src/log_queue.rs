//! Queue between the log and standard error. Only its own thread waits for a full pipe or a slow disk.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use signpost_core::metrics::Scrape;

/// Maximum size of the lines that wait. Further lines are dropped.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// Longest wait for the queued lines at the end of the process.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Queue of this process for standard error.
pub static LOG_QUEUE: LogQueue = LogQueue::new();

/// Log lines that are not written yet. Each call of [`Write::write`] adds one line, or drops it.
pub struct LogQueue {
    state: Mutex<QueuedLines>,
    added: Condvar,
    emptied: Condvar,
}

struct QueuedLines {
    lines: VecDeque<Vec<u8>>,
    /// Size of `lines` and of the line that is being written.
    bytes: usize,
    dropped: u64,
}

impl LogQueue {
    const fn new() -> LogQueue {
        let state = Mutex::new(QueuedLines { lines: VecDeque::new(), bytes: 0, dropped: 0 });
        LogQueue { state, added: Condvar::new(), emptied: Condvar::new() }
    }

    /// Starts the thread that writes to `output`. It is never joined, because it may be blocked when the process ends.
    pub fn start(&'static self, output: impl Write + Send + 'static) -> io::Result<()> {
        std::thread::Builder::new().name("log".to_owned()).spawn(|| self.write_forever(output)).map(drop)
    }

    pub fn push(&self, line: &[u8]) {
        let mut state = self.lock();
        if state.bytes + line.len() > MAX_QUEUED_BYTES {
            state.dropped += 1;
        } else {
            state.bytes += line.len();
            state.lines.push_back(line.to_vec());
            self.added.notify_one();
        }
    }

    /// Waits until all lines are written, but at most two seconds.
    pub fn drain(&self) {
        drop(self.emptied.wait_timeout_while(self.lock(), DRAIN_TIMEOUT, |state| state.bytes > 0));
    }

    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let help = "Log lines that were dropped, because standard error was blocked or not writable.";
        scrape.counter("signpost_log_lines_dropped_total", help, &[], self.lock().dropped);
    }

    fn write_forever(&self, mut output: impl Write) {
        let mut reported = 0;
        loop {
            let waited = self.added.wait_while(self.lock(), |state| state.lines.is_empty());
            let line = waited.unwrap_or_else(PoisonError::into_inner).lines.pop_front().unwrap_or_default();
            let is_written = output.write_all(&line).is_ok();

            let mut state = self.lock();
            state.bytes -= line.len();
            if !is_written {
                state.dropped += 1;
            }
            let is_empty = state.bytes == 0;
            let dropped = state.dropped;
            drop(state);

            if is_empty {
                self.emptied.notify_all();
            }
            if is_empty && is_written && dropped > reported {
                tracing::warn!(lines = dropped - reported, "log lines dropped, standard error was not writable");
                reported = dropped;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueuedLines> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn each_line_is_written_in_order_or_counted_as_dropped() {
        static QUEUE: LogQueue = LogQueue::new();
        let (reader, writer) = io::pipe().unwrap();
        QUEUE.start(writer).unwrap();
        (0..5_000).for_each(|n| QUEUE.push(format!("{n:01023}\n").as_bytes()));
        let kept = 5_000 - QUEUE.lock().dropped as usize;
        assert!((1_024..3_000).contains(&kept), "{kept} lines fit into the queue and the pipe");
        let lines = Vec::from_iter(BufReader::new(reader).lines().take(kept).map(Result::unwrap));
        assert!(lines.is_sorted() && lines.iter().all(|line| line.len() == 1_023));
    }
}
