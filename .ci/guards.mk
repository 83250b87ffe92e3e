APIDIFF := $(TOOLS)/apidiff
TEST_COMPAT = MUSTER_REAL_TIME=1 MUSTER_COMPAT_TOOLS='$(TOOLS)' go test -vet=off -count=1 -parallel 4 -timeout 20m ./cmd/testing/compat

.PHONY: check-protocol check-compat check-planted freeze-surface

check-protocol: build $(BUF) ## check with buf that the .proto files are compatible with those of each release
	MUSTER_TEST_BINARY='$(CURDIR)/muster' $(TEST_COMPAT) -run '^TestCompatible$$/^protocol$$'

check-compat: build $(BUF) $(APIDIFF) ## check that nothing that a release has promised has vanished
	MUSTER_TEST_BINARY='$(CURDIR)/muster' $(TEST_COMPAT) -run '^Test(Compatible|NothingVanishes)$$'

check-planted: $(BUF) $(APIDIFF) ## check that each guard of check-compat finds its planted breaks
	$(TEST_COMPAT) -run '^TestPlantedBreaks$$'

freeze-surface: ## write the lists of the new release RELEASE, such as v1.7.0, for check-compat
	@$(NEED_RELEASE)
	MUSTER_REAL_TIME=1 go test -vet=off -count=1 -timeout 20m -run '^TestFreeze$$' ./cmd/testing/compat -freeze $(RELEASE_COMMIT)

$(APIDIFF): .ci/tools/apidiff/go.mod .ci/tools/apidiff/go.sum
	go build -modfile=.ci/tools/apidiff/go.mod -o $@ golang.org/x/exp/cmd/apidiff
