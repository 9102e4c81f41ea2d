//! Files that change while the program runs.

pub mod atomic;
pub mod open_files;
pub mod snapshot;
mod stamp;
mod watch;

pub use self::stamp::FileStamp;
pub use self::watch::{FileWatch, POLL_INTERVAL, watch};
