package admit

import "time"

// Go has no priorities, and it polls the network only when a processor is idle, or after 10 ms. If
// heavy calls followed each other without a gap on a small server, each message of Raft would wait
// that long, and a write needs several. So no heavy call begins during these pauses:
//
//   - A rest follows each stretch of heavy work.
//   - A yield lasts while the write of a light flow commits. The next one can only begin after as
//     much time again, so that a steady stream of writes leaves heavy flows half of their time.

const (
	// stretch is the work after which a rest is due. It takes an eighth of that, up to maxRest.
	stretch, restShare, maxRest = 2 * time.Millisecond, 8, 2 * time.Millisecond
	maxYield                    = 20 * time.Millisecond
)

type pauses struct {
	worked  time.Duration // since the last rest
	restEnd time.Time

	yieldsTo             *Call
	yieldStart, yieldEnd time.Time
}

// end returns when the present pause ends, or a past time.
func (p *pauses) end() time.Time {
	if p.yieldEnd.After(p.restEnd) {
		return p.yieldEnd
	}
	return p.restEnd
}

func (p *pauses) addWork(took time.Duration, now time.Time) {
	p.worked += took
	if p.worked >= stretch {
		p.restEnd = now.Add(min(p.worked/restShare, maxRest))
		p.worked = 0
	}
}

func (p *pauses) yieldTo(write *Call, now time.Time) {
	if now.Sub(p.yieldEnd) >= p.yieldEnd.Sub(p.yieldStart) {
		p.yieldsTo, p.yieldStart, p.yieldEnd = write, now, now.Add(maxYield)
	}
}

func (p *pauses) endYield(ended *Call, now time.Time) {
	if p.yieldsTo != ended {
		return
	}
	p.yieldsTo = nil
	if now.Before(p.yieldEnd) {
		p.yieldEnd = now
	}
}
