#!/usr/bin/env bash
# Usage: release/archive.sh PROGRAM PLATFORM
#
# Writes target/release-files/signpost-VERSION-PLATFORM.tar.gz, with the program, its manual pages and completions, the
# documentation and config/. The variable TAR names GNU tar if `tar` is another one, as on macOS.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
program=$1 platform=$2 tar=${TAR:-tar} out=target/release-files

name=signpost-$("$program" --version | cut -d' ' -f2)-$platform
# The time of the last commit makes the archive the same in each build.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct)}
export SOURCE_DATE_EPOCH

mkdir -p "$out/$name/completions"
git ls-files -z LICENSE '[A-Z]*.md' benches/RESULTS.md config docs zones |
    "$tar" --create --file - --dereference --null --files-from - | "$tar" --extract --file - --directory "$out/$name"
cp "$program" "$out/$name/"
"$program" man "$out/$name/man1"
for shell in bash:signpost fish:signpost.fish zsh:_signpost; do
    "$program" completions "${shell%:*}" >"$out/$name/completions/${shell#*:}"
done
"$tar" --create --file - --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" --directory "$out" "$name" |
    gzip -9n >"$out/$name.tar.gz"
rm -r "${out:?}/$name"
