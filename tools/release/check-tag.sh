#!/usr/bin/env bash
# check-tag.sh RELEASE fails unless the checkout can be published under the tag in TAG.
set -euo pipefail

fail() {
	echo "make check-tag: $*" >&2
	exit 1
}

release=$1
[[ $release != *-dev ]] || fail "$release is a development version: set release in cmd/ollamamax/version.go"
[[ ${TAG-} == "v$release" ]] || fail "the binary's version is $release, so TAG must be v$release"
[[ -n $(git tag --list --points-at HEAD "$TAG") ]] || fail "HEAD is not tagged $TAG: create the tag, or check it out"
[[ -z $(git status --porcelain) ]] || fail "the checkout has changes: commit or remove them"
grep -qxF "## $release" CHANGELOG.md || fail "CHANGELOG.md has no heading for $release: add it"
