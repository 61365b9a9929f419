#!/usr/bin/env bash
# Runs the tests with other people's software and models: the tests in e2e whose names begin with TestField. Then it runs the parity
# test on simulated GPUs (-run Parity), `make windows` (-run Windows), and TestTheShow and the tests whose names begin with TestReal, which
# need root, and are skipped without. Kubernetes also needs the script that WITH_KUBERNETES names, which starts a private one.
#
#   tools/field.sh [FLAG...]   installs what is missing, and runs the tests; the flags go to `go test`, such as -run FieldClients/openai
#   tools/field.sh --lock      writes the lock files again, after a change to an .in file in e2e/field/packages or to package.json
#
# Each lock file e2e/field/packages/NAME.txt becomes a Python environment .cache/field/NAME, and e2e/field/agents becomes
# .cache/field/agents. The tests run with an empty environment, in a network that has only loopback.
# The script needs Linux, Python 3.15, Node.js 26, and a network only the first time. It does not need root.
# Open WebUI and Home Assistant get their own Pythons from micromamba. Home Assistant also needs a C++ compiler, or its test is skipped.
# So is that of LangChain4j without Maven and a JDK of version 25 or later. Its libraries become .cache/field/langchain4j.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=field into=$PWD/.cache/field
. tools/parts.sh

packages=e2e/field/packages
agents=e2e/field/agents
langchain4j=e2e/field/langchain4j/pom.xml
uv_version=0.14.1
python=${PYTHON:-python3}
webui_python=3.12 # the newest that Open WebUI supports, from conda-forge
home_python=3.14.8 # Home Assistant's, from conda-forge
home_sources=pymicro-vad,pyric,pyspeex-noise,pyturbojpeg # Home Assistant's packages that have no wheels
with_kubernetes=${WITH_KUBERNETES:-../shared/tools/with-kubernetes}

# In namespaces for users, network and processes. When the first process ends, the system ends all others.
isolate=(unshare --map-root-user --net --pid --fork --kill-child --mount-proc sh -c 'ip link set lo up && "$@"; exit' sh)

main() {
	"$python" -c 'import sys, ensurepip; sys.exit(sys.version_info < (3, 15))' 2>/dev/null ||
		fail "the clients need Python 3.15 or later with venv: install it, and name it with PYTHON=python3.15"
	has_node || fail "the coding agents need Node.js 26 or later with npm on the PATH"
	command -v micromamba >/dev/null || fail "Open WebUI needs micromamba on the PATH, for its own Python"
	if [[ ${1-} == --lock ]]; then
		lock
		return
	fi
	PATH=$PATH:/usr/sbin:/sbin # for ip
	"${isolate[@]}" true || fail "the tests need a network of their own: use Linux with unshare and ip, and allow user namespaces or be root"
	tools/engine.sh
	tools/trained.sh chat embed rerank vision tools
	tools/systems.sh
	tools/vulkan.sh
	tools/containers.sh
	tools/helm.sh
	make --silent clients debian chromium package PLATFORMS="linux/$(go env GOARCH) windows/amd64"
	(install_all) # in a subshell, which holds the folder's lock
	local failed=0
	run_isolated ./e2e -run '^TestField' "$@" || failed=1
	if [[ $* != *-run* || $* == *Parity* ]]; then run_isolated ./e2e/parity -run NeverWorse -gpu -seeds 8 || failed=1; fi
	if [[ $* != *-run* || $* == *Windows* ]]; then run_under_wine || failed=1; fi
	if [[ $* != *-run* || $* == *Show* ]]; then run_as_root TestTheShow "$@" || failed=1; fi
	if [[ $* != *-run* || $* == *OllamasPort* ]]; then run_as_root TestRealOpenWebUIOnOllamasPort "$@" || failed=1; fi
	if [[ $* != *-run* || $* == *Docker* ]]; then run_as_root TestRealDocker "$@" || failed=1; fi
	if [[ $* != *-run* || $* == *Docker* ]]; then run_as_root TestRealDockerBehindPort11434 "$@" || failed=1; fi
	if [[ $* != *-run* || $* == *RealKubernetes* ]]; then run_in_kubernetes "$@" || failed=1; fi
	return $failed
}

install_all() {
	local source name
	begin_parts
	part uv install_uv uv/bin/uv "$uv_version"
	for source in "$packages"/*.in; do
		name=$(basename "$source" .in)
		[[ $name != homeassistant && $name != webui ]] || continue
		part "$name" install_packages "$name/bin/python" "$("$python" --version && echo "$into" && cat "$packages/$name.txt")"
	done
	part webui install_webui webui/bin/open-webui "$webui_python $into $(cat "$packages/webui.txt")"
	if command -v c++ >/dev/null; then
		part homeassistant install_home_assistant homeassistant/bin/hass "$home_python $home_sources $into $(cat "$packages/homeassistant.txt")"
	else
		say "Home Assistant needs a C++ compiler on the PATH: its test will be skipped"
	fi
	part agents install_agents agents/node_modules/.bin/codex "$(cat "$agents/package-lock.json")"
	if has_jdk && command -v mvn >/dev/null; then
		part langchain4j install_langchain4j langchain4j "$(cat "$langchain4j")"
	else
		say "LangChain4j needs a JDK of version 25 or later and Maven on the PATH: its test will be skipped"
	fi
}

install_uv() {
	"$python" -m venv --clear "$into/uv"
	"$into/uv/bin/python" -m pip install --quiet --only-binary :all: "uv==$uv_version" || fail "uv was not installed (above)"
	version="uv $uv_version"
}

# install_packages installs exactly the packages of the lock file $name. Wheels run no code while they are installed.
# An environment cannot be moved, so it is built in its place: `part` takes it as whole only when the recipe has ended.
install_packages() {
	say "installing $packages/$name.txt"
	uv venv --clear --python "$python" "$into/$name"
	uv pip install --python "$into/$name" --no-deps --only-binary :all: -r "$packages/$name.txt" || fail "$name was not installed (above)"
	version=$(paste -sd ' ' "$packages/$name.in")
}

install_webui() { install_with_own_python webui "$webui_python"; }

# Only the packages in $home_sources run code while they are installed.
install_home_assistant() { install_with_own_python homeassistant "$home_python" --no-binary "$home_sources"; }

# install_with_own_python NAME PYTHON [FLAG...] is install_packages with that version of Python. The flags go to uv.
install_with_own_python() {
	local environment=$into/$1 lock=$packages/$1.txt
	say "installing Python $2 and $lock"
	rm -rf "$environment"
	micromamba create --quiet --yes --root-prefix "$work/mamba" --prefix "$environment" --override-channels --channel conda-forge \
		"python=$2" || fail "Python $2 was not installed (above)"

	uv pip install --python "$environment/bin/python" --no-deps --only-binary :all: "${@:3}" -r "$lock" || fail "$1 was not installed (above)"
	version="$(head -n 1 "$packages/$1.in") on Python $2"
}

# install_agents installs exactly the packages of npm's lock file. Its .npmrc keeps them from running code while they are installed.
install_agents() {
	say "installing $agents/package-lock.json"
	cp -R "$agents" "$work/agents"
	(cd "$work/agents" && npm ci --silent) || fail "the agents were not installed: run npm ci in a copy of $agents to see why"
	rm -rf "$into/agents"
	mv "$work/agents" "$into/agents"
	version=$(node -p "p = require('./$agents/package.json'); Object.entries({ ...p.dependencies, ...p.optionalDependencies }).flat().join(' ')")
}

has_jdk() {
	[[ $(java --list-modules 2>/dev/null) =~ jdk\.compiler@([0-9]+) ]] && ((BASH_REMATCH[1] >= 25))
}

# install_langchain4j copies the libraries that the POM names. Maven takes the exact versions of their own POMs, so it needs no lock file.
install_langchain4j() {
	say "installing $langchain4j"
	cp "$langchain4j" "$work/pom.xml"
	mvn --quiet --batch-mode --strict-checksums --file "$work/pom.xml" -Dmaven.repo.local="$work/maven" \
		dependency:copy-dependencies -DoutputDirectory="$work/langchain4j" || fail "LangChain4j was not installed (above)"
	rm -rf "$into/langchain4j"
	mv "$work/langchain4j" "$into/langchain4j"
	version=$(basename "$into"/langchain4j/langchain4j-cohere-*.jar .jar)
}

lock() {
	local source unused oldest
	begin_parts
	part uv install_uv uv/bin/uv "$uv_version"
	for source in "$packages"/*.in; do
		unused=() oldest=3.15
		[[ $source != */webui.in ]] || unused=(--excludes "$packages/unused.txt") oldest=$webui_python
		[[ $source != */homeassistant.in ]] || oldest=$home_python
		uv pip compile "$source" "${unused[@]}" --python-version "$oldest" --no-header --no-annotate -o "${source%.in}.txt"
	done
	(cd "$agents" && npm install --package-lock-only)
}

uv() {
	"$into/uv/bin/uv" --quiet --no-python-downloads --cache-dir "$work/uv" "$@"
}

# run_isolated PACKAGE FLAG... runs go test.
run_isolated() {
	go mod download # the tests build the program, and have no network
	"${isolate[@]}" env -i PATH="$(go env GOROOT)/bin:$PATH" HOME="$into/home" TMPDIR="${TMPDIR:-/tmp}" \
		GOCACHE="$(go env GOCACHE)" GOMODCACHE="$(go env GOMODCACHE)" GOFLAGS="-trimpath -gcflags=all=-dwarf=false" CGO_ENABLED=0 \
		OLLAMAMAX_ENGINE="$PWD/.cache/engine" OLLAMAMAX_TRAINED="$PWD/.cache/trained" OLLAMAMAX_FIELD="$into" \
		OLLAMAMAX_SYSTEMS="$PWD/.cache/systems" OLLAMAMAX_CLIENTS="$PWD/.cache/clients" OLLAMAMAX_BROWSER="$PWD/.cache/chromium/chromium" \
		OLLAMAMAX_VULKAN="$PWD/.cache/vulkan" OLLAMAMAX_BINARY="${OLLAMAMAX_BINARY-}" FIRST="${FIRST-}" \
		go test "$1" -count=1 -v -timeout 5h "${@:2}"
}

# run_under_wine also tests the package for Windows. Here, OLLAMAMAX_BINARY names a build for Linux.
run_under_wine() {
	[[ -e .cache/systems/qemu-aarch64 ]] || { say "the tests of Windows need Debian on x86_64, and are skipped"; return; }
	OLLAMAMAX_BINARY='' OLLAMAMAX_WINDOWS_ZIP=$PWD/dist/ollamamax-windows-amd64.zip make --no-print-directory windows
}

# run_as_root TEST FLAG... runs a test whose machines have systemd or Docker. Only root can give a namespace that many users.
run_as_root() {
	local name=$1
	shift
	((EUID == 0)) || { say "$name needs root, and is skipped"; return; }
	unshare --net env -i PATH="$(go env GOROOT)/bin:$PATH" HOME="$into/home" TMPDIR="${TMPDIR:-/tmp}" \
		GOCACHE="$(go env GOCACHE)" GOMODCACHE="$(go env GOMODCACHE)" GOFLAGS="-trimpath -gcflags=all=-dwarf=false" CGO_ENABLED=0 \
		OLLAMAMAX_ENGINE="$PWD/.cache/engine" OLLAMAMAX_CLIENTS="$PWD/.cache/clients" OLLAMAMAX_DEBIAN="$PWD/.cache/debian/root" \
		OLLAMAMAX_BROWSER="$PWD/.cache/chromium/chromium" OLLAMAMAX_SHOW=1 OLLAMAMAX_DOCKER="$PWD/.cache/containers/docker" \
		OLLAMAMAX_FIELD="$into" go test ./e2e -count=1 -v -timeout 1h "$@" -run "^$name\$"
}

# run_in_kubernetes FLAG... runs TestRealKubernetes in the network of a private Kubernetes. The flags may choose its subtests.
run_in_kubernetes() {
	local base=.cache/containers/docker/base # for Ollama's image
	if ((EUID != 0)) || [[ ! -x $with_kubernetes || ! -x .cache/helm/helm || ! -d $base ]] || ! command -v nft >/dev/null; then
		say "TestRealKubernetes needs root on Debian, micromamba, nftables and $with_kubernetes (or WITH_KUBERNETES=FILE), and is skipped"
		return
	fi
	# The script may have to download its programs, so it keeps this environment. The test gives its own programs an empty one.
	OLLAMAMAX_KUBERNETES=1 OLLAMAMAX_ENGINE="$PWD/.cache/engine" GOFLAGS="-trimpath -gcflags=all=-dwarf=false" CGO_ENABLED=0 \
		"$with_kubernetes" go test ./e2e -count=1 -v -timeout 1h -run '^TestRealKubernetes$' "$@"
}

main "$@"
