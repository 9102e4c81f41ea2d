#!/usr/bin/env bash
# Installs the test bed: the programs and files that the tests need, and that Debian does not have.
#
# Usage: build.sh [DIRECTORY [PART...]]
#
# DIRECTORY is the output directory (default: target/testbed). Without PART, the script installs those of `make e2e`.
#
#   part               files                                                          source
#   kubernetes         control plane, kubelet, kube-proxy, kubeadm, kubectl           download
#   helm               helm                                                           download
#   traefik            traefik                                                        download
#   cluster_programs   etcd, coredns, kwok, kwok-stages/                              go.mod
#   mcs                mcs-conformance, mcs-crds/                                     mcs/go.mod
#   gateway_crds       gateway-crds/                                                  gateway/go.mod
#   kube_score         kube-score                                                     kube-score/go.mod
#   actionlint         actionlint                                                     actionlint/go.mod
#   external_dns       external-dns, external-dns-crds/                               external-dns/go.mod
#   oldest_kubernetes  oldest/kube-apiserver and the controller manager, on request   download
#   newest_kubernetes  newest/kube-apiserver and the controller manager, on request   go.mod
#
# Downloads come from conda-forge if micromamba is installed, and otherwise from the authors of the programs. The Go
# modules are separate where their dependencies conflict.
#
# Each part is kept in ~/.cache/signpost/testbed under a hash of its inputs, so further clones build nothing.
set -euo pipefail

kubernetes_version=1.34.3
# The charts require this minor version.
oldest_kubernetes_version=1.29.4
helm_version=3.19.0
traefik_version=3.7.1

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/signpost/testbed
architecture=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')

# Uses the installed version of Go. Static programs also run in images without libraries.
export GOTOOLCHAIN=local CGO_ENABLED=0
# The main packages are in the module cache, which has no version control information.
export GOFLAGS="-trimpath -buildvcs=false -mod=readonly"
# Shortens the build: the linker drops debug information anyway, and the compiler collects garbage less often.
export GOFLAGS="$GOFLAGS -gcflags=all=-dwarf=false" GOGC=400 GOMEMLIMIT=3GiB

# Each part is a function that writes its files into the directory $files. It may use the directory $work.

kubernetes() {
    download_kubernetes "$kubernetes_version" "$files" \
        kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy kubeadm kubectl
}

oldest_kubernetes() {
    download_kubernetes "$oldest_kubernetes_version" "$files/oldest" kube-apiserver kube-controller-manager
}

newest_kubernetes() {
    local version minor flags package=k8s.io/component-base/version
    version=$(go -C "$here" list -m -f '{{.Version}}' k8s.io/kubernetes)
    minor=$(cut -d. -f2 <<<"$version")
    # Without these variables, kube-apiserver reports v0.0.0, which kubectl and kwok do not support.
    flags="-s -w -X $package.gitVersion=$version -X $package.gitMajor=1 -X $package.gitMinor=$minor"
    go -C "$here" build -ldflags "$flags" -o "$files/newest/" k8s.io/kubernetes/cmd/kube-{apiserver,controller-manager}
}

helm() {
    local archive=helm-v$helm_version-linux-$architecture.tar.gz
    if has_conda; then
        conda_install "kubernetes-helm=$helm_version"
        install "$work/conda/bin/helm" "$files"
    else
        download "https://get.helm.sh/$archive"{,.sha256sum}
        verify "$archive.sha256sum"
        tar --extract --file "$work/$archive" --directory "$files" --strip-components 1 "linux-$architecture/helm"
    fi
}

traefik() {
    local release=https://github.com/traefik/traefik/releases/download/v$traefik_version
    local archive=traefik_v${traefik_version}_linux_$architecture.tar.gz sums=traefik_v${traefik_version}_checksums.txt
    if has_conda; then
        conda_install "traefik=$traefik_version"
        install "$work/conda/bin/traefik" "$files"
    else
        download "$release/$archive" "$release/$sums"
        verify "$sums"
        tar --extract --file "$work/$archive" --directory "$files" traefik
    fi
}

cluster_programs() {
    local stages
    go_build . etcd go.etcd.io/etcd/server/v3
    go_build . coredns ./coredns
    go_build . kwok sigs.k8s.io/kwok/cmd/kwok
    # These stages tell kwok to keep nodes ready and to make new Pods ready immediately.
    stages=$(module_directory . sigs.k8s.io/kwok)/kustomize/stage
    copy kwok-stages "$stages"/pod/fast/pod-*.yaml "$stages"/node/{fast,heartbeat}/node-*.yaml
}

# The module has the same versions of the Kubernetes libraries as go.mod, so that they are compiled only once.
mcs() {
    go -C "$here/mcs" test -c -ldflags "-s -w" -o "$files/mcs-conformance" sigs.k8s.io/mcs-api/conformance
    copy mcs-crds "$(module_directory mcs sigs.k8s.io/mcs-api)"/config/crd/multicluster.x-k8s.io_*.yaml
}

gateway_crds() {
    local standard
    standard=$(module_directory gateway sigs.k8s.io/gateway-api)/config/crd/standard
    copy gateway-crds "$standard"/gateway.networking.k8s.io_*{classes,gateways,listenersets,routes,grants,tlspolicies}.yaml
}

kube_score() {
    go_build kube-score kube-score github.com/zegl/kube-score/cmd/kube-score
}

actionlint() {
    go_build actionlint actionlint github.com/rhysd/actionlint/cmd/actionlint
}

external_dns() {
    # ExternalDNS needs a newer Go than the other parts. Go downloads it as a module, and verifies its checksum.
    export GOTOOLCHAIN=auto
    # The tests use only the provider rfc2136. The libraries of the others would make the build several times longer.
    cp --recursive --no-preserve mode "$(module_directory external-dns sigs.k8s.io/external-dns)" "$work/source"
    sed -i -E '/rfc2136/! { /external-dns\/provider\/|externaldns\.Provider\w+:/d }' "$work/source/provider/factory/provider.go"
    cp "$here"/external-dns/go.{mod,sum} "$work"
    go -C "$work" mod edit -replace sigs.k8s.io/external-dns=./source
    # Nothing measures its speed, so the compiler need not optimise it.
    go -C "$work" build -ldflags "-s -w" -gcflags='all=-N -l -dwarf=false' -o "$files/" sigs.k8s.io/external-dns
    copy external-dns-crds "$work"/source/config/crd/standard/dnsendpoints.*.yaml
}

# inputs PART: prints the versions and files that determine the result of a part.
inputs() {
    declare -f "$1"
    echo "$architecture $GOFLAGS"
    case $1 in
    kubernetes) echo "$kubernetes_version" ;;
    oldest_kubernetes) echo "$oldest_kubernetes_version" ;;
    helm) echo "$helm_version" ;;
    traefik) echo "$traefik_version" ;;
    cluster_programs | newest_kubernetes) cat "$here"/go.{mod,sum} "$here/coredns/main.go" ;;
    gateway_crds) cat "$here"/gateway/go.{mod,sum} ;;
    *) cat "$here/${1//_/-}"/go.{mod,sum} ;;
    esac
}

# download_kubernetes VERSION DIRECTORY PROGRAM...
download_kubernetes() {
    local version=$1 directory=$2 program
    shift 2
    if has_conda; then
        conda_install "kubernetes-server=$version" "kubernetes-node=$version" "kubernetes-client=$version"
        install -D -t "$directory" "${@/#/$work/conda/bin/}"
        return
    fi
    for program; do
        download "https://dl.k8s.io/release/v$version/bin/linux/$architecture/$program"{,.sha256}
        echo "$(<"$work/$program.sha256")  $program" >"$work/sums"
        verify sums
        install -D -t "$directory" "$work/$program"
    done
}

has_conda() {
    command -v micromamba >/dev/null
}

conda_install() {
    micromamba create --yes --quiet --no-deps --prefix "$work/conda" --override-channels --channel conda-forge "$@"
}

# download URL...
download() {
    curl --fail --silent --show-error --location --output-dir "$work" --remote-name-all "$@"
}

# verify FILE: checks the downloaded files against a list of SHA-256 sums.
verify() {
    (cd "$work" && sha256sum --check --ignore-missing --quiet "$1")
}

# go_build MODULE PROGRAM PACKAGE
go_build() {
    go -C "$here/$1" build -ldflags "-s -w" -o "$files/$2" "$3"
}

# module_directory MODULE DEPENDENCY: prints the directory with the source of a dependency.
module_directory() {
    go -C "$here/$1" mod download "$2" && go -C "$here/$1" list -m -f '{{.Dir}}' "$2"
}

# copy DIRECTORY FILE...
copy() {
    install -D -m 644 -t "$files/$1" "${@:2}"
}

# install_part PART: makes the part unless the cache has it, and copies it to the output directory.
install_part() {
    local entry
    entry=$cache/$1-$(inputs "$1" | sha256sum | cut -c1-16)
    if [[ ! -d $entry ]]; then
        if [[ $(declare -f "$1") =~ go_build|go\ -C|module_directory ]] && ! command -v go >/dev/null; then
            echo "$0: Go is not in PATH; install Go $(awk '$1 == "go" { print $2 }' "$here/go.mod") or later" >&2
            exit 1
        fi
        echo "test bed: installing $1"
        work=$temporary/$1
        files=$work/files
        mkdir -p "$files"
        ("$1")
        # Only a complete part gets its name. Another clone may have been faster.
        mv --no-target-directory "$files" "$entry" || [[ -d $entry ]]
    fi
    # Hard links need no space, but they only work within one file system.
    cp --recursive --link --force "$entry/." "$out" 2>/dev/null || cp --recursive --remove-destination "$entry/." "$out"
}

out=${1:-$here/../../target/testbed}
parts=("${@:2}")
default=(kubernetes helm traefik gateway_crds cluster_programs mcs kube_score actionlint external_dns)
all=("${default[@]}" oldest_kubernetes newest_kubernetes)
((${#parts[@]})) || parts=("${default[@]}")

mkdir -p "$out" "$cache"
temporary=$(mktemp -d "$cache/.incomplete.XXXXXX")
trap 'rm -rf "$temporary"' EXIT
for part in "${parts[@]}"; do
    if [[ " ${all[*]} " != *" $part "* ]]; then
        echo "$0: unknown part \"$part\"; use one of: ${all[*]}" >&2
        exit 2
    fi
    install_part "$part"
done
