SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Tools, checks and tests are compiled like the binary, so that each package is compiled once. Only the race detector needs cgo.
# The binary is stripped, and stack traces and profiles need no DWARF. Without it, the compiler takes a sixth less time.
export GOFLAGS := $(shell go env GOFLAGS 2>/dev/null) -trimpath -gcflags=all=-dwarf=false
export CGO_ENABLED := 0

# Any value runs "make test-real" with the race detector.
RACED ?=
# The directories whose tests it runs, and those that it leaves out.
DIRS ?= $$($(PACKAGES))
EXCEPT ?=

# "make install" writes below DESTDIR and PREFIX.
PREFIX ?= /usr/local
DESTDIR ?=

GENERATED := .build/generated
PYTHON_PACKAGE := deploy/python/muster

# The commit, as "muster version" prints it.
BUILT_FROM = $(shell commit=$$(git rev-parse HEAD 2>/dev/null) && echo "+$${commit:0:8}$$(git status --porcelain | sed -n '1s/.*/.dirty/p')")

# Other rules name the tools, so this file comes first.
-include .ci/tools.mk

# Rare garbage collections save a fifth of the time of the compiler, and of tests that only compute. Benchmarks, and tests that measure
# memory, keep the default.
RARE_GC := 400
build keeper lint regenerate test test-race test-race-short histories fuzz check-gates check-replay sim raft-search disk-search check-mutants sim-mutants raft-mutants disk-mutants check-compat check-planted: export GOGC := $(RARE_GC)
$(TOOLS)/% $(CURDIR)/.build/released/%: export GOGC := $(RARE_GC)

.PHONY: help help-all build install keeper test test-real lint generate regenerate demo cluster cluster-stop clean

# The targets that a newcomer needs.
EVERYDAY := build install demo cluster cluster-stop test test-real test-race lint generate sim clean

# "make help-all" lists a target under the first title whose pattern it matches.
HELP_GROUPS := \
	'Build and try=^(help.*|build|install|demo|cluster|cluster-stop|clean|generate|console-pictures)$$' \
	'Test=^test' \
	'Check the source=^(lint.*|vuln|check-(generate|console|compat))$$' \
	'Search for bugs=^(sim.*|raft-.*|disk-.*|check-.*|histories|fuzz|torture)$$' \
	'Measure=^(bench.*|failover|heal|soak)$$' \
	'Release=.'

help: ## list the everyday targets
	@for target in $(EVERYDAY); do printf '  make %-13s %s\n' $$target "$$(sed -n "s/^$$target:.*## //p" $(MAKEFILE_LIST))"; done
	@echo
	@echo '"make help-all" also lists the other tests, the searches for bugs, the benchmarks and the steps of a release.'

help-all: ## list all targets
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
test-real: build $(TESTRUN) ## run the tests that need real time, on an idle machine; RACED=1 adds the race detector: ten minutes
	@selection=$$($(TESTRUN) real $$(printf '%s\n' $(DIRS) | grep -vxF -e '' $(addprefix -e ,$(EXCEPT)))); \
	MUSTER_REAL_TIME=1 $(TEST_ENV) $(if $(RACED),$(TEST_RACE),$(GO_TEST)) -p 1 -timeout 30m $$selection $(REPORT)

# The last step bypasses the test cache, because these tests read every file of the tree.
lint: $(STATICCHECK) $(ACTIONLINT) ## check formatting, vet, staticcheck, the workflows, imports, purity and English
	@unformatted=$$(find . -name '*.go' -not -path './.*' -print0 | xargs -0 gofmt -l); \
	if [ -n "$$unformatted" ]; then echo "not formatted; run gofmt -w on:"; echo "$$unformatted"; exit 1; fi
	go vet ./...
	$(STATICCHECK) ./...
	$(ACTIONLINT) .github/workflows/*.yml
	go test -count=1 ./cmd/testing/lint

generate: regenerate ## generate the Go files below proto/ and the Python API from the .proto files
	find proto -name '*.pb.go' -delete
	cp -R $(GENERATED)/proto .
	cp $(GENERATED)/api.* $(PYTHON_PACKAGE)

# The output goes to a separate directory, so that a failure does not change the tree.
regenerate: $(BUF) $(PLUGINS)
	$(BUF) lint proto
	rm -rf $(GENERATED)
	PATH="$(TOOLS):$$PATH" $(BUF) generate proto --template .ci/tools/buf.gen.yaml --output $(GENERATED)
	$(BUF) build proto $(addprefix --path ,$(sort $(wildcard proto/muster/v1/*_service.proto))) \
		--as-file-descriptor-set --exclude-source-info --output $(GENERATED)/api.binpb
	go run ./deploy/python/stubs <$(GENERATED)/api.binpb >$(GENERATED)/api.pyi

demo: build ## watch a cluster survive the loss of its leader, a rank, an agent and a log file: half a minute
	go build -o .build/ ./cmd/testing/demo ./deploy/wordcount ./deploy/member ./deploy/examples/train
	.build/demo

cluster: build ## start three servers on this machine in the background, with their data in .muster/
	deploy/cluster.sh start

cluster-stop: ## stop the servers that "make cluster" started, and keep their data
	@deploy/cluster.sh stop

clean: cluster-stop ## remove everything that make created, also the data of "make cluster"
	rm -rf muster .build .muster

# All other targets. A copy of the source without .ci can still be built and installed.
-include .ci/tests.mk .ci/checks.mk .ci/search.mk .ci/bench.mk .ci/release.mk .ci/upgrade.mk .ci/guards.mk .ci/systemd.mk .ci/ways.mk
