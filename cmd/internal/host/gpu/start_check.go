package gpu

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// promptTimeout bounds the queries for which a start or a report waits.
const promptTimeout = 2 * time.Second

// NeedsCheck reports whether CheckIdle has anything to do: a world is new on one of the devices.
func (m *Monitor) NeedsCheck(devices []string, generation uint64) bool {
	if m == nil || !m.cfg.AvoidBusy || m.cfg.Poll == 0 || m.cfg.isTransient() {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(devices, func(device string) bool {
		c := m.cardOf(device)
		return c != nil && !c.AMD && c.checkedFor != generation
	})
}

// CheckIdle returns an error if an outsider has taken one of a world's devices since the last poll.
// The cluster then knows that. A driver that is slow or fails lets the world start.
func (m *Monitor) CheckIdle(ctx context.Context, devices []string, generation uint64) error {
	if !m.NeedsCheck(devices, generation) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, promptTimeout)
	defer cancel()
	m.askPromptly(ctx, func(tool *smi) {
		if m.NeedsCheck(devices, generation) && m.usesMemory(devices, tool.readMemory(ctx)) { // a peer may have checked
			m.findOutsiders(ctx, tool)
		}
	})
	err := m.noteCheck(devices, generation)
	if err != nil && await(ctx, m.attached) {
		m.sendInventory()
		_ = m.cluster.FlushGPUs(ctx) // after an error, the next start is refused too
		m.pollSoon.send()
	}
	return err
}

func (m *Monitor) usesMemory(devices []string, memories map[string]memoryUse) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(devices, func(device string) bool {
		c := m.cardOf(device)
		return c != nil && (memories[c.UUID].usedMiB > idleMiB || c.Outsider != "")
	})
}

// noteCheck returns an error if a device is busy, and otherwise spares the world further checks.
func (m *Monitor) noteCheck(devices []string, generation uint64) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for device, c := range m.offered {
		if !slices.Contains(devices, device) || c.checkedFor == generation {
			continue
		}
		if c.Outsider != "" {
			return fmt.Errorf("GPU %s is in use by %s", device, c.Outsider)
		}
		c.checkedFor = generation
	}
	return nil
}

// askPromptly runs queries beside the polls, and returns when they or ctx have ended. An nvidia-smi
// that outlives SIGKILL keeps later queries from starting.
func (m *Monitor) askPromptly(ctx context.Context, ask func(*smi)) {
	select {
	case m.prompting <- struct{}{}:
	case <-ctx.Done():
		return
	}
	done := make(chan struct{})
	go func() {
		ask(&m.promptSMI)
		<-m.prompting
		close(done)
	}()
	await(ctx, done)
}
