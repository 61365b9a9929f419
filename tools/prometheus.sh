#!/usr/bin/env bash
# Fills .cache/prometheus/root/run with Debian's prometheus and promtool, for the tests of deploy/prometheus and deploy/grafana. parts.sh says when
# they are fetched again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=prometheus into=$PWD/.cache/prometheus
. tools/parts.sh
. tools/apt.sh

suite=trixie

make_root() {
	local program
	rm -rf "$into/root"
	unpack_packages "$work/root" $suite "run the tests on a machine with Debian's packages" prometheus promtool
	mkdir -p "$work/root/run"
	for program in prometheus promtool; do
		wrap "$work/root" usr/bin/$program "$work/root/run/$program" usr/lib/x86_64-linux-gnu
	done
	mv "$work/root" "$into/root"
	version=$("$into/root/run/prometheus" --version 2>&1 | sed -n '1s/ (.*//p')
}

if ! command -v apt-get >/dev/null; then
	say "this machine has no apt-get: the tests of the alerts and the dashboard will be skipped"
	exit
fi
begin_parts
part prometheus make_root root "$suite $(cat tools/apt.sh)"
