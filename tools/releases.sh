#!/usr/bin/env bash
# Builds earlier releases from the git history, as .cache/releases/ollamamax-COMMIT. Without arguments, it builds each recorded release
# that can join a cluster of today. It leaves out a commit that the history lacks, and the tests that need it say so.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
into=$PWD/.cache/releases
mkdir -p "$into"
work=$(mktemp -d "$into/source-XXXXXX")
trap 'rm -rf "$work"' EXIT

cannot_join=56f18c2 # 0.1.0
(($# > 0)) || set -- e2e/testdata/releases/*
for commit in "${@##*/}"; do
	[[ $commit != "$cannot_join" && ! -e $into/ollamamax-$commit ]] || continue
	git cat-file -e "$commit^{commit}" 2>/dev/null || continue

	echo "releases: building $commit"
	mkdir "$work/$commit"
	git archive "$commit" go.mod go.sum cmd internal | tar -x -C "$work/$commit"
	# Without inlining, the compiler takes a third less time.
	CGO_ENABLED=0 go build -C "$work/$commit" -trimpath -buildvcs=false -ldflags "-s -w -X main.version=$commit -X main.commit=$commit" \
		-gcflags='./...=-l -dwarf=false' -o built ./cmd/ollamamax
	mv "$work/$commit/built" "$into/ollamamax-$commit"
done
