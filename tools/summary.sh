#!/usr/bin/env bash
# Runs a command, and then lists the tests and checks that it skipped because this machine lacks a part, and the tests that failed.
# Its last line has the verdict, the number of tests and the time. With --all, it fails if a test was left to another tier that did not run it.
#
# Skipped tests add lines of the form "PART: REMEDY<tab>NAME" to the file in OLLAMAMAX_SKIPS: see internal/lib/testenv, and `missing` in
# parts.sh. tools/testreport fills the file in OLLAMAMAX_RESULTS. If one summary runs inside another, the outer one gets these lines too.
set -uo pipefail

all=
[[ $1 != --all ]] || { all=1; shift; }
skips=$(mktemp) || exit
results=$(mktemp) || exit
trap 'rm -f "$skips" "$results"' EXIT

OLLAMAMAX_SKIPS=$skips OLLAMAMAX_RESULTS=$results "$@"
status=$?
cat "$skips" >>"${OLLAMAMAX_SKIPS:-/dev/null}"
cat "$results" >>"${OLLAMAMAX_RESULTS:-/dev/null}"

if [[ -s $skips ]]; then
	printf '\nThese tests and checks were skipped on this machine. In CI, such a skip fails.\n'
	LC_ALL=C sort -u "$skips" | awk -F '\t' '$1 != reason { reason = $1; print "\nNeeds " reason } { print "    " $2 }'
fi

# The logs of a failed test can be thousands of lines long, and bury its name and its reason.
if grep -q '^fail' "$results"; then
	echo
	grep '^said' "$results" | cut -f 4- | cut -c 1-200 | head -n 40
	printf '\nThese tests failed. Their whole output is above.\n\n'
	awk -F '\t' '$1 == "fail" { print "    " $2, $3 }' "$results" | head -n 24
fi

if [[ -n $all ]] && ((status == 0)); then
	lost=$(awk -F '\t' '{ test = $2 " " $3 } $1 == "left" { left[test] = 1 } $1 != "left" { ran[test] = 1 }
		END { for (test in left) if (!(test in ran)) print "    " test }' "$results")
	if [[ -n $lost ]]; then
		printf '\nNo tier has run these tests. See internal/lib/testenv/tiers.go.\n\n%s\n' "$lost"
		status=1
	fi
fi

# Subtests do not count, and neither does a test whose subtests are still left to another tier.
passed=$(awk -F '\t' '{ split($3, names, "/"); test = $2 " " names[1] }
	$1 == "left" && $3 ~ "/" { partial[test] = 1 }
	$3 !~ "/" { if ($1 == "pass" && !partial[test] && !seen[test]++) count++; partial[test] = 0 }
	END { print count + 0 }' "$results")
took="$((SECONDS / 60)) min $((SECONDS % 60)) s"
if ((status == 0)); then
	printf '\n%d tests passed in %s.\n' "$passed" "$took"
else
	printf '\nFailed after %s, in which %d tests passed.\n' "$took" "$passed"
fi
exit $status
