#!/usr/bin/env bash
# Usage: release/smoke-test.sh PROGRAM
#
# Runs the demo, and checks the parts that differ between operating systems. It needs dig, the ports 8053 to 8055, and the
# loopback address 127.0.0.2. macOS gets that address with `sudo ifconfig lo0 alias 127.0.0.2`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
program=$1 name=my-service.my-namespace.my-federation.my-domain.com

work=$(mktemp -d)
cp -R config zones "$work"
config=$work/config/demo.yaml
"$program" serve --config "$config" &
server=$!
trap 'kill "$server" 2>/dev/null || true; rm -r "$work"' EXIT

# expect ADDRESS OPTION...: waits until dig with these options gets an answer that contains the address.
expect() {
    local address=$1
    shift
    for _ in $(seq 30); do
        if dig +short +tries=1 +time=1 "$@" "$name" | grep -Fx "$address" >/dev/null; then
            return
        fi
        sleep 1
    done
    echo "smoke test: \`dig $* $name\` does not return $address" >&2
    exit 1
}

for listener in 127.0.0.1 ::1; do
    expect 10.0.153.185 -p 8054 "@$listener"
    expect 10.0.153.185 -p 8054 "@$listener" +tcp
done
"$program" status --config "$config"
"$program" explain --config "$config" my-service.my-namespace

# The server notices a changed manifest.
sed -i.old 's/10\.0\.153\.185/10.0.153.186/' "$work"/config/demo/cluster-1/*.yaml
expect 10.0.153.186 -p 8054 @127.0.0.1

# `reload` finds the process. Wildcard sockets answer from the queried address, or dig would ignore the answer.
sed -i.old 's/127\.0\.0\.1:8053/0.0.0.0:8053/; s/\[::1\]:8053/[::]:8053/' "$config"
"$program" reload --config "$config"
expect 104.197.74.77 -p 8053 -b 127.0.0.1 @127.0.0.2
expect 104.197.74.77 -p 8053 @::1

kill "$server"
wait "$server"
echo "smoke test: passed"
