#!/bin/bash
# The plugin forward of CoreDNS 1.14.7 silently drops an upstream that is listed twice. `forward . A A B` with
# `policy sequential` is a way to try A again before the fallback B, and works like that in CoreDNS 1.8.4. In 1.14.7, one
# lost packet already gives B's answer. Another spelling of the same address, such as a zero before the port, is kept.
#
# Output seen:
#   expected: A A B gives the answer of A after one lost packet
#   actual, 1.8.4: A A B gives A
#   actual, 1.14.7: A A B gives B
#   actual, 1.14.7: A A' B gives A
#
# This script needs micromamba, Go, Python 3, unshare and ip. It fails if the behaviour changes.
set -euo pipefail
if [[ -z ${WORK-} ]]; then
    WORK=$(mktemp -d)
    trap 'rm -rf "$WORK"' EXIT
    micromamba create --yes --quiet --prefix "$WORK/env" --override-channels --channel conda-forge coredns=1.8.4
    cp "$WORK/env/bin/coredns" "$WORK/coredns-1.8.4"
    cat >"$WORK/main.go" <<'END'
package main

import (
	"github.com/coredns/coredns/coremain"
	_ "github.com/coredns/coredns/plugin/forward"
)

func main() { coremain.Run() }
END
    (
        cd "$WORK"
        export GOMODCACHE=$WORK/go GOFLAGS="-modcacherw -mod=mod -buildvcs=false"
        go mod init finding
        go get github.com/coredns/coredns@v1.14.7
        go build -o coredns-1.14.7 main.go
    ) 2>"$WORK/go.log" || { cat "$WORK/go.log"; exit 2; }
    # All servers end with this namespace.
    WORK=$WORK unshare --map-root-user --net --pid --fork --kill-child bash "$0"
    exit
fi
cd "$WORK"
ip link set lo up

exec python3 - <<'END'
import socket, subprocess, threading

def query(label):
    return b"\0\1\1\0\0\1\0\0\0\0\0\0" + bytes([len(label)]) + label.encode() + b"\0\0\1\0\1"

def upstream(last_octet, loses_first_query):
    """Answers with the address 192.0.2.LAST_OCTET. Health checks ask for the root, and are never lost."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((f"127.0.0.{last_octet}", 53))
    seen = set()
    while True:
        message, client = server.recvfrom(512)
        question = message[12 : message.index(0, 12) + 5]
        if loses_first_query and question[1:5] == b"lost" and question not in seen:
            seen.add(question)
            continue
        record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4\xc0\0\2" + bytes([last_octet])
        server.sendto(message[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + question + record, client)

def ask(label, timeout):
    client = socket.socket(type=socket.SOCK_DGRAM)
    client.settimeout(timeout)
    client.sendto(query(label), ("127.0.0.1", 1053))
    return {10: "A", 11: "B"}[client.recv(512)[-1]]

threading.Thread(target=upstream, args=(10, True), daemon=True).start()
threading.Thread(target=upstream, args=(11, False), daemon=True).start()
print("expected: A A B gives the answer of A after one lost packet")
results = []
for version, name, second in [("1.8.4", "A", "127.0.0.10"), ("1.14.7", "A", "127.0.0.10"), ("1.14.7", "A'", "127.0.0.10:053")]:
    with open("Corefile", "w") as file:
        file.write(f".:1053 {{\n  forward . 127.0.0.10 {second} 127.0.0.11 {{\n    policy sequential\n  }}\n}}\n")
    coredns = subprocess.Popen([f"./coredns-{version}", "-quiet"])
    for _ in range(100):
        try:
            ask("ready", 0.3)
            break
        except TimeoutError:
            pass
    results.append(ask(f"lost{len(results)}", 10))
    print(f"actual, {version}: A {name} B gives {results[-1]}")
    coredns.kill()
    coredns.wait()
assert results == ["A", "B", "A"], "the behaviour has changed"
END
