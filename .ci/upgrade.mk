# The release that "make test-upgrade" starts from.
FROM ?= 72d4c91
# The release with the earlier format, which needs a migration.
EARLIER := 5adcc2c

# A tree is kept under its commit, since FROM may be a name that moves. Without the commit, the recipe below gets the name.
released_tree = $(CURDIR)/.build/released/$(shell git rev-parse --quiet --verify '$(1)^{commit}' 2>/dev/null || echo '$(1)')
OLD_TREE := $(call released_tree,$(FROM))
EARLIER_TREE := $(call released_tree,$(EARLIER))

.PHONY: test-upgrade formats

test-upgrade: build $(OLD_TREE)/muster $(EARLIER_TREE)/muster ## test upgrades from the releases, with their servers, agents and clients; needs git history
	MUSTER_LONG=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' MUSTER_OLD_BINARY='$(OLD_TREE)/muster' MUSTER_EARLIER_BINARY='$(EARLIER_TREE)/muster' \
		go test -vet=off -count=1 -run '^TestUpgrade_' ./cmd/muster/clustertest/process

# The version tells the binary from that of this tree. The earliest release has no small keeper.
$(CURDIR)/.build/released/%/muster:
	@git cat-file -e '$*^{commit}' 2>/dev/null || { \
		echo "cannot build the release $*: this checkout lacks its commit; run 'git fetch --unshallow', or use a full clone" >&2; exit 1; }
	rm -rf '$(@D)' && mkdir -p '$(@D)'
	git archive '$*' | tar -x -C '$(@D)'
	if [ -d '$(@D)/cmd/muster/keeper' ]; then $(MAKE) -C '$(@D)' keeper; fi
	cd '$(@D)' && go build -buildvcs=false -ldflags "-s -w -X main.version=old" -o muster ./cmd/muster

formats: keeper ## keep data directories and state files of this binary for tests, under the name RELEASE
	go test -vet=off -count=1 -run '^TestFormats_' ./cmd/muster/clustertest/process -release '$(RELEASE)'
