package lint

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// forUsers are the packages that other modules can import. In cmd and deploy, only those listed
// here count.
// Each release promises all their exported names, so add only a package that is meant for users.
var forUsers = []string{
	"cmd/mustertest",
	"fsm", "fsm/fsmtest", "fsm/id",
	"proto/earlier", "proto/muster/v1", "proto/muster/v1/musterv1grpc",
	"raftnode", "raftnode/peers", "raftnode/raftnodetest", "raftnode/storage",
	"system", "system/archives", "system/clock", "system/deliver", "system/execs", "system/forecasttest", "system/health", "system/migrate",
	"system/output", "system/output/bounds", "system/pmi", "system/route", "system/scheduler", "system/share", "system/webhook",
	"transport/archive", "transport/client", "transport/environ", "transport/form", "transport/input", "transport/mux",
	"transport/rpcstatus", "transport/server", "transport/session", "transport/smallfile", "transport/tlsconf",
	"transport/tlsconf/tlsconftest", "transport/version", "transport/image", "transport/loginsocket",
}

// isPromised reports whether the next release would promise the exported names of a package.
func isPromised(pkg string) bool {
	isInternal := slices.Contains(strings.Split(pkg, "/"), "internal")
	if match("cmd/mustertest/**", pkg) {
		return !isInternal
	}
	return !isInternal && !match("cmd/**", pkg) && !match("deploy/**", pkg)
}

// TestPackages_AreInternalOrForUsers: no package becomes a promise by accident.
func TestPackages_AreInternalOrForUsers(t *testing.T) {
	all := packages(t)
	for _, pkg := range all {
		if isPromised(pkg) && !slices.Contains(forUsers, pkg) {
			t.Errorf("the next release would promise all names of %s; move it below a directory named internal, "+
				"or add it to forUsers in cmd/testing/lint/promised_test.go", pkg)
		}
	}
	for _, pkg := range forUsers {
		assert.True(t, slices.Contains(all, pkg), "users import %s; restore it, and mark it as deprecated", pkg)
	}
}

func TestPackages_AreInternalOrForUsers_Snippets(t *testing.T) {
	for pkg, want := range map[string]bool{
		"system/new": true, "new": true, ".": true, "system/internals": true, "cmdline": true, "system/cmd": true,
		"internal/new": false, "system/internal": false, "system/internal/new": false, "cmd/new": false, "deploy/new": false,
		"cmd/mustertest": true, "cmd/mustertest/new": true, "cmd/mustertest/internal/new": false,
	} {
		assert.Equal(t, want, isPromised(pkg), pkg)
	}
}
