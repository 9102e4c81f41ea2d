#!/usr/bin/env bash
# Runs all tests. `make test` installs the packages and builds the test bed before it calls this script.
#
# Most tests wait for servers and timers, so several jobs run at the same time. Their output is printed at the end.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
cargo=${CARGO:-cargo}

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

# With one thread and fewer garbage collections, kube-apiserver and kubectl need a third less CPU time.
export GOMAXPROCS=1 GOGC=400 GOMEMLIMIT=400MiB

# Number of jobs at the same time. With more, a slow machine with two cores starves the API servers until they exit.
slots=$(($(nproc) > 2 ? 7 : 5))

# run RUNNER CARGO_OPTION... -- TEST_OPTION...: runs test programs as arguments of the command RUNNER.
#
# All calls select the same packages. Otherwise, the features of the dependencies could differ, and cargo would
# build them again. Tests that need other programs are ignored by default. Of the ignored ones, only long runs
# (manual_*) and the helper processes of other tests (helper_*) are skipped here.
run() {
    "$cargo" test --locked --workspace --no-fail-fast --config "target.'cfg(unix)'.runner = '$1'" "${@:2}" \
        --include-ignored --skip manual_ --skip helper_
}
# Tests that measure delays have the highest priority, and those that only compute have the lowest.
urgent() { run env "$@"; }
normal() { run "nice -n 4" "$@" --test-threads 2; }
isolated() { run "nice -n 4 tests/isolated.sh" "$@" --test-threads 2; }
idle() { run "nice -n 19" "$@"; }

# Long jobs come first. Tests that share API servers run one after the other, so each such set is a job.
start_jobs() {
    local file name others=()
    shopt -s nullglob
    for file in {.,crates/*}/tests/{*.rs,*/main.rs}; do
        name=$(basename "${file%/main.rs}" .rs)
        case $name in
        clusters | daemon | deployment | documented | library) ;;
        static_program) ;; # Not a test: tests/deployment/image.rs builds it.
        *) others+=(--test "$name") ;;
        esac
    done

    job voting normal --test clusters -- voting::
    job federation isolated --test clusters -- federation:: --skip federation::applications:: --skip federation::cases::failover::
    job clusters normal --test clusters -- --skip voting:: --skip federation:: --skip kube_source:: --skip acme:: --skip identity:: \
        --skip peers::
    job kube_source normal --test clusters -- kube_source::
    job failover isolated --test clusters -- federation::cases::failover::
    job peers normal --test clusters -- peers::
    job simulations idle --lib -- simulator:: simulation::
    job daemon urgent --test daemon -- --skip status_page:: --skip hosts_clients::browser:: --skip xdp::mutations:: \
        --test-threads $(($(nproc) + 1))
    job federation_install isolated --test deployment -- federation_install::
    job production normal --test deployment -- production::
    job cases normal --test library -- cases::
    job applications isolated --test clusters -- federation::applications::
    job browser_and_mutations normal --test daemon -- status_page:: hosts_clients::browser:: xdp::mutations::
    job documented normal --test documented --
    job deployment normal --test deployment -- --skip federation_install:: --skip production::
    job acme_and_identity normal --test clusters -- acme:: identity::
    job units normal --lib --bins -- --skip simulator:: --skip simulation::
    job library normal --test library -- --skip cases::
    job others normal "${others[@]}" --
    job doc "$cargo" test --locked --workspace --doc
    job loom nice -n 19 "$cargo" "${loom[@]}"
}

# job NAME COMMAND...: waits for a free slot, and starts the command in the background.
job() {
    while (($(jobs -pr | wc -l) >= slots)); do sleep 1; done
    touch "$logs/.$1.open"
    # Job control gives the job its own process group, which `clean_up` kills if this script is interrupted.
    set -m
    (
        result=passed
        TIMEFORMAT="started at $SECONDS s, took %0R s, CPU %0U s + %0S s"
        times=$({ time "${@:2}" </dev/null >"$logs/$1" 2>&1; } 2>&1) || result=FAILED
        echo "job $1: $result, $times" | tee -a "$logs/$1"
        [[ $result == passed ]] && rm "$logs/.$1.open"
    ) &
    set +m
}

logs=$(mktemp -d)
touch "$logs/.start"
clean_up() {
    for pid in $(jobs -pr); do kill -- "-$pid" 2>/dev/null; done
    # Some tests build or install into these directories, which belong to the user who has called sudo.
    if [[ -n ${OWNER-} ]]; then
        find target/ tests/page "$CARGO_HOME" -user root -cnewer "$logs/.start" -exec chown --no-dereference "$OWNER" {} +
    fi
    rm -r "$logs"
}
trap clean_up EXIT

start_jobs
wait
cat "$logs"/*

printf '\nsummary:\n'
grep -ahE '^ +(Running|Doc-tests) |^test result: |^test .* FAILED$|^error: |^job ' "$logs"/*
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
' "$logs"/*
# A job removes its file when it has passed. `wait PID` cannot tell the result: process numbers repeat during a run, and
# bash forgets the status of a job when a later command gets its number.
[[ -z $(find "$logs" -name '*.open') ]]
