package gpu

import (
	"context"
	"slices"
	"time"
)

// A job of `muster run` without --gpus sees all GPUs, also those on which strangers compute. So the
// fault of a GPU is withheld from the cluster, unless the job has a process on that GPU, the driver
// cannot tell, or a rank fails.

// withheldFault has the arguments for Monitor.report.
type withheldFault struct {
	card *card
	kind kind
	xid  uint32
	at   time.Time
}

// withhold keeps the latest fault of each kind, and asks who uses its GPU. m.mu must be held.
func (m *Monitor) withhold(f withheldFault) {
	isSame := func(o withheldFault) bool { return o.card == f.card && o.kind == f.kind && o.xid == f.xid }
	m.withheld = slices.DeleteFunc(m.withheld, isSame)
	m.withheld = append(m.withheld[max(0, len(m.withheld)-maxCards):], f)
	select {
	case m.doubting <- struct{}{}:
		go m.reportFaultsOfOwnGPUs()
	default: // a query has yet to begin
	}
}

func (m *Monitor) reportFaultsOfOwnGPUs() {
	ctx, cancel := context.WithTimeout(context.Background(), promptTimeout)
	defer cancel()
	time.Sleep(doubtDelay)
	<-m.doubting
	answers := make(chan []process, 1)
	m.askPromptly(ctx, func(tool *smi) {
		if processes, err := m.queryProcesses(ctx, tool); err == nil {
			answers <- processes
		}
	})
	select {
	case processes := <-answers:
		m.reportWithheld(func(c *card) bool {
			return c.Gone || slices.ContainsFunc(processes, func(p process) bool { return p.isOwn && p.uuid == c.UUID })
		})
	default:
		m.reportWithheld(anyCard)
	}
}

const (
	// doubtDelay lets the many records of one fault share a query.
	doubtDelay = 20 * time.Millisecond
	// maxWithheld is how long a fault may explain the failure of a rank.
	maxWithheld = time.Minute
)

func anyCard(*card) bool { return true }

// reportWithheld reports the withheld faults of some cards.
func (m *Monitor) reportWithheld(isChosen func(*card) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	var rest []withheldFault
	for _, f := range m.withheld {
		switch {
		case time.Since(f.at) > maxWithheld:
		case isChosen(f.card):
			m.report(f.card, f.kind, f.xid, time.Since(f.at))
		default:
			rest = append(rest, f)
		}
	}
	m.withheld = rest
}
