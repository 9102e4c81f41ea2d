//! Texts of other programs and libraries in log and error messages.

use std::error::Error;

use signpost_core::text::clip;

/// Length limit for texts from other systems in log messages.
const MAX_MESSAGE_BYTES: usize = 200;

/// Prepares a text from another system for a log message: first line only, no control characters, limited length.
pub fn shorten(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    clip(&line.replace(char::is_control, ""), MAX_MESSAGE_BYTES)
}

/// Returns the innermost error, such as "Connection refused". The outer errors only name the layers of the client.
pub fn root_cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
