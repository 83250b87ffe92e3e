# The revision that "make test-upgrade" starts from: the last release before this commit, or without one the previous commit.
FROM ?= $(shell git describe --tags --abbrev=0 --match 'v[0-9]*' HEAD^ 2>/dev/null || echo HEAD^)
# The name under which "make formats" keeps its files.
RELEASE ?= unreleased

.PHONY: test-upgrade formats

test-upgrade: keeper ## run a job through a rolling upgrade from the binary of FROM (the last release), and back
	rm -rf .build/old && mkdir -p .build/old
	git archive '$(FROM)' | tar -x -C .build/old
	$(MAKE) -C .build/old keeper
	cd .build/old && go build -ldflags "-s -w -X main.version=old" -o muster ./cmd/muster
	MUSTER_LONG=1 MUSTER_OLD_BINARY=$(CURDIR)/.build/old/muster go test -vet=off -count=1 -run '^TestUpgrade_' ./cmd/muster/clustertest/process

formats: keeper ## keep data directories and state files of this binary for tests, under the name RELEASE (unreleased)
	go test -vet=off -count=1 -run '^TestFormats_' ./cmd/muster/clustertest/process -release '$(RELEASE)'
