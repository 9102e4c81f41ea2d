#!/bin/bash
# curl 7.88.1 can report a connection timeout although the second address of the name accepts at once.
#
# If the first address is silent, curl moves on after half of --connect-timeout. It notices the new connection only about a
# second later. With a limit of 2 s, the time is over by then.
#
# Output seen:
#   expected: status 200 after 1 s with a limit of 2 s, and after 2 s with a limit of 4 s
#   actual, limit of 2 s: status 000 after 2 s
#   actual, limit of 4 s: status 200 after 3 s
#
# This script needs micromamba, Python 3, unshare and ip. It fails if the behaviour changes.
set -euo pipefail
if [[ -z ${WORK-} ]]; then
    WORK=$(mktemp -d)
    trap 'rm -rf "$WORK"' EXIT
    micromamba create --yes --quiet --prefix "$WORK/env" --override-channels --channel conda-forge curl=7.88.1
    # The server ends with this namespace.
    WORK=$WORK unshare --map-root-user --net --pid --fork --kill-child bash "$0"
    exit
fi
cd "$WORK"
curl() { env/bin/curl --noproxy '*' --silent --output /dev/null "$@"; }
ip link set lo up
# Packets for this address go to the loopback interface, where nothing has it.
ip route add 192.0.2.1 dev lo
python3 -m http.server --bind 127.0.0.1 8080 >/dev/null 2>&1 &
curl --retry 10 --retry-connrefused http://127.0.0.1:8080

echo "expected: status 200 after 1 s with a limit of 2 s, and after 2 s with a limit of 4 s"
results=
for limit in 2 4; do
    output=$(curl --connect-timeout $limit --resolve shop.test:8080:192.0.2.1,127.0.0.1 \
        --write-out 'status %{http_code} after %{time_total}' http://shop.test:8080 || true)
    echo "actual, limit of $limit s: ${output%.*} s"
    results+="${output%.*};"
done
[[ $results == "status 000 after 2;status 200 after 3;" ]] || { echo "the behaviour has changed"; exit 1; }
