#!/usr/bin/env bash
# Builds the programs that the tests need from pinned Go modules.
#
# Usage: build.sh [DIRECTORY [PART...]]
#
# DIRECTORY is the output directory (default: target/testbed). Without PART, the script builds all parts:
#
#   kubernetes_programs  etcd, kube-apiserver, kube-controller-manager, kwok, kwok-stages/  go.mod
#   coredns              coredns                                                            coredns/go.mod
#   mcs_crds             mcs-crds/                                                          mcs/go.mod
#   gateway_crds         gateway-crds/                                                      gateway/go.mod
#   mcs_conformance      mcs-conformance                                                    mcs/go.mod
#   helm                 helm                                                               helm/go.mod
#   kube_score           kube-score                                                         kube-score/go.mod
#   external_dns         external-dns, external-dns-crds/                                   external-dns/go.mod
#   actionlint           actionlint                                                         actionlint/go.mod
#
# The parts have separate modules because their dependencies conflict. kubernetes_programs includes kubectl if
# the machine has none. A part is rebuilt if its go.mod, its go.sum or this script has changed.
#
# The first build takes about 20 minutes on two cores, and 7 GB for the Go build cache.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
out=${1:-$here/../../target/testbed}
mkdir -p "$out"
out=$(cd "$out" && pwd)

# Uses the installed version of Go and downloads no other one.
export GOTOOLCHAIN=local
# The main packages are in the module cache, which has no version control information.
export GOFLAGS="-trimpath -buildvcs=false -mod=readonly"
# Shortens the build: the linker drops debug information anyway, and the compiler collects garbage less often.
export GOFLAGS="$GOFLAGS -gcflags=all=-dwarf=false" GOGC=400 GOMEMLIMIT=3GiB

# Without these variables, kube-apiserver reports v0.0.0, which kubectl and kwok do not support.
kubernetes=$(awk '$1 == "k8s.io/kubernetes" { print $2 }' "$here/go.mod")
minor=${kubernetes#v1.}
minor=${minor%%.*}
version=k8s.io/component-base/version
ldflags="-s -w -X $version.gitVersion=$kubernetes -X $version.gitMajor=1 -X $version.gitMinor=$minor"

require_go() {
    if ! command -v go >/dev/null; then
        echo "make testbed: Go is not in PATH; install Go $(awk '$1 == "go" { print $2 }' "$here/go.mod") or later" >&2
        exit 1
    fi
}

# input_hash DIRECTORY: prints a hash of the files that determine the build of a module.
input_hash() {
    cat "$1/go.mod" "$1/go.sum" "$here/build.sh" | sha256sum | cut -d' ' -f1
}

# is_current STAMP HASH FILE...: succeeds if the files exist and STAMP contains HASH.
is_current() {
    local stamp=$1 hash=$2 file
    shift 2
    [[ -f $stamp && $(<"$stamp") == "$hash" ]] || return 1
    for file in "$@"; do
        [[ -e $out/$file ]] || return 1
    done
}

# build NAME PACKAGE: builds a program. The temporary name prevents incomplete programs after an interruption.
build() {
    echo "building $1"
    go build -ldflags "$ldflags" -o "$out/.$1.part" "$2"
    mv "$out/.$1.part" "$out/$1"
}

kubernetes_programs() {
    local hash files=(etcd kube-apiserver kube-controller-manager kwok kwok-stages)
    command -v kubectl >/dev/null || files+=(kubectl)
    hash=$(input_hash "$here")
    if is_current "$out/.kubernetes.stamp" "$hash" "${files[@]}"; then return; fi
    require_go
    cd "$here"
    build etcd go.etcd.io/etcd/server/v3
    build kube-apiserver k8s.io/kubernetes/cmd/kube-apiserver
    build kube-controller-manager k8s.io/kubernetes/cmd/kube-controller-manager
    build kwok sigs.k8s.io/kwok/cmd/kwok
    if [[ " ${files[*]} " == *" kubectl "* ]]; then build kubectl k8s.io/kubernetes/cmd/kubectl; fi
    install_stages
    echo "$hash" >"$out/.kubernetes.stamp"
}

# Installs the stages that tell kwok to keep nodes ready and to make new Pods ready immediately.
install_stages() {
    local module
    module=$(go list -m -f '{{.Dir}}' sigs.k8s.io/kwok)/kustomize/stage
    rm -rf "$out/kwok-stages"
    mkdir "$out/kwok-stages"
    install -m 644 "$module"/pod/fast/pod-*.yaml "$module"/node/fast/node-*.yaml "$module"/node/heartbeat/node-*.yaml \
        "$out/kwok-stages/"
}

# Installs the CustomResourceDefinitions of the Multi-Cluster Services API.
mcs_crds() {
    local hash module=sigs.k8s.io/mcs-api directory
    hash=$(input_hash "$here/mcs")
    if is_current "$out/.mcs.stamp" "$hash" mcs-crds; then return; fi
    require_go
    cd "$here/mcs"
    go mod download "$module"
    directory=$(go list -m -f '{{.Dir}}' "$module")/config/crd
    rm -rf "$out/mcs-crds"
    mkdir "$out/mcs-crds"
    install -m 644 "$directory"/multicluster.x-k8s.io_*.yaml "$out/mcs-crds/"
    echo "$hash" >"$out/.mcs.stamp"
}

# Installs the CustomResourceDefinitions of the Gateway API's standard channel.
gateway_crds() {
    local hash module=sigs.k8s.io/gateway-api directory
    hash=$(input_hash "$here/gateway")
    if is_current "$out/.gateway.stamp" "$hash" gateway-crds; then return; fi
    require_go
    cd "$here/gateway"
    go mod download "$module"
    directory=$(go list -m -f '{{.Dir}}' "$module")/config/crd/standard
    rm -rf "$out/gateway-crds"
    mkdir "$out/gateway-crds"
    install -m 644 "$directory"/gateway.networking.k8s.io_*{classes,gateways,listenersets,routes,grants,tlspolicies}.yaml \
        "$out/gateway-crds/"
    echo "$hash" >"$out/.gateway.stamp"
}

# Builds the conformance suite of the Multi-Cluster Services API. Its module has the same versions of the
# Kubernetes libraries as go.mod, so that they are compiled only once.
mcs_conformance() {
    local hash name=mcs-conformance
    hash=$(input_hash "$here/mcs")
    if is_current "$out/.$name.stamp" "$hash" "$name"; then return; fi
    require_go
    cd "$here/mcs"
    echo "building $name"
    go test -c -ldflags "-s -w" -o "$out/.$name.part" sigs.k8s.io/mcs-api/conformance
    mv "$out/.$name.part" "$out/$name"
    echo "$hash" >"$out/.$name.stamp"
}

# build_module NAME DIRECTORY PACKAGE [LDFLAGS]: builds a program that has its own module.
build_module() {
    local hash
    hash=$(input_hash "$here/$2")
    if is_current "$out/.$1.stamp" "$hash" "$1"; then return; fi
    require_go
    cd "$here/$2"
    ldflags="-s -w ${4-}" build "$1" "$3"
    echo "$hash" >"$out/.$1.stamp"
}

coredns() { build_module coredns coredns github.com/coredns/coredns; }
# Without these variables, helm assumes Kubernetes 1.20 when it has no connection to a cluster.
helm() {
    local minor
    minor=$(awk '$1 == "k8s.io/client-go" { split($2, part, "."); print part[2] }' "$here/helm/go.mod")
    build_module helm helm helm.sh/helm/v3/cmd/helm "-X helm.sh/helm/v3/pkg/chartutil.k8sVersionMajor=1 \
        -X helm.sh/helm/v3/pkg/chartutil.k8sVersionMinor=$minor -X helm.sh/helm/v3/pkg/lint/rules.k8sVersionMajor=1 \
        -X helm.sh/helm/v3/pkg/lint/rules.k8sVersionMinor=$minor"
}
kube_score() { build_module kube-score kube-score github.com/zegl/kube-score/cmd/kube-score; }
actionlint() { build_module actionlint actionlint github.com/rhysd/actionlint/cmd/actionlint; }
# ExternalDNS needs a newer Go than the other parts. Go downloads it as a module, and verifies its checksum.
external_dns() {
    local -x GOTOOLCHAIN=auto
    build_module external-dns external-dns sigs.k8s.io/external-dns
    [[ $out/external-dns-crds -nt $out/external-dns ]] && return
    cd "$here/external-dns"
    rm -rf "$out/external-dns-crds"
    install -D -m 644 -t "$out/external-dns-crds" \
        "$(go list -m -f '{{.Dir}}' sigs.k8s.io/external-dns)"/config/crd/standard/dnsendpoints.*.yaml
}

parts=("${@:2}")
all=(mcs_crds gateway_crds kubernetes_programs mcs_conformance coredns helm kube_score actionlint external_dns)
((${#parts[@]})) || parts=("${all[@]}")
for part in "${parts[@]}"; do
    if [[ " ${all[*]} " != *" $part "* ]]; then
        echo "$0: unknown part \"$part\"; use one of: ${all[*]}" >&2
        exit 2
    fi
    "$part"
done
