package series

import "time"

// A program may report many steps between two readings, or one step in many readings. So a rate is
// measured from one advance of the step to the next, and applies to all spans in between.
//
//	if the step number                        the rate is
//	is the first, or goes back                None: the program may have loaded a checkpoint
//	jumps                                     None, for the same reason
//	advances                                  steps per second since the previous advance
//	stays no longer than pace.took            the last rate, until an advance corrects it
//	stays for longer                          0, until an advance corrects it

// An advance is a jump if it is jumpFactor times as fast as any before it, or exceeds maxRate. If
// the next advance is as fast, the program has become faster.
const jumpFactor, maxRate = 20, 1e9

// pace is the last advance of a program's step.
type pace struct {
	reported time.Time     // when the program reported the advance
	read     time.Time     // when the agent read it
	took     time.Duration // the time since the advance before it; 0 if no rate resulted
	rate     float64       // steps per second, even if the advance was a jump
	fastest  float64       // the highest rate so far, not counting jumps
}

// restart measures the next advance from a reading.
func (p *pace) restart(current Reading) {
	p.reported, p.read = current.StepAt, current.At
	p.took = 0
}

// update returns the steps per second, and how far back from this reading that rate applies.
func (p *pace) update(before, current Reading) (rate float64, within time.Duration) {
	lastSpan := current.At.Sub(before.At)
	switch {
	case before.Step == 0, current.Step < before.Step:
		p.restart(current)
		return None, lastSpan
	case current.Step == before.Step && current.At.Sub(p.reported) <= p.took:
		return p.rate, lastSpan
	case current.Step == before.Step:
		return 0, lastSpan
	}
	took := current.StepAt.Sub(p.reported)
	within = current.At.Sub(p.read)
	if took <= 0 {
		took = within
	}
	usual := max(p.fastest, p.rate)
	p.restart(current)
	p.rate = float64(current.Step-before.Step) / took.Seconds()
	isSudden := usual > 0 && p.rate > jumpFactor*usual
	if isSudden || p.rate > maxRate {
		return None, lastSpan
	}
	p.took = took
	p.fastest = max(p.fastest, p.rate)
	return p.rate, within
}
