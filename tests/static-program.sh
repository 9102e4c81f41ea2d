#!/usr/bin/env bash
# Builds a static program, like that of the image, for `make e2e` and `make budget`. Prints its path.
#
# Usage: static-program.sh CARGO_PROFILE
#
# The executable of the instruction budget is also the program, so both share one link-time optimisation.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Without the default feature, Cargo does not also link src/main.rs.
"${CARGO:-cargo}" rustc --locked --message-format json-render-diagnostics --profile "$1" --no-default-features \
    --bench instructions -- -C target-feature=+crt-static |
    sed -n 's/.*"executable":"\([^"]*\)".*/\1/p'
