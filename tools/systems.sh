#!/usr/bin/env bash
# Fills .cache/systems with the programs that run the builds for other systems: Wine for Windows, and qemu for arm64. `make field` uses them.
# parts.sh says when they are fetched again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=field into=$PWD/.cache/systems
. tools/parts.sh
. tools/apt.sh

suite=trixie # Go needs bcryptprimitives.dll, which the Wine of bookworm lacks
advice="run the tests on a machine with Debian's packages"

# Wine starts its own programs, which need the C library of their Debian. So the tests make this folder their root.
make_wine() {
	rm -rf "$into/wine"
	unpack_packages "$work/wine" $suite "$advice" wine64 base-files dash
	# Wine needs zlib among its own libraries, which it knows by a mark at byte 64. Nothing runs the scripts of the packages here.
	local zlib=$work/wine/usr/lib/x86_64-linux-gnu/wine/x86_64-windows/zlib1.dll
	cp "$work/wine/usr/x86_64-w64-mingw32/lib/zlib1.dll" "$zlib"
	printf 'Wine builtin DLL\0' | dd of="$zlib" bs=1 seek=64 conv=notrunc status=none
	mv "$work/wine" "$into/wine"
	version="Wine of Debian $suite"
}

# Debian links qemu statically.
make_qemu() {
	unpack_packages "$work/qemu" $suite "$advice" qemu-user
	mv "$work/qemu/usr/bin/qemu-aarch64" "$into/qemu-aarch64"
	version=$("$into/qemu-aarch64" --version | sed -n 1p)
}

if [[ $(uname -m) != x86_64 ]] || ! command -v apt-get >/dev/null; then
	say "Wine and qemu need x86_64 and apt-get: the tests of other systems will be skipped"
	exit
fi
begin_parts
part wine make_wine wine "$suite $(cat tools/apt.sh)"
part qemu make_qemu qemu-aarch64 "$suite $(cat tools/apt.sh)"
