# Checks of the Python package, the generated files and the console.

# Further flags of "make test-browser", such as -run Queue.
BROWSER_FLAGS ?=

.PHONY: lint-python check-generate check-console test-browser test-browser-short console-pictures

lint-python: ## check new Python files with ruff and mypy; needs both, or micromamba
	.ci/lint-python
	.ci/lint-python-test

check-generate: regenerate ## check that the generated files are up to date
	@diff -ru --exclude='*.proto' proto/muster $(GENERATED)/proto/muster || \
		{ echo "proto/ (-) differs from what its .proto files make (+); run make generate"; exit 1; }
	@for file in api.binpb api.pyi; do cmp $(PYTHON_PACKAGE)/$$file $(GENERATED)/$$file || \
		{ echo "the Python API differs from what the .proto files make; run make generate"; exit 1; }; done

check-console: $(BUF) $(NODE_TOOLS) ## check the types of the console against the API, and its copy of Preact; needs npm
	cmp $(NODE_TOOLS)/preact/dist/preact.mjs cmd/internal/console/static/preact.js
	cmp $(NODE_TOOLS)/preact/LICENSE cmd/internal/console/static/preact-license.txt
	$(BUF) generate proto --template .ci/tools/ui/buf.gen.yaml
	$(NODE_TOOLS)/.bin/tsc --project .ci/tools/ui

test-browser: build $(NODE_TOOLS) ## test the console in Chromium, and keep pictures in .build/console; needs npm
	cd cmd/testing/e2e/browser && MUSTER_REAL_TIME=1 go test -v -count=1 -parallel 3 -timeout 15m $(BROWSER_FLAGS)

test-browser-short: BROWSER_FLAGS += -run 'TestStory|TestJobs|TestQueue|TestReader|TestHostileText|TestAccessibility'
test-browser-short: test-browser ## run the main tests of test-browser

console-pictures: build ## make the pictures of deploy/docs/guides/console.md again
	cd cmd/testing/e2e/browser && MUSTER_REAL_TIME=1 go test -count=1 -run '^TestPictures' -pictures $(CURDIR)/deploy/docs/guides/console
