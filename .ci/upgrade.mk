# The release that "make test-upgrade" starts from.
FROM ?= 72d4c91
# The release with the earlier format, which needs a migration.
EARLIER := 5adcc2c

# A tree is kept under its commit, since FROM may be a name that moves. Without the commit, the recipe below gets the name.
released_tree = $(CURDIR)/.build/released/$(shell git rev-parse --quiet --verify '$(1)^{commit}' 2>/dev/null || echo '$(1)')
OLD_TREE := $(call released_tree,$(FROM))
EARLIER_TREE := $(call released_tree,$(EARLIER))

.PHONY: test-upgrade formats

test-upgrade: build $(OLD_TREE)/member $(EARLIER_TREE)/muster ## test upgrades from the releases, which it builds from the git history
	MUSTER_LONG=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' MUSTER_OLD_BINARY='$(OLD_TREE)/muster' MUSTER_EARLIER_BINARY='$(EARLIER_TREE)/muster' \
		go test -vet=off -count=1 -run '^TestUpgrade_' ./cmd/internal/e2e/process

$(OLD_TREE)/member: $(OLD_TREE)/muster
	cd '$(@D)' && go build -buildvcs=false -ldflags "-s -w" -o member ./deploy/member

# upgrade-check tells binaries apart by their version. The earliest release has no small keeper.
$(CURDIR)/.build/released/%/muster:
	@git cat-file -e '$*^{commit}' 2>/dev/null || { \
		echo "cannot build the release $*: this checkout lacks its commit; run 'git fetch --unshallow', or use a full clone" >&2; exit 1; }
	rm -rf '$(@D)' && mkdir -p '$(@D)'
	git archive '$*' | tar -x -C '$(@D)'
	if grep -q '^keeper:' '$(@D)/Makefile' 2>/dev/null; then $(MAKE) -C '$(@D)' keeper; fi
	cd '$(@D)' && go build -buildvcs=false -ldflags "-s -w -X main.version=old" -o muster ./cmd/muster

ARCHIVES := cmd/internal/e2e/process/testdata/formats
NEW_ARCHIVES = $(ARCHIVES)/$(RELEASE).tar.gz $(ARCHIVES)/agents/$(RELEASE).tar.gz
NEW_CHECKSUMS = $(ARCHIVES)/$(RELEASE).sha256

# A failure removes the new archives, so that the command can run again.
formats: build ## keep the files that this binary stores as those of RELEASE, and freeze them and all golden files
	@[[ '$(RELEASE)' =~ ^[A-Za-z0-9][A-Za-z0-9._-]*$$ ]] || { echo "name the release: make formats RELEASE=v1.2.0" >&2; exit 1; }
	@for file in $(NEW_ARCHIVES) $(NEW_CHECKSUMS); do \
		if [ -e $$file ]; then echo "$$file exists: the files of a release are never made again; give another RELEASE" >&2; exit 1; fi; \
	done
	MUSTER_TEST_BINARY='$(CURDIR)/muster' go test -vet=off -count=1 -run '^TestFormats_' ./cmd/internal/e2e/process -release $(RELEASE) || \
		{ rm -f $(NEW_ARCHIVES); exit 1; }
	sha256sum $(NEW_ARCHIVES) $$(find */ -path '*/testdata/golden/*' -type f | LC_ALL=C sort) >$(NEW_CHECKSUMS)
