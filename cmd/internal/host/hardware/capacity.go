package hardware

import (
	"cmp"
	"io/fs"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"muster/cmd/internal/child/keeper"
	musterv1 "muster/proto/muster/v1"
)

// MaxMilliCPUs and MaxMemoryBytes are the most that a host may offer.
const (
	MaxMilliCPUs   = 16384 * 1000
	MaxMemoryBytes = 64 << 40
)

// Capacity returns the thousandths of processors and the bytes of memory that this process may
// use: those of its machine, within its affinity and the limits of its control groups.
func Capacity() (milliCPUs uint32, memoryBytes uint64) {
	memoryBytes = min(machineMemory(), MaxMemoryBytes)
	if limit, limited := keeper.MemoryLimit(); limited {
		memoryBytes = min(memoryBytes, limit)
	}
	byAffinity := uint64(runtime.NumCPU()) * 1000
	return uint32(min(byAffinity, processorQuota(os.DirFS("/")))), memoryBytes
}

// WithCapacity returns a copy of offer in which unset processors and memory come from Capacity. A
// host that serves only named worlds keeps no reserve, since its user has sized it for them.
func WithCapacity(offer *musterv1.HostSpec) *musterv1.HostSpec {
	milliCPUs, memoryBytes := Capacity()
	isReserved := len(offer.GetWorlds()) > 0
	if !isReserved {
		milliCPUs, memoryBytes = lessReserve(milliCPUs, memoryBytes)
	}
	filled := &musterv1.HostSpec{MilliCpus: milliCPUs, MemoryBytes: memoryBytes}
	proto.Merge(filled, offer)
	return filled
}

// lessReserve subtracts what the system, the agent and the keepers need. A machine with up to 16
// processors reserves only memory, since a whole processor would cost it a large part of its ranks.
func lessReserve(milliCPUs uint32, memoryBytes uint64) (uint32, uint64) {
	if milliCPUs > 16*1000 {
		milliCPUs -= 1000
	}
	const mib = 1 << 20
	reserve := min(max(memoryBytes/20, 256*mib), memoryBytes/4)
	return milliCPUs, (memoryBytes - reserve) / mib * mib
}

// processorQuota returns the least quota of the control groups of this process and of those above
// them, in thousandths of a processor. It returns MaxMilliCPUs if none has one.
func processorQuota(root fs.FS) uint64 {
	least := uint64(MaxMilliCPUs)
	for line := range strings.Lines(readText(root, "proc/self/cgroup")) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3) // ID:CONTROLLERS:PATH
		if len(parts) < 3 {
			continue
		}
		controllers, group := parts[1], path.Clean("/"+parts[2])
		mount := "sys/fs/cgroup"
		if controllers != "" { // cgroup 2 lists none
			if !slices.Contains(strings.Split(controllers, ","), "cpu") {
				continue
			}
			mount += "/cpu" // cgroup 1 has a link of that name where controllers share a mount
		}
		// Walk up to the mount point. In a container, that may be the only directory that exists.
		for dir := path.Join(mount, group); strings.HasPrefix(dir, mount); dir = path.Dir(dir) {
			least = min(least, groupQuota(root, dir))
		}
	}
	return least
}

// groupQuota returns the quota of one control group, or MaxMilliCPUs if it has none.
func groupQuota(root fs.FS, dir string) uint64 {
	version2 := readText(root, dir, "cpu.max")
	version1 := readText(root, dir, "cpu.cfs_quota_us") + " " + readText(root, dir, "cpu.cfs_period_us")
	quotaText, periodText, _ := strings.Cut(cmp.Or(version2, version1), " ")
	quota, err := strconv.ParseUint(quotaText, 10, 48) // "max" and -1 mean none
	period, _ := strconv.ParseUint(periodText, 10, 48)
	if err != nil || period == 0 {
		return MaxMilliCPUs
	}
	return quota * 1000 / period
}

func readText(root fs.FS, elements ...string) string {
	text, _ := fs.ReadFile(root, path.Join(elements...))
	return strings.TrimSpace(string(text))
}
