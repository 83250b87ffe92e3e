SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Tools, checks and tests are compiled like the binary, so that each package is compiled once. Only the race detector needs cgo.
# The binary is stripped, and stack traces and profiles need no DWARF. Without it, the compiler takes a sixth less time.
export GOFLAGS := $(shell go env GOFLAGS 2>/dev/null) -trimpath -gcflags=all=-dwarf=false
export CGO_ENABLED := 0

# The duration of each fuzz test in "make fuzz".
FUZZTIME ?= 30s
# A pattern for the packages that it fuzzes.
FUZZ ?= .
# The number of histories in "make histories".
HISTORIES ?= 10000
# The seed of "make torture", where 0 draws one, and how often each kind of fault strikes its machines. A round takes about a minute.
SEED ?= 0
ROUNDS ?= 1

# Any value runs "make test-real" with the race detector.
RACED ?=

# The seeds of "make sim": a range such as 7-7, or a number of fresh ones. SIM has its other flags.
SEEDS ?= 1-100
RACED_SEEDS ?= 1-8
SIM ?=

# How long "make raft-search" and "make disk-search" run fresh seeds, unless they get a range such as 7-7. SEARCH has their other flags.
SEARCH_TIME ?= 2m
SEARCH_SEEDS ?=
SEARCH ?=

# The percentage of the trials that "make failover" runs.
FAILOVER ?= 100
# The same for "make heal".
HEAL ?= 100
# Flags of the other benchmarks; -h lists them.
BACKUP ?=
BENCH ?=
HOSTS ?=
SAVES ?=
SCALE ?=
SCHEDULER ?=
TRACE ?=
UPLOAD ?=
SOAK ?= 10m

# The version and the systems of "make dist". As in "muster version", a number that is not released yet gets the commit.
NUMBER = $(shell sed -n 's/^const release = "\(.*\)"/\1/p' cmd/internal/cli/version.go)
BUILT_FROM = $(shell commit=$$(git rev-parse HEAD 2>/dev/null) && echo "+$${commit:0:8}$$(git status --porcelain | sed -n '1s/.*/.dirty/p')")
VERSION ?= $(NUMBER)$(if $(filter %-dev,$(NUMBER)),$(BUILT_FROM))
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
# Its packages for Linux. With FORMATS= it builds only archives, and does not download nfpm.
FORMATS ?= deb rpm

# "make install" writes below DESTDIR and PREFIX.
PREFIX ?= /usr/local
DESTDIR ?=

TOOLS := $(CURDIR)/.build/tools
BUF := $(TOOLS)/buf
STATICCHECK := $(TOOLS)/staticcheck
# The path is relative, so that "make dist" also works in a directory whose name has a space.
NFPM := .build/tools/nfpm
GOVULNCHECK := $(TOOLS)/govulncheck
ACTIONLINT := $(TOOLS)/actionlint
TESTRUN := $(TOOLS)/testrun
PLUGINS := $(TOOLS)/protoc-gen-go $(TOOLS)/protoc-gen-go-grpc
NODE_TOOLS := .build/ui/node_modules
GENERATED := .build/generated
PYTHON_PACKAGE := deploy/python/muster
# The Python of "make wheel". It needs setuptools and wheel.
PYTHON ?= $(firstword $(wildcard /usr/bin/python3) python3)

.PHONY: help build install dist keeper test test-long lint generate check-generate regenerate demo torture failover heal bench bench-saves bench-hosts bench-scale bench-scheduler bench-upload soak benchmarks cluster cluster-stop fuzz histories clean

# Rare garbage collections save a fifth of the time of the compiler, and of tests that only compute. Benchmarks, and tests that measure
# memory, keep the default.
RARE_GC := 400
build keeper lint regenerate test test-race histories fuzz check-gates check-replay sim raft-search disk-search check-mutants sim-mutants raft-mutants disk-mutants check-compat: export GOGC := $(RARE_GC)
$(TOOLS)/% $(CURDIR)/.build/released/%: export GOGC := $(RARE_GC)

# "make help" lists a target under the first title whose pattern it matches.
HELP_GROUPS := \
	'Build and try=^(help|build|install|demo|cluster|cluster-stop|clean|generate|console-pictures)$$' \
	'Test=^test' \
	'Check the source=^(lint.*|vuln|check-(generate|console|compat))$$' \
	'Search for bugs=^(sim.*|raft-.*|disk-.*|check-.*|histories|fuzz|torture)$$' \
	'Measure=^(bench.*|failover|heal|soak)$$' \
	'Release=.'

help: ## list the targets
	@printf '%s\n' $(HELP_GROUPS) | awk -F = ' \
		NR == FNR { title[++groups] = $$1; pattern[groups] = $$2; next } \
		/^[a-z-]+:.*## / { \
			target = $$0; sub(/:.*/, "", target); sub(/.*## /, ""); \
			for (group = 1; target !~ pattern[group]; group++); \
			lines[group] = lines[group] sprintf("  make %-18s %s\n", target, $$0) \
		} \
		END { for (group = 1; group <= groups; group++) printf "%s:\n%s\n", title[group], lines[group] }' - $(MAKEFILE_LIST)

# In a checkout, the binary names its commit even if GOFLAGS turns that off for other projects.
build: keeper ## build the static binary ./muster
	go build $(if $(BUILT_FROM),-buildvcs=true) -ldflags "-s -w" -o muster ./cmd/muster

# Not every shell expands the ~ of PREFIX=~/.local.
INSTALLED = $(DESTDIR)$(patsubst ~/%,$(HOME)/%,$(PREFIX))

# Under sudo, PATH often lacks go. Then this installs the result of "make build". The rename keeps a service from running half a file.
install: $(if $(shell command -v go),build) ## install the binary and shell completions below PREFIX (/usr/local)
	@[ -x muster ] || { echo "cannot install: go is not in PATH; run make build first" >&2; exit 1; }
	install -D muster "$(INSTALLED)/bin/muster.new"
	mv -f "$(INSTALLED)/bin/muster.new" "$(INSTALLED)/bin/muster"
	./muster completion bash | install -D -m 644 /dev/stdin "$(INSTALLED)/share/bash-completion/completions/muster"
	./muster completion zsh | install -D -m 644 /dev/stdin "$(INSTALLED)/share/zsh/site-functions/_muster"
	./muster completion fish | install -D -m 644 /dev/stdin "$(INSTALLED)/share/fish/vendor_completions.d/muster.fish"

dist: build $(if $(FORMATS),$(NFPM)) ## build the archives and packages of a release for PLATFORMS in .build/dist, and the wheel if Python can
	@if $(PYTHON) -c 'import wheel, setuptools.config.pyprojecttoml' 2>/dev/null; then $(MAKE) --no-print-directory wheel; else \
		rm -f .build/dist/muster-*.whl; echo "the Python wheel is left out: install python3-setuptools and python3-wheel" >&2; fi
	FORMATS='$(FORMATS)' NFPM='$(CURDIR)/$(NFPM)' deploy/dist.sh .build/dist "$(VERSION)" $(PLATFORMS)

# The keeper of a rank is a program of its own, since it takes less memory than muster. The binary contains the last one that was built, so
# build it again before tests that start programs.
# With the stamp of a commit in it, each commit would invalidate the test binaries that contain it.
keeper:
	go build -buildvcs=false -tags alone -ldflags "-s -w" -o cmd/internal/child/keeper/binary/rank-keeper ./cmd/keeper

PACKAGES := go list ./... | sed 's/^muster/./'
# lint runs vet.
GO_TEST := go test -vet=off
# Muster has no unsafe pointers to check, and Raft's codec and the arithmetic of TLS share nothing. "make test-long" leaves none of these out.
RACE := -race -gcflags=all=-d=checkptr=0 -gcflags=github.com/hashicorp/go-msgpack/...=-race=false -gcflags=crypto/internal/fips140/...=-race=false
# By default, the race detector sleeps for a second at the end of each process.
# The flags of RACE replace those of GOFLAGS, so -dwarf=false is repeated.
TEST_RACE = CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GO_TEST) $(subst -d=checkptr=0,'-d=checkptr=0 -dwarf=false',$(RACE))

# MUSTER_TEST_MACHINE changes with the user and the installed tools, and invalidates the cached results of tests that need tools.
TEST_ENV = MUSTER_TEST_BINARY='$(CURDIR)/muster' \
	MUSTER_TEST_MACHINE="$$(id -u; IFS=:; stat -Lc %Y $$PATH /usr/lib/python3/dist-packages 2>/dev/null)"
# Only "go test -json" names the skipped tests. REPORT prints its output in the usual form, and lists those tests in a file.
REPORT = -json | $(TESTRUN) report .build/$@.skipped

# These come first, so that the other packages fill the time beside them.
LONGEST := ./cmd/testing/e2e/inprocess ./fsm ./raftnode ./cmd/testing/lint ./transport/client

# The time limit only ends a test that hangs.
test: build $(TESTRUN) ## run the tests that pass however slow the machine is
	@$(TEST_ENV) $(GO_TEST) -timeout 3h $(LONGEST) ./... $(REPORT)

# With -p 1, go neither tests nor compiles another package meanwhile.
.PHONY: test-real
test-real: build $(TESTRUN) ## run the tests that need real time, on an idle machine; RACED=1 adds the race detector: ten minutes
	@selection=$$($(TESTRUN) real $$($(PACKAGES))); \
	MUSTER_REAL_TIME=1 $(TEST_ENV) $(if $(RACED),$(TEST_RACE),$(GO_TEST)) -p 1 -timeout 30m $$selection $(REPORT)

# The real-time tests of these packages start muster. Those of compat belong to "make check-compat".
START_MUSTER := ./cmd/testing/e2e/process ./cmd/internal/cli ./cmd/testing/bench ./transport/client
.PHONY: test-race-product
test-race-product: build $(TESTRUN) ## run the real-time tests against a muster that has the race detector; ONLY=PATTERN selects tests
	@selection=$$($(TESTRUN) real $(START_MUSTER)); \
	MUSTER_REAL_TIME=1 RACE='$(RACE)' .ci/raced $(GO_TEST) -count=1 -p 1 -parallel 3 -timeout 1h $$selection $(if $(ONLY),-run '$(value ONLY)') $(REPORT)

.PHONY: test-guarded test-install test-bare test-bare-user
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
.PHONY: test-race test-race-first test-race-second test-race-rest
test-race: build $(TESTRUN) ## run the tests of "make test" with the race detector; needs a C compiler
	@GOGC=$(RARE_GC) $(TEST_RACE) -run '^$$' ./cmd/testing/e2e/inprocess >/dev/null
	@$(MAKE) --no-print-directory -j3 test-race-first test-race-second test-race-rest

test-race-first:
	@$(TEST_RACE) $(ON_ONE_PROCESSOR) -run '^Test[A-M]' ./cmd/testing/e2e/inprocess $(REPORT)

test-race-second:
	@$(TEST_RACE) $(ON_ONE_PROCESSOR) -skip '^Test[A-M]' ./cmd/testing/e2e/inprocess $(REPORT)

test-race-rest:
	@$(TEST_ENV) $(TEST_RACE) $(ON_ONE_PROCESSOR) $$($(PACKAGES) | grep -vxF $(addprefix -e ,$(NOT_IN_RACE_REST))) $(REPORT)

test-long: build cdi-hook $(TESTRUN) ## run all tests, also those that take minutes
	CGO_ENABLED=1 MUSTER_LONG=1 go test -race -count=1 -p 1 -timeout 3h ./... $(REPORT)
	MUSTER_LONG=1 go test -count=1 -timeout 10m -run '^TestReconnectStorm_10000Sessions$$' ./cmd/testing/e2e/process
	@$(MAKE) --no-print-directory test-upgrade
	MUSTER_LONG=1 $(MAKE) --no-print-directory test-browser

# The tests that it leaves out have targets of their own. One package runs at a time, since many of these tests fill the machine.
.PHONY: test-long-only
test-long-only: build cdi-hook $(TESTRUN) ## run only the tests that take minutes or have a long form, without the race detector
	@selection=$$($(TESTRUN) long $$($(PACKAGES))); \
	MUSTER_LONG=1 $(TEST_ENV) $(GO_TEST) -count=1 -p 1 -timeout 3h \
		-skip '^Test(Mutants_|DiskMutants_|Gates_|Torture|Upgrade_|Install_)' $$selection $(REPORT)

# The last step bypasses the test cache, because these tests read every file of the tree.
lint: $(STATICCHECK) $(ACTIONLINT) ## check formatting, vet, staticcheck, the workflow, imports, purity and English
	@unformatted=$$(find . -name '*.go' -not -path './.*' -print0 | xargs -0 gofmt -l); \
	if [ -n "$$unformatted" ]; then echo "not formatted; run gofmt -w on:"; echo "$$unformatted"; exit 1; fi
	go vet ./...
	$(STATICCHECK) ./...
	$(ACTIONLINT) .github/workflows/*.yml
	go test -count=1 ./cmd/testing/lint

# Its result changes with the database, so it is not part of .ci/run.
.PHONY: vuln
vuln: keeper $(GOVULNCHECK) ## check the binary's code for known vulnerabilities; needs the network, or a copy of the database in VULNDB
	@code=0; $(GOVULNCHECK) $(if $(VULNDB),-db '$(VULNDB)') ./cmd/muster ./cmd/keeper || code=$$?; \
	if [[ $$code != [03] ]]; then echo "nothing was checked; if the database is unreachable, copy it and set VULNDB=file:///PATH" >&2; fi; \
	exit $$code

.PHONY: lint-python
lint-python: ## check new Python files with ruff and mypy; needs both, or micromamba
	.ci/lint-python
	.ci/lint-python-test

generate: regenerate ## generate the Go files below proto/ and the Python API from the .proto files
	find proto -name '*.pb.go' -delete
	cp -R $(GENERATED)/proto .
	cp $(GENERATED)/api.* $(PYTHON_PACKAGE)

check-generate: regenerate ## check that the generated files are up to date
	@diff -ru --exclude='*.proto' proto/muster $(GENERATED)/proto/muster || \
		{ echo "proto/ (-) differs from what its .proto files make (+); run make generate"; exit 1; }
	@for file in api.binpb api.pyi; do cmp $(PYTHON_PACKAGE)/$$file $(GENERATED)/$$file || \
		{ echo "the Python API differs from what the .proto files make; run make generate"; exit 1; }; done

# The output goes to a separate directory, so that a failure does not change the tree.
regenerate: $(BUF) $(PLUGINS)
	$(BUF) lint proto
	rm -rf $(GENERATED)
	PATH="$(TOOLS):$$PATH" $(BUF) generate proto --template .ci/tools/buf.gen.yaml --output $(GENERATED)
	$(BUF) build proto $(addprefix --path ,$(sort $(wildcard proto/muster/v1/*_service.proto))) \
		--as-file-descriptor-set --exclude-source-info --output $(GENERATED)/api.binpb
	go run ./deploy/python/stubs <$(GENERATED)/api.binpb >$(GENERATED)/api.pyi

# VERSION in Python's form: v1.2.3 is 1.2.3, v1.2.3-dev+abc is 1.2.3.dev0+abc, v1.2.3-4-gabc is 1.2.3+4.gabc, and abc is 0+abc.
WHEEL_VERSION = $(shell echo '$(VERSION)' | sed -E -e 's/^v([0-9.]+(-?(alpha|beta|rc)\.?[0-9]+|-dev)?)[-+]?/\1+/' -e '/\+/!s/^/0+/' -e 's/\+$$//')

# setuptools writes beside its sources, so it gets a copy.
.PHONY: wheel
wheel: ## build the Python package in .build/dist
	rm -rf .build/wheel .build/dist/muster-*.whl && mkdir -p .build/wheel .build/dist
	cp -R $(PYTHON_PACKAGE) deploy/python/hydra_plugins LICENSE .build/wheel
	sed 's/^version = .*/version = "$(WHEEL_VERSION)"/' deploy/python/pyproject.toml >.build/wheel/pyproject.toml
	cd .build/wheel && $(PYTHON) -c 'from setuptools import build_meta; build_meta.build_wheel("$(CURDIR)/.build/dist")' >build.log

.PHONY: check-console test-browser console-pictures
check-console: $(BUF) $(NODE_TOOLS) ## check the types of the console against the API, and its copy of Preact; needs npm
	cmp $(NODE_TOOLS)/preact/dist/preact.mjs cmd/internal/console/static/preact.js
	cmp $(NODE_TOOLS)/preact/LICENSE cmd/internal/console/static/preact-license.txt
	$(BUF) generate proto --template .ci/tools/ui/buf.gen.yaml
	$(NODE_TOOLS)/.bin/tsc --project .ci/tools/ui

test-browser: build $(NODE_TOOLS) ## test the console in Chromium, and keep pictures in .build/console; needs npm
	cd cmd/testing/e2e/browser && MUSTER_REAL_TIME=1 go test -v -count=1 -parallel 3 -timeout 15m

console-pictures: build ## make the pictures of deploy/docs/guides/console.md again
	cd cmd/testing/e2e/browser && MUSTER_REAL_TIME=1 go test -count=1 -run '^TestPictures' -pictures $(CURDIR)/deploy/docs/guides/console

demo: build ## show a job, a killed leader, a job that heals itself, a repaired server and a restore, with real processes: half a minute
	go build -o .build/ ./cmd/testing/demo ./deploy/wordcount ./deploy/member ./deploy/examples/train
	.build/demo

torture: ## check real processes while leaders, agents and, as root, machines and networks fail: two minutes
	MUSTER_LONG=1 go test -vet=off -v -count=1 -timeout $$((8 + 2 * $(ROUNDS)))m -run '^TestTorture' ./cmd/testing/e2e/process \
		-seed $(SEED) -rounds $(ROUNDS)

failover: benchmarks ## measure leader changes, and those of etcd: 15 minutes, or FAILOVER (100) percent of that
	.build/bench failover -percent $(FAILOVER)

# The environment is that of need.Conda. Without it and micromamba, the benchmark uses the torch of python3.
HEAL_TORCH = $(or $(MUSTER_TEST_CONDA),$(or $(filter /%,$(XDG_CACHE_HOME)),$(HOME)/.cache)/muster-test-conda)/torch
.PHONY: heal-torch
heal-torch:
	@[ -x '$(HEAL_TORCH)/bin/python' ] || ! command -v micromamba >/dev/null || micromamba create --quiet --yes --prefix '$(HEAL_TORCH)' \
		--override-channels --channel conda-forge python=3.12 pytorch-cpu torchvision lightning accelerate transformers

heal: benchmarks heal-torch ## measure how soon jobs run again after failures, also with PyTorch and torchrun: 15 minutes, or HEAL (100) percent of that
	PATH='$(HEAL_TORCH)/bin':"$$PATH" .build/bench heal -percent $(HEAL)

bench: benchmarks ## compare joins, heartbeats and watches with etcd: 6 minutes
	.build/bench compare $(BENCH)

bench-hosts: benchmarks ## measure a pool of 15,625 hosts with 1,000,000 ranks, and how soon a world starts: 15 minutes
	.build/bench hosts $(HOSTS)

.PHONY: bench-overload
bench-overload: benchmarks ## time one person's writes while another floods the leader, and compare with etcd: 18 minutes
	.build/bench overload $(OVERLOAD)

bench-upload: benchmarks ## measure submits of 1,000 small files, and an upload of 200 MiB: one minute
	.build/bench upload $(UPLOAD)

.PHONY: bench-goodput
bench-goodput: build heal-torch ## compare the useful share of a training under crashes and hangs with torchrun, and time --watch-collectives: 14 minutes
	PATH='$(HEAL_TORCH)/bin':"$$PATH" go run ./cmd/testing/bench goodput $(BENCH_GOODPUT)

.PHONY: bench-jobs
bench-jobs: build ## compare the rate of one-line jobs with xargs and, as root, with Slurm: 7 minutes
	go run ./cmd/testing/bench jobs $(BENCH_JOBS)

.PHONY: bench-images
bench-images: build cdi-hook ## time jobs in images, and compare a pull with skopeo and umoci: 3 minutes, 9 GiB of disk
	go run ./cmd/testing/bench images $(BENCH_IMAGES)

.PHONY: bench-sbatch
bench-sbatch: build ## time sbatch, srun and squeue and, as root, compare them with Slurm: two minutes
	go run ./cmd/testing/bench sbatch $(BENCH_SBATCH)

bench-scale: benchmarks ## measure fleets of 1,000 to 1,000,000 procs: 7 minutes
	.build/bench scale $(SCALE)

.PHONY: bench-storm
bench-storm: build ## kill the leader of 4,096 to 65,536 hosts: at most 10 minutes each
	go run ./cmd/testing/bench storm $(STORM)

bench-saves: build ## measure scheduled saves of 1,000,000 procs, and how soon a new server votes: 4 minutes
	go run ./cmd/testing/bench saves $(SAVES)

.PHONY: bench-backup
bench-backup: benchmarks ## save and restore 1 GiB of environments, and compare with etcd: five minutes, 10 GiB of memory
	.build/bench backup $(BACKUP)

bench-scheduler: ## replay the CSV file TRACE in virtual time; or 20,000 random jobs, and time plans for 10,000 hosts: 7 minutes
	go run ./cmd/testing/bench scheduler $(if $(TRACE),-trace '$(TRACE)') $(SCHEDULER)

soak: benchmarks ## check that the leader stays under full load for SOAK (10m)
	.build/bench soak -duration $(SOAK)

# The benchmarks of etcd are a module of their own, so that Muster does not depend on etcd.
benchmarks: build
	go build -o .build/ ./cmd/testing/bench
	cd cmd/testing/bench/etcd && go build -o $(CURDIR)/.build/ .

cluster: build ## start three servers on this machine in the background, with their data in .muster/
	deploy/cluster.sh start

cluster-stop: ## stop the servers that "make cluster" started, and keep their data
	@deploy/cluster.sh stop

# The flag for a runtime on which a seed repeats. It has no effect if the installed Go does not allow that.
REPLAY = "$$(go run muster/cmd/testing/replay/overlay '$(CURDIR)/.build/replay/$@')"

.PHONY: check-replay sim sim-race check-mutants sim-mutants
check-replay: ## test the runtime on which the seeds of sim and raft-search repeat
	MUSTER_LONG=1 $(GO_TEST) -count=1 ./cmd/testing/replay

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

.PHONY: raft-search raft-mutants
raft-search: ## search for violations of Raft's invariants under faults, in virtual time, for SEARCH_TIME (2m)
	cd raftnode && $(GO_TEST) $(REPLAY) -count=1 -timeout 0 -run '^TestSearch$$' \
		-search.time '$(SEARCH_TIME)' -search.seeds '$(SEARCH_SEEDS)' -search.traces '$(CURDIR)/.build/raft-search' $(SEARCH)

raft-mutants: ## check that the search catches each missing workaround, and faults that are planted in Raft: 20 minutes
	cd raftnode && MUSTER_LONG=1 go test -vet=off -count=1 -timeout 0 -run '^TestMutants_AreCaught' $(SEARCH)

# With MUSTER_LONG, the files are in memory if the machine has room.
.PHONY: disk-search disk-mutants
disk-search: ## search for writes that damaged files lose, with both log stores, for SEARCH_TIME (2m)
	cd raftnode && MUSTER_LONG=1 $(GO_TEST) $(REPLAY) -count=1 -timeout 0 -run '^TestDiskSearch$$' \
		-search.time '$(SEARCH_TIME)' -search.seeds '$(SEARCH_SEEDS)' -search.traces '$(CURDIR)/.build/disk-search' $(SEARCH)

disk-mutants: ## check that the disk search catches each missing check of the files: half an hour
	cd raftnode && MUSTER_LONG=1 go test -vet=off -count=1 -timeout 0 -run '^TestDiskMutants_AreCaught' $(SEARCH)

.PHONY: check-gates
check-gates: ## check that a golden log depends on each use of a released gate: two minutes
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

clean: cluster-stop ## remove everything that these targets created, also the data of "make cluster"
	rm -rf muster .build .muster

# The targets that compare this tree with the releases.
include $(wildcard .ci/*.mk)

$(TESTRUN): $(wildcard cmd/testing/testrun/*.go cmd/testing/bulk/*.go cmd/testing/need/*.go)
	go build -o $@ ./cmd/testing/testrun

# The tools have modfiles of their own, so that Muster does not depend on them.

$(BUF): .ci/tools/buf/go.mod .ci/tools/buf/go.sum
	go build -modfile=.ci/tools/buf/go.mod -o $@ github.com/bufbuild/buf/cmd/buf

$(NODE_TOOLS): .ci/tools/ui/package.json .ci/tools/ui/package-lock.json
	mkdir -p $(@D) && cp $^ $(@D)
	cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund
	touch $@

$(STATICCHECK): .ci/tools/staticcheck/go.mod .ci/tools/staticcheck/go.sum
	go build -modfile=.ci/tools/staticcheck/go.mod -o $@ honnef.co/go/tools/cmd/staticcheck

$(NFPM): .ci/tools/nfpm/go.mod .ci/tools/nfpm/go.sum
	go build -modfile=$< -o $@ github.com/goreleaser/nfpm/v2/cmd/nfpm

$(GOVULNCHECK): .ci/tools/govulncheck/go.mod .ci/tools/govulncheck/go.sum
	go build -modfile=$< -o $@ golang.org/x/vuln/cmd/govulncheck

$(ACTIONLINT): .ci/tools/actionlint/go.mod .ci/tools/actionlint/go.sum
	go build -modfile=$< -o $@ github.com/rhysd/actionlint/cmd/actionlint

.PHONY: cdi-hook
cdi-hook: $(TOOLS)/nvidia-cdi-hook

$(TOOLS)/nvidia-cdi-hook: .ci/tools/cdi-hook/go.mod .ci/tools/cdi-hook/go.sum
	CGO_ENABLED=1 CGO_CFLAGS=-w go build -modfile=$< -o $@ github.com/NVIDIA/nvidia-container-toolkit/cmd/nvidia-cdi-hook

$(TOOLS)/protoc-gen-go: .ci/tools/gen/go.mod .ci/tools/gen/go.sum
	go build -modfile=.ci/tools/gen/go.mod -o $@ google.golang.org/protobuf/cmd/protoc-gen-go

$(TOOLS)/protoc-gen-go-grpc: .ci/tools/gen/go.mod .ci/tools/gen/go.sum
	go build -modfile=.ci/tools/gen/go.mod -o $@ google.golang.org/grpc/cmd/protoc-gen-go-grpc
