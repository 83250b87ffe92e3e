package keeper

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
)

// errGroup marks a failure to enter the control group. It always counts as a fault of the machine.
var errGroup = errors.New("cannot enter its control group")

// stranded is true if the thread that starts programs is stuck in a program's group or keyring.
var stranded bool

// forkInside calls fork so that the new process is in the group, and has a keyring of its own if it
// gets another user. g may be nil. The goroutine must be locked to its thread.
func forkInside(g *Group, attributes *syscall.SysProcAttr, fork func() (int, error)) (int, error) {
	if attributes.Credential != nil {
		leave, err := joinKeyring()
		if err != nil {
			return 0, err
		}
		defer leave()
	}
	pid, err := enterGroup(g, attributes, fork)
	return pid, blameShortage(err, g) // adds which limit has refused the fork
}

// enterGroup calls fork so that the new process is in the group from its first instruction.
//
// Moving a whole process waits for a grace period of RCU, which takes milliseconds. So cgroup 2
// creates the process in the group, and in cgroup 1 only the calling thread enters for a moment.
// The caller must not be the main thread, whose group is charged for the keeper's memory.
func enterGroup(g *Group, attributes *syscall.SysProcAttr, fork func() (int, error)) (int, error) {
	if g == nil {
		return fork()
	}
	if !g.Unified {
		return visitGroup(g, "tasks", homeOf, fork)
	}
	fd, err := unix.Open(g.Pids, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, fmt.Errorf("%w: %s: %s", errGroup, g.Pids, err.Error())
	}
	defer unix.Close(fd)
	cloneInto(attributes, fd)
	pid, err := fork()
	cloneInto(attributes, -1) // clears the setting
	// Linux before 5.7 lacks CLONE_INTO_CGROUP, and the filters of some containers refuse it.
	if errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.E2BIG) || errors.Is(err, unix.EPERM) {
		return visitGroup(g, "cgroup.procs", func(string) string { return g.Home }, fork)
	}
	return pid, err
}

// visitGroup moves the caller into the group, calls fork, and moves the caller back to homeOf.
// members is the control file for that: "tasks" moves a thread, and "cgroup.procs" a process.
func visitGroup(g *Group, members string, homeOf func(dir string) string, fork func() (int, error)) (int, error) {
	const self = "0"
	for _, dir := range g.Dirs() {
		if err := cgroupfs.Write(dir, members, self); err != nil {
			return 0, fmt.Errorf("%w: %s: %s", errGroup, dir, err.Error())
		}
		defer func() {
			if err := cgroupfs.Write(homeOf(dir), members, self); err != nil {
				stranded = true
			}
		}()
	}
	return fork()
}

// mayLeaveGroup reports whether the group of an ended program may stay for another run. The group
// must be reusable and empty, with a small peak of memory (0 = unknown) and no refused fork or
// kill.
func (k *process) mayLeaveGroup(peak uint64) bool {
	g := k.spec.reusableGroup()
	if g == nil || peak == 0 || peak > smallPeak {
		return false
	}
	return k.guard.isUntouched() && strings.TrimSpace(cgroupfs.Read(g.Pids, "pids.current")) == "0" &&
		!slices.ContainsFunc(g.Dirs(), hasSubgroups)
}

// checkUnchanged fails if the limits of a used group have changed since its last run. The start
// then counts as late, so the agent repeats it in another group. g may be nil.
func checkUnchanged(g *Group) error {
	if g == nil || g.Settings == "" || g.ReadSettings() == g.Settings {
		return nil
	}
	return fmt.Errorf("its control group was edited while it waited for a run, so %w", errLate)
}

// hasSubgroups is also true after an error. A directory has two links, plus one per subdirectory.
func hasSubgroups(dir string) bool {
	var stat unix.Stat_t
	return unix.Stat(dir, &stat) != nil || stat.Nlink != 2
}
