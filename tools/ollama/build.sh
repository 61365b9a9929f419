#!/usr/bin/env bash
# Builds the Ollama that a Go module requires. It needs a C compiler.
#
#   tools/ollama/build.sh MODULE_FOLDER OUTPUT
set -euo pipefail

number=$(go list -C "$1" -m -f '{{.Version}}' github.com/ollama/ollama)
# Its C code is SQLite and bindings, which compute nothing for a model. Optimizing them would take longer than all the rest.
# It uses nothing of the C++ library, which the tests' small Debian lacks.
CGO_ENABLED=1 CGO_CFLAGS=-O0 CGO_LDFLAGS=-Wl,--as-needed go build -C "$1" \
	-ldflags "-s -w -X github.com/ollama/ollama/version.Version=${number#v}" -o "$2" github.com/ollama/ollama
