# The tiers of the tests. The Makefile includes this file, so paths start at the repository's root.
#
# A test names its own tier: see internal/lib/testenv/tiers.go. Each target test-NAME has two steps: prepare-NAME downloads and
# compiles, and run-NAME tests. That keeps the compiler's time out of the limit for a hang.
TIERS := race sim e2e browser releases parity tools

test:                         ## every package's short tests, a simulated cluster, and the built program with a real Ollama
	@tools/summary.sh $(STEPS_IN_TURN) prepare-short run-short
	@echo '`.ci/run` adds the linters and a part of each slower tier, and `make test-all` all of them.'

test-all:                     ## make test, the linters and the tiers below
	@tools/summary.sh --all $(STEPS_IN_TURN) prepare-short run-short slower-tiers

test-race:                    ## the packages that have goroutines under the race detector, with their long tests except those of the commands
test-sim:                     ## the commands and scenarios in simulated clusters, and the heavy computations
test-e2e:                     ## the built program and its packages with real engines, services and networks
test-browser:                 ## the web UI in Chromium
test-releases:                ## the data of every release, and upgrades of whole clusters
test-parity:                  ## some seeded days through nodes and against a real Ollama alone
test-tools:                   ## the modules of the build tools and the benchmark
$(TIERS:%=test-%): test-%:
	@tools/summary.sh $(STEPS_IN_TURN) prepare-$* run-$*

STEPS_IN_TURN = $(MAKE) --no-print-directory -j 1
STEPS_AT_ONCE = $(MAKE) --no-print-directory -j 2
.PHONY: test test-all slower-tiers $(TIERS:%=test-%) $(foreach tier,short $(TIERS),prepare-$(tier) run-$(tier))
.PHONY: short-engine short-compile

slower-tiers:
	@$(STEPS_AT_ONCE) lint lint-systems $(TIERS:%=prepare-%)
	@$(STEPS_IN_TURN) -k $(TIERS:%=run-%)

# A test fails if it runs this long without beginning or ending a subtest.
HANG ?= 5m
REPORT = $(CURDIR)/.cache/bin/testreport -hang $(HANG) $(TEST) -timeout 0 -json -count=1
# This compiles packages and their tests without linking them.
COMPILE = $(GO) list -export -deps -test -f '{{""}}'

# e2e runs by itself, because it links the program first.
PACKAGES := ./cmd/... ./internal/...
# The packages whose tests take longest begin first.
LONGEST := $(addprefix ./internal/,node gateway models schedule mesh)
# These simulated clusters would take four times as long under the race detector. It watches those of node, ordinary and storm.
COMMANDS := ./cmd/ollamamax
SCENARIOS := $(addprefix ./internal/clustertest/,scenarios workloads home days)
# Packages that compute for long, and have no goroutines for the race detector to watch.
SEQUENTIAL := ./internal $(addprefix ./internal/,config dialect fault/anomaly fault/incident fault/predict gateway/resume models/gguf \
  dialect/translate plan/placement lib/tinymodel/testmodels)
WITHOUT_RACE := $(COMMANDS) $(SCENARIOS) $(SEQUENTIAL)
WITH_TESTS = $(sort $(patsubst %/,./%,$(dir $(shell find cmd internal -name '*_test.go' -not -path '*/testdata/*'))))
CONCURRENT = $(filter-out $(WITHOUT_RACE),$(WITH_TESTS))
SIMULATIONS := $(WITHOUT_RACE) ./internal/clustertest/ordinary
# The other packages that have heavy tests. `make test-all` fails if one is missing here.
HEAVY := $(addprefix ./internal/,gateway models/exchange schedule)

END_TO_END = $(PARTS) $(PLAIN) $(REPORT) -parallel 8
# Tests in a network of their own cannot download anything, so their prepare step must have done that.
OWN_NETWORK := -exec $(CURDIR)/tools/own-network.sh

prepare-short: .cache/bin/testreport
	@echo '== Setting up an Ollama, and compiling the tests'
	@$(STEPS_AT_ONCE) short-engine short-compile

short-engine:
	@tools/engine.sh

short-compile:
	@$(PLAIN) $(COMPILE) ./...

run-short:
	@echo '== Testing the packages'
	@OLLAMAMAX_TIERS=short $(PLAIN) $(REPORT) $(SIMULATED) -p 4 $(COMMANDS) $(LONGEST) $(PACKAGES) ./e2e/parity/... ./e2e/conformance
	@echo '== Testing the program with a real Ollama'
	@OLLAMAMAX_TIERS=short $(END_TO_END) $(OWN_NETWORK) ./e2e

# Races are detected in all code, and the misuse of unsafe pointers in ours. These flags replace the one in GOFLAGS, so they repeat it.
RACE := -race -gcflags='all=-dwarf=false -d=checkptr=0' -gcflags=./...=-dwarf=false
prepare-race: .cache/bin/testreport
	@$(COMPILE) $(RACE) $(CONCURRENT) $(COMMANDS)

# Go's race detector crashes when two threads fire timers of one synctest bubble at once (golang/go#78156), so each package gets
# one thread. The detector finds races by missing synchronization, and does not need goroutines to run at the same moment.
# A package's tests take turns, because sharing this thread costs them a fifth more CPU time.
UNDER_RACE = $(REPORT) $(SIMULATED) $(RACE) -cpu 1 -p 4 -parallel 1
run-race:
	@echo '== Testing under the race detector'
	@OLLAMAMAX_TIERS=long $(UNDER_RACE) $(LONGEST) $(CONCURRENT)
	@OLLAMAMAX_TIERS=short $(UNDER_RACE) $(COMMANDS)

prepare-sim: .cache/bin/testreport clients
	@$(PLAIN) $(COMPILE) $(SIMULATIONS) $(HEAVY)

run-sim:
	@echo '== Running the simulations'
	@OLLAMAMAX_TIERS=long,heavy $(PARTS) $(PLAIN) $(REPORT) $(SIMULATED) $(SIMULATIONS)
	@OLLAMAMAX_TIERS=heavy $(PARTS) $(PLAIN) $(REPORT) $(SIMULATED) $(HEAVY)

prepare-browser prepare-releases: prepare-e2e
prepare-e2e: prepare-parity parts
	@$(MAKE) --no-print-directory package PLATFORMS=linux/amd64

run-e2e:
	@echo '== Testing end to end'
	@OLLAMAMAX_TIERS=e2e $(END_TO_END) $(OWN_NETWORK) ./e2e

# These tests compute more than they wait. If eight browsers start at once on two busy cores, a page can take over a minute to open.
run-browser:
	@echo '== Testing in a browser'
	@OLLAMAMAX_TIERS=browser $(END_TO_END) $(OWN_NETWORK) -parallel 4 ./e2e

run-releases:
	@echo '== Testing with earlier releases'
	@OLLAMAMAX_TIERS=releases $(END_TO_END) $(OWN_NETWORK) ./e2e

prepare-parity: .cache/bin/testreport engine
	@$(PLAIN) $(COMPILE) ./cmd/... ./e2e/...

run-parity:
	@echo '== Comparing with Ollama alone'
	@OLLAMAMAX_TIERS=parity $(END_TO_END) ./e2e/parity
	@OLLAMAMAX_TIERS=parity $(END_TO_END) $(OWN_NETWORK) ./e2e/conformance
	@OLLAMAMAX_TIERS=parity $(END_TO_END) $(OWN_NETWORK) ./e2e/checkpoints

prepare-tools: .cache/bin/testreport
	@cd tools && $(PLAIN) $(COMPILE) ./...
	@cd bench && $(PLAIN) $(COMPILE) ./...

run-tools:
	@echo '== Testing the build tools'
	@cd tools && $(PLAIN) $(REPORT) ./...
	@cd bench && $(PLAIN) $(REPORT) ./...

.cache/bin/testreport: $(wildcard tools/testreport/*.go)
	@$(PLAIN) $(GO) build -C tools -o ../$@ ./testreport
	@touch $@

include tools/ci.mk
