#!/usr/bin/env bash
# Writes the files of a release into target/release-files. `make dist` first builds the static program and helm.
#
#   signpost-VERSION-linux-ARCH.tar.gz    program, manual pages, completions, documentation and config/
#   signpost-VERSION-linux-ARCH.cdx.json  software bill of materials (SBOM) in the format CycloneDX
#   signpost-VERSION.tgz                  Helm chart; the other chart is for the federation API
#   SHA256SUMS                            checksums for `sha256sum --check`
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
cargo=${CARGO:-cargo} program=target/image/signpost out=target/release-files

version=$("$program" --version | cut -d' ' -f2)
platform=linux-$(go env GOHOSTARCH)
name=signpost-$version-$platform
# The time of the last commit makes the files the same in each build.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH

rm -rf "$out"
release/archive.sh "$program" "$platform"

# cargo-cyclonedx writes one file beside each Cargo.toml of the workspace. That of the program lists all its crates.
"$cargo" install --locked --debug --root target/tools cargo-cyclonedx@0.5.10
PATH=$PWD/target/tools/bin:$PATH "$cargo" cyclonedx --format json --spec-version 1.5 --override-filename sbom
# The references to the crates of this repository contain the path of the checkout.
sed "s|file://$PWD|file://.|g" sbom.json >"$out/$name.cdx.json"
rm sbom.json crates/*/sbom.json

target/testbed/helm package config/helm/signpost config/helm/federation --destination "$out" \
    --version "$version" --app-version "$version" >/dev/null
(cd "$out" && sha256sum -- * >SHA256SUMS)
echo "$out:"
ls "$out"
