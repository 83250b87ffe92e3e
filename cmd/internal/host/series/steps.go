package series

import "time"

// A program may report many steps between two readings, or one step in many readings. So a rate is
// measured from one advance of the step to the next, and applies to all spans in between.
//
//	the step                               the rate
//	is the first, or goes back             none: the program may have loaded a checkpoint
//	jumps                                  none, for the same reason
//	advances                               steps by time since the previous advance
//	stays, for less than the last advance  that of the last advance, for now
//	stays for longer                       0, for now

// An advance is a jump if it is jumpFactor times as fast as any before it, or exceeds maxRate. If
// the next advance is as fast, the program has become faster.
const jumpFactor, maxRate = 20, 1e9

// pace is the last advance of a program's step.
type pace struct {
	reported time.Time     // by the program
	read     time.Time     // by the agent
	took     time.Duration // 0 if it gave no rate
	rate     float64       // also of a jump
	fastest  float64       // of all advances but jumps
}

// restart measures the next advance from a reading.
func (p *pace) restart(now Reading) {
	p.reported, p.read = now.StepAt, now.At
	p.took = 0
}

// update returns the steps per second, and how far back from this reading that rate applies.
func (p *pace) update(before, now Reading) (rate float64, within time.Duration) {
	lastSpan := now.At.Sub(before.At)
	switch {
	case before.Step == 0, now.Step < before.Step:
		p.restart(now)
		return None, lastSpan
	case now.Step == before.Step && now.At.Sub(p.reported) <= p.took:
		return p.rate, lastSpan
	case now.Step == before.Step:
		return 0, lastSpan
	}
	took := now.StepAt.Sub(p.reported)
	within = now.At.Sub(p.read)
	if took <= 0 {
		took = within
	}
	usual := max(p.fastest, p.rate)
	p.restart(now)
	p.rate = float64(now.Step-before.Step) / took.Seconds()
	isSudden := usual > 0 && p.rate > jumpFactor*usual
	if isSudden || p.rate > maxRate {
		return None, lastSpan
	}
	p.took = took
	p.fastest = max(p.fastest, p.rate)
	return p.rate, within
}
