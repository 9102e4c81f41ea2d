#!/usr/bin/env bash
# Runs all tests in two groups at the same time. The tests with several clusters mostly wait, so they run in
# the background. Their output is printed at the end. `make test` builds the test bed before it calls this
# script. All calls of cargo select the same packages. Otherwise, the features of the dependencies could differ, and
# cargo would build them again.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
cargo=${CARGO:-cargo}
background=(clusters)

"$cargo" test --locked --workspace --no-run || exit

# The tests of the other packages.
foreground=(--test api --test answer)
for file in tests/*.rs tests/*/main.rs; do
    name=${file#tests/}
    name=${name%/main.rs}
    name=${name%.rs}
    # static_program is not a test. tests/deployment/image.rs builds it.
    [[ " ${background[*]} static_program " == *" $name "* ]] || foreground+=(--test "$name")
done

output=$(mktemp)
# Job control gives the background tests their own process group, which the trap kills if this script is
# interrupted.
set -m
"$cargo" test --locked --workspace --no-fail-fast "${background[@]/#/--test=}" >"$output" 2>&1 &
group=$!
set +m
trap 'kill -- -"$group" 2>/dev/null; rm -f "$output"' EXIT

status=0
"$cargo" test --locked --workspace --no-fail-fast --lib --bins "${foreground[@]}" || status=$?
"$cargo" test --locked --workspace --doc || status=$?
"$cargo" test --locked --manifest-path tests/loom/Cargo.toml --target-dir target/loom || status=$?
wait "$group" || status=$?
cat "$output"
exit "$status"
