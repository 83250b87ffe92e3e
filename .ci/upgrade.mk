# NUMBER=COMMIT for each release in the manual's table.
RELEASES := $(shell sed -nE 's/^\| (v[0-9.]+) \| ([0-9a-f]+) \|.*/\1=\2/p' deploy/docs/reference/releases.md)
commit_of = $(patsubst $(1)=%,%,$(filter $(1)=%,$(RELEASES)))

# The release with the earlier format, which needs a migration.
EARLIER := v0.1.0
# The releases that "make test-upgrade" starts from, by their numbers or as revisions.
FROM ?= $(filter-out $(EARLIER),$(filter v%,$(subst =, ,$(RELEASES))))

# A tree is kept under its commit, since FROM may be a name that moves. Without the commit, the recipe below gets the name.
tree_of = $(CURDIR)/.build/released/$(shell git rev-parse --quiet --verify '$(1)^{commit}' 2>/dev/null || echo '$(1)')
released_tree = $(call tree_of,$(or $(call commit_of,$(1)),$(1)))
OLD_MEMBERS := $(sort $(foreach from,$(FROM),$(call released_tree,$(from))/member))
EARLIER_BINARY := $(call released_tree,$(EARLIER))/muster
TEST_UPGRADE = MUSTER_LONG=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' go test -vet=off -count=1 -run '^TestUpgrade_' ./cmd/testing/e2e/process

.PHONY: test-upgrade bench-release formats

test-upgrade: build $(OLD_MEMBERS) $(EARLIER_BINARY) ## test upgrades from each release, or from FROM; it builds them from the git history
	@[ -n '$(FROM)' ] || { echo "cannot test an upgrade: FROM is empty; give a release or a revision" >&2; exit 1; }
	@code=0; \
	$(foreach from,$(FROM),echo '== from $(from)'; MUSTER_OLD_BINARY='$(call released_tree,$(from))/muster' $(TEST_UPGRADE) || code=1;) \
	echo '== from $(EARLIER)'; MUSTER_EARLIER_BINARY='$(EARLIER_BINARY)' $(TEST_UPGRADE); \
	exit $$code

# The table begins with the last release.
LAST_BINARY := $(call released_tree,$(firstword $(FROM)))/muster
bench-release: build $(LAST_BINARY) heal-torch ## compare the speed of this tree with the last release, or with FROM: 7 minutes
	PATH='$(HEAL_TORCH)/bin':"$$PATH" go run ./cmd/testing/bench release -release '$(LAST_BINARY)' $(BENCH)

$(OLD_MEMBERS): %/member: %/muster
	cd '$(@D)' && go build -buildvcs=false -ldflags "-s -w" -o member ./deploy/member

# upgrade-check tells binaries apart by their version. The earliest release has no small keeper.
$(CURDIR)/.build/released/%/muster:
	@git cat-file -e '$*^{commit}' 2>/dev/null || { \
		echo "cannot build the release $*: this checkout lacks its commit; run 'git fetch --unshallow', or use a full clone" >&2; exit 1; }
	rm -rf '$(@D)' && mkdir -p '$(@D)'
	git archive '$*' | tar -x -C '$(@D)'
	if grep -q '^keeper:' '$(@D)/Makefile' 2>/dev/null; then $(MAKE) -C '$(@D)' keeper; fi
	cd '$(@D)' && go build -buildvcs=false -ldflags "-s -w -X main.version=old" -o muster ./cmd/muster

# Frozen files are named by the commit of their release.
RELEASE_COMMIT := $(call commit_of,$(RELEASE))
RELEASE_BINARY := $(if $(RELEASE_COMMIT),$(call tree_of,$(RELEASE_COMMIT))/muster)
NEED_RELEASE = [ -n '$(RELEASE_COMMIT)' ] || \
	{ echo "cannot freeze RELEASE=$(RELEASE): deploy/docs/reference/releases.md has no commit for that number; add it" >&2; exit 1; }
ARCHIVES := cmd/testing/e2e/process/testdata/formats
NEW_ARCHIVES = $(ARCHIVES)/$(RELEASE_COMMIT).tar.gz $(ARCHIVES)/agents/$(RELEASE_COMMIT).tar.gz
NEW_CHECKSUMS = $(ARCHIVES)/$(RELEASE_COMMIT).sha256
LISTS = $(sort $(wildcard cmd/testing/compat/testdata/releases/*/* cmd/testing/compat/testdata/jobs/* transport/version/testdata/version*.txt))

# A failure removes the new archives, so that the command can run again.
formats: $(RELEASE_BINARY) ## keep the files that the release RELEASE stores, and freeze them with all golden files and lists
	@$(NEED_RELEASE)
	@for file in $(NEW_ARCHIVES) $(NEW_CHECKSUMS); do \
		if [ -e $$file ]; then echo "$$file exists: the files of a release are never made again; give another RELEASE" >&2; exit 1; fi; \
	done
	MUSTER_REAL_TIME=1 MUSTER_TEST_BINARY='$(RELEASE_BINARY)' go test -vet=off -count=1 -run '^TestFormats_' ./cmd/testing/e2e/process -release $(RELEASE_COMMIT) || \
		{ rm -f $(NEW_ARCHIVES); exit 1; }
	sha256sum $(NEW_ARCHIVES) $$(find */ -path '*/testdata/golden/*' -type f | LC_ALL=C sort) $(LISTS) >$(NEW_CHECKSUMS)
