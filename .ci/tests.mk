# Tests beyond "make test" and "make test-real".

.PHONY: test-race-product test-guarded test-install test-bare test-bare-user test-race test-race-first test-race-second test-race-rest
.PHONY: test-race-short test-long test-long-only

# The real-time tests of these packages start muster. Those of compat belong to "make check-compat".
START_MUSTER := ./cmd/testing/e2e/process ./cmd/internal/cli ./cmd/testing/bench ./transport/client
test-race-product: build $(TESTRUN) ## run the real-time tests against a muster that has the race detector; ONLY=PATTERN selects tests
	@selection=$$($(TESTRUN) real $(START_MUSTER)); \
	MUSTER_REAL_TIME=1 RACE='$(RACE)' .ci/raced $(GO_TEST) -count=1 -p 1 -parallel 3 -timeout 1h $$selection $(if $(ONLY),-run '$(value ONLY)') $(REPORT)

test-guarded: build $(TESTRUN) ## run only the tests that need a tool or a privilege, with the race detector
	@selection=$$($(TESTRUN) guarded $$($(PACKAGES))); \
	MUSTER_REAL_TIME=1 $(TEST_ENV) $(TEST_RACE) -p 1 -timeout 30m $$selection $(REPORT)

test-install: ## check that the binaries of "make install" and "make dist", from a clone of HEAD, run a job
	MUSTER_LONG=1 go test -vet=off -v -count=1 -run '^TestInstall_' ./deploy

# A Python without modules is what misleads guards, so one of the runs keeps it.
test-bare: ## run test, test-install and test-guarded with only the tools that the README lists; needs root and Debian
	.ci/bare --user nobody make --no-print-directory test test-install
	.ci/bare --cc --python make --no-print-directory test-guarded

test-bare-user:
	.ci/bare --cc --user nobody make --no-print-directory test-guarded test-install

# The state machine starts no goroutine and takes no lock, which lint checks, so its own tests need no race detector. The simulation has
# "make sim-race". The clusters of inprocess take six times as long with the detector, so their tests run in two halves.
NOT_IN_RACE_REST := ./fsm ./cmd/testing/lint ./cmd/testing/e2e/simulation ./cmd/testing/e2e/inprocess
# In virtual time, two processors can fire timers at once, and the detector then crashes on a check of its own (golang/go#78156).
# It needs no second processor to find races.
ON_ONE_PROCESSOR := -cpu 1 -timeout 1h

# The first line runs no test. It compiles what the three runs would otherwise each compile at the same time.
test-race: build $(TESTRUN) ## run the tests of "make test" with the race detector; needs a C compiler
	@GOGC=$(RARE_GC) $(TEST_RACE) -run '^$$' ./cmd/testing/e2e/inprocess >/dev/null
	@$(MAKE) --no-print-directory -j3 test-race-first test-race-second test-race-rest

test-race-first:
	@$(TEST_RACE) $(ON_ONE_PROCESSOR) -run '^Test[A-M]' ./cmd/testing/e2e/inprocess $(REPORT)

test-race-second:
	@$(TEST_RACE) $(ON_ONE_PROCESSOR) -skip '^Test[A-M]' ./cmd/testing/e2e/inprocess $(REPORT)

test-race-rest:
	@$(TEST_ENV) $(TEST_RACE) $(ON_ONE_PROCESSOR) $$($(PACKAGES) | grep -vxF $(addprefix -e ,$(NOT_IN_RACE_REST))) $(REPORT)

test-race-short: build $(TESTRUN) ## run the tests of Raft, the leader, the transport and the agent with the race detector
	@$(TEST_ENV) $(TEST_RACE) $(ON_ONE_PROCESSOR) ./raftnode/... ./system/... ./transport/... ./cmd/internal/host/... $(REPORT)

test-long: build cdi-hook $(TESTRUN) ## run all tests, also those that take minutes
	CGO_ENABLED=1 MUSTER_LONG=1 go test -race -count=1 -p 1 -timeout 3h ./... $(REPORT)
	MUSTER_LONG=1 go test -count=1 -timeout 10m -run '^TestReconnectStorm_10000Sessions$$' ./cmd/testing/e2e/process
	@$(MAKE) --no-print-directory test-upgrade test-too-old test-old-keepers test-migration
	MUSTER_LONG=1 $(MAKE) --no-print-directory test-browser

# The tests that it leaves out have targets of their own. One package runs at a time, since many of these tests fill the machine.
test-long-only: build cdi-hook $(TESTRUN) ## run only the tests that take minutes or have a long form, without the race detector
	@selection=$$($(TESTRUN) long $$($(PACKAGES))); \
	MUSTER_LONG=1 $(TEST_ENV) $(GO_TEST) -count=1 -p 1 -timeout 3h \
		-skip '^Test(Mutants_|DiskMutants_|Gates_|Torture|Upgrade_|TooOld_|Install_)' $$selection $(REPORT)
