package gpu

import (
	"context"
	"maps"
	"slices"
	"time"
)

// A sign is a field of a reading that shows a fault. It is reported when it appears or changes, and
// again after repeatSigns. A card keeps the sign until a reading shows that field as sound.
//
// Bad news is reported at once. Good news waits in card.Due until the card has no signs, and the
// host passes its check. Only the end of a drain of peer traffic needs no check.
//
// For example, three polls show remapped_rows.pending as Yes, Yes and No. The first reports
// advisesReset, and the second nothing. The third runs the check, and then reports wasReset.

// update applies a reading to its card. m.mu must be held.
func (m *Monitor) update(c *card, r reading) {
	var within time.Duration // how long ago a new fault may have occurred
	if c.listed {
		within = time.Since(c.sample.At)
	} else if m.cfg.isTransient() { // old remapped rows are not reported: a GPU can work with them for months
		c.Signs = signs{pendingField: r.signs[pendingField], failureField: r.signs[failureField]}
	}
	r.At = time.Now()
	c.sample = r.Sample
	c.listed = true
	if r.Index != Unknown && r.Index != c.Index {
		c.Shifted = true
	}
	m.updateSplit(c, r)
	m.updateErrors(c, r)
	m.updateSigns(c, r.signs, within)
}

// updateErrors stores a changed count of uncorrected errors, and adds its meaning to r.signs. m.mu
// must be held.
func (m *Monitor) updateErrors(c *card, r reading) {
	if r.errors == Unknown || r.errors == c.Errors {
		return
	}
	_, hasVerdict := r.signs[verdictField] // a driver that gives verdicts may have contained the error
	hasRisen := c.Errors != Unknown && r.errors > c.Errors
	switch {
	case hasRisen && !hasVerdict:
		r.signs[errorsField] = needsReset
	case r.errors == 0 && c.Errors > 0:
		r.signs[errorsField] = sound
		c.Due = wasReset
	}
	c.Errors = r.errors
	m.changed.send()
}

// updateSigns merges the signs of a reading into those of its card, and reports the faults that are
// new or must be repeated. m.mu must be held.
func (m *Monitor) updateSigns(c *card, read signs, within time.Duration) {
	before := c.Signs
	c.Signs = signs{}
	maps.Copy(c.Signs, before)
	for _, field := range slices.Sorted(maps.Keys(read)) {
		k := read[field]
		if k == sound {
			delete(c.Signs, field)
			continue
		}
		c.Signs[field] = k
		isNew := k != before[field] || field == errorsField // that field appears only when the count changes
		if isNew || c.inUse {
			m.fault(c, k, noXid, within)
		}
	}
	c.inUse = false
	if verdict, hasVerdict := read[verdictField]; hasVerdict && verdict == sound && c.Draining {
		c.Draining = false
		m.reportGood(c, drainedP2P)
	}
	onlyDrained := len(before) == 1 && before[verdictField] == drainsP2P // That ends without a reset.
	if len(before) > 0 && len(c.Signs) == 0 && !onlyDrained {
		c.Due = wasReset
	}
}

// repeatSigns requests a poll that reports the lasting faults of devices again, since an operator
// may have put those GPUs back into service. m.mu must be held.
func (m *Monitor) repeatSigns(devices []string) {
	for _, device := range devices {
		if c := m.cardOf(device); c != nil && len(c.Signs) > 0 && !m.cfg.isTransient() {
			c.inUse = true
			m.pollSoon.send()
		}
	}
}

// fault reports bad news about c, and cancels a pending report of a reset. It also records whether
// c is gone or draining, and whether CUDA renumbers the later GPUs. m.mu must be held.
func (m *Monitor) fault(c *card, k kind, xid uint32, within time.Duration) {
	c.faults++
	if c.Due == wasReset {
		c.Due = present
		c.Gone = false
	}
	isOffTheBus := k == lost || (k == loggedXid && xid == xidOffTheBus)
	if (isOffTheBus || k == needsReboot) && !c.Gone {
		c.Gone = true
		m.pollSoon.send() // The next poll reports the loss even if the host does not offer the GPU.
	}
	c.Draining = c.Draining || k == drainsP2P
	isUnusable := isOffTheBus || k == needsReset || k == needsReboot || k == needsRepair
	if c.Node != "" && !c.AMD && isUnusable { // CUDA skips this GPU when it numbers the later ones.
		for _, other := range m.state.Cards {
			other.Shifted = other.Shifted || other.Index > c.Index
		}
	}
	if m.cfg.IsUnreserved && !c.AMD { // only NVIDIA's driver lists processes
		m.withhold(withheldFault{card: c, kind: k, xid: xid, at: time.Now().Add(-within)})
		return
	}
	m.report(c, k, xid, within)
}

// returnSound reports card.Due for each offered card without signs, if the host passes its check.
func (m *Monitor) returnSound(ctx context.Context) {
	faultsBefore := map[*card]int{}
	m.mu.Lock()
	for _, c := range m.offered {
		if c.Due != sound && c.listed && len(c.Signs) == 0 {
			faultsBefore[c] = c.faults
		}
	}
	m.mu.Unlock()
	if len(faultsBefore) == 0 {
		return
	}
	if err := m.cfg.Check(ctx); err != nil {
		if ctx.Err() == nil {
			m.warn("no GPU returns from a fault until the check passes", "error", err)
		}
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.offered {
		before, wasChecked := faultsBefore[c]
		hasPassed := wasChecked && c.faults == before // no fault has come during the check
		if hasPassed && c.Due != sound {
			m.reportGood(c, c.Due)
			c.Due = sound
			c.Gone = false
		}
	}
}
