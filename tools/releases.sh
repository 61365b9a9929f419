#!/usr/bin/env bash
# Builds earlier releases from the git history, as .cache/releases/ollamamax-COMMIT. Without arguments, it builds the previous
# release, which the tests run. It leaves out a commit that the history lacks, and the tests that need it say so.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
into=$PWD/.cache/releases
mkdir -p "$into"
work=$(mktemp -d "$into/source-XXXXXX")
trap 'rm -rf "$work"' EXIT

previous=a94464d # 0.11.0
(($# > 0)) || set -- "$previous"
for commit in "$@"; do
	[[ ! -e $into/ollamamax-$commit ]] || continue
	git cat-file -e "$commit^{commit}" 2>/dev/null || continue

	echo "releases: building $commit"
	mkdir "$work/$commit"
	git archive "$commit" go.mod go.sum cmd internal | tar -x -C "$work/$commit"
	# With -trimpath and the caller's compiler flags, the packages that have not changed since the release come from the build cache.
	CGO_ENABLED=0 go build -C "$work/$commit" -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$commit -X main.commit=$commit" \
		-o built ./cmd/ollamamax
	mv "$work/$commit/built" "$into/ollamamax-$commit"
done
