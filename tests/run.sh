#!/usr/bin/env bash
# Builds the optimised program and runs the end-to-end tests against it. `make e2e` installs what they need first.
#
# Usage: run.sh [JOB...]      runs these jobs, by default all of `make e2e`; the function `jobs_of_e2e` lists them
#        run.sh --build       only builds
#
# PROFILE           Cargo profile of the program. The default is bench; with dev, a change builds much faster.
# SIGNPOST_PROGRAM  static program to test instead, such as that of `make static`
# SIGNPOST_OTHER_PROGRAM  program of another version, for the job mixed_versions
#
# Most tests wait for servers and timers, so several jobs run at the same time. Their logs stay in target/e2e/logs.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
out=$PWD/target/e2e
logs=$out/logs

# Each line has a name, a class from below, a test program, and options of that program. Long jobs come first. Tests that
# share API servers run one after the other, so each such set is a job.
jobs_of_e2e() {
    job game_day timed deployment production::game_day::
    job voting normal clusters voting::
    job federation isolated clusters federation:: --skip federation::applications:: --skip federation::cases::failover::
    job clusters normal clusters --skip voting:: --skip federation:: --skip kube_source:: --skip acme:: --skip identity:: \
        --skip peers::
    job kube_source normal clusters kube_source::
    job cases normal system cases::
    job changes normal deployment production::changes::
    job applications isolated clusters federation::applications::
    job failover isolated clusters federation::cases::failover::
    job alerts timed system alerts::
    job system timed system --skip alerts:: --skip cases:: --skip status_page:: --skip hosts_clients::browser:: \
        --skip xdp::mutations::
    job documented normal documented
    job peers normal clusters peers::
    job browser_and_mutations normal system status_page:: hosts_clients::browser:: xdp::mutations::
    job acme_and_identity normal clusters acme:: identity::
    job deployment normal deployment --skip production::
    job federation_api normal api
    job loom normal signpost_loom
}

# These jobs run only if they are named, as `make release-check` does.
jobs_of_release_check() {
    # In Kubernetes 1.29, a list causes no bookmarks.
    job oldest_source normal clusters kube_source:: --skip a_list_triggers_bookmarks
    job installations isolated deployment --ignored
    job mixed_versions isolated clusters mixed_versions:: --ignored
    job istio_gateways istio gateways
    job istio_mesh istio mesh
}

# Tests that measure delays have priority on the CPU.
timed() { "$out/$1" "${@:2}" --test-threads $(($(nproc) + 1)); }
normal() { nice -n 10 "$out/$1" "${@:2}" --test-threads 2; }
isolated() { nice -n 10 tests/isolated.sh "$out/$1" "${@:2}" --test-threads 2; }
# The first script builds Istio for both, without the limits that `run_jobs` sets for Go.
istio() { flock "$out/istio.lock" env -u GOMAXPROCS -u GOMEMLIMIT tests/controllers/run.sh "$1" "$SIGNPOST_PROGRAM"; }

build() {
    rm -rf "$out" && mkdir -p "$logs" || return
    if [[ -z ${SIGNPOST_PROGRAM-} ]]; then
        local program
        program=$(tests/static-program.sh "${PROFILE:-bench}") || return
        ln --symbolic "$program" "$out/signpost"
    fi
    build_tests --test api --test clusters --test deployment --test documented --test system || return
    build_tests --manifest-path tests/loom/Cargo.toml --target-dir target/loom --lib
}

# build_tests OPTION...: builds test programs, and links each into $out under the name of its target.
build_tests() {
    "${CARGO:-cargo}" test --no-run --locked --message-format json-render-diagnostics "$@" |
        sed -n 's/.*"executable":"\([^"]*\/deps\/[^"]*\)".*/\1/p' |
        while read -r path; do ln --symbolic "$path" "$out/$(basename "${path%-*}")"; done
}

# job NAME COMMAND...: if the job is selected, waits for a free slot and starts the command in the background.
job() {
    [[ ${#selected[@]} == 0 || " ${selected[*]} " == *" $1 "* ]] || return 0
    # With more jobs, a slow machine with two cores starves the API servers until they exit.
    local slots=$(($(nproc) > 2 ? 7 : 5))
    while (($(jobs -pr | wc -l) >= slots)); do sleep 1; done
    started+=("$1")
    # Job control gives the job its own process group, which `clean_up` kills if this script is interrupted.
    set -m
    (
        result=passed
        TIMEFORMAT="started at $SECONDS s, took %0R s, CPU %0U s + %0S s"
        times=$({ time "${@:2}" </dev/null >"$logs/$1" 2>&1; } 2>&1) || result=FAILED
        # A job without tests has an outdated filter.
        if grep -q '^running 0 tests' "$logs/$1"; then result=FAILED; fi
        echo "job $1: $result, $times" | tee -a "$logs/$1"
    ) &
    set +m
}

run_jobs() {
    # Debian installs some programs in directories that are only in the PATH of root.
    export PATH=$PWD/target/testbed:$PATH:/usr/local/sbin:/usr/sbin:/sbin
    export SIGNPOST_PROGRAM=${SIGNPOST_PROGRAM:-$out/signpost}
    # With one thread and fewer garbage collections, kube-apiserver and kubectl need a third less CPU time.
    export GOMAXPROCS=1 GOGC=400 GOMEMLIMIT=400MiB
    trap clean_up EXIT
    SECONDS=0
    started=()
    jobs_of_e2e
    if ((${#selected[@]})); then jobs_of_release_check; fi
    wait
}

clean_up() {
    for pid in $(jobs -pr); do kill -- "-$pid" 2>/dev/null; done
    # The tests write into these directories, which belong to the user who has called sudo.
    if [[ -n ${OWNER-} ]]; then chown --recursive --no-dereference "$OWNER" "$out" target/{page,controllers} 2>/dev/null; fi
}

# Prints the logs of the failed jobs and the totals. Fails if a job has failed or does not exist.
#
# The logs have the results, because `wait PID` is not reliable: process numbers repeat during a run, and bash forgets
# the status of a job when a later command gets its number.
report() {
    local name failed=()
    for name in "${selected[@]:-${started[@]}}"; do
        if [[ ! -f $logs/$name ]]; then
            echo "$0: unknown job \"$name\"" >&2
            failed+=("$name")
        elif ! grep -aq "^job $name: passed" "$logs/$name"; then
            printf '\n==== log of the job %s\n' "$name"
            print_end_of_failures "$logs/$name"
            failed+=("$name")
        fi
    done
    echo
    cat "$logs"/* 2>/dev/null | awk '/^test result: / { passed += $4; failed += $6 }
        END { printf "e2e: %d passed, %d failed\n", passed, failed }'
    ((${#failed[@]} == 0)) && return
    echo "failed jobs: ${failed[*]}; the complete logs are in target/e2e/logs"
    return 1
}

# Prints the last 150 lines of each failed test without backtraces, or of the whole log if it has no such test. Tests on real
# nodes print long logs after their panic, so 40 lines from the first panic are also printed.
print_end_of_failures() {
    awk '
        function print_lines() {
            for (panic = 0; panic < count && lines[panic] !~ / panicked at /; panic++);
            for (n = 0; n < count; n++) if (n >= count - 150 || (n >= panic && n < panic + 40)) print lines[n]
            count = 0
        }
        /^---- .* stdout ----$/ { if (tests++) print_lines(); count = 0; trace = 0; print ""; print; next }
        /^stack backtrace:$/ { trace = 1; next }
        trace && /^ +([0-9]+:|at) / { next }
        !/^note: / { trace = 0; lines[count++] = substr($0, 1, 400) }
        END { print_lines() }
    ' "$1"
}

if [[ ${1-} == --build ]]; then
    build
    exit
fi
selected=("$@")
# OWNER is set in the second run of this script, so root never runs Cargo for another user.
if [[ -z ${OWNER-} ]]; then build || exit; fi
if ((EUID != 0)); then
    echo "The tests create network namespaces and load BPF programs, so they now run as root with sudo."
    exec sudo --set-home env PATH="$PATH" OWNER="$(id -u):$(id -g)" SIGNPOST_PROGRAM="${SIGNPOST_PROGRAM-}" \
        ${SIGNPOST_OTHER_PROGRAM:+"SIGNPOST_OTHER_PROGRAM=$SIGNPOST_OTHER_PROGRAM"} \
        ${KUBEBUILDER_ASSETS:+"KUBEBUILDER_ASSETS=$KUBEBUILDER_ASSETS"} tests/run.sh "$@"
fi
run_jobs
report
