package keeper

import (
	"bufio"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// oomKills is how often the kernel has killed a process for want of memory: in a control group, or
// on the whole machine where there is no such group.
type oomKills struct {
	group string
	count uint64
}

// since reports whether there were more since an earlier moment. A group that this process has
// entered meanwhile had none.
func (k oomKills) since(earlier oomKills) bool {
	return k.group != earlier.group && k.count > 0 || k.count > earlier.count
}

func countOOMKills(group string) oomKills {
	for _, file := range []string{"memory.events", "memory.oom_control"} { // of cgroup 2 and 1
		if n, ok := readCounter(filepath.Join(group, file), "oom_kill"); ok {
			return oomKills{group, n}
		}
	}
	n, _ := readCounter("/proc/vmstat", "oom_kill")
	return oomKills{"", n}
}

// memoryLimit describes how much memory the control group may use, with all groups above it.
func memoryLimit() string {
	const none = 1 << 62 // cgroup 1 has a greater number where there is no limit
	least := uint64(none)
	for dir := memoryGroup(); strings.HasPrefix(dir, cgroups+"/"); dir = filepath.Dir(dir) {
		for _, file := range []string{"memory.max", "memory.limit_in_bytes"} {
			text, err := os.ReadFile(filepath.Join(dir, file))
			if n, e := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil && e == nil {
				least = min(least, n)
			}
		}
	}
	if least == none {
		return "the machine has no more"
	}
	return fmt.Sprintf("the limit is %.0f MiB", float64(least)/(1<<20))
}

const cgroups = "/sys/fs/cgroup"

// controlGroups lists the groups of this process, one in each line.
func controlGroups() string {
	text, _ := os.ReadFile("/proc/self/cgroup")
	return string(text)
}

// memoryGroup is the directory of the control group that limits the memory of this process.
func memoryGroup() string {
	group := cgroups
	for line := range strings.Lines(controlGroups()) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) < 3 {
			continue
		}
		mount := cgroups
		switch parts[1] {
		case "memory":
			mount = cgroups + "/memory"
		case "":
		default:
			continue
		}
		// In a container the path may be that of the machine, and the mount that of the group itself.
		dir := filepath.Join(mount, parts[2])
		if _, err := os.Stat(dir); err != nil {
			dir = mount
		}
		if _, err := os.Stat(filepath.Join(dir, "memory.stat")); err == nil {
			group = dir
		}
	}
	return group
}

// readCounter reads the number in a line that begins with a name.
func readCounter(path, name string) (uint64, bool) {
	f, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if fields := strings.Fields(lines.Text()); len(fields) > 1 && fields[0] == name {
			n, err := strconv.ParseUint(fields[1], 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}
