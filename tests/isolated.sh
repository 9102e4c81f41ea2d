#!/usr/bin/env bash
# Runs a command in a network namespace from which no packet leaves. `signpost federate` connects to the load balancers of
# its members, and the examples that the tests follow have public addresses.
#
# kube-apiserver does not start without a default route.
exec unshare --net sh -ec '
    ip link set lo up
    ip link add outside up type veth peer name nowhere
    ip link set nowhere up
    ip address add 192.0.2.1/24 dev outside
    ip route add default via 192.0.2.2
    exec "$@"' isolated "$@"
