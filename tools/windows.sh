#!/usr/bin/env bash
# Tests the Windows build under Wine: first beside a real Ollama and a Linux node (e2e/windows), and then with every package's short tests.
#
#   tools/windows.sh                       sets up what is missing, and runs all tests
#   tools/windows.sh FLAG...               runs only e2e/windows; the flags go to `go test`, such as -run Service
#   tools/windows.sh PACKAGE... [FLAG...]  runs only these packages' tests as Windows programs, such as ./internal/models -run Pull
#   tools/windows.sh --build               only sets up and builds
#   tools/windows.sh --built FLAG...       runs e2e/windows with the builds that are there
#
# OLLAMAMAX_BINARY tests another ollamamax.exe, and OLLAMAMAX_LINUX_BINARY gives the Linux node another build.
# The parts are in .cache/windows, and this checkout's builds in bin/wine. The script needs Debian on x86_64 with a C compiler,
# iproute2, and either root or user namespaces.
set -euo pipefail

cd -P "$(dirname "${BASH_SOURCE[0]}")/.."
target=windows into=$PWD/.cache/windows builds=$PWD/bin/wine
. tools/parts.sh
. tools/apt.sh

release=a94464d # 0.11.0
wine_suite=sid  # in trixie's Wine, GetAdaptersAddresses fails, so a node finds no network card
export CGO_ENABLED=0 GOFLAGS="-trimpath '-toolexec=env GOGC=off GOMEMLIMIT=1GiB' -gcflags=all=-dwarf=false -buildvcs=false"

main() {
	if [[ ${1-} == --built ]]; then
		test_beside_ollama "${@:2}"
		return
	fi
	[[ $(uname -sm) == "Linux x86_64" ]] && command -v apt-get >/dev/null || fail "Wine is set up only on Debian for x86_64"
	unshare --map-root-user --net true || fail "the tests need namespaces: allow user namespaces, or be root"
	mkdir -p "$builds"
	write_overlay "$PWD" "$builds"
	(set_up_wine)
	[[ -x .cache/bin/testreport ]] || make --silent .cache/bin/testreport

	case ${1-} in
	--build) build ;;
	./*) test_packages "$@" ;;
	-*)
		build
		test_beside_ollama "$@"
		;;
	'') test_all ;;
	*) fail "$1 is neither a flag nor a package: try WINDOWS='-run Service' or WINDOWS=./internal/models" ;;
	esac
}

test_all() {
	local failed=0
	build
	test_beside_ollama || failed=1
	# The package whose tests take longest begins first.
	test_packages ./internal/models ./cmd/... ./internal/... || failed=1
	return $failed
}

test_beside_ollama() {
	echo '== Testing under Wine, beside a real Ollama'
	local go_test=(.cache/bin/testreport go test -json)
	[[ " $* " != *" -v "* ]] || go_test=(go test)
	OLLAMAMAX_WINDOWS=$into OLLAMAMAX_WINDOWS_BUILDS=$builds OLLAMAMAX_ENGINE=$PWD/.cache/engine \
		"${go_test[@]}" -vet=off -count=1 -timeout 30m -parallel 6 -exec "'$PWD/tools/wine.sh' --host" ./e2e/windows "$@"
}

test_packages() {
	echo '== Testing the packages as Windows programs'
	local go_test=(.cache/bin/testreport go test -json)
	[[ " $* " != *" -v "* ]] || go_test=(go test)
	for_windows "$builds" "${go_test[@]}" -vet=off -count=1 -short -timeout 15m -p 3 -exec "'$PWD/tools/wine.sh'" "$@"
}

# for_windows FOLDER COMMAND... runs a command whose Go builds for Windows, with the overlay in FOLDER.
for_windows() {
	GOOS=windows GOFLAGS="$GOFLAGS '-overlay=$1/overlay.json'" "${@:2}"
}

# write_overlay SOURCE FOLDER writes the two corrections that a checkout needs to run under Wine. No package that we publish has them.
write_overlay() {
	local sockets
	sockets=$(go env GOROOT)/src/net/fd_windows.go

	# Wine lacks SIO_UDP_NETRESET, and Go then refuses every UDP socket. The overlay ignores that one error.
	sed 's/err\( = syscall.WSAIoctl(fd.pfd.Sysfd, windows.SIO_UDP_NETRESET\)/_\1/' "$sockets" >"$2/sockets.txt"
	! cmp -s "$sockets" "$2/sockets.txt" || fail "this Go no longer sets SIO_UDP_NETRESET in $sockets: adapt write_overlay"
	printf '{"Replace": {"%s": "%s", "%s": "%s"}}\n' "$sockets" "$2/sockets.txt" \
		"$1/internal/service/wine_windows.go" "$PWD/tools/wine/service.go.txt" >"$2/overlay.json"
}

build() {
	tools/engine.sh
	(make_parts)

	say "building the program and the tests' own programs"
	for_windows "$builds" go build -ldflags '-s -w' -o "$builds/" ./e2e/windows/programs/{admin,env,hold,llama-server,netsh,probe,recorder,slowlist}
	for_windows "$builds" go build -ldflags '-s -w -H windowsgui' -o "$builds/" ./e2e/windows/programs/{app,explorer}
	go build -ldflags '-s -w' -o "$builds/" ./e2e/windows/programs/llama-server
	[[ -n ${OLLAMAMAX_BINARY-} ]] || (build_program)
	[[ -n ${OLLAMAMAX_LINUX_BINARY-} ]] || go build -ldflags '-s -w' -o "$builds/" ./cmd/ollamamax
}

# build_program builds ollamamax.exe with the icon, manifest and version resource of a release.
build_program() {
	trap 'rm -f cmd/ollamamax/resources_windows_amd64.syso' EXIT
	go run -C tools ./resources .. amd64 "$(sed -n 's/^const release = "\(.*\)"/\1/p' cmd/ollamamax/version.go)"
	for_windows "$builds" go build -ldflags '-s -w' -o "$builds/" ./cmd/ollamamax
}

make_parts() {
	begin_parts
	part ollama build_ollama ollama.exe "$(cat tools/ollama/go.mod tools/ollama/go.sum)"
	if git cat-file -e "$release^{commit}" 2>/dev/null; then
		part 0.11.0 build_release ollamamax-0.11.0.exe "$release $(cat tools/wine/service.go.txt)"
	fi
}

set_up_wine() {
	begin_parts
	part wine fetch_wine wine/usr "$wine_suite $(cat tools/apt.sh)"
	part prefix make_prefix prefix/system.reg "$(cat "$into/stamps/wine" && sed -n '/^user=/p; /^make_template/,/^}/p' tools/wine.sh)"
}

fetch_wine() {
	unpack_packages "$work/wine" $wine_suite "run the tests on Debian" wine64 base-files dash

	# Wine needs zlib among its own libraries, which it knows by a mark at byte 64. Nothing runs the scripts of the packages here.
	local zlib=$work/wine/usr/lib/x86_64-linux-gnu/wine/x86_64-windows/zlib1.dll
	cp --remove-destination "$work/wine/usr/x86_64-w64-mingw32/lib/zlib1.dll" "$zlib"
	printf 'Wine builtin DLL\0' | dd of="$zlib" bs=1 seek=64 conv=notrunc status=none

	rm -rf "$into/wine"
	mv "$work/wine" "$into/wine"
	version="$(zcat "$into/wine/usr/share/doc/libwine/changelog.Debian.gz" | sed -n '1s/ *[a-z]*;.*//p'), from Debian's $wine_suite"
}

make_prefix() {
	tools/wine.sh --template "$work/prefix" >"$work/log" 2>&1 </dev/null || fail "Wine did not start: $(tail -n 5 "$work/log")"
	rm -rf "$into/prefix"
	mv "$work/prefix" "$into/prefix"
	version="a Wine prefix"
}

# build_ollama needs mingw-w64 for Ollama's C code. The compiler of this machine's own suite runs with this machine's libraries.
build_ollama() {
	local number suite
	number=$(go list -C tools/ollama -m -f '{{.Version}}' github.com/ollama/ollama)
	suite=$(. /etc/os-release && echo "$VERSION_CODENAME")
	unpack_packages "$work/mingw" "$suite" "run the tests on Debian" g++-mingw-w64-x86-64-posix

	# On Windows, Ollama needs a few more modules. Its menus use an untagged go-localereader, which not every Go proxy has.
	say "building ollama $number for Windows (a few minutes)"
	cp tools/ollama/go.mod tools/ollama/go.sum "$work"
	go mod edit -replace github.com/mattn/go-localereader=github.com/mattn/go-localereader@v0.0.1 "$work/go.mod"
	PATH=$work/mingw/usr/bin:$PATH CC=x86_64-w64-mingw32-gcc-posix CXX=x86_64-w64-mingw32-g++-posix CGO_ENABLED=1 CGO_CFLAGS=-O0 \
		for_windows "$builds" go build -C "$work" -mod=mod -ldflags "-s -w -X github.com/ollama/ollama/version.Version=${number#v}" \
		-o ollama.exe github.com/ollama/ollama || fail "ollama $number did not build (above)"
	mv "$work/ollama.exe" "$into/ollama.exe"
	version="ollama ${number#v} for Windows"
}

build_release() {
	say "building release 0.11.0 for Windows"
	mkdir "$work/release"
	git archive "$release" go.mod go.sum cmd internal | tar -x -C "$work/release"
	write_overlay "$(realpath "$work/release")" "$work" # Go ignores an overlay whose path has a symbolic link
	for_windows "$work" go build -C "$work/release" -ldflags "-s -w -X main.version=0.11.0 -X main.commit=$release" -o built.exe ./cmd/ollamamax
	mv "$work/release/built.exe" "$into/ollamamax-0.11.0.exe"
	version="release 0.11.0 for Windows"
}

main "$@"
exit
