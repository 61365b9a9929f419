#!/usr/bin/env bash
# Fills .cache/bench with the programs for `make bench`:
#
#   bin/{nginx,haproxy,caddy}          links to the programs on the PATH, or else unpacked from Debian's packages
#   bin/{herd,herd-node}               ollama-herd from PyPI, in the versions of bench/ollama-herd.txt
#   bin/{ollamamax,fakeengine,runner}  built from this checkout
#   bin/scripted                       the scripted llama-server of e2e/parity
#
# It writes nothing else except the caches of Go and pip. It does not need root, and needs a network only the first time.
# parts.sh says when a part is built again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=bench into=$PWD/.cache/bench
. tools/parts.sh
. tools/apt.sh

main() {
	begin_parts
	mkdir -p "$into/bin"
	proxy nginx sbin -v
	proxy haproxy sbin -v
	proxy caddy bin version
	part herd install_herd bin/herd "$(cat bench/ollama-herd.txt)"
	CGO_ENABLED=0 go build -trimpath -o "$into/bin/" ./cmd/ollamamax ./internal/engine/enginetest/fakeengine ./e2e/parity/scripted
	go build -C bench -o "$into/bin/runner" .
}

# proxy NAME FOLDER ARGUMENT puts the program NAME into bin: the machine's own, or else the one in Debian's /usr/FOLDER.
# ARGUMENT makes it print its version.
proxy() {
	name=$1 folder=$2 print_version=$3
	if found=$(PATH=$PATH:/usr/local/sbin:/usr/sbin command -v "$name"); then
		part "$name" link_proxy "bin/$name" "$found"
	else
		suite=$(. /etc/os-release && echo "${VERSION_CODENAME:-stable}")
		part "$name" fetch_proxy "bin/$name" "$suite $(cat tools/apt.sh)"
	fi
}

link_proxy() {
	ln -sfn "$found" "$into/bin/$name"
	version="$name, on the PATH"
}

fetch_proxy() {
	local root=$work/$name file
	unpack_packages "$root" "$suite" "install $name" "$name"
	# Keep only the libraries of the other packages.
	mkdir "$root/wrappers"
	mv "$root/usr/$folder/$name" "$root/wrappers/$name.program"
	rm -rf "${root:?}"/{bin,etc,lib64,sbin,var} "$root"/usr/{bin,include,lib32,lib64,libexec,sbin,share} \
		"$root"/usr/lib/{dpkg,init,systemd,tmpfiles.d,x86_64-linux-gnu/{gconv,perl*,libperl*}}
	wrap "$root" "wrappers/$name.program" "$root/wrappers/$name" {,usr/}lib/x86_64-linux-gnu
	"$root/wrappers/$name" "$print_version" >/dev/null 2>"$work/said" </dev/null ||
		fail "$name of Debian's $suite does not start: $(tail -n 1 "$work/said")"
	rm -rf "$into/$name"
	mv "$root" "$into/$name"
	ln -sfn "../$name/wrappers/$name" "$into/bin/$name"
	version="$name, from Debian's $suite"
}

install_herd() {
	python3 -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
		fail "ollama-herd needs Python 3.15 or later with venv: install it"
	python3 -m venv --clear "$into/herd"
	"$into/herd/bin/python" -m pip install --quiet --no-deps --no-compile --only-binary :all: -r bench/ollama-herd.txt ||
		fail "ollama-herd was not installed (above)"
	ln -sf ../herd/bin/herd ../herd/bin/herd-node "$into/bin/"
	version="$(grep ^ollama-herd== bench/ollama-herd.txt), from PyPI"
}

main "$@"
