package keeper

import (
	"bufio"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// leastLimit returns the lowest memory limit of a control group and its ancestors.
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
			if err != nil {
				continue
			}
			if n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil {
				least = min(least, n)
			}
		}
	}
	return least, least < none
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

// memoryGroupOf finds the directory of the memory group in the text of /proc/self/cgroup. Each line
// has the form ID:CONTROLLERS:PATH, and the line of cgroup 2 has no controllers.
func memoryGroupOf(groups string) string {
	group := cgroups
	for line := range strings.Lines(groups) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(parts) < 3 {
			continue
		}
		controllers, path := parts[1], filepath.Clean(parts[2])
		mount := cgroups
		if slices.Contains(strings.Split(controllers, ","), "memory") {
			mount = cgroups + "/memory"
		} else if controllers != "" {
			continue
		}
		// Walk up to the first directory that accounts for memory. In cgroup 2 that may be an ancestor. A
		// container may see the machine's path, while its own group is the root of the mount.
		for dir := filepath.Join(mount, path); strings.HasPrefix(dir, mount); dir = filepath.Dir(dir) {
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
