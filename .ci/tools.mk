# The tools that other targets build when they need them.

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
