#!/usr/bin/env bash
# smoke-docker.sh DIST MODEL starts the amd64 image and the Compose file in DIST, runs selftest with MODEL, and removes the containers.
set -euo pipefail

dist=$1 model=$2
if [[ ${DISPOSABLE-} != 1 ]]; then
	echo "make smoke-docker: this replaces the OllamaMax image of this machine: run it on a disposable one, with DISPOSABLE=1" >&2
	exit 1
fi

compose() { docker compose --project-name ollamamax-smoke --file "$dist/compose.yaml" "$@"; }

docker load --input "$dist/ollamamax-linux-amd64.image.tar"
trap 'compose logs --tail 100 || true; compose down --volumes' EXIT
compose up --detach --wait --wait-timeout 300
compose exec -T ollamamax ollamamax pull "$model"
compose exec -T ollamamax ollamamax selftest "$model"
