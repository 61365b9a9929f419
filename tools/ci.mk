# What .ci/run adds to `make test`: the linters, and a part of each slower tier. tiers.mk includes this file.
#
# A test of the built program joins by naming the tier "ci". The simulations and the race detector take whole packages.
CI_SIMULATED := $(COMMANDS) ./internal/node
# The storm runs whole nodes under random faults, so the detector watches every component there.
CI_RACE := ./internal/clustertest/storm

.PHONY: ci ci-tiers ci-parts ci-sim ci-programs ci-lint ci-race ci-tools

ci:                           ## what every change must pass: runs .ci/run
	bash .ci/run

# In each pair, one step computes while the other mostly waits.
ci-tiers:
	@$(STEPS_AT_ONCE) ci-sim ci-parts
	@$(STEPS_AT_ONCE) ci-programs ci-lint
	@$(STEPS_IN_TURN) ci-race ci-tools

ci-sim:
	@echo '== Running the commands and whole nodes in simulated clusters'
	@OLLAMAMAX_TIERS=long $(PLAIN) $(REPORT) $(SIMULATED) $(CI_SIMULATED)

# The tests' machines get a copy of dist/, from which the tests of this tier install nothing.
ci-parts: clients chromium releases
	@tools/debian.sh --root
	@mkdir -p dist

ci-programs:
	@echo '== Testing the program with services, a browser and the previous release, and beside Ollama alone'
	@OLLAMAMAX_TIERS=ci $(END_TO_END) $(OWN_NETWORK) ./e2e
	@OLLAMAMAX_TIERS=ci $(END_TO_END) ./e2e/parity -seeds 2

ci-lint:
	@nice -n 19 $(STEPS_IN_TURN) lint

ci-race:
	@echo '== Testing under the race detector'
	@OLLAMAMAX_TIERS=long $(UNDER_RACE) $(CI_RACE)

ci-tools:
	@echo '== Testing the tool that reports on the tests'
	@cd tools && $(PLAIN) $(REPORT) ./testreport
