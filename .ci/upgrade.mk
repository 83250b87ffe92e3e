# NUMBER=COMMIT for each release in the manual's table.
RELEASES := $(shell sed -nE 's/^\| (v[0-9.]+) \| ([0-9a-f]+) \|.*/\1=\2/p' deploy/docs/reference/releases.md)
commit_of = $(patsubst $(1)=%,%,$(filter $(1)=%,$(RELEASES)))
NUMBERS := $(filter v%,$(subst =, ,$(RELEASES)))

# The release that "make test-upgrade" starts from, by its number or as a revision. The table begins with the last one.
FROM ?= $(firstword $(NUMBERS))
# The newest release before version.OldestRelease. Its programs and those of this tree refuse each other.
TOO_OLD := v1.5.0
# The release with the earlier format, which needs a migration.
EARLIER := v0.1.0
# A host may still run the keepers of these releases. "make test-upgrade" covers those of FROM.
KEEPERS ?= $(filter-out $(FROM) $(EARLIER),$(NUMBERS))

# A tree is kept under its commit, since FROM may be a name that moves. Without the commit, the recipe below gets the name.
tree_of = $(CURDIR)/.build/released/$(shell git rev-parse --quiet --verify '$(1)^{commit}' 2>/dev/null || echo '$(1)')
released_tree = $(call tree_of,$(or $(call commit_of,$(1)),$(1)))
binary_of = $(call released_tree,$(1))/muster
LAST_BINARY := $(call binary_of,$(FROM))
LAST_MEMBER := $(call released_tree,$(FROM))/member
TEST_RELEASE = MUSTER_LONG=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' go test -vet=off -count=1 ./cmd/testing/e2e/process

.PHONY: test-upgrade test-too-old test-old-keepers test-migration bench-release formats

test-upgrade: build $(LAST_MEMBER) ## test the upgrade from the last release, or from FROM; it builds that from the git history
	MUSTER_OLD_BINARY='$(LAST_BINARY)' $(TEST_RELEASE) -run '^TestUpgrade_'

test-too-old: build $(call binary_of,$(TOO_OLD)) ## test the refusals between this tree and an unsupported release, and its upgrade
	MUSTER_TOO_OLD_BINARY='$(call binary_of,$(TOO_OLD))' $(TEST_RELEASE) -run '^TestTooOld_'

test-old-keepers: build $(foreach release,$(KEEPERS),$(call binary_of,$(release))) ## test the takeover of keepers of older releases, or of KEEPERS
	@code=0; \
	$(foreach release,$(KEEPERS),echo '== keepers of $(release)'; \
		MUSTER_OLD_BINARY='$(call binary_of,$(release))' $(TEST_RELEASE) -run '^TestUpgrade_OldKeepers' || code=1;) \
	exit $$code

test-migration: build $(call binary_of,$(EARLIER)) ## test the migration of the state of v0.1.0
	MUSTER_EARLIER_BINARY='$(call binary_of,$(EARLIER))' $(TEST_RELEASE) -run '^TestUpgrade_From5adcc2c$$'

bench-release: build $(LAST_BINARY) heal-torch ## compare the speed of this tree with the last release, or with FROM: 7 minutes
	PATH='$(HEAL_TORCH)/bin':"$$PATH" go run ./cmd/testing/bench release -release '$(LAST_BINARY)' $(BENCH)

$(LAST_MEMBER): %/member: %/muster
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
