# The archives and packages of a release.

# The version and the systems of "make dist". As in "muster version", a number that is not released yet gets the commit.
NUMBER = $(shell sed -n 's/^const release = "\(.*\)"/\1/p' cmd/internal/cli/version.go)
VERSION ?= $(NUMBER)$(if $(filter %-dev,$(NUMBER)),$(BUILT_FROM))
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
# Its packages for Linux. With FORMATS= it builds only archives, and does not download nfpm.
FORMATS ?= deb rpm

# The Python of "make wheel". It needs setuptools and wheel.
PYTHON ?= $(firstword $(wildcard /usr/bin/python3) python3)

.PHONY: dist wheel vuln

dist: build $(if $(FORMATS),$(NFPM)) ## build the archives and packages of a release for PLATFORMS in .build/dist, and the wheel if Python can
	@if $(PYTHON) -c 'import wheel, setuptools.config.pyprojecttoml' 2>/dev/null; then $(MAKE) --no-print-directory wheel; else \
		rm -f .build/dist/muster-*.whl; echo "the Python wheel is left out: install python3-setuptools and python3-wheel" >&2; fi
	FORMATS='$(FORMATS)' NFPM='$(CURDIR)/$(NFPM)' deploy/dist.sh .build/dist "$(VERSION)" $(PLATFORMS)

# VERSION in Python's form: v1.2.3 is 1.2.3, v1.2.3-dev+abc is 1.2.3.dev0+abc, v1.2.3-4-gabc is 1.2.3+4.gabc, and abc is 0+abc.
WHEEL_VERSION = $(shell echo '$(VERSION)' | sed -E -e 's/^v([0-9.]+(-?(alpha|beta|rc)\.?[0-9]+|-dev)?)[-+]?/\1+/' -e '/\+/!s/^/0+/' -e 's/\+$$//')

# setuptools writes beside its sources, so it gets a copy.
wheel: ## build the Python package in .build/dist
	rm -rf .build/wheel .build/dist/muster-*.whl && mkdir -p .build/wheel .build/dist
	cp -R $(PYTHON_PACKAGE) deploy/python/hydra_plugins LICENSE .build/wheel
	sed 's/^version = .*/version = "$(WHEEL_VERSION)"/' deploy/python/pyproject.toml >.build/wheel/pyproject.toml
	cd .build/wheel && $(PYTHON) -c 'from setuptools import build_meta; build_meta.build_wheel("$(CURDIR)/.build/dist")' >build.log

# Its result changes with the database, so it is not part of .ci/run.
vuln: keeper $(GOVULNCHECK) ## check the binary's code for known vulnerabilities; needs the network, or a copy of the database in VULNDB
	@code=0; $(GOVULNCHECK) $(if $(VULNDB),-db '$(VULNDB)') ./cmd/muster ./cmd/keeper || code=$$?; \
	if [[ $$code != [03] ]]; then echo "nothing was checked; if the database is unreachable, copy it and set VULNDB=file:///PATH" >&2; fi; \
	exit $$code
