//! Passes accumulated changes from a task that must not wait to one that may be slow.

use std::sync::{Mutex, PoisonError};

use tokio::sync::Notify;

/// Value that senders add to, and that one receiver takes as a whole. Unlike a queue, it merges repeated changes.
#[derive(Default)]
pub struct Mailbox<T> {
    content: Mutex<T>,
    filled: Notify,
}

impl<T: Default> Mailbox<T> {
    /// Changes the content, and wakes the receiver.
    pub fn update(&self, change: impl FnOnce(&mut T)) {
        change(&mut self.content.lock().unwrap_or_else(PoisonError::into_inner));
        self.filled.notify_one();
    }

    /// Waits for an update, and takes the content. Cancelling the future loses nothing.
    pub async fn take(&self) -> T {
        self.filled.notified().await;
        std::mem::take(&mut self.content.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
