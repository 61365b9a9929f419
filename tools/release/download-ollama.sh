#!/usr/bin/env bash
# Unpacks the newest official Ollama in .cache/official, and prints the path of its binary. Linux and Windows get the one for amd64.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
case $(uname -s) in
Linux) archive=ollama-linux-amd64.tar.zst program=bin/ollama ;;
Darwin) archive=ollama-darwin.tgz program=ollama ;;
*) archive=ollama-windows-amd64.zip program=ollama.exe ;;
esac
rm -rf .cache/official
mkdir -p .cache/official
cd .cache/official
curl -fsSLO --retry 3 "https://github.com/ollama/ollama/releases/latest/download/$archive"
case $archive in
*.zip) 7z x "$archive" >&2 ;;
*) tar -xf "$archive" ;;
esac
rm "$archive"
echo "$PWD/$program"
