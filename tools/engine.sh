#!/usr/bin/env bash
# Fills .cache/engine with the Ollama and the models for the tests and the demo:
#
#   bin/ollama                               a link to the Ollama on the PATH, or else the newest version, built
#   lib/ollama/{llama-server,llama-quantize} Ollama's helpers: links to those of the Ollama on the PATH, or else from Debian's testing suite
#   lib/ollama/ggml-rpc-server               computes a part of a model for the llama-server of another machine
#   {sentence,noise,embed}.gguf              small models of internal/lib/tinymodel
#
# BUILD_OLLAMA=1 ignores the Ollama on the PATH. With --demo, the script stops after the first Ollama, and fails if there is none.
#
# It writes nothing else except Go's caches. It does not need root, and needs a network only the first time. parts.sh says when a part is built again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
engine=$PWD/.cache/engine
target=engine into=$engine
. tools/parts.sh
. tools/apt.sh

# The oldest supported Ollama, as in internal/cluster/requires.go.
oldest=0.40
# The Debian suite with the helpers, for machines without an Ollama.
suite=forky
advice="install Ollama $oldest or later from https://ollama.com/download"

main() {
	begin_parts
	mkdir -p "$engine"/{bin,lib/ollama}

	if [[ -z ${BUILD_OLLAMA-} ]] && find_ollama; then
		link_ollama
	else
		make_ollama
	fi
	if [[ ! -e $engine/bin/ollama ]]; then
		[[ ${1-} != --demo ]] || fail "this machine cannot build an Ollama: $advice"
		say "the tests with a real Ollama will be skipped: $advice"
		return
	fi
	[[ ${1-} != --demo ]] || return 0
	part models write_models embed.gguf "$(cat internal/lib/{gguffile,tinymodel}/*.go)"
}

# find_ollama looks on the PATH for an Ollama that is new enough and has its helpers, and sets $found, $found_version and $helpers.
# It ignores an Ollama that this script has built.
find_ollama() {
	local path home
	path=$(command -v ollama) && path=$(realpath "$path") || return 1
	[[ $path != "$(realpath "$engine")"/* ]] || return 1
	# Nobody answers at this address. Ollama then prints the program's own version instead of a server's.
	found_version=$(HOME=$work OLLAMA_HOST=127.0.0.1:0 "$path" --version 2>/dev/null </dev/null |
		sed -n 's/.*version is \([0-9][0-9.]*\).*/\1/p' | tail -n 1) || return 1
	[[ -n $found_version ]] || return 1
	[[ $(printf '%s\n' "$oldest" "$found_version" | sort -V | head -n 1) == "$oldest" ]] || {
		say "the Ollama on the PATH is $found_version, older than $oldest: not used"
		return 1
	}
	found=$path
	home=$(dirname "$path")
	for helpers in "$home/../lib/ollama" "$home/lib/ollama" "$home"; do
		[[ ! -x $helpers/llama-server ]] || return 0
	done
	say "the Ollama on the PATH has no llama-server beside it: not used"
	return 1
}

# link_ollama links each program, and never their folder: nothing that this script writes or removes may reach the installed Ollama.
link_ollama() {
	local program
	rm -f "$engine"/stamps/{ollama,llama.cpp} "$engine"/lib/ollama/*
	ln -sf "$found" "$engine/bin/ollama"
	for program in llama-server llama-quantize ggml-rpc-server; do
		[[ ! -x $helpers/$program ]] || ln -s "$helpers/$program" "$engine/lib/ollama/"
	done
	say "ollama $found_version, on the PATH"
}

# make_ollama builds the newest Ollama, if this machine can do that and can get its helpers.
make_ollama() {
	[[ ! -L $engine/bin/ollama ]] || rm -f "$engine"/bin/ollama "$engine"/lib/ollama/*
	if ! can_build; then
		say "building Ollama needs Linux x86_64 and a C compiler"
		return
	fi
	debian_part $suite llama.cpp fetch_llama_cpp lib/ollama/ggml-rpc-server "$suite $(cat tools/apt.sh)"
	[[ -e $engine/lib/ollama/llama-server ]] || return 0
	part ollama build_ollama bin/ollama "$(cat tools/ollama/*)"
}

can_build() {
	[[ $(uname -sm) == "Linux x86_64" ]] && command -v "$(go env CC)" >/dev/null
}

# build_ollama builds the version that tools/ollama/go.mod requires.
build_ollama() {
	local number
	number=$(go list -C tools/ollama -m -f '{{.Version}}' github.com/ollama/ollama)
	say "building ollama $number (a minute or two)"
	tools/ollama/build.sh tools/ollama "$work/ollama" || fail "ollama $number did not build (above)"
	mv "$work/ollama" "$engine/bin/ollama"
	version="ollama ${number#v}, built"
}

# fetch_llama_cpp unpacks Debian's llama.cpp into its own folder, and writes wrappers that run its programs there.
fetch_llama_cpp() {
	local root=$work/llama.cpp lib=usr/lib/x86_64-linux-gnu library program
	unpack_packages "$root" "$suite" "install Ollama $oldest or later" llama.cpp-tools llama.cpp-tools-extra libggml0-backend-rpc
	# Keep only the libraries of the other packages.
	rm -rf "${root:?}"/{etc,var,usr/share,usr/sbin,usr/include,$lib/gconv}
	# ggml looks for its backends beside the running program. With the wrappers, this program is the loader.
	for library in "$root/$lib"/ggml/backends0/*.so; do
		ln -s "ggml/backends0/${library##*/}" "$root/$lib/"
	done
	mkdir "$root/wrappers"
	for program in llama-server llama-quantize; do
		wrap "$root" "usr/bin/$program" "$root/wrappers/$program" "$lib" "$lib/llama"
	done
	wrap "$root" "usr/libexec/x86_64-linux-gnu/llama/bin/ggml-rpc-server" "$root/wrappers/ggml-rpc-server" "$lib" "$lib/llama"
	version=$("$root/wrappers/llama-server" --version 2>&1 </dev/null | sed -n 's/^version: //p') || true
	[[ -n $version ]] ||
		fail "llama-server of Debian's $suite does not start: $("$root/wrappers/llama-server" --version 2>&1 | tail -n 1)"
	version="llama.cpp $version, from Debian's $suite"

	rm -f "$engine"/lib/ollama/{llama-*,ggml-rpc-server}
	rm -rf "$engine/lib/llama.cpp"
	mv "$root" "$engine/lib/llama.cpp"
	for program in llama-server llama-quantize ggml-rpc-server; do
		ln -s "../llama.cpp/wrappers/$program" "$engine/lib/ollama/"
	done
}

write_models() {
	local model
	mkdir "$work/models"
	CGO_ENABLED=0 go run -trimpath ./internal/lib/tinymodel/testmodels -out "$work/models" </dev/null || fail "the models were not written (above)"
	# Move embed.gguf last: `part` takes it as the sign that all models are there.
	for model in sentence noise embed; do
		mv "$work/models/$model.gguf" "$engine/$model.gguf"
	done
	version="models sentence, noise, embed"
}

main "$@"
