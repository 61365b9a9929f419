#!/usr/bin/env bash
# Fills .cache/containers with the programs that judge the image and the files in deploy/: Podman, Docker Compose, and the control plane of
# Kubernetes, from conda-forge. `make field` uses them. parts.sh says when they are fetched again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=field into=$PWD/.cache/containers
. tools/parts.sh

packages=(podman=5.8.2 docker-compose=5.5.1 kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16)

# An environment cannot be moved, so it is built in its place.
install_programs() {
	say "fetching ${packages[*]}"
	rm -rf "$into/env"
	micromamba create --quiet --yes --root-prefix "$work/mamba" --prefix "$into/env" --override-channels --channel conda-forge "${packages[@]}" ||
		fail "the programs for containers were not installed (above)"
	version=${packages[*]}
}

if ! command -v micromamba >/dev/null; then
	say "Podman, Compose and Kubernetes need micromamba on the PATH: their tests will be skipped"
	exit
fi
begin_parts
part programs install_programs env/bin/kube-apiserver "$into ${packages[*]}"
