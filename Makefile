# make demo shows a cluster at work. Run make test before a commit, and .ci/run before you send a change.
# make help lists the other targets, and CONTRIBUTING.md says how long they take.
GO ?= go

demo: build                   ## a real cluster on this machine
	tools/engine.sh --demo
# Without the download, the demo uses its own small model and says so.
	@tools/trained.sh --within 180 chat || true
	bin/ollamamax demo

help:                         ## lists these targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build:                        ## builds bin/ollamamax
	CGO_ENABLED=0 $(GO) build $(BUILD) -o bin/ollamamax ./cmd/ollamamax

lint: formatted lint-workflows .cache/bin/staticcheck .cache/bin/gocognit ## the linters and type checkers alone
	$(PLAIN) $(GO) vet ./...
	$(PLAIN) $(GO) vet -C tools ./...
	$(PLAIN) $(GO) vet -C tools/image .
	$(PLAIN) $(GO) vet -C bench ./...
	tools/ruff.sh
	tools/javascript.sh
	tools/libraries.sh
	tools/manifest.sh --check
	$(PLAIN) GOGC=300 .cache/bin/staticcheck ./...
	.cache/bin/gocognit -over 30 -test=false cmd internal

clean:                        ## deletes bin, dist and .cache
	rm -rf bin dist .cache

# How tests are run. tools/tiers.mk divides them.

# A simulated node would spend much of its time in fsync and in the garbage collector. So its files are in memory, if /dev/shm has 2 GiB free
# and can hold programs.
IN_MEMORY = $(shell grep -qs '/dev/shm.*noexec' /proc/mounts || df -Pk /dev/shm 2>/dev/null | \
  awk 'NR == 2 && $$4 > 2097152 { print "TMPDIR=/dev/shm GOTMPDIR=/dev/shm" }')
SIMULATED = -exec 'env GOGC=400 $(IN_MEMORY)'
# make lint runs go vet. The settings of the developer's own Ollama must not reach a test.
TEST = env $(addprefix -u ,$(filter OLLAMA_% LLAMA_%,$(.VARIABLES))) $(GO) test -vet=off -timeout 30m
# With the packages' -trimpath, tests and tools share what was compiled. The compiler and the linker save a sixth of their time
# if they collect garbage only at a memory limit. No program is linked with debug information, so compiling that would be wasted.
ifeq ($(findstring -toolexec,$(GOFLAGS)),)
export GOFLAGS := -trimpath '-toolexec=env GOGC=off GOMEMLIMIT=1GiB' -gcflags=all=-dwarf=false $(shell $(GO) env GOFLAGS)
endif
# The packages are built without cgo too.
PLAIN := CGO_ENABLED=0
# Where the tests find what they run.
PARTS := OLLAMAMAX_ENGINE=$(CURDIR)/.cache/engine OLLAMAMAX_CLIENTS=$(CURDIR)/.cache/clients OLLAMAMAX_DEBIAN=$(CURDIR)/.cache/debian/root \
  OLLAMAMAX_BROWSER=$(CURDIR)/.cache/chromium/chromium

.PHONY: demo help build lint clean
.PHONY: figures race-commands storm home days real-days parity newest-ollama conformance sequences workloads chaos fuzz field windows bench bench-here idle
.PHONY: parts releases chromium trained engine debian clients formatted lint-workflows govulncheck lint-systems

include tools/tiers.mk

# Simulations, measurements and other long runs.

figures: parts                ## the performance measurements; run them on an idle machine
	OLLAMAMAX_FIGURES=1 OLLAMAMAX_TIERS=figures $(PARTS) $(GO) test -count=1 -v -timeout 1h -parallel 1 ./e2e
	OLLAMAMAX_FIGURES=1 $(GO) test -count=1 -v -timeout 5m -run 'KillNine|EightNodes' ./internal/models/exchange/...
	OLLAMAMAX_FIGURES=1 $(GO) test -count=1 -v -timeout 20m -run FiguresOfAgents ./internal/schedule
	OLLAMAMAX_FIGURES=1 $(GO) test -count=1 -v -p 1 -run FindEachOtherBy ./internal/mesh ./internal/node

race-commands: .cache/bin/testreport ## the long tests of the commands under the race detector, which test-race leaves out
	OLLAMAMAX_TIERS=long $(UNDER_RACE) $(COMMANDS)

# SEED=7 runs one seed and prints its log, and FIRST=1001 begins with another seed.
SEEDED = $(if $(SEED),-run OneSeed -seed $(SEED),-run ManySeeds -first $(or $(FIRST),1) -seeds $(SEEDS) -logs $(CURDIR)/.cache/$@)
storm: SEEDS ?= 1000
home: SEEDS ?= 100
storm:                        ## random clients and faults in SEEDS=1000 simulated clusters; logs of failed seeds are in .cache/storm
home:                         ## a month in each of SEEDS=100 simulated homes; logs of failed seeds are in .cache/home
storm home:
	mkdir -p .cache/$@
	$(if $(SEED),OLLAMAMAX_TEST_LOG=$${OLLAMAMAX_TEST_LOG:-info}) $(PLAIN) $(GO) test -vet=off -count=1 -v -timeout 0 \
	  $(SIMULATED) ./internal/clustertest/$@ $(SEEDED)

# KIND=basic plays every seed as that kind of household, and SEED=7 prints the requests and loads of one seed.
days: SEEDS ?= 100
days:                         ## compares the waits through a node with Ollama alone, on three days in each of SEEDS=100 households
	mkdir -p .cache/$@
	$(PLAIN) $(GO) test -vet=off -count=1 -v -timeout 0 $(SIMULATED) ./internal/clustertest/$@ $(SEEDED) -kind=$(KIND)

# SEED=7 replays one seed, and FIRST=11 begins with another. The test gets a network that has only loopback.
real-days: engine             ## compares the fake's loads with a real Ollama's, on the first day of SEEDS=10 households; traces are in .cache/real-days
	mkdir -p .cache/$@
	$(GO) mod download
	$(PARTS) $(PLAIN) $(TEST) -count=1 -v -exec "unshare --map-root-user --net sh -c 'PATH=\$$PATH:/usr/sbin ip link set lo up && exec \"\$$@\"' sh" \
	  ./internal/clustertest/days -run RealOllama -replay-traces $(CURDIR)/.cache/$@ \
	  -replay-first $(or $(SEED),$(FIRST),1) -replay-seeds $(if $(SEED),1,$(or $(SEEDS),10))

# ONLY=requests or ONLY=commands runs one of the two tests. SEED=7 plays one seed, and STEPS=2,5 only some of its steps. LOGS=1 prints
# each step and the logs, GPU=1 draws simulated GPUs for the requests, and OLLAMAMAX_BINARY tests another build.
# The seeds of the commands mostly wait, so more of them run at once.
# A seed with a GPU needs a core of its own: llama.cpp really loads its models, and a starved load looks like a hang.
PARITY_AT_ONCE = -parallel $(if $(GPU),$(shell nproc),8)
PARITY_ = $(PARITY_AT_ONCE) -run 'NeverWorse|Commands'
PARITY_requests = $(PARITY_AT_ONCE) -run NeverWorse
PARITY_commands = -parallel 12 -run Commands
parity: engine                ## SEEDS=100 random days of requests and of commands, through nodes and against a real Ollama alone
	$(PARTS) $(PLAIN) $(TEST) -count=1 -timeout 0 $(or $(PARITY_$(ONLY)),$(error ONLY must be requests or commands)) \
	  ./e2e/parity -v $(if $(LOGS),-logs) $(if $(GPU),-gpu) \
	  -first $(or $(SEED),$(FIRST),1) -seeds $(if $(SEED),1,$(or $(SEEDS),100)) $(if $(STEPS),-steps $(STEPS) -replays 0)

# OLLAMA=0.40.4 builds another release. Each of the two tests runs, even if the other fails.
NEWEST := $(CURDIR)/.cache/newest-ollama
newest-ollama: engine         ## builds the newest Ollama in the Go proxy, and runs e2e/conformance and SEEDS=10 days of the parity against it
	tools/newest-ollama.sh $(NEWEST) $(OLLAMA)
	$(STEPS_IN_TURN) -k conformance parity PARTS='$(PARTS) OLLAMAMAX_ENGINE=$(NEWEST)' SEEDS=$(or $(SEEDS),10)

conformance: engine           ## checks the facts about Ollama that a node relies on, against the fake engine and the real one
	OLLAMAMAX_TIERS=parity $(PARTS) $(PLAIN) $(TEST) -count=1 -v $(OWN_NETWORK) ./e2e/conformance

# SEED=7 prints the tokens of each request of one seed, LOGS=1 the logs, and OLLAMAMAX_BINARY tests another build.
# RECORDED=1 keeps the plays of Ollama alone in .cache/sequences, and uses them again. MORNINGS=hybrid/4 chooses mornings, and
# MORNINGS= plays none.
MORNINGS ?= $(if $(SEED),,.)
sequences: engine             ## the prompt tokens in SEEDS=200 sequences and in coding agents' mornings, through a node and with Ollama alone
	$(PARTS) $(PLAIN) $(TEST) -count=1 -timeout 0 -parallel 4 $(OWN_NETWORK) ./e2e/checkpoints -v -run 'Sequences|Mornings' -mornings '$(MORNINGS)' \
	  -first $(or $(SEED),$(FIRST),1) -seeds $(if $(SEED),1,$(or $(SEEDS),200)) \
	  $(if $(LOGS),-logs) $(if $(RECORDED),-recordings $(CURDIR)/.cache/$@)

# FIRST=1 begins with the seeds for tuning. NODES=1 runs whole nodes instead of only their schedulers, which takes far longer.
workloads:                    ## the scheduler beside proxies, a model-aware router and the fastest machine, on SEEDS=1000 random workloads
	$(PLAIN) $(GO) test -vet=off -count=1 -v -timeout 0 ./internal/clustertest/workloads \
	  -run ManyDraws -first $(or $(FIRST),200001) -seeds $(or $(SEEDS),1000) $(if $(NODES),-nodes)

# SEED=7 repeats the faults of an earlier run, FAULT='engine' chooses some, and OLLAMAMAX_BINARY tests another build.
# RELAYED=1 puts every second machine behind a NAT of its own.
chaos: engine debian          ## faults in a real cluster under load, each test for CHAOS=5m: reports what was detected and repaired
	CHAOS=$(or $(CHAOS),5m) $(PARTS) $(PLAIN) $(GO) test -count=1 -v -timeout 5h -run Chaos ./e2e

fuzz:                         ## every fuzz target, for FUZZ=10m in all
	$(PLAIN) tools/fuzz.sh $(or $(FUZZ),10m)

field:                        ## other people's software and trained models; not in CI (FIELD='-run FieldClients/openai': a part)
	$(PLAIN) tools/field.sh $(FIELD)

windows:                      ## the Windows build under Wine, beside a real Ollama (WINDOWS='-run Service' or WINDOWS=./internal/models: a part)
	@tools/summary.sh tools/windows.sh $(WINDOWS)

bench: engine                 ## beside Ollama alone, ollama-herd, nginx, HAProxy and Caddy: bench/README.md (BENCH='-only Throughput': one section)
	tools/bench.sh
	.cache/bench/bin/runner $(BENCH)

# URL=http://127.0.0.1:11433 names an Ollama at another address.
bench-here: build             ## times your own Ollama with MODEL=NAME, alone and through a temporary node, in under five minutes
	$(PLAIN) $(GO) build -C bench -o ../.cache/bin/bench-here ./here
	@.cache/bin/bench-here -model '$(MODEL)' $(if $(URL),-url '$(URL)')

idle: engine                  ## what three idle nodes cost; needs root
	OLLAMAMAX_FIGURES=1 $(PARTS) $(PLAIN) $(TEST) -count=1 -v -run FiguresOfIdleNodes ./e2e

# What the tests download or build.

parts: engine clients debian chromium releases

releases:                     ## the earlier releases that tests run, in .cache/releases
	tools/releases.sh

chromium:                     ## a browser for the tests of the web UI, in .cache/chromium
	tools/chromium.sh

trained:                      ## three small trained models from huggingface.co, in .cache/trained
	tools/trained.sh

engine:                       ## a real Ollama and the test models in .cache/engine
	tools/engine.sh

debian:                       ## a small Debian that systemd can start, Prometheus and a router's programs, in .cache/debian
	tools/debian.sh

clients:                      ## npm's clients of Ollama, OpenAI and Anthropic in .cache/clients
	@if bash -c '. tools/parts.sh && has_node'; then $(MAKE) --silent .cache/clients/stamp; \
	  else echo 'clients: their tests will be skipped: install Node.js 26 or later with npm'; fi

# In a folder of another name until it is whole.
.cache/clients/stamp: e2e/clients/package.json e2e/clients/package-lock.json e2e/clients/.npmrc
	rm -rf .cache/clients .cache/clients.new
	mkdir -p .cache/clients.new
	cp $^ .cache/clients.new
	cd .cache/clients.new && npm ci
	touch .cache/clients.new/stamp
	mv .cache/clients.new .cache/clients

# The linters.

formatted: .cache/bin/gofumpt
	@files=$$($< -l cmd internal e2e tools bench) || exit 1; \
	  test -z "$$files" || { echo "$$files"; echo 'run $< -w on these files'; exit 1; }

lint-workflows: .cache/bin/actionlint
	tools/workflows.sh

# Not a part of make lint, because it needs the network and its result changes without a commit. VULNDB=file:///DIR uses a local database.
govulncheck: .cache/bin/govulncheck  ## known vulnerabilities that the program can reach, on each system in PLATFORMS
	for os in $(subst /,,$(sort $(dir $(PLATFORMS)))); do \
	  GOOS=$$os $(PLAIN) $< $(if $(VULNDB),-db '$(VULNDB)') -format json ./cmd/ollamamax >.cache/govulncheck-$$os.json || exit 1; \
	  printf '%s: ' $$os; $(PLAIN) $(GO) run -C tools ./vulnerabilities <.cache/govulncheck-$$os.json || exit 1; \
	done

.cache/bin/actionlint .cache/bin/govulncheck: .cache/bin/%: tools/%/go.mod
	$(PLAIN) $(GO) build -C tools/$* -ldflags '-s -w' -o ../../$@ tool
	touch $@

lint-systems: .cache/bin/vet  ## the type checker and go vet's checks for Windows and macOS
	$(PLAIN) GOGC=300 GOOS=windows GOARCH=amd64 $< ./cmd/... ./internal/...
	$(PLAIN) GOGC=300 GOOS=darwin GOARCH=arm64 $< ./cmd/... ./internal/...

.cache/bin/vet: tools/vet/main.go
.cache/bin/vet: TOOL_PACKAGE := ./vet
.cache/bin/staticcheck: TOOL_PACKAGE := honnef.co/go/tools/cmd/staticcheck
.cache/bin/gofumpt: TOOL_PACKAGE := mvdan.cc/gofumpt
.cache/bin/gocognit: TOOL_PACKAGE := github.com/uudashr/gocognit/cmd/gocognit
.cache/bin/staticcheck .cache/bin/gofumpt .cache/bin/gocognit .cache/bin/vet: tools/go.mod
	$(PLAIN) $(GO) build -C tools -ldflags '-s -w' -o ../$@ $(TOOL_PACKAGE)
	touch $@

include tools/release/release.mk
