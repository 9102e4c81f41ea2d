#!/usr/bin/env bash
# Installs the packages of apt-packages.txt whose programs are missing. It names them first, and uses sudo unless it
# runs as root.
set -euo pipefail
list=$(dirname "${BASH_SOURCE[0]}")/apt-packages.txt

# Debian installs some programs in directories that are only in the PATH of root.
export PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

missing=()
while read -r package program; do
    [[ $program == /* && -e $program ]] || command -v "$program" >/dev/null || missing+=("$package")
done < <(grep -v '^#' "$list")
((${#missing[@]})) || exit 0

if ! command -v apt-get >/dev/null; then
    echo "The tests need the programs of these Debian packages. Install their equivalents: ${missing[*]}" >&2
    exit 1
fi
sudo=()
((EUID == 0)) || sudo=(sudo)
echo "The tests need these packages, which ${sudo[*]:+sudo }apt-get installs now: ${missing[*]}"
echo "Their servers are neither started nor enabled."

"${sudo[@]}" bash -euo pipefail -s -- "${missing[@]}" <<'ROOT'
export DEBIAN_FRONTEND=noninteractive PATH=$PATH:/usr/sbin:/sbin
# Debian would start several name servers on port 53. This file forbids it during the installation (invoke-rc.d(8)).
policy=/usr/sbin/policy-rc.d
if [[ ! -e $policy ]]; then
    trap 'rm -f "$policy"' EXIT
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod +x "$policy"
fi
apt-get update -qq </dev/null
apt-get install -qq -y --no-install-recommends "$@" </dev/null
for package in "$@"; do
    case $package in
    bind9 | containerd | dnsdist | haproxy | knot | knot-resolver | nsd | pdns-recursor | prometheus* | unbound)
        dpkg --listfiles "$package" | sed -n 's|.*/systemd/system/\([^/@]*\.service\)$|\1|p' |
            xargs --no-run-if-empty systemctl disable --quiet
        ;;
    esac
done
ROOT
