# Sourced by engine.sh, bench.sh and debian.sh, which fill a folder with several parts. A part is built again when its recipe or its source has
# changed. Each part is built in $work and then moved into place, so that an interrupted run leaves no incomplete part.
#
# The script sets $target, the name of the make target, and $into, the folder. begin_parts sets $work, which is deleted at the end.
# shellcheck shell=bash disable=SC2034,SC2154 # variables of the script that sources this

fail() {
	echo "make $target: $*" >&2
	exit 1
}

say() {
	echo "$target: $*"
}

# missing CHECK PART REMEDY adds a check to the list of summary.sh. If CI is set, it fails instead.
missing() {
	[[ -z ${CI-} ]] || fail "CI may not skip $1, which needs $2: $3"
	say "skipped $1, which needs $2: $3"
	printf '%s: %s\t%s\n' "$2" "$3" "$1" >>"${OLLAMAMAX_SKIPS:-/dev/null}"
}

has_node() {
	command -v npm >/dev/null && node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'
}

# needs_node CHECK ends the script if this machine has no Node.js for the check.
needs_node() {
	has_node && return
	missing "$1" "Node.js" "install version 26 or later, with npm"
	exit
}

begin_parts() {
	mkdir -p "$into"/stamps
	if command -v flock >/dev/null; then
		exec 9>"$into/lock"
		flock 9
	fi
	work=$into/work
	rm -rf "$work" # an interrupted run may have left it
	mkdir "$work"
	trap 'rm -rf "$work"' EXIT
}

# part NAME RECIPE RESULT SOURCE runs the function RECIPE, unless the file RESULT exists and was built with the same recipe and source. The recipe sets
# $version, which is printed.
part() {
	local stamp=$into/stamps/$1 version=
	if is_current "$@"; then
		say "$(sed -n 2p "$stamp")"
		return
	fi
	rm -f "$stamp"
	"$2"
	printf '%s\n' "$(key_of "$@")" "$version" >"$work/stamp"
	mv "$work/stamp" "$stamp"
	say "$version"
}

# is_current and key_of take the arguments of part.
is_current() {
	[[ -e $into/$3 && -f $into/stamps/$1 && $(head -n 1 "$into/stamps/$1") == "$(key_of "$@")" ]]
}

key_of() {
	{ declare -f "$2" && printf '%s\n' "$4"; } | checksum
}

checksum() {
	if command -v sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi
}
