#!/usr/bin/env bash
# Runs every fuzz target of the repository, one after the other:
#
#   tools/fuzz.sh [TIME [PATTERN]]
#
# The targets share TIME, such as 90s, 10m (the default) or 2h. Each gets at least a second, and compiling does not count. PATTERN chooses
# targets by "FOLDER NAME", such as gguf or FuzzScan. The run goes on after a failure, and lists the failures at the end.
#
# Go writes a failing input to testdata/fuzz in the target's package. Commit it with the fix: `go test` then runs it as a seed.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
go=${GO:-go} time=${1:-10m} pattern=${2:-.}
failures=()

main() {
	local seconds targets folder name built=
	seconds=$(seconds_of "$time")
	targets=$(find_targets | grep -E -- "$pattern") || refuse "no fuzz target matches $pattern"
	each=$((seconds / $(wc -l <<<"$targets")))
	((each > 0)) || each=1
	work=$(mktemp -d)
	trap 'rm -rf "$work"' EXIT
	trap 'exit 130' INT # a target ends with status 0 after Ctrl-C
	while read -r folder name; do
		if [ "$folder" != "$built" ]; then
			built=$folder
			build "$folder" || failures+=("$folder does not compile")
		fi
		[ ! -x "$work/test" ] || fuzz "$folder" "$name"
	done <<<"$targets"
	if ((${#failures[@]} > 0)); then
		echo "Failures:"
		printf '  %s\n' "${failures[@]}"
		exit 1
	fi
	echo "No target failed."
}

refuse() {
	echo "make fuzz: $1" >&2
	exit 2
}

seconds_of() {
	[[ $1 =~ ^([1-9][0-9]{0,5})([smh])$ ]] || refuse "the time is '$1': write it like 90s, 10m or 2h"
	case ${BASH_REMATCH[2]} in
	s) echo "${BASH_REMATCH[1]}" ;;
	m) echo $((BASH_REMATCH[1] * 60)) ;;
	h) echo $((BASH_REMATCH[1] * 3600)) ;;
	esac
}

# find_targets prints a line "FOLDER NAME" for each target, in all modules.
find_targets() {
	find . \( -name '.?*' -o -name testdata -o -name node_modules \) -prune -o -name '*_test.go' -exec grep -H '^func Fuzz.*\*testing\.F)' {} + |
		sed -E 's|^\./||; s|/[^/:]*:func ([^(]*).*| \1|' | LC_ALL=C sort -u
}

# build FOLDER compiles the tests of a package once for all its targets. `go test -fuzz` would compile every dependency again, libp2p too,
# with the counters that guide the fuzzer. Here only this project's packages get them, and the others come from Go's cache.
build() {
	rm -f "$work/test"
	"$go" test -C "$1" -c -vet=off -o "$work/test" -gcflags="$("$go" list -C "$1" -m)/...=-d=libfuzzer" </dev/null
}

# fuzz FOLDER NAME runs one target. It keeps the inputs that reached new code where `go test -fuzz` keeps them, for the next run.
fuzz() {
	local cache last
	cache=$("$go" env GOCACHE)/fuzz/$("$go" list -C "$1")
	if (cd "$1" && "$work/test" -test.run '^$' -test.fuzz "^$2\$" -test.fuzztime "${each}s" -test.fuzzminimizetime 200x \
		-test.fuzzcachedir "$cache") </dev/null >"$work/said" 2>&1; then
		last=$(grep '^fuzz: elapsed' "$work/said" | tail -n 1) || last="it did not run on this system"
		echo "ok    $1 $2: ${last#fuzz: }"
	else
		echo "FAIL  $1 $2"
		grep -av '^fuzz: elapsed' "$work/said" || true
		failures+=("$1 $2: repeat it with  go test -C $1 -run '^$2\$'")
	fi
}

main
