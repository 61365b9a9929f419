#!/usr/bin/env bash
# Fills .cache/helm with Helm from conda-forge, for `make manifest` and `make field`. parts.sh says when it is fetched again.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=helm into=$PWD/.cache/helm
. tools/parts.sh

package=kubernetes-helm=4.2.0

install_helm() {
	say "fetching $package"
	micromamba create --quiet --yes --root-prefix "$work/mamba" --prefix "$work/env" --override-channels --channel conda-forge $package ||
		fail "Helm was not installed (above)"
	mv "$work/env/bin/helm" "$into/helm"
	version=$package
}

begin_parts
if command -v micromamba >/dev/null; then
	part helm install_helm helm $package
else
	say "fetching Helm needs micromamba on the PATH"
fi
