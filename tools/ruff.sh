#!/usr/bin/env bash
# Checks the project's Python with ruff, which it installs in .cache/ruff. ruff.toml has the rules.
#
# Only tests are written in Python, so a machine without Python skips the check, except in CI.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=lint into=$PWD/.cache/ruff
. tools/parts.sh

ruff_version=0.17.9

main() {
	local ruff=$into/venv/bin/ruff others
	if ! python3 -c 'import ensurepip' 2>/dev/null; then
		missing "the Python check" "Python 3 with venv" "install it (Debian and Ubuntu: python3-venv)"
		return
	fi
	begin_parts
	part ruff install_ruff venv/bin/ruff "$ruff_version"
	"$ruff" check --quiet --no-cache .
	"$ruff" format --quiet --no-cache --diff . || fail "run .cache/ruff/venv/bin/ruff format"
	others=$("$ruff" check --show-files --extend-exclude e2e . 2>/dev/null | grep '\.py$') || return 0
	fail "Python outside the tests needs a type checker, which this script does not run yet: $others"
}

install_ruff() {
	python3 -m venv --clear "$into/venv"
	"$into/venv/bin/python" -m pip install --quiet --only-binary :all: "ruff==$ruff_version" || fail "ruff was not installed (above)"
	version="ruff $ruff_version"
}

main "$@"
