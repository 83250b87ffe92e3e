package keeper

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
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
	return oomKills{"", machineOOMKills()}
}

func machineOOMKills() uint64 {
	n, _ := readCounter("/proc/vmstat", "oom_kill")
	return n
}

// Causes of a kill for which no limit is known.
const machineIsFull, groupIsFull = "the machine has no more", "its control group has reached its limit"

// MemoryLimit returns how many bytes the control groups of this process allow, if they set a limit.
func MemoryLimit() (bytes uint64, limited bool) { return leastLimit(memoryGroup()) }

// MemoryIsShort reports whether less than a twentieth of the memory is left, on the machine or in a
// control group of this process.
func MemoryIsShort() bool {
	total, _ := readCounter("/proc/meminfo", "MemTotal:")
	if available, known := readCounter("/proc/meminfo", "MemAvailable:"); known && available < total/20 {
		return true
	}
	for dir := memoryGroup(); strings.HasPrefix(dir, cgroups); dir = filepath.Dir(dir) {
		unified := readNumber(dir, "memory.max")
		if limit := max(unified, readNumber(dir, "memory.limit_in_bytes")); limit > 0 && limit>>10 < total {
			if used, _ := (&Group{Unified: unified > 0, Memory: dir}).memory(); used > limit-limit/20 {
				return true
			}
		}
	}
	return false
}

// leastLimit returns how many bytes a control group may use, with all groups above it.
func leastLimit(group string) (bytes uint64, limited bool) {
	const none = 1 << 62 // cgroup 1 has a greater number where there is no limit
	least := uint64(none)
	// cgroup 1 also names the limit of groups that a container cannot see.
	if n, ok := readCounter(filepath.Join(group, "memory.stat"), "hierarchical_memory_limit"); ok {
		least = min(least, n)
	}
	for dir := group; strings.HasPrefix(dir, cgroups); dir = filepath.Dir(dir) {
		for _, file := range []string{"memory.max", "memory.limit_in_bytes"} {
			text, err := os.ReadFile(filepath.Join(dir, file))
			if n, e := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil && e == nil {
				least = min(least, n)
			}
		}
	}
	return least, least < none
}

// memoryLimit describes the result of leastLimit.
func memoryLimit(group string) string {
	if least, limited := leastLimit(group); limited {
		return fmt.Sprintf("the limit is %.0f MiB", float64(least)/(1<<20))
	}
	if _, err := os.Stat(filepath.Join(cgroups, "memory.max")); err == nil { // the machine's own root group lacks that file
		return machineIsFull + ", or a limit outside this container was reached"
	}
	return machineIsFull
}

// cgroups is where control groups are mounted. Tests change it.
var cgroups = "/sys/fs/cgroup"

// controlGroups lists the groups of this process, one in each line.
func controlGroups() string {
	file, err := openRaw("/proc/self/cgroup", os.O_RDONLY, 0)
	if err != nil {
		return ""
	}
	defer file.Close()
	text, _ := io.ReadAll(file)
	return string(text)
}

// memoryGroup is the directory of the control group that limits the memory of this process.
func memoryGroup() string { return memoryGroupOf(controlGroups()) }

func memoryGroupOf(groups string) string {
	group := cgroups
	for line := range strings.Lines(groups) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) < 3 {
			continue
		}
		mount := cgroups
		if slices.Contains(strings.Split(parts[1], ","), "memory") {
			mount = cgroups + "/memory"
		} else if parts[1] != "" {
			continue
		}
		// A group of cgroup 2 may leave memory to one above it. In a container the path may be that of
		// the machine, and the mount that of the group itself.
		for dir := filepath.Join(mount, filepath.Clean(parts[2])); strings.HasPrefix(dir, mount); dir = filepath.Dir(dir) {
			if _, err := os.Stat(filepath.Join(dir, "memory.stat")); err == nil {
				group = dir
				break
			}
		}
	}
	return group
}

// readCounter reads the number in a line that begins with a name.
func readCounter(path, name string) (uint64, bool) {
	f, err := openRaw(path, os.O_RDONLY, 0)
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
