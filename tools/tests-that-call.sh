#!/usr/bin/env bash
# Prints a pattern for `go test -run` that matches the tests which call one of some functions, directly or through functions in their file.
#
#   tools/tests-that-call.sh 'browser|releaseProgram' FOLDER...
set -euo pipefail

# Each file is read several times, because a helper may follow its caller.
grep -rlE --include='*_test.go' "($1)\(" "${@:2}" | while read -r file; do
	awk -v wanted="$1" '
		/^func / { name = $0; sub(/^func (\([^)]*\) )?/, "", name); sub(/[[(].*/, "", name) }
		name != "" && $0 ~ "[^A-Za-z](" wanted ")[(]" { if (name ~ /^Test/) print name; else wanted = wanted "|" name }
	' "$file" "$file" "$file"
done | sort -u | paste -s -d '|' - | sed 's/.*/^(&)$/'
