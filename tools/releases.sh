#!/usr/bin/env bash
# Builds earlier releases from the git history, as .cache/releases/ollamamax-COMMIT. Without arguments, it builds those that the
# tests run. It leaves out a commit that the history lacks, and the tests that need it say so.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
into=$PWD/.cache/releases
mkdir -p "$into"
work=$(mktemp -d "$into/source-XXXXXX")
trap 'rm -rf "$work"' EXIT

tested=(
	5489397 # 0.10.0, the previous release
	3b2fc5e # 0.7.0, whose takeover of port 11434 an upgrade converts
	7a7be8a # 0.5.0, whose nodes are refused until they are upgraded
)
(($# > 0)) || set -- "${tested[@]}"
for commit in "$@"; do
	[[ ! -e $into/ollamamax-$commit ]] || continue
	git cat-file -e "$commit^{commit}" 2>/dev/null || continue

	echo "releases: building $commit"
	mkdir "$work/$commit"
	git archive "$commit" go.mod go.sum cmd internal | tar -x -C "$work/$commit"
	# Without inlining, the compiler takes a third less time.
	CGO_ENABLED=0 go build -C "$work/$commit" -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$commit -X main.commit=$commit" \
		-gcflags='./...=-l -dwarf=false' -o built ./cmd/ollamamax
	mv "$work/$commit/built" "$into/ollamamax-$commit"
done
