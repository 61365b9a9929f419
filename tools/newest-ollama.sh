#!/usr/bin/env bash
# Fills a folder like .cache/engine, but with another release of Ollama, built from the Go proxy. The rest are links to .cache/engine.
#
#   tools/newest-ollama.sh FOLDER [VERSION]    VERSION is a number such as 0.40.4; the default is the newest release
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=newest-ollama into=$1
. tools/parts.sh

main() {
	[[ -d .cache/engine/lib/llama.cpp ]] || fail "this needs Debian's llama.cpp: run 'make engine BUILD_OLLAMA=1' on Debian"
	local wanted=${1:+v${1#v}}
	begin_parts
	mkdir -p "$into/bin"
	ln -sfn "$PWD"/.cache/engine/{lib,*.gguf} "$into"

	# Outside a module, the query does not depend on what this repository requires.
	number=$(GO111MODULE=on go list -C / -m -f '{{.Version}}' "github.com/ollama/ollama@${wanted:-latest}") ||
		fail "the Go proxy has no Ollama ${wanted:-latest}: set OLLAMA to a version such as 0.40.4, or leave it out"
	part ollama build_ollama bin/ollama "$number $(cat tools/ollama/*)"
}

# build_ollama works on a copy of tools/ollama, so that no tracked file changes.
build_ollama() {
	say "building ollama $number (a minute or two)"
	cp tools/ollama/go.{mod,sum} "$work"
	go get -C "$work" -tool "github.com/ollama/ollama@$number"
	tools/ollama/build.sh "$work" "$work/ollama" || fail "ollama $number did not build (above)"
	mv "$work/ollama" "$into/bin/ollama"
	version="ollama ${number#v}, built"
}

main "${2-}"
