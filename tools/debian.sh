#!/usr/bin/env bash
# Fills .cache/debian/root with a small Debian that systemd can start, for the tests of the service. It has only the packages that systemd, logind and a
# person at a terminal need. .cache/debian/programs/run gets Prometheus and the programs of a router, and .cache/debian/proxy/run nginx.
# .cache/debian/keepalived has the files that keepalived adds to the small Debian. .cache/debian/shells is a Debian with three shells and man.
# With --root, the script stops after the small Debian. parts.sh says when they are built again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=debian into=$PWD/.cache/debian
. tools/parts.sh
. tools/apt.sh

suite=trixie
packages="base-files base-passwd bsdutils ca-certificates coreutils curl dash dbus diffutils dpkg findutils grep gzip hostname libc-bin mount passwd polkitd procps sed systemd systemd-sysv tar util-linux"

make_root() {
	rm -rf "$into/root"
	# shellcheck disable=SC2086 # $packages has several names
	unpack_packages "$work/root" $suite "run the tests on a machine with Debian's packages" $packages
	(
		cd "$work/root"
		mkdir -p mnt usr/local/bin var/lib/dpkg/info var/lib/dpkg/updates
		cp usr/share/base-passwd/passwd.master etc/passwd
		cp usr/share/base-passwd/group.master etc/group
		touch etc/machine-id var/lib/dpkg/status
		cat usr/share/ca-certificates/*/*.crt >etc/ssl/certs/ca-certificates.crt
	)
	mv "$work/root" "$into/root"
	version="a Debian $suite"
}

make_programs() {
	local program root=$work/programs
	rm -rf "$into/programs"
	unpack_packages "$root" $suite "run the tests on a machine with Debian's packages" nftables miniupnpd-nftables stun-server prometheus promtool
	mkdir -p "$root/run"
	for program in sbin/nft sbin/miniupnpd sbin/stund bin/prometheus bin/promtool; do
		wrap "$root" usr/$program "$root/run/${program#*/}" usr/lib/x86_64-linux-gnu
	done
	mv "$root" "$into/programs"
	version="Prometheus and the programs of a router"
}

make_proxy() {
	local root=$work/proxy
	rm -rf "$into/proxy"
	unpack_packages "$root" $suite "run the tests on a machine with Debian's packages" nginx
	mkdir -p "$root/run"
	wrap "$root" usr/sbin/nginx "$root/run/nginx" usr/lib/x86_64-linux-gnu
	mv "$root" "$into/proxy"
	version="nginx"
}

make_keepalived() {
	local root=$work/keepalived
	rm -rf "$into/keepalived"
	unpack_packages "$root" $suite "run the tests on a machine with Debian's packages" keepalived
	rm -rf "$root"/usr/share
	mv "$root" "$into/keepalived"
	version="keepalived"
}

make_shells() {
	rm -rf "$into/shells"
	unpack_packages "$work/shells" $suite "run the tests on a machine with Debian's packages" \
		base-files bash bash-completion coreutils dash fish grep gzip man-db ncurses-base sed zsh
	rm -rf "$work/shells"/usr/share/{doc,info,locale,man/*} # each test copies the tree
	mv "$work/shells" "$into/shells"
	version="bash, zsh, fish and man"
}

begin_parts
debian_part $suite debian make_root root "$suite $packages $(cat tools/apt.sh)"
[[ ${1-} != --root ]] || exit 0
debian_part $suite programs make_programs programs "$suite $(cat tools/apt.sh)"
debian_part $suite proxy make_proxy proxy "$suite $(cat tools/apt.sh)"
debian_part $suite keepalived make_keepalived keepalived "$suite $(cat tools/apt.sh)"
debian_part $suite shells make_shells shells "$suite $(cat tools/apt.sh)"
