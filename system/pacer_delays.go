package system

import (
	"time"

	"muster/fsm"
)

// The state does not know that the pacer holds an order. So the leader does not propose the
// deadlines of that world or stop operation until they have passed by as long as the hold.
//
// For example, a world has a start timeout of 60 s, and its last host is held for 40 s. It is
// evicted after 100 s. A held host needs no excuse: its reports renew its delivery timeout.

const (
	// delayRetentionNs is how long a hold postpones deadlines after its end.
	delayRetentionNs = int64(time.Hour)
	// inheritanceNs is the time that hosts have to reach a new leader during a burst.
	inheritanceNs = int64(30 * time.Second)
)

// delayKey names the deadlines of a start, of a world's stop or of an operation by one timer.
type delayKey struct {
	kind fsm.TimerKind
	id   uint64
}

// delay is the time for which any of their orders was held.
type delay struct {
	attempt   uint32
	holds     int
	changedNs int64
	totalNs   int64 // as of changedNs
}

// addDeadlines notes the deadlines that depend on an order.
func (d *delivery) addDeadlines(order fsm.OrderSummary) {
	keys := []delayKey{{fsm.TimerStart, order.World.GetGeneration()}}
	if order.Operation != 0 {
		keys = []delayKey{{fsm.TimerOverstay, order.World.GetGeneration()}, {fsm.TimerStop, order.Operation}}
	}
	for _, key := range keys {
		if _, hasOlder := d.delays[key]; !hasOlder {
			d.delays[key] = order
		}
	}
}

// inherit prepares a new term. If more orders are pending than fit in a window, the last leader may
// have held any of them. Then all count as held since they became due.
func (p *pacer) inherit(s *fsm.State) {
	if s.PendingOrders() > orderWindow {
		p.inheritedUntilNs = s.ClockNs() + inheritanceNs
	}
}

// countHold notes that a hold begins (+1) or ends (-1), or that the orders were held before (0).
func (p *pacer) countHold(d *delivery, change int, nowNs int64) {
	for key, order := range d.delays {
		if p.delays[key] == nil {
			p.delays[key] = &delay{attempt: order.World.GetAttempt()}
		}
		own := p.delays[key]
		if own.holds > 0 {
			own.totalNs += nowNs - own.changedNs
		}
		if nowNs < p.inheritedUntilNs {
			own.totalNs = max(own.totalNs, nowNs-order.DueNs)
		}
		own.changedNs = nowNs
		own.holds += change
	}
}

func (p *pacer) forgetEarlierAttempts(d *delivery) {
	for key, order := range d.delays {
		own := p.delays[key]
		if key.kind != fsm.TimerStop && own != nil && own.holds == 0 && own.attempt != order.World.GetAttempt() {
			delete(p.delays, key)
		}
	}
}

// excuses reports whether a deadline has only passed because orders were held.
func (p *pacer) excuses(t fsm.Timer, deadlineNs, nowNs int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	var d *delay
	switch t.Kind {
	case fsm.TimerStart, fsm.TimerStop, fsm.TimerOverstay:
		d = p.delays[delayKey{t.Kind, t.ID}]
	case fsm.TimerWorldStop:
		d = p.delays[delayKey{fsm.TimerOverstay, t.ID}]
	case fsm.TimerEviction, fsm.TimerIdle, fsm.TimerFinish:
		// These can count during a start, but also begin long after it.
		d = p.delays[delayKey{fsm.TimerStart, t.ID}]
		if d != nil {
			deadlineNs = min(deadlineNs, d.changedNs)
		}
	default:
		return false
	}
	if d == nil || nowNs < p.inheritedUntilNs {
		return nowNs < p.inheritedUntilNs
	}
	isRecent := nowNs-d.changedNs <= delayRetentionNs
	return d.holds > 0 || (isRecent && nowNs <= deadlineNs+d.totalNs)
}
