package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// This file chooses which of a host's free GPUs a place gets. No place waits for a better choice.
//
// The agent reports the position of each GPU. GPUs form nested groups: the host, a socket, a NUMA
// node, each PCIe bridge, and the single GPU. A place gets GPUs of the smallest group that has
// enough free ones. Among equally large groups, the one with the fewest free GPUs wins, and then
// the one whose enclosing groups have the fewest. So small places fill broken groups first.
//
// If no subgroup has enough, the place takes all of the subgroup with the most free GPUs, and
// chooses the rest in the same way.
//
// For example, a host has two sockets with the GPUs 0-3 and 4-7, and a switch for each pair. With
// GPU 0 taken, a place of one gets GPU 1, a place of two gets 2-3, and a place of four gets 4-7.
//
// If the position of any GPU is unknown, a place gets the first free ones.
// rules_pool_gpu_regroup.go revises the choice for several places of one job, and for positions
// that arrive later.
//
// Tests: rules_pool_gpu_groups_test.go.

// A gpuGroup has GPUs that are closer to each other than to any other GPU.
type gpuGroup struct {
	parent    *gpuGroup // nil for the host
	subgroups []*gpuGroup
	devices   []string
}

// chooseDevices returns count of the free devices of h, in the order of the agent.
func (s *State) chooseDevices(h *host, count int) []string {
	free := h.freeDevices()
	if count == len(free) || !s.follows(gpusHaveGroups) {
		return free[:count]
	}
	return h.gpuGroups().choose(free, count)
}

// ClosestGPUs chooses count of some free GPUs, as a host does for a place. GPUs are indexes into
// positions, whose elements may be nil. free must have at least count GPUs, and the result keeps
// its order.
func ClosestGPUs(positions []*musterv1.GPULocality, free []int, count int) (chosen []int) {
	var devices, freeDevices []string
	for gpu := range positions {
		devices = append(devices, strconv.Itoa(gpu))
	}
	for _, gpu := range free {
		freeDevices = append(freeDevices, devices[gpu])
	}
	for _, device := range groupByPosition(devices, positions).choose(freeDevices, count) {
		chosen = append(chosen, slices.Index(devices, device))
	}
	return chosen
}

// gpuGroups returns the group of all GPUs of h; nil if the position of any is unknown.
func (h *host) gpuGroups() *gpuGroup {
	var positions []*musterv1.GPULocality
	for _, device := range h.rec.Spec.Devices {
		positions = append(positions, h.gpu(device).GetGpu().GetLocality())
	}
	return groupByPosition(h.rec.Spec.Devices, positions)
}

// groupByPosition returns the group of some devices, each of which has the position with its index.
// It returns nil if any position is nil.
func groupByPosition(devices []string, positions []*musterv1.GPULocality) *gpuGroup {
	if slices.Contains(positions, nil) {
		return nil
	}
	groupsAround := map[string][]string{}
	for i, device := range devices {
		groupsAround[device] = append(positionOfGPU(positions[i]), "GPU "+device)
	}
	return groupGPUs(nil, devices, groupsAround, 0)
}

// choose returns count of some free devices, in their order. If g is nil, those are the first.
func (g *gpuGroup) choose(free []string, count int) []string {
	if g == nil {
		return free[:count]
	}
	left := setOf(free)
	g.take(count, left)
	return slices.DeleteFunc(slices.Clone(free), func(device string) bool { return left[device] })
}

// positionOfGPU names the groups around a GPU, from the widest to the narrowest.
func positionOfGPU(where *musterv1.GPULocality) []string {
	position := []string{fmt.Sprint(where.GetSocket()), fmt.Sprint(where.GetNumaNode())}
	return append(position, strings.Split(where.PciePath, "/")...)
}

// groupGPUs returns the group of some devices whose positions agree in the first depth parts. It
// skips the levels at which they all agree, so each subgroup is smaller than its parent.
func groupGPUs(parent *gpuGroup, devices []string, positions map[string][]string, depth int) *gpuGroup {
	g := &gpuGroup{parent: parent, devices: devices}
	if len(devices) == 1 {
		return g
	}
	var parts [][]string
	indexOf := map[string]int{}
	for _, device := range devices {
		key := "the rest of " + device // a forged path may repeat the last part of another position
		if depth < len(positions[device]) {
			key = positions[device][depth]
		}
		if _, isKnown := indexOf[key]; !isKnown {
			indexOf[key] = len(parts)
			parts = append(parts, nil)
		}
		parts[indexOf[key]] = append(parts[indexOf[key]], device)
	}
	if len(parts) == 1 {
		return groupGPUs(parent, devices, positions, depth+1)
	}
	for _, part := range parts {
		g.subgroups = append(g.subgroups, groupGPUs(g, part, positions, depth+1))
	}
	return g
}

// take removes count devices of g from free, which must have that many.
func (g *gpuGroup) take(count int, free map[string]bool) {
	for count > 0 {
		g = g.smallestWith(count, free)
		taken := g
		if g.countFree(free) > count {
			taken = slices.MaxFunc(g.subgroups, func(a, b *gpuGroup) int { return a.countFree(free) - b.countFree(free) })
		}
		count -= taken.countFree(free)
		for _, device := range taken.devices {
			delete(free, device)
		}
	}
}

// smallestWith returns the best group within g that has count free GPUs; nil if g has too few.
func (g *gpuGroup) smallestWith(count int, free map[string]bool) *gpuGroup {
	if g.countFree(free) < count {
		return nil
	}
	best := g
	for _, subgroup := range g.subgroups {
		other := subgroup.smallestWith(count, free)
		if other != nil && compareGPUGroups(other, best, free) < 0 {
			best = other
		}
	}
	return best
}

// compareGPUGroups puts the group first that a place should get.
func compareGPUGroups(a, b *gpuGroup, free map[string]bool) int {
	order := cmp.Compare(len(a.devices), len(b.devices))
	for ; order == 0 && a != nil && b != nil; a, b = a.parent, b.parent {
		order = cmp.Compare(a.countFree(free), b.countFree(free))
	}
	return order
}

func (g *gpuGroup) countFree(free map[string]bool) (n int) {
	for _, device := range g.devices {
		if free[device] {
			n++
		}
	}
	return n
}

func hasLocality(g *musterv1.GPU) bool { return g.GetLocality() != nil }

func setOf[T comparable](list []T) map[T]bool {
	set := make(map[T]bool, len(list))
	for _, v := range list {
		set[v] = true
	}
	return set
}
