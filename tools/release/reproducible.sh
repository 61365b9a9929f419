#!/usr/bin/env bash
# reproducible.sh PLATFORM... packages HEAD in two clones, and fails if a checksum differs. The clones share Go's build cache.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
platforms=$*
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
first=$work/first second=$work/another/path

package() {
	mkdir -p "$1/.cache/bin"
	cp .cache/bin/nfpm "$1/.cache/bin"
	make --silent -C "$1" package PLATFORMS="$platforms"
}

umask 022
git clone --quiet --no-tags . "$first"
TZ=UTC LC_ALL=C package "$first"

umask 077
git clone --quiet --no-tags --config core.autocrlf=true --config tar.umask=user . "$second"
git -C "$second" update-ref refs/tags/v1.99.0 HEAD
touch "$second/untracked"
TZ=JST-9 LC_ALL=C.UTF-8 package "$second"

if ! diff "$first/dist/checksums.txt" "$second/dist/checksums.txt"; then
	trap - EXIT
	echo "make reproducible: the files above differ: compare $first/dist with $second/dist" >&2
	exit 1
fi
cat "$first/dist/checksums.txt"
echo "Both clones built the same files."
