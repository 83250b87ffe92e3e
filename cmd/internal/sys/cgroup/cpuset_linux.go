package cgroup

import (
	"os"
	"path/filepath"

	"github.com/opencontainers/cgroups"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// A keeper gives a pinned program the CPUs of its group as its affinity, which the program could
// widen. Where the cpuset controller of cgroup 2 is delegated, the group forbids that.

// Pin confines a group to some CPUs. It does nothing if there are none, and g may then be nil.
func (t *Tree) Pin(g *cgroupfs.Group, cpus proc.CPUs) {
	if len(cpus) == 0 {
		return
	}
	g.CPUs = cpus
	if t.hasCpusets {
		_ = cgroups.WriteFile(g.Pids, "cpuset.cpus", cpus.String()) // the affinity still applies
	}
}

// EnforcesPins reports whether a pinned program cannot leave its CPUs.
func (t *Tree) EnforcesPins() bool { return t.hasCpusets }

// mayUseCpusets reports whether the agent may enable the cpuset controller below base.
//
// Without DelegateSubgroup, systemd cannot start the next agent while a controller is enabled, so
// keep-limits.sh disables them. The script of an earlier release would leave this one enabled. The
// unit that comes with the present script sets a variable.
func mayUseCpusets(base cgroupfs.Group) bool {
	isService := os.Getenv("INVOCATION_ID") != ""
	needsScript := isService && filepath.Base(base.Home) != systemdLeaf
	return base.Unified && (!needsScript || os.Getenv("KEEP_LIMITS_HAS_CPUSET") != "")
}

func enableCpusets(dir string) error {
	return cgroups.WriteFile(dir, "cgroup.subtree_control", "+cpuset")
}
