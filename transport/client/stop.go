package client

import (
	"cmp"
	"context"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// defaultProcTimeout is the time to stop a program if the cluster set none.
const defaultProcTimeout = 30 * time.Second

// stopping is the state of a member that was asked to stop. If several operations stop it, the
// program is stopped once, and each operation gets the result.
type stopping struct {
	operations []uint64
	reason     string
	outcome    *StopOutcome
	// limit fires at until, which a later order can only bring forward. It ends the time of the
	// Handler. Without a Handler it ends a member whose stop result is not acknowledged.
	limit *time.Timer
	until time.Time
}

// beginStop carries out a stop order that was accepted.
func (m *Member) beginStop(order *musterv1.StopOrder) {
	m.progress.noteEnding(order.GetLogEnding()) // first, since the Handler may exit the process
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.poke()
	first := len(m.stop.operations) == 0
	if !slices.Contains(m.stop.operations, order.GetOperation()) {
		m.stop.operations = append(m.stop.operations, order.GetOperation())
	}
	timeout := cmp.Or(time.Duration(order.GetProcTimeoutNs()), defaultProcTimeout)
	until := time.Now().Add(timeout)
	if !first {
		if until.Before(m.stop.until) && m.stop.limit.Stop() {
			m.stop.until = until
			m.stop.limit.Reset(timeout)
		}
		return
	}
	m.stop.reason, m.stop.until = order.GetReason(), until
	if m.cfg.Handler == nil {
		m.stop.outcome = &StopOutcome{}
		stopped := &Stopped{Operation: order.GetOperation(), Reason: order.GetReason()}
		m.stop.limit = time.AfterFunc(timeout, func() { m.cancel(stopped) })
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, timeout)
	m.stop.limit = time.AfterFunc(timeout, cancel)
	m.handlers.Go(func() {
		defer cancel()
		outcome := m.cfg.Handler.Stop(ctx, order)
		m.mu.Lock()
		m.stop.outcome = &outcome
		m.mu.Unlock()
		m.poke()
	})
}

// stopResults returns one result for each operation. There are none until the Handler returns.
func (m *Member) stopResults() []*musterv1.StopResult {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stop.outcome == nil {
		return nil
	}
	var results []*musterv1.StopResult
	for _, operation := range m.stop.operations {
		results = append(results, &musterv1.StopResult{
			Proc: m.joined.GetProc(), Operation: operation,
			ActorsStopped: m.stop.outcome.ActorsStopped, ActorsAborted: m.stop.outcome.ActorsAborted,
		})
	}
	return results
}

// awaitsEnd reports whether the member goes on reporting after it has stopped, until its world has
// ended. Detached members have no world.
func (m *Member) awaitsEnd() bool {
	return m.cfg.Handler != nil && m.cfg.Mode != musterv1.Mode_MODE_DETACHED
}

// stopped returns a *Stopped if the member was asked to stop, and else nil.
func (m *Member) stopped() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.stop.operations) == 0 {
		return nil
	}
	return &Stopped{Operation: m.stop.operations[0], Reason: m.stop.reason}
}

// OrphanTimeout returns how long the member runs without reaching a leader, counted from its last
// acknowledged report. 0 means forever. After that the Handler stops the program, and the member
// ends with an *Orphaned error. A host does not end by itself: its owner decides. The
// timeout follows the cluster's settings.
func (m *Member) OrphanTimeout() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.orphan
}

// adoptSettings applies the settings that a leader has sent.
func (m *Member) adoptSettings(settings *musterv1.MemberSettings) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.setOrphanTimeout(settings.GetOrphanNs())
}

// setOrphanTimeout stores the cluster's orphan timeout. The member's lease may be longer than the
// cluster's present one, and a shorter timeout could end it between two reports. m.mu must be held.
func (m *Member) setOrphanTimeout(ns int64) {
	if ns > 0 {
		ns = max(ns, m.joined.GetTimeouts().GetLeaseNs())
	}
	m.orphan = time.Duration(ns)
	select {
	case m.orphanChanged <- struct{}{}:
	default:
	}
}

// orphanCheck is the longest pause of endIfOrphaned, whose timer stops during a suspension.
const orphanCheck = 10 * time.Second

// endIfOrphaned ends the member after its orphan timeout. It returns when the member ends.
func (m *Member) endIfOrphaned() {
	for {
		next := orphanCheck
		if limit := m.OrphanTimeout(); limit > 0 {
			silent := time.Since(m.Lease()) + time.Duration(m.Timeouts().GetLeaseNs())
			if silent > limit {
				m.endOrphan(&Orphaned{Silent: silent})
				return
			}
			next = min(next, limit-silent+time.Millisecond)
		}
		select {
		case <-time.After(next):
		case <-m.orphanChanged:
		case <-m.ctx.Done():
			return
		}
	}
}

func (m *Member) endOrphan(orphaned *Orphaned) {
	if m.cfg.Handler != nil {
		timeout := cmp.Or(time.Duration(m.Timeouts().GetProcTimeoutNs()), defaultProcTimeout)
		ctx, cancel := context.WithTimeout(m.ctx, timeout)
		defer cancel()
		m.cfg.Handler.Stop(ctx, &musterv1.StopOrder{ProcTimeoutNs: int64(timeout), Reason: orphaned.Error()})
	}
	m.cancel(orphaned)
}
