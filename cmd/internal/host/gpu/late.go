package gpu

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"muster/cmd/internal/host/hardware"
)

// The nodes of GPUs may appear after the agent has started, since udev or a daemon of the driver
// creates them. Devices are numbered among the GPUs that have a node, so a new node can change what
// a number means. For example, with only the second of two GPUs, device 0 is that one.

// lookInterval is the time between two looks for new nodes.
const lookInterval = time.Second

// Count returns how many GPUs of NVIDIA and AMD have a node.
func Count() int { return len(nvidiaNodes()) + len(hardware.AMDRenderNodes()) }

// AwaitMore waits until Count exceeds known, and no further node has appeared for a moment. It
// returns false if ctx ends first.
func AwaitMore(ctx context.Context, known int) bool {
	var last, counted []string
	for await(ctx, time.After(lookInterval)) {
		nodes := Nodes()
		hasSettled := slices.Equal(nodes, last)
		last = nodes
		if hasSettled && !slices.Equal(nodes, counted) { // Count opens the nodes, which wakes idle GPUs
			counted = nodes
			if Count() > known {
				return true
			}
		}
	}
	return false
}

// neededNodes are patterns of the nodes without which CUDA cannot start.
var neededNodes = []string{"dev/nvidia[0-9]*", "dev/nvidiactl", "dev/nvidia-uvm"}

// lacksNodes reports whether one of the neededNodes that this machine has had is missing, and ranks
// cannot create it. A machine that has never had a node may well run jobs that do not need it.
func (m *Monitor) lacksNodes() (lacks bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, pattern := range neededNodes {
		found, _ := filepath.Glob(filepath.Join(root, pattern))
		had := slices.Contains(m.state.HadNodes, pattern)
		lacks = lacks || (had && len(found) == 0)
		if !had && len(found) > 0 {
			m.state.HadNodes = append(m.state.HadNodes, pattern)
			m.changed.send()
		}
	}
	return lacks && !ranksCreateNodes()
}

// ranksCreateNodes reports whether CUDA can create missing nodes. It needs a setuid program.
func ranksCreateNodes() bool {
	_, err := exec.LookPath("nvidia-modprobe")
	return err == nil && readPairs(filepath.Join(root, "proc/self/status"))["NoNewPrivs"] != "1"
}

// KeepsNumbers reports whether some devices would mean the same GPUs to an agent that started now.
func (m *Monitor) KeepsNumbers(devices []string) bool {
	if m == nil {
		return true
	}
	installed := nvidiaCards()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, device := range devices {
		c := m.cardOf(device)
		if c != nil && isNumber(device) && isRenumbered(c, installed) {
			return false
		}
	}
	return true
}

// isRenumbered reports whether new nodes have given a card a higher number. A GPU that vanishes
// lowers the numbers of others, which the inventory ignores on purpose.
func isRenumbered(c *card, installed []identity) bool {
	return slices.ContainsFunc(installed, func(now identity) bool { return now.Address == c.Address && now.Index > c.Index })
}

// forgetOutdatedCards drops an inventory from before some nodes appeared, if those change it.
func (s *state) forgetOutdatedCards(installed []identity) {
	if slices.ContainsFunc(s.Cards, func(c *card) bool { return isRenumbered(c, installed) }) {
		s.Cards = nil
	}
}
