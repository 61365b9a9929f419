#!/usr/bin/env bash
# with-ollama.sh MODEL COMMAND... runs a command while the newest official Ollama serves MODEL on port 11434.
set -euo pipefail

ollama=$(bash "$(dirname "${BASH_SOURCE[0]}")/download-ollama.sh")
log=$(mktemp)
OLLAMA_NO_CLOUD=1 "$ollama" serve >"$log" 2>&1 &
server=$!
trap 'kill "$server" || true; tail -n 50 "$log"' EXIT
curl -fsS --max-time 60 --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:11434/api/version
"$ollama" pull "$1"
"${@:2}"
