package cgroup

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/opencontainers/cgroups"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
)

const treePrefix, standbyPrefix = "muster-host-", "standby-"

// probeOrder names a group that only tests what the kernel supports.
const probeOrder = 0

// Tree has the groups of one agent's runs. Safe for concurrent use.
type Tree struct {
	parent cgroupfs.Group
	// each is the default limit on the processes of one run, and all the limit for all runs together.
	each, all uint32
	// Each slot has a reserve beyond that: see reserve_linux.go.
	slots, reserve uint32
	runs           func() int
	// hasCpusets is true if the groups of runs have the cpuset controller of cgroup 2.
	hasCpusets bool

	mu     sync.Mutex
	locks  []*os.File
	spares []spare           // the oldest first
	fresh  map[Limits]string // the settings of a new group, which a spare one must still have
	bound  uint32            // on the processes of all runs, with their reserves
}

// Open creates the tree of an agent, or takes over that of its predecessor. The error tells an
// administrator why there can be none.
func Open(cfg Config) (*Tree, error) {
	base, err := findBase(cfg.Delegated)
	if err != nil {
		return nil, err
	}
	t, err := openBelow(base, cfg)
	if err != nil {
		return nil, err
	}
	// A kernel may lack some of the limits.
	probe, err := t.Create(probeOrder, Limits{MilliCPUs: 1000, MemoryBytes: 1 << 30})
	probe.Remove()
	if err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

func openBelow(base cgroupfs.Group, cfg Config) (*Tree, error) {
	if base.Unified {
		if err := vacate(base); err != nil {
			return nil, fmt.Errorf("enable the controllers: %w", err)
		}
	}
	sweep(base)
	if !cfg.Devices {
		base.Devices = ""
	}
	most := mostProcesses(base.Pids)
	t := &Tree{
		parent:  below(base, treePrefix+cfg.ID),
		each:    cmp.Or(cfg.Processes, most/4),
		all:     most - most/4, // a quarter is left for the agent and its keepers
		slots:   cfg.Slots,
		reserve: reserveOf(most, cfg.Slots),
		runs:    cfg.Runs,
	}
	t.hasCpusets = cfg.Pins && mayUseCpusets(base) && enableCpusets(base.Pids) == nil
	if err := t.lockParent(); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Sweep removes the trees that agents have left below the group of this process.
func Sweep() {
	const delegated = false
	if base, err := findBase(delegated); err == nil {
		sweep(base)
	}
}

func sweep(base cgroupfs.Group) {
	for _, dir := range base.Dirs() {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), treePrefix) {
				cgroupfs.RemoveStale(filepath.Join(dir, e.Name()))
			}
		}
	}
}

// mostProcesses returns how many processes and threads the machine and the groups from dir upwards
// allow.
func mostProcesses(dir string) uint32 {
	files := []string{"/proc/sys/kernel/pid_max", "/proc/sys/kernel/threads-max"}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		files = append(files, filepath.Join(dir, "pids.max"))
	}
	most := uint64(maxProcesses)
	for _, file := range files {
		text, _ := os.ReadFile(file)
		if n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 32); err == nil {
			most = min(most, n)
		}
	}
	return uint32(most)
}

// lockParent creates and locks the parent of all runs, and sets its controllers and process bound.
func (t *Tree) lockParent() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	earlier := t.locks
	defer closeAll(earlier)
	t.locks = nil
	for _, dir := range t.parent.Dirs() {
		lock, err := lockNew(dir)
		if err != nil {
			return err
		}
		t.locks = append(t.locks, lock)
	}
	if !t.parent.Unified {
		_ = cgroups.WriteFile(t.parent.Memory, "memory.use_hierarchy", "1") // always so since Linux 5.11
	} else if err := enableControllers(t.parent.Pids); err != nil {
		return err
	}
	if t.hasCpusets {
		_ = enableCpusets(t.parent.Pids) // without them, the affinity still applies
	}
	const runs, starts = 0, true
	return t.setBound(t.boundFor(runs, starts))
}

// lockNew creates a directory unless it exists, and takes a shared lock. Another agent may remove
// the directory until then. Other users cannot open it, so they cannot hold the lock.
func lockNew(dir string) (*os.File, error) {
	for {
		if err := os.Mkdir(dir, 0o711); err != nil && !errors.Is(err, os.ErrExist) {
			return nil, err
		}
		lock, err := os.Open(dir)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := unix.Flock(int(lock.Fd()), unix.LOCK_SH); err != nil {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", dir, err), lock.Close())
		}
		locked, _ := lock.Stat()
		if present, err := os.Stat(dir); err == nil && os.SameFile(locked, present) {
			return lock, nil
		}
		_ = lock.Close()
	}
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// groupOf returns the group of a run, which may not exist.
func (t *Tree) groupOf(order uint64, l Limits) *cgroupfs.Group {
	return t.named(strconv.FormatUint(order, 10), l)
}

func (t *Tree) named(name string, l Limits) *cgroupfs.Group {
	g := below(t.parent, name)
	if l.MemoryBytes > 0 {
		g.MemoryBytes = max(l.MemoryBytes, leastMemory)
		g.HasDefaultMemory = l.HasDefaultMemory
	}
	if l.MilliCPUs == 0 {
		g.CPU = "" // such a group would cost time, and may forbid real-time scheduling
	}
	return &g
}

// Create creates the group of the run with a spawn order.
func (t *Tree) Create(order uint64, l Limits) (*cgroupfs.Group, error) {
	t.adjustBound(1) // makes room for the processes of one more run
	g := t.groupOf(order, l)
	if t.reuse(g, l) {
		return g, nil
	}
	return t.create(g, l)
}

// CreateStandby creates the group of a parked process, which gets its order later. A process cannot
// take the charges for its memory to another group, so its run stays in this one.
func (t *Tree) CreateStandby(name string, l Limits) (*cgroupfs.Group, error) {
	return t.create(t.named(standbyPrefix+name, l), l)
}

// ResumeStandby sets the limits of an adopted run again, if its group is from CreateStandby and in
// cgroup 2. Resume explains why.
func (t *Tree) ResumeStandby(g *cgroupfs.Group, l Limits) error {
	isStandby := g != nil && strings.HasPrefix(filepath.Base(g.Pids), standbyPrefix)
	if !isStandby || !g.Unified || !cgroups.PathExists(g.Pids) {
		return nil
	}
	return t.limit(g, l)
}

func (t *Tree) create(g *cgroupfs.Group, l Limits) (*cgroupfs.Group, error) {
	err := makeDirs(g)
	if errors.Is(err, os.ErrExist) || errors.Is(err, os.ErrNotExist) {
		// An earlier agent has died before it started the program, or somebody has removed the parent.
		g.Remove()
		err = t.lockParent()
		if err == nil {
			err = makeDirs(g)
		}
	}
	if err == nil {
		err = t.limit(g, l)
	}
	if err != nil {
		g.Remove()
		return nil, fmt.Errorf("create a control group: %w", err)
	}
	t.noteFresh(g, l) // for the comparison before a reuse
	return g, nil
}

func makeDirs(g *cgroupfs.Group) error {
	for _, dir := range g.Dirs() {
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
	}
	return nil
}

// Resume takes the limits of the runs of an earlier agent, by spawn order, and removes the empty
// groups of all others. It sets the limits again in cgroup 2: the unit may have disabled the
// controllers, so that systemd could start this agent.
func (t *Tree) Resume(runs map[uint64]Limits) (err error) {
	for _, dir := range t.parent.Dirs() {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			order, parseErr := strconv.ParseUint(e.Name(), 10, 64)
			isGroup := parseErr == nil || strings.HasPrefix(e.Name(), standbyPrefix)
			if !isGroup {
				continue
			}
			l, adopted := runs[order]
			switch {
			case !adopted:
				_ = unix.Rmdir(filepath.Join(dir, e.Name())) // fails if the group has processes
			case t.parent.Unified:
				err = errors.Join(err, t.limit(t.groupOf(order, l), l))
			}
		}
	}
	return err
}

// Close removes the tree, unless keepers still hold it.
func (t *Tree) Close() {
	t.trim(0) // removes all spare groups
	t.mu.Lock()
	defer t.mu.Unlock()
	closeAll(t.locks)
	t.locks = nil
	for _, dir := range t.parent.Dirs() {
		cgroupfs.RemoveStale(dir)
	}
}
