package cores

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"muster/cmd/internal/sys/proc"
	musterv1 "muster/proto/muster/v1"
)

// unknown stands for a node or a socket that the kernel does not name. The kernel writes it too.
const unknown = -1

// Sysfs is the directory at which the kernel's sysfs is mounted.
type Sysfs string

// CPU is a logical CPU.
type CPU struct {
	Number int
	// Core is the lowest CPU number among the threads of its physical core.
	Core         int
	Node, Socket int
}

func (s Sysfs) read(format string, args ...any) string {
	text, _ := os.ReadFile(filepath.Join(string(s), fmt.Sprintf(format, args...)))
	return strings.TrimSpace(string(text))
}

func (s Sysfs) readNumber(format string, args ...any) int {
	n, err := strconv.Atoi(s.read(format, args...))
	if err != nil || n < 0 {
		return unknown
	}
	return n
}

// nodes returns the online NUMA nodes, whose numbers may have gaps. A kernel may have none.
func (s Sysfs) nodes() []int { return proc.ParseCPUs(s.read("devices/system/node/online")) }

func (s Sysfs) cpusOf(node int) proc.CPUs {
	return proc.ParseCPUs(s.read("devices/system/node/node%d/cpulist", node))
}

func (s Sysfs) socketOf(cpu int) int {
	return s.readNumber("devices/system/cpu/cpu%d/topology/physical_package_id", cpu)
}

// Describe returns the position of some CPUs. A CPU that sysfs lacks counts as a core of its own.
func (s Sysfs) Describe(numbers proc.CPUs) (cpus []CPU) {
	nodeOf := map[int]int{}
	for _, node := range s.nodes() {
		for _, number := range s.cpusOf(node) {
			nodeOf[number] = node
		}
	}
	for _, number := range numbers {
		threads := proc.ParseCPUs(s.read("devices/system/cpu/cpu%d/topology/thread_siblings_list", number))
		core := slices.Min(append(threads, number))
		cpus = append(cpus, CPU{Number: number, Core: core, Node: nodeOf[number], Socket: s.socketOf(number)})
	}
	return cpus
}

// Locate returns the position of the PCI device with an address such as 0000:9b:00.0. It returns
// nil if sysfs lacks the device.
func (s Sysfs) Locate(address string) *musterv1.GPULocality {
	dir, err := filepath.EvalSymlinks(filepath.Join(string(s), "bus/pci/devices", address))
	if err != nil {
		return nil
	}
	where := &musterv1.GPULocality{PciePath: pciePath(dir)}
	node := s.nearestWithCPUs(s.readNumber("bus/pci/devices/%s/numa_node", address))
	if node == unknown {
		return where
	}
	where.NumaNode = new(uint32(node))
	if socket := s.socketOf(s.cpusOf(node)[0]); socket != unknown {
		where.Socket = new(uint32(socket))
	}
	return where
}

// nearestWithCPUs returns the node with CPUs that is closest to a node, which may have only memory.
func (s Sysfs) nearestWithCPUs(node int) int {
	if len(s.cpusOf(node)) > 0 {
		return node
	}
	// The file has one distance for each online node, so a position there is not a node's number.
	distances := strings.Fields(s.read("devices/system/node/node%d/distance", node))
	nearest, least := unknown, math.MaxInt
	for i, other := range s.nodes() {
		if i >= len(distances) || len(s.cpusOf(other)) == 0 {
			continue
		}
		if distance, err := strconv.Atoi(distances[i]); err == nil && distance < least {
			nearest, least = other, distance
		}
	}
	return nearest
}

// pciePath returns GPULocality.pcie_path for the directory of a device. For example, the directory
// pci0000:15/0000:15:01.0/0000:16:00.0/0000:17:08.0/0000:18:00.0 gives 0000/15/16/17. The ports of
// one switch share a bus, so the GPUs below that switch share the whole path.
func pciePath(dir string) string {
	const maxBytes = 64
	// The first match is the root complex, and the later ones are bridges.
	matches := regexp.MustCompile(`/(?:pci)?([0-9a-f]{4,8}):([0-9a-f]{2})\b`).FindAllStringSubmatch(filepath.Dir(dir), -1)
	if len(matches) == 0 {
		return ""
	}
	parts := []string{matches[0][1]}
	for _, match := range matches {
		parts = append(parts, match[2])
	}
	path := strings.Join(slices.Compact(parts), "/")
	return path[:min(len(path), maxBytes)]
}
