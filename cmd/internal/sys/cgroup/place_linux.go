package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/cgroups"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
)

const (
	mountPoint = "/sys/fs/cgroup"
	// In cgroup 2 the agent lives in a leaf group. It moves to ownLeaf, unless its unit has put it in
	// systemdLeaf with DelegateSubgroup.
	ownLeaf, systemdLeaf = "muster-agent", "agent"
)

// controllers are those of cgroup 2 that runs need.
var controllers = []string{"cpu", "memory", "pids"}

// findBase returns the group below which this process may create others. It changes nothing.
func findBase(delegated bool) (cgroupfs.Group, error) {
	var mounted unix.Statfs_t
	if err := unix.Statfs(mountPoint, &mounted); err != nil { // the library would panic
		return cgroupfs.Group{}, fmt.Errorf("%s: %w", mountPoint, err)
	}
	if mounted.Type != unix.CGROUP2_SUPER_MAGIC {
		return findBase1()
	}
	own, err := cgroups.ParseCgroupFile("/proc/self/cgroup")
	if err != nil {
		return cgroupfs.Group{}, err
	}
	return findBase2(filepath.Join(mountPoint, own[""]), delegated) // the entry of cgroup 2 names no controller
}

// findBase1 is findBase for cgroup 1. The controller devices is optional.
func findBase1() (base cgroupfs.Group, err error) {
	required := []struct {
		name string
		dir  *string
	}{{"memory", &base.Memory}, {"pids", &base.Pids}, {"cpu", &base.CPU}, {"cpuacct", &base.CPUAcct}}
	for _, c := range required {
		*c.dir, err = cgroups.GetOwnCgroupPath(c.name)
		if err != nil || !hasThisProcess(*c.dir) {
			return base, fmt.Errorf("the controller %s is not mounted", c.name)
		}
		if err := checkWritable(*c.dir, "tasks"); err != nil {
			return base, err
		}
	}
	dir, err := cgroups.GetOwnCgroupPath("devices")
	if err == nil && hasThisProcess(dir) && checkWritable(dir, "tasks") == nil {
		base.Devices = dir
	}
	return base, nil
}

// findBase2 is findBase for cgroup 2. own is the directory of this process's group.
func findBase2(own string, delegated bool) (cgroupfs.Group, error) {
	dir, leaf := own, filepath.Join(own, ownLeaf)
	if name := filepath.Base(own); name == ownLeaf || name == systemdLeaf {
		dir, leaf = filepath.Dir(own), own
	}
	base := cgroupfs.Group{Unified: true, Memory: dir, Pids: dir, CPU: dir, CPUAcct: dir, Home: leaf}
	if !hasThisProcess(own) {
		return base, errors.New("the control group of the agent is not mounted")
	}
	if !delegated && !isMarkedDelegated(dir) {
		return base, errors.New("the control group of the agent is not delegated to it; use the systemd unit, or see --cgroups")
	}
	available, err := cgroups.ReadFile(dir, "cgroup.controllers")
	if err != nil {
		return base, err
	}
	for _, name := range controllers {
		if !slices.Contains(strings.Fields(available), name) {
			return base, fmt.Errorf("the controller %s is not delegated to the agent", name)
		}
	}
	return base, checkWritable(dir, "cgroup.subtree_control")
}

// hasThisProcess guards against mounts that show another part of the tree, as in some containers.
func hasThisProcess(dir string) bool {
	pids, _ := cgroups.GetPids(dir)
	return slices.Contains(pids, os.Getpid())
}

// isMarkedDelegated reads the mark that systemd sets since version 251. The right to write proves
// nothing: root has it in a login session and in a step of Slurm, too.
func isMarkedDelegated(dir string) bool {
	return slices.ContainsFunc([]string{"user.delegate", "trusted.delegate"}, func(name string) bool {
		var value [1]byte
		n, err := unix.Getxattr(dir, name, value[:])
		return err == nil && n == 1 && value[0] == '1'
	})
}

func checkWritable(dir, file string) error {
	for _, path := range []string{dir, filepath.Join(dir, file)} {
		if err := unix.Access(path, unix.W_OK); errors.Is(err, unix.EROFS) {
			return errors.New("control groups are mounted read-only; after an upgrade, drain the host and restart its service")
		} else if err != nil {
			return errors.New("the agent may not create control groups; run it as root")
		}
	}
	return nil
}

// vacate moves all processes of a delegated group of cgroup 2 to the leaf, and enables the
// controllers. The kernel refuses that while a group has processes of its own. Those may include
// the keepers of an earlier release, whose programs fork meanwhile.
func vacate(base cgroupfs.Group) (err error) {
	if err := os.Mkdir(base.Home, 0o755); err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	const tries = 10
	for range tries {
		pids, _ := cgroups.GetPids(base.Pids)
		if !cgroups.PathExists(filepath.Join(base.Pids, "cgroup.type")) { // only the root group lacks this file
			pids = []int{os.Getpid()} // the root of the machine may have processes, and they are not ours
		}
		for _, pid := range pids {
			_ = cgroups.WriteCgroupProc(base.Home, pid) // it may have ended
		}
		err = enableControllers(base.Pids)
		if !errors.Is(err, unix.EBUSY) {
			break
		}
	}
	return err
}

func enableControllers(dir string) error {
	return cgroups.WriteFile(dir, "cgroup.subtree_control", "+"+strings.Join(controllers, " +"))
}

// below returns the subgroup of g with the given name.
func below(g cgroupfs.Group, name string) cgroupfs.Group {
	for _, dir := range []*string{&g.Memory, &g.Pids, &g.CPU, &g.CPUAcct, &g.Devices} {
		if *dir != "" {
			*dir = filepath.Join(*dir, name)
		}
	}
	return g
}
