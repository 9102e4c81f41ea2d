#!/usr/bin/env bash
# Builds the program of an earlier commit from the Git history, as target/commits/COMMIT/target/PROFILE/signpost.
#
# Usage: build-commit.sh COMMIT PROFILE
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
directory=target/commits/$1
mkdir -p "$directory"
# In the container of a workflow, the clone belongs to another user.
if ! git -c safe.directory="$PWD" archive "$1" | tar -x -C "$directory"; then
    echo "$0: cannot read commit $1: use a complete clone" >&2
    exit 1
fi
cd "$directory"
"${CARGO:-cargo}" build --locked --profile "$2" --bin signpost --target-dir target
