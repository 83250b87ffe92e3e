package gpu

import (
	"context"
	"slices"
	"time"
)

// The nodes of GPUs may appear after the agent has started, since udev or a daemon of the driver
// creates them. Devices are numbered among the GPUs that have a node, so a new node can change what
// a number means. For example, with only the second of two GPUs, device 0 is that one.

// lookInterval is the time between two looks for new nodes.
const lookInterval = time.Second

// AwaitNewNodes waits until the machine has a node of a GPU that known lacks, and no further node
// has appeared for a moment. It returns false if ctx ends first.
func AwaitNewNodes(ctx context.Context, known []string) bool {
	isNew := func(node string) bool { return !slices.Contains(known, node) }
	last := known
	for await(ctx, time.After(lookInterval)) {
		nodes := Nodes()
		if slices.Equal(nodes, last) && slices.ContainsFunc(nodes, isNew) {
			return true
		}
		last = nodes
	}
	return false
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
