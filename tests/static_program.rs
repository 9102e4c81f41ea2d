//! Copy of `src/main.rs` that `tests/run.sh` optimises and links statically, like the program in the image.

use std::process::ExitCode;

fn main() -> ExitCode {
    signpost::cli::main()
}
