#!/usr/bin/env bash
# Checks the GitHub workflows with actionlint, and their scripts with ShellCheck.
#
# If ShellCheck is not on the PATH, Debian's is unpacked in .cache/shellcheck. Other systems skip it, except in CI.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=lint into=$PWD/.cache/shellcheck
. tools/parts.sh
. tools/apt.sh

fetch_shellcheck() {
	unpack_packages "$work/root" trixie "install ShellCheck" shellcheck
	mkdir -p "$work/root/run"
	wrap "$work/root" usr/bin/shellcheck "$work/root/run/shellcheck" usr/lib/x86_64-linux-gnu
	rm -rf "$into/root"
	mv "$work/root" "$into/root"
	version="ShellCheck, from Debian"
}

if ! command -v shellcheck >/dev/null; then
	begin_parts
	debian_part trixie shellcheck fetch_shellcheck root/run/shellcheck "$(cat tools/apt.sh)"
	PATH=$into/root/run:$PATH
fi
.cache/bin/actionlint .github/workflows/*.yml
if command -v shellcheck >/dev/null; then
	shellcheck --external-sources tools/{workflows,summary,releases}.sh .ci/run tools/release/*.sh
else
	missing "the shell script check" ShellCheck "install it, and put it on the PATH"
fi
