package hardware

import (
	"fmt"
	"io/fs"
	"slices"

	"muster/cmd/internal/sys/proc"
)

// On machines such as the GH200 and the GB200, NVIDIA's driver adds the memory of each GPU to the
// kernel as NUMA nodes without CPUs, and MemTotal includes them. For example, 480 GiB of RAM and a
// GPU with 96 GiB give a MemTotal of 576 GiB. Other nodes without CPUs, such as CXL memory, are
// RAM.

const nodesDir = "sys/devices/system/node"

// ramOf returns the bytes of RAM of a Linux machine; 0 if they are unknown. Unlike sysinfo(2) and
// the nodes, proc/meminfo shows the share of a container under lxcfs, so the nodes can only lower
// it.
func ramOf(root fs.FS) uint64 {
	var totalKiB, ramKiB uint64
	_, _ = fmt.Sscanf(readText(root, "proc/meminfo"), "MemTotal: %d kB", &totalKiB)
	ofDevices := deviceNodes(root)
	hasGPUMemory := false
	for _, node := range proc.ParseCPUs(readText(root, nodesDir, "online")) {
		dir := fmt.Sprint(nodesDir, "/node", node)
		var kib uint64
		_, _ = fmt.Sscanf(readText(root, dir, "meminfo"), "Node %d MemTotal: %d kB", new(int), &kib)
		if slices.Contains(ofDevices, node) && readText(root, dir, "cpulist") == "" {
			hasGPUMemory = true
		} else {
			ramKiB += kib
		}
	}
	if hasGPUMemory && ramKiB > 0 {
		return min(totalKiB, ramKiB) << 10
	}
	return totalKiB << 10
}

// deviceNodes returns the NUMA nodes that belong to a GPU or another accelerator. The driver names
// one node for each GPU. The firmware also lists those of MIG instances, as "generic initiators".
func deviceNodes(root fs.FS) []int {
	nodes := proc.ParseCPUs(readText(root, nodesDir, "has_generic_initiator"))
	files, _ := fs.Glob(root, "proc/driver/nvidia/gpus/*/numa_status") // the pattern is valid
	for _, file := range files {
		var node int
		if _, err := fmt.Sscanf(readText(root, file), "Node: %d", &node); err == nil {
			nodes = append(nodes, node)
		}
	}
	return nodes
}
