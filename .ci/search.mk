# Searches for bugs, and the mutants that show what each search can find.

# The duration of each fuzz test in "make fuzz".
FUZZTIME ?= 30s
# A pattern for the packages that it fuzzes.
FUZZ ?= .
# The number of histories in "make histories".
HISTORIES ?= 10000
# The seed of "make torture", where 0 draws one, and how often each kind of fault strikes its machines. A round takes about a minute.
SEED ?= 0
ROUNDS ?= 1

# The seeds of "make sim": a range such as 7-7, or a number of fresh ones. SIM has its other flags.
SEEDS ?= 1-100
RACED_SEEDS ?= 1-8
SIM ?=

# How long "make raft-search" and "make disk-search" run fresh seeds, unless they get a range such as 7-7. SEARCH has their other flags.
SEARCH_TIME ?= 2m
SEARCH_SEEDS ?=
SEARCH ?=

.PHONY: check-replay sim sim-race check-mutants sim-mutants raft-search raft-mutants disk-search disk-mutants check-gates histories fuzz
.PHONY: torture

# The flag for a runtime on which a seed repeats. It has no effect if the installed Go does not allow that.
REPLAY = "$$(go run muster/cmd/testing/replay/overlay '$(CURDIR)/.build/replay/$@')"

check-replay: ## test the runtime on which the seeds of sim and raft-search repeat
	MUSTER_LONG=1 $(GO_TEST) -count=1 -timeout 1h ./cmd/testing/replay

# The test prints as it goes only if it runs in the directory of its package.
sim: ## simulate servers, agents and users under faults for SEEDS (1-100), in virtual time: five minutes
	cd cmd/testing/e2e/simulation && $(GO_TEST) $(REPLAY) -count=1 -timeout 0 -run '^TestSeeds$$' \
		-seeds '$(SEEDS)' -timelines '$(CURDIR)/.build/sim' $(SIM)

sim-race: ## simulate RACED_SEEDS (1-8) with the race detector: two minutes
	cd cmd/testing/e2e/simulation && $(TEST_RACE) -count=1 -timeout 0 -run '^TestSeeds$$' \
		-seeds '$(RACED_SEEDS)' -timelines '$(CURDIR)/.build/sim' $(SIM)

check-mutants: ## check that the mutants of sim-mutants, raft-mutants and disk-mutants compile: two minutes
	MUSTER_LONG=1 go test -vet=off -count=1 -timeout 1h -run '^TestMutants_Compile' ./cmd/testing/e2e/simulation ./raftnode

sim-mutants: ## check that the simulation catches each of some faults that are planted in the source: 35 minutes
	cd cmd/testing/e2e/simulation && MUSTER_LONG=1 go test -vet=off -count=1 -timeout 0 -run '^TestMutants_AreCaught' $(SIM)

raft-search: ## search for violations of Raft's invariants under faults, in virtual time, for SEARCH_TIME (2m)
	cd raftnode && $(GO_TEST) $(REPLAY) -count=1 -timeout 0 -run '^TestSearch$$' \
		-search.time '$(SEARCH_TIME)' -search.seeds '$(SEARCH_SEEDS)' -search.traces '$(CURDIR)/.build/raft-search' $(SEARCH)

raft-mutants: ## check that the search catches each missing workaround, and faults that are planted in Raft: 20 minutes
	cd raftnode && MUSTER_LONG=1 go test -vet=off -count=1 -timeout 0 -run '^TestMutants_AreCaught' $(SEARCH)

# With MUSTER_LONG, the files are in memory if the machine has room.
disk-search: ## search for writes that damaged files lose, with both log stores, for SEARCH_TIME (2m)
	cd raftnode && MUSTER_LONG=1 $(GO_TEST) $(REPLAY) -count=1 -timeout 0 -run '^TestDiskSearch$$' \
		-search.time '$(SEARCH_TIME)' -search.seeds '$(SEARCH_SEEDS)' -search.traces '$(CURDIR)/.build/disk-search' $(SEARCH)

disk-mutants: ## check that the disk search catches each missing check of the files: half an hour
	cd raftnode && MUSTER_LONG=1 go test -vet=off -count=1 -timeout 0 -run '^TestDiskMutants_AreCaught' $(SEARCH)

check-gates: ## check that golden logs hold the new and the old path of each released gate
	MUSTER_LONG=1 go test -vet=off -count=1 -timeout 1h -run '^TestGates_' ./fsm

histories: ## test HISTORIES (10,000) random histories of 200 log entries
	go test -vet=off -count=1 -timeout 80m -run '^TestHistories$$' ./fsm -histories $(HISTORIES)

# Sometimes go test reports the regular end of the fuzz time as a failure. It prints that message only if no input has failed.
FUZZ_TIME_ENDED := ^ *context deadline exceeded$$
fuzz: ## run every fuzz test for FUZZTIME (30s), one after the other
	@mkdir -p .build; \
	grep -roE --include='*_test.go' '^func Fuzz\w*' $$(ls -d */) | sed -E 's|(.*)/.*:func|./\1|' | grep -E '$(FUZZ)' | \
	while read -r package test; do \
		echo "== $$package $$test"; \
		go test -vet=off -run '^$$' -fuzz "^$$test\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 20x "$$package" </dev/null | tee .build/fuzz.log || \
			grep -q '$(FUZZ_TIME_ENDED)' .build/fuzz.log; \
	done

torture: ## check real processes while leaders, agents and, as root, machines and networks fail: two minutes
	MUSTER_LONG=1 go test -vet=off -v -count=1 -timeout $$((8 + 2 * $(ROUNDS)))m -run '^TestTorture' ./cmd/testing/e2e/process \
		-seed $(SEED) -rounds $(ROUNDS)
