#!/usr/bin/env bash
# Installs Traefik, the gateway of tests/clusters/traefik.rs, into DIRECTORY (default: target/testbed).
#
# Traefik cannot be built as a dependency of a Go module, because its go.mod refers to a local directory. This script
# takes the build of conda-forge if micromamba is installed, and otherwise the release of Traefik's authors.
set -euo pipefail

version=3.7.1
out=${1:-$(dirname "${BASH_SOURCE[0]}")/../../target/testbed}
if [[ -x $out/traefik ]] && "$out/traefik" version | grep -x "Version: *$version" >/dev/null; then exit 0; fi

echo "installing traefik $version"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
if command -v micromamba >/dev/null; then
    micromamba create --yes --quiet --prefix "$work/conda" --override-channels --channel conda-forge "traefik=$version"
    program=$work/conda/bin/traefik
else
    release=https://github.com/traefik/traefik/releases/download/v$version
    archive=traefik_v${version}_linux_$(go env GOARCH).tar.gz
    curl --fail --silent --show-error --location --output-dir "$work" --remote-name-all \
        "$release/$archive" "$release/traefik_v${version}_checksums.txt"
    (cd "$work" && sha256sum --check --ignore-missing --quiet ./*_checksums.txt && tar -xzf "$archive" traefik)
    program=$work/traefik
fi
install -D -m 755 "$program" "$out/traefik"
