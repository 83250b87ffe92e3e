APIDIFF := $(TOOLS)/apidiff

.PHONY: check-compat freeze-surface

check-compat: build $(BUF) $(APIDIFF) ## check that nothing of a release has vanished, and that each guard finds a planted break
	MUSTER_REAL_TIME=1 MUSTER_TEST_BINARY='$(CURDIR)/muster' MUSTER_COMPAT_TOOLS='$(TOOLS)' go test -vet=off -count=1 -parallel 4 -timeout 20m ./cmd/testing/compat

freeze-surface: ## write the lists of the new release RELEASE, such as v1.3.0, for check-compat
	@$(NEED_RELEASE)
	MUSTER_REAL_TIME=1 go test -vet=off -count=1 -timeout 20m -run '^TestFreeze$$' ./cmd/testing/compat -freeze $(RELEASE_COMMIT)

$(APIDIFF): .ci/tools/apidiff/go.mod .ci/tools/apidiff/go.sum
	go build -modfile=.ci/tools/apidiff/go.mod -o $@ golang.org/x/exp/cmd/apidiff
