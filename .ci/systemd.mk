# The release of Debian that "make test-systemd" boots, and further flags of its tests, such as -run Limits.
DEBIAN ?= bookworm
SYSTEMD ?=

SYSTEMD_BUILD := $(CURDIR)/.build/systemd

# The version is the one in the example of the installation guide. All tests share one machine, so the first failure ends the run.
.PHONY: test-systemd test-systemd-short
test-systemd: build $(NFPM) ## install Muster under systemd in qemu, and check users, limits, a reload and a crash; needs root and Debian
	@command -v qemu-system-x86_64 >/dev/null || { echo "cannot boot Debian: qemu-system-x86_64 is missing; run .ci/packages as root" >&2; exit 1; }
	FORMATS=deb NFPM='$(CURDIR)/$(NFPM)' deploy/dist.sh '$(SYSTEMD_BUILD)/dist' v1.2.3 linux/amd64
	tar -C '$(SYSTEMD_BUILD)/dist' -cf '$(SYSTEMD_BUILD)/dist.tar' .
	image=$$(.ci/systemd-image '$(DEBIAN)'); cd cmd/testing/e2e/systemd; go test -vet=off -v -count=1 -failfast -timeout 0 \
		-image "$$image" -files '$(SYSTEMD_BUILD)/dist.tar' -journal '$(SYSTEMD_BUILD)/journal' $(SYSTEMD)

# After the installation guide: the units, setup, Unix users, and each kind of limit across an upgrade of the package, a restart and a crash.
test-systemd-short: SYSTEMD += -run 'TestInstall_GivesASecuredCluster|TestSetup_|TestUsers_|TestAgent_Reload|TestAgent_Restart|TestAgent_Crash'
test-systemd-short: test-systemd ## run the main tests of test-systemd
