package cgroup

import (
	"slices"
	"time"

	"muster/cmd/internal/sys/cgroupfs"
)

// spareTime is how long the group of an ended run waits for another run. The restart of a large
// world takes seconds.
const spareTime = 4 * time.Second

// spare is the empty group of an ended run, which waits to be reused.
type spare struct {
	group  *cgroupfs.Group
	limits Limits
	since  time.Time
}

// Recycle offers the group of an ended run to Create. l has the limits with which g was created.
func (t *Tree) Recycle(g *cgroupfs.Group, l Limits) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.spares = append(t.spares, spare{g, l, time.Now()})
}

// Trim removes the spare groups that are older than spareTime. It also lowers the bound on the
// processes of all runs, if slots have become free.
func (t *Tree) Trim() {
	t.trim(spareTime)
	t.adjustBound(0)
}

func (t *Tree) trim(age time.Duration) {
	t.mu.Lock()
	var old []spare
	for len(t.spares) > 0 && time.Since(t.spares[0].since) >= age {
		old = append(old, t.spares[0])
		t.spares = t.spares[1:]
	}
	t.mu.Unlock()
	for _, s := range old {
		s.group.Remove()
	}
}

// noteFresh records the settings of the first new group with the limits l, so that reuse can detect
// an edited spare. It skips groups of cgroup 2 and groups with a memory limit, which are never
// reused.
func (t *Tree) noteFresh(g *cgroupfs.Group, l Limits) {
	const maxKinds = 100
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.Unified || g.MemoryBytes > 0 || t.fresh[l] != "" {
		return
	}
	if t.fresh == nil || len(t.fresh) >= maxKinds {
		t.fresh = map[Limits]string{}
	}
	t.fresh[l] = g.ReadSettings()
}

// reuse renames a spare group with the same limits to g, and reports whether it could.
func (t *Tree) reuse(g *cgroupfs.Group, l Limits) bool {
	t.mu.Lock()
	i := len(t.spares) - 1 // the newest first, since its keeper may still be in the processor's caches
	for i >= 0 && t.spares[i].limits != l {
		i--
	}
	if i < 0 {
		t.mu.Unlock()
		return false
	}
	used, fresh := t.spares[i].group, t.fresh[l]
	t.spares = slices.Delete(t.spares, i, i+1)
	t.mu.Unlock()
	if used.Settings != fresh || used.Become(g) != nil {
		used.Remove()
		g.Remove()
		return false
	}
	return true
}
