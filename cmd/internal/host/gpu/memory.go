package gpu

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// The cluster decides whether a GPU is out, but it may lose that verdict: its state may be rebuilt
// from an older file, or it may forget a host. So the host copies each verdict to its disk, and
// sends the copy with each inventory. It reads the verdicts after it has reported news. While a
// GPU is out, it also reads them regularly, since an operator may clear the fault.

// verdictsTimeout bounds a query of the cluster's verdicts.
const verdictsTimeout = 5 * time.Second

// memory is the stored copy of the cluster's verdict on a GPU. It is zero if there was no fault.
type memory struct {
	Faults                    uint32
	Kind                      kind // sound if the fault has been cleared
	Xid                       uint32
	AtUnixMs                  int64
	Boot                      string
	NeedsOperator, ClosesHost bool
}

func (r memory) isOut() bool { return r.Kind != sound }

// message converts r for the cluster. It returns nil if the GPU has had no fault.
func (r memory) message() *musterv1.GPUMemory {
	if r.Faults == 0 {
		return nil
	}
	message := &musterv1.GPUMemory{Faults: r.Faults, Boot: r.Boot, NeedsOperator: r.NeedsOperator, ClosesHost: r.ClosesHost}
	if r.isOut() {
		message.Out = &musterv1.GPUFault{Kind: r.Kind, Xid: r.Xid, AtUnixMs: r.AtUnixMs}
	}
	return message
}

// withVerdict returns r updated with the cluster's verdict g. boot identifies the current boot.
func (r memory) withVerdict(g *musterv1.GPUState, boot string) memory {
	if g.Out == nil && g.Faults < r.Faults {
		return r // The cluster has not adopted this memory yet.
	}
	if g.Out == nil {
		return memory{Faults: g.Faults}
	}
	if r.isOut() && r.Faults == g.Faults {
		boot = r.Boot // The fault is the same, and g does not name its boot.
	}
	return memory{
		Faults: g.Faults, Kind: g.Out.Kind, Xid: g.Out.Xid, AtUnixMs: g.Out.AtUnixMs,
		Boot: boot, NeedsOperator: g.NeedsOperator, ClosesHost: g.ClosesHost,
	}
}

// key identifies a card across reboots, so that its replacement inherits no memory.
func (c *card) key() string { return cmp.Or(c.UUID, c.Address) }

// hasUnplacedFault reports whether a fault is remembered while the driver has listed no GPU yet. An
// inventory would lack that fault, and the cluster would start ranks on its GPU.
func (s state) hasUnplacedFault() bool {
	return len(s.Cards) == 0 && slices.ContainsFunc(slices.Collect(maps.Values(s.Memories)), memory.isOut)
}

// needsVerdicts reports whether the memories may be outdated. m.mu must be held.
func (m *Monitor) needsVerdicts() bool {
	if m.cfg.Verdicts == nil {
		return false
	}
	for _, c := range m.offered {
		if m.hasNews || m.state.Memories[c.key()].isOut() {
			return true
		}
	}
	return false
}

// awaitChange waits until the state has changed or the verdicts are due, and reports whether ctx
// goes on.
func (m *Monitor) awaitChange(ctx context.Context) bool {
	var due <-chan time.Time
	m.mu.Lock()
	if m.needsVerdicts() {
		interval := cmp.Or(m.cfg.Poll, DefaultPoll)
		due = time.After(min(max(interval, time.Second), DefaultPoll))
	}
	m.mu.Unlock()
	select {
	case <-m.changed:
	case <-due:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// refreshMemories queries and stores the cluster's verdicts, and returns the new memories. If no
// query is due, or the query fails, it returns its argument before.
func (m *Monitor) refreshMemories(ctx context.Context, before map[string]memory) map[string]memory {
	m.mu.Lock()
	isDue := m.needsVerdicts()
	if isDue {
		m.hasNews = false
	}
	m.mu.Unlock()
	if !isDue {
		return before
	}

	ctx, cancel := context.WithTimeout(ctx, verdictsTimeout)
	defer cancel()
	err := m.cluster.FlushGPUs(ctx) // The verdicts must include all news so far.
	var verdicts []*musterv1.GPUState
	if err == nil {
		verdicts, err = m.cfg.Verdicts(ctx)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		m.hasNews = true // so awaitChange tries again
		return before
	}
	m.remember(verdicts)
	m.sendInventoryLocked()
	return maps.Clone(m.state.Memories)
}

// remember stores the verdicts on the offered GPUs. It keeps the faults of absent GPUs, which may
// return, as far as there is room. m.mu must be held.
func (m *Monitor) remember(verdicts []*musterv1.GPUState) {
	next := map[string]memory{}
	for device, c := range m.offered {
		known := m.state.Memories[c.key()]
		for _, g := range verdicts {
			if g.GetGpu().GetDevice() == device {
				known = known.withVerdict(g, m.cfg.Boot)
			}
		}
		if known.Faults > 0 {
			next[c.key()] = known
		}
	}
	for key, known := range m.state.Memories {
		if _, isOffered := next[key]; !isOffered && known.isOut() && len(next) < maxCards {
			next[key] = known
		}
	}
	m.state.Memories = next
}
