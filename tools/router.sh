#!/usr/bin/env bash
# Fills .cache/router/root with the programs of a router, for the tests of NAT: nft, miniupnpd for UPnP and NAT-PMP, and a STUN server.
# parts.sh says when it is built again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=router into=$PWD/.cache/router
. tools/parts.sh
. tools/apt.sh

suite=trixie
packages="nftables miniupnpd-nftables stun-server"

make_root() {
	local program
	rm -rf "$into/root"
	# shellcheck disable=SC2086 # $packages has several names
	unpack_packages "$work/root" $suite "run the tests on a machine with Debian's packages" $packages
	mkdir "$work/root/programs"
	for program in nft miniupnpd stund; do
		wrap "$work/root" usr/sbin/$program "$work/root/programs/$program" usr/lib/x86_64-linux-gnu
	done
	mv "$work/root" "$into/root"
	version="$packages of Debian $suite"
}

if ! command -v apt-get >/dev/null; then
	say "this machine has no apt-get: the tests of NAT will be skipped"
	exit
fi
begin_parts
part router make_root root "$suite $packages $(cat tools/apt.sh)"
