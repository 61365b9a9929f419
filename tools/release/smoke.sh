#!/bin/sh
# smoke.sh DIST MODEL installs the archive in DIST as a service, runs selftest with MODEL, and uninstalls it.
#
# It needs an Ollama on port 11434 that has the model. On Windows, run it in Git Bash as administrator.
set -eu

fail() {
	echo "make smoke: $*" >&2
	exit 1
}

get() { curl -fsS --max-time 10 "http://127.0.0.1:$1"; }

# install takes over an existing node, and uninstall then deletes its data.
[ "${DISPOSABLE-}" = 1 ] || fail "this deletes the OllamaMax node of this machine: run it on a disposable one, with DISPOSABLE=1"
dist=$1 model=$2
get 11434/api/tags | grep -qF "\"$model" || fail "no Ollama on port 11434 has $model: start Ollama, and pull the model"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=
case $(uname -s) in
Linux | Darwin)
	[ "$(id -u)" = 0 ] || root=sudo
	program=/usr/local/bin/ollamamax
	sh "$dist/install.sh" </dev/null
	;;
*)
	unzip -q "$dist/ollamamax-windows-amd64.zip" -d "$work"
	program=$work/ollamamax.exe
	"$program" install </dev/null
	;;
esac

for _ in $(seq 60); do
	if get 11435/api/tags | grep -qF "\"$model"; then break; fi
	sleep 1
done
status=0
"$program" selftest "$model" || status=$?
[ "$status" = 0 ] || "$program" doctor || true
$root "$program" uninstall </dev/null

if get 11435/api/version 2>/dev/null; then fail "the node still responds after uninstall"; fi
get 11434/api/tags | grep -qF "\"$model" || fail "Ollama no longer has $model after uninstall"
[ "$status" = 0 ] || fail "selftest failed (above)"
echo "Installed, tested and uninstalled."
