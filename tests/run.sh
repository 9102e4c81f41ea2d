#!/usr/bin/env bash
# Runs all tests. `make test` installs the packages and builds the test bed before it calls this script.
#
# Most tests wait for servers and timers, so three groups of them run at the same time. A fourth group only computes.
# It has the lowest priority, so that it does not delay tests with deadlines. The output of the groups in the
# background is printed at the end.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
cargo=${CARGO:-cargo}
status=0

loom=(test --locked --manifest-path tests/loom/Cargo.toml --target-dir target/loom)

"$cargo" test --locked --workspace --no-run || exit

if ((EUID != 0)); then
    "$cargo" "${loom[@]}" --no-run || exit
    echo "The tests create network namespaces and load BPF programs, so they now run as root with sudo."
    variables=("PATH=$PATH" "CARGO_HOME=${CARGO_HOME:-$HOME/.cargo}" "RUSTUP_HOME=${RUSTUP_HOME:-$HOME/.rustup}")
    # With other values of these variables, cargo would build everything again.
    for name in $(compgen -e | grep -E '^(CARGO|RUST|CI$)' | grep -v TOKEN); do variables+=("$name=${!name}"); done
    exec sudo --set-home env "${variables[@]}" OWNER="$(id -u):$(id -g)" tests/run.sh
fi
# Debian installs some programs in directories that are only in the PATH of root.
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

# All calls select the same packages. Otherwise, the features of the dependencies could differ, and cargo would
# build them again. Tests that need other programs are ignored by default. Of the ignored ones, only long runs
# (manual_*) and the helper processes of other tests (helper_*) are skipped here.
run() {
    [[ " $* " == *" -- "* ]] || set -- "$@" --
    "$cargo" test --locked --workspace --no-fail-fast "$@" --include-ignored --skip manual_ --skip helper_ || status=$?
}

run_isolated() {
    run --config 'target."cfg(unix)".runner = "tests/isolated.sh"' "$@"
}

voting_and_deployment() {
    run --test clusters -- voting::
    run --test deployment -- --skip federation_install::
    run_isolated --test deployment -- federation_install::
}

other_cluster_tests() {
    run --test clusters -- --skip voting:: --skip federation::
    run_isolated --test clusters -- federation::
}

simulations() {
    # Cargo itself keeps its priority, because it locks the build directory for a moment.
    run --config 'target."cfg(unix)".runner = "nice -n 19"' --lib -- simulator:: simulation::
    nice -n 19 "$cargo" "${loom[@]}" || status=$?
}

remaining_tests() {
    local file name
    run --lib --bins -- --skip simulator:: --skip simulation::
    "$cargo" test --locked --workspace --doc || status=$?
    run --test daemon -- --skip status_page:: --skip hosts_clients::browser:: --skip xdp::mutations:: \
        --test-threads $(($(nproc) + 1))
    # The browser and the mutated queries need much CPU time, and other tests of the daemon measure delays.
    run --test daemon -- status_page:: hosts_clients::browser::
    run --test daemon -- xdp::mutations::
    shopt -s nullglob
    for file in {.,crates/*}/tests/{*.rs,*/main.rs}; do
        name=$(basename "${file%/main.rs}" .rs)
        case $name in
        clusters | daemon | deployment) ;;
        static_program) ;; # Not a test: tests/deployment/image.rs builds it.
        *) run --test "$name" ;;
        esac
    done
}

logs=$(mktemp -d)
touch "$logs/.start"
pids=()
clean_up() {
    kill -- "${pids[@]/#/-}" 2>/dev/null
    # Some tests build or install into these directories, which belong to the user who has called sudo.
    if [[ -n ${OWNER-} ]]; then
        find target/ tests/page "$CARGO_HOME" -user root -cnewer "$logs/.start" -exec chown --no-dereference "$OWNER" {} +
    fi
    rm -r "$logs"
}
trap clean_up EXIT
# Job control gives each group its own process group, which the trap kills if this script is interrupted.
set -m
for group in voting_and_deployment other_cluster_tests simulations; do
    (
        "$group"
        echo "group $group: finished after $SECONDS s"
        exit "$status"
    ) </dev/null >"$logs/$group" 2>&1 &
    pids+=($!)
done
set +m

remaining_tests > >(tee "$logs/.remaining") 2>&1
echo "group remaining_tests: finished after $SECONDS s"
for pid in "${pids[@]}"; do
    wait "$pid" || status=$?
done
pids=()
cat "$logs"/*

printf '\nsummary:\n'
grep -ahE '^ +(Running|Doc-tests) |^test result: |^test .* FAILED$|^error: |^group ' "$logs/.remaining" "$logs"/*
# Prints the last 40 lines of each failed test without backtraces.
awk '
    function print_lines() {
        for (n = (count > 40 ? count - 40 : 0); n < count; n++) print lines[n]
        count = 0
        inside = 0
    }
    /^---- .* stdout ----$/ { if (inside) print_lines(); inside = 1; trace = 0; print "" ; print; next }
    inside && /^failures:$/ { print_lines(); next }
    /^stack backtrace:$/ { trace = 1 }
    /^$/ || /^thread / { trace = 0 }
    inside && !trace && !/^note: / { lines[count++] = substr($0, 1, 400) }
    END { if (inside) print_lines() }
' "$logs/.remaining" "$logs"/*
exit "$status"
