//! Copy of `src/main.rs` that `tests/deployment/image.rs` links statically:
//! `cargo rustc --test static_program -- -C target-feature=+crt-static`.

use std::process::ExitCode;

fn main() -> ExitCode {
    signpost::cli::main()
}
