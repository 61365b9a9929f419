# The tiers of the tests. The Makefile includes this file, so paths start at the repository's root.
#
# A test chooses its tier itself: see internal/lib/testenv/tiers.go. Each tier NAME has two steps, so that nothing is compiled while a test
# with a deadline runs: prepare-NAME downloads and compiles, and run-NAME tests.
TIERS := race commands sim e2e browser releases parity tools

test:                         ## every package's short tests, a simulated cluster, and the built program with a real Ollama
	@tools/summary.sh $(STEPS_IN_TURN) prepare-short run-short
	@echo '`make test-all` adds the race detector, the commands in simulated clusters, the long simulations, the end-to-end and browser tests, old releases, parity, the build tools and the linters.'

test-all:                     ## make test, make lint and the tiers below
	@tools/summary.sh --all $(STEPS_IN_TURN) prepare-short run-short slower-tiers

test-race:                    ## the packages that have goroutines under the race detector, with their long tests except those of the commands
test-commands:                ## the commands, in simulated clusters
test-sim:                     ## the long simulations and computations
test-e2e:                     ## the built program and its packages with real engines, services and networks
test-browser:                 ## the web UI in Chromium
test-releases:                ## the data of every release, and upgrades of whole clusters
test-parity:                  ## some seeded days through nodes and against a real Ollama alone
test-tools:                   ## the modules of the build tools and the benchmark
$(TIERS:%=test-%): test-%:
	@tools/summary.sh $(STEPS_IN_TURN) prepare-$* run-$*

STEPS_IN_TURN = $(MAKE) --no-print-directory -j 1
.PHONY: test test-all slower-tiers $(TIERS:%=test-%) $(foreach tier,short $(TIERS),prepare-$(tier) run-$(tier))
.PHONY: short-engine short-compile tiers-in-turn sim-meanwhile

# The simulations have a virtual clock, so they can use the time in which the tests of real programs wait.
slower-tiers:
	@$(MAKE) --no-print-directory -j 2 lint $(TIERS:%=prepare-%)
	@$(MAKE) --no-print-directory -k -j 2 tiers-in-turn sim-meanwhile

tiers-in-turn:
	@$(STEPS_IN_TURN) $(filter-out run-sim,$(TIERS:%=run-%))

sim-meanwhile:
	@bash -o pipefail -c "nice -n 19 $(STEPS_IN_TURN) run-sim 2>&1 | sed -u '/passed so far/d; s/^/sim: /'"

REPORT = .cache/bin/testreport $(TEST) -json -count=1
LONG := OLLAMAMAX_LONG=1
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
# $(call folders_with,PATTERN) lists the packages whose source matches a pattern.
folders_with = $(sort $(patsubst %/,./%,$(dir $(shell grep -rlE --include='*.go' --exclude-dir=testdata '$(1)' cmd internal))))
CONCURRENT = $(filter-out $(SEQUENTIAL) $(COMMANDS) $(SCENARIOS),$(call folders_with,^func (Test|Fuzz|Example)))
# test-sim runs the long tests that test-race leaves out.
COMPUTING = $(filter $(CONCURRENT),$(call folders_with,testenv\.Computes))
SEQUENTIAL_LONG = $(filter $(SEQUENTIAL),$(call folders_with,testenv\.(Long|Computes)))

# The tests of e2e that are in none of these groups belong to test-e2e.
SMOKE := ^TestSmoke
IN_BROWSER = $(shell tools/tests-that-call.sh 'browser|browseAsOwner' e2e)
WITH_RELEASES = $(shell tools/tests-that-call.sh 'releaseProgram|buildRelease|eachRelease' e2e)
END_TO_END = $(LONG) $(PARTS) $(PLAIN) $(REPORT) -parallel 8
# Tests in a network of their own cannot download anything, so their prepare step must have done that.
OWN_NETWORK := -exec $(CURDIR)/tools/own-network.sh

prepare-short: .cache/bin/testreport
	@echo '== Setting up an Ollama, and compiling the tests'
	@$(MAKE) --no-print-directory -j 2 short-engine short-compile

short-engine:
	@tools/engine.sh --short

short-compile:
	@$(PLAIN) $(COMPILE) ./...

run-short:
	@echo '== Testing the packages'
	@$(PLAIN) $(REPORT) $(SIMULATED) -p 4 $(COMMANDS) $(LONGEST) $(PACKAGES) ./e2e/parity/...
	@echo '== Testing the program with a real Ollama'
	@$(END_TO_END) $(OWN_NETWORK) -run '$(SMOKE)' ./e2e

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
	@$(LONG) $(UNDER_RACE) $(LONGEST) $(CONCURRENT)
	@$(UNDER_RACE) $(COMMANDS)

prepare-commands: .cache/bin/testreport
	@$(PLAIN) $(COMPILE) $(COMMANDS)

run-commands:
	@echo '== Testing the commands'
	@$(LONG) $(PLAIN) $(REPORT) $(SIMULATED) $(COMMANDS)

prepare-sim: .cache/bin/testreport clients
	@$(PLAIN) $(COMPILE) $(SCENARIOS) $(COMPUTING) $(SEQUENTIAL_LONG)

run-sim:
	@echo '== Running the long simulations'
	@$(LONG) $(PLAIN) $(REPORT) $(SIMULATED) -timeout 80m $(SCENARIOS)
	@$(PARTS) $(PLAIN) $(REPORT) $(SIMULATED) -run '$(shell tools/tests-that-call.sh testenv.Computes internal)' $(COMPUTING)
	@$(PARTS) $(PLAIN) $(REPORT) -run '$(shell tools/tests-that-call.sh 'testenv.Long|testenv.Computes' internal)' $(SEQUENTIAL_LONG)

prepare-browser prepare-releases: prepare-e2e
prepare-e2e: prepare-parity parts
	@$(MAKE) --no-print-directory package PLATFORMS=linux/amd64

run-e2e:
	@echo '== Testing end to end'
	@$(END_TO_END) $(OWN_NETWORK) -skip '$(SMOKE)|$(IN_BROWSER)|$(WITH_RELEASES)' ./e2e

# These tests compute more than they wait. If eight browsers start at once on two busy cores, a page can take over a minute to open.
run-browser:
	@echo '== Testing in a browser'
	@$(END_TO_END) $(OWN_NETWORK) -parallel 4 -run '$(IN_BROWSER)' ./e2e

run-releases:
	@echo '== Testing with earlier releases'
	@$(END_TO_END) $(OWN_NETWORK) -run '$(WITH_RELEASES)' -skip '$(IN_BROWSER)' ./e2e

prepare-parity: .cache/bin/testreport engine
	@$(PLAIN) $(COMPILE) ./cmd/... ./e2e/...

run-parity:
	@echo '== Comparing with Ollama alone'
	@$(END_TO_END) ./e2e/parity
	@$(END_TO_END) $(OWN_NETWORK) ./e2e/checkpoints

prepare-tools: .cache/bin/testreport
	@cd tools && $(PLAIN) $(COMPILE) ./...
	@cd bench && $(PLAIN) $(COMPILE) ./...

run-tools:
	@echo '== Testing the build tools'
	@cd tools && $(PLAIN) ../$(REPORT) ./...
	@cd bench && $(PLAIN) ../$(REPORT) ./...

.cache/bin/testreport: tools/testreport/main.go
	@$(PLAIN) $(GO) build -C tools -o ../$@ ./testreport
	@touch $@
