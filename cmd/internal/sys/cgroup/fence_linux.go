package cgroup

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/opencontainers/cgroups"
	_ "github.com/opencontainers/cgroups/devices" // sets cgroups.DevicesSetV1 and DevicesSetV2
	devices "github.com/opencontainers/cgroups/devices/config"
	"golang.org/x/sys/unix"

	"muster/cmd/internal/sys/cgroupfs"
)

// Fence denies control groups access to some device nodes. The kernel stores the rules with each
// group, so they outlast the agent. The rules name device numbers, so they also cover a node's
// copy.
type Fence struct {
	numbers map[string]uint64 // of each node
}

// NewFence returns a fence around some nodes, if it works for the groups of t. That needs
// Config.Devices.
func (t *Tree) NewFence(nodes []string) (*Fence, error) {
	// In a user namespace the library would do nothing, and report no error.
	const mapsAllIDs = " 4294967295\n"
	if ids, err := os.ReadFile("/proc/self/uid_map"); err == nil && !strings.HasSuffix(string(ids), mapsAllIDs) {
		return nil, errors.New("the agent runs in a user namespace; run it as root of the machine")
	}
	if !t.parent.Unified && t.parent.Devices == "" {
		return nil, errors.New("the controller devices is not mounted, or the agent may not use it")
	}
	f := &Fence{numbers: map[string]uint64{}}
	for _, node := range nodes {
		var stat unix.Stat_t
		if unix.Stat(node, &stat) != nil || stat.Mode&unix.S_IFMT != unix.S_IFCHR {
			return nil, fmt.Errorf("%s is no device node", node)
		}
		f.numbers[node] = uint64(stat.Rdev)
	}
	probe, err := t.Create(probeOrder, Limits{})
	if err != nil {
		return nil, err
	}
	defer probe.Remove()
	return f, f.Apply(probe, nil)
}

// Apply denies an empty group all nodes of the fence, except the nodes in own. In a reused group it
// replaces the earlier rules. Devices outside the fence stay accessible.
func (f *Fence) Apply(g *cgroupfs.Group, own []string) error {
	// If attachFilter fails, fall back to opencontainers/cgroups. That library can handle a group that
	// an older agent has fenced, and otherwise returns the error.
	if g.Unified && attachFilter(g.Pids, denyFilter(f.denied(own))) == nil {
		return nil
	}
	rules := []*devices.Rule{
		{Type: devices.WildcardDevice, Major: devices.Wildcard, Minor: devices.Wildcard, Permissions: "rwm", Allow: true},
	}
	for _, n := range f.denied(own) {
		rules = append(rules, &devices.Rule{
			Type: devices.CharDevice, Major: int64(unix.Major(n)), Minor: int64(unix.Minor(n)), Permissions: "rwm",
		})
	}
	set, dir := cgroups.DevicesSetV1, g.Devices
	needs := "CAP_SYS_ADMIN, and a group that allows devices by default"
	if g.Unified {
		set, dir = cgroups.DevicesSetV2, g.Pids
		needs = "CAP_BPF and CAP_NET_ADMIN, or CAP_SYS_ADMIN"
	}
	if err := set(dir, &cgroups.Resources{Devices: rules}); err != nil {
		return fmt.Errorf("restrict the devices of a control group: %w; the agent needs %s", err, needs)
	}
	return nil
}

// Change sets the nodes that a group with running processes may open. Unlike Apply in cgroup 1, it
// never allows the other nodes, even for a moment. Files that are already open stay usable.
func (f *Fence) Change(g *cgroupfs.Group, own []string) error {
	if g.Unified {
		return f.Apply(g, own)
	}
	var errs []error
	for node, n := range f.numbers {
		file := "devices.deny"
		if slices.Contains(own, node) {
			file = "devices.allow"
		}
		errs = append(errs, cgroups.WriteFile(g.Devices, file, fmt.Sprintf("c %d:%d rwm", unix.Major(n), unix.Minor(n))))
	}
	return errors.Join(errs...)
}

// denied returns the device numbers of the nodes that are not in own.
func (f *Fence) denied(own []string) (numbers []uint64) {
	for node, n := range f.numbers {
		if !slices.Contains(own, node) {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

// Exists returns false once a group was removed, or renamed for another run.
func Exists(g *cgroupfs.Group) bool { return cgroups.PathExists(g.Pids) }
