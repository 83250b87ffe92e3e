package collectives

import (
	"cmp"
	"math"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// The time of a process is cut into rounds with equally many collectives. A round is a step, or
// several if steps are too short to sample. Each round counts once, however long it takes. So a
// rank that evaluates or saves now and then changes only a few of them.
//
// For example, a step has 3 collectives and takes 20 ms. Rounds of one or two steps are shorter
// than leastRound, so a round has 12 collectives and takes 80 ms. The last 250 rounds fill the
// window. The result has 20 quantiles of the share of a round in which the process has waited.
//
// A step may repeat a collective for each block of the model. A rank that is late once in a step
// would then change only a few rounds, too. So longerStep looks for the whole step. That of FSDP
// shows in the order of its collectives. If all are alike, only a pause that keeps returning shows
// it: 12 collectives of 50 ms and a pause of 300 ms are one step. A rarer or shorter pause is taken
// for a chore between steps.

const (
	// quantiles is the length of Waits.Percents, and the least number of rounds.
	quantiles = 20
	// leastRound is the shortest usable round. The hook takes five samples in that time.
	leastRound = 50 * time.Millisecond
	// window is how far back rounds count. It grows if it has fewer rounds than quantiles.
	window = 20 * time.Second
	// maxWaitsAge is how long waits count without a further collective.
	maxWaitsAge = 2 * time.Minute
	maxMarks    = 8192

	// A step that only its pause shows has at most maxBlocks of maxPerBlock collectives, and takes
	// at most longestPausedStep. The pause makes it longer by the factor leastStretch.
	maxBlocks, maxPerBlock = 128, 2
	longestPausedStep      = 2 * time.Second
	leastStretch           = 4.0 / 3
)

// A mark is a sample of three values: [0] the time in nanoseconds, [1] the number of collectives so
// far, and [2] the nanoseconds that the process has spent waiting in them.
type mark [3]int64

// since returns the round between an earlier mark and m.
func (m mark) since(begin mark) round {
	return round{
		took:        time.Duration(m[0] - begin[0]),
		collectives: m[1] - begin[1],
		waited:      time.Duration(m[2] - begin[2]),
	}
}

// lastMarks keeps the last maxMarks, once there are more than twice as many.
func lastMarks(marks []mark) []mark {
	if len(marks) > 2*maxMarks {
		return slices.Clone(marks[len(marks)-maxMarks:])
	}
	return marks
}

// timedMarks joins the marks of NCCL's timing, since its recorder holds too few steps of a large
// model. Readings overlap, or leave a gap, which is cut out.
type timedMarks struct {
	marks   []mark
	untilNs int64 // the time of the last mark that was read
}

func (t *timedMarks) add(read []mark) {
	if len(read) == 0 {
		return
	}
	if len(t.marks) == 0 {
		t.marks = []mark{{}}
	}
	for i, m := range read[1:] {
		if m[0] > t.untilNs {
			r, last := m.since(read[i]), t.marks[len(t.marks)-1]
			t.marks = append(t.marks, mark{last[0] + int64(r.took), last[1] + r.collectives, last[2] + int64(r.waited)})
		}
	}
	t.marks = lastMarks(t.marks)
	t.untilNs = read[len(read)-1][0]
}

type round struct {
	took, waited time.Duration
	collectives  int64
}

// waitsOf returns the quantiles of waiting and the time of a step, or nil if there are too few
// rounds. It doubles the size of a round until the median round takes at least leastRound.
func waitsOf(marks []mark, perStep uint16) *musterv1.Waits {
	for size := int64(perStep); size > 0; size *= 2 {
		rounds := roundsOf(marks, size)
		if len(rounds) < quantiles {
			break
		}
		typical := medianRound(rounds[:quantiles])
		if typical.took < leastRound {
			continue
		}
		inWindow := max(quantiles, int(window/typical.took))
		rounds = rounds[:min(len(rounds), inWindow)]
		step := typical.took
		if size > int64(perStep) {
			step = step / time.Duration(typical.collectives) * time.Duration(perStep)
		}
		return &musterv1.Waits{Percents: percentsOf(rounds), StepUs: uint32(min(step.Microseconds(), math.MaxUint32))}
	}
	return nil
}

// longerStep returns the number of collectives in a step if that exceeds PerStep; else 0.
func longerStep(marks []mark, p pace) uint16 {
	if p.PerShardedStep > p.PerStep {
		return p.PerShardedStep
	}
	if p.PerStep == 0 || p.PerStep > maxPerBlock {
		return 0
	}
	var unpaused float64 // the time of a collective in the short rounds without the pause
	for size := p.PerStep; size <= maxBlocks*p.PerStep; size += p.PerStep {
		rounds := roundsOf(marks, int64(size))
		if len(rounds) < quantiles {
			break
		}
		rounds = rounds[:quantiles]
		typical, times := medianRound(rounds).took, timesPerCollective(rounds)
		switch {
		case typical < leastRound:
		case typical > longestPausedStep:
			return 0
		case unpaused == 0:
			unpaused = times[quantiles/4]
		case times[0] >= leastStretch*unpaused: // each round has the pause
			return size
		}
	}
	return 0
}

// timesPerCollective returns one for each round, in seconds, the shortest first.
func timesPerCollective(rounds []round) (times []float64) {
	for _, r := range rounds {
		times = append(times, r.took.Seconds()/float64(r.collectives))
	}
	slices.Sort(times)
	return times
}

// roundsOf returns rounds of at least size collectives, the latest first.
func roundsOf(marks []mark, size int64) (rounds []round) {
	last := len(marks) - 1
	for i, begin := range slices.Backward(marks) {
		r := marks[last].since(begin)
		if r.collectives >= size && r.took > 0 {
			rounds = append(rounds, r)
			last = i
		}
	}
	return rounds
}

func medianRound(rounds []round) round {
	sorted := slices.SortedFunc(slices.Values(rounds), func(a, b round) int { return cmp.Compare(a.took, b.took) })
	return sorted[len(sorted)/2]
}

// percentsOf sorts the rounds by their share of waiting, and cuts them into equal parts. It returns
// the share in the middle of each part.
func percentsOf(rounds []round) []byte {
	var all []byte
	for _, r := range rounds {
		share := min(max(r.waited.Seconds()/r.took.Seconds(), 0), 1)
		all = append(all, byte(math.Round(100*share)))
	}
	slices.Sort(all)
	percents := make([]byte, quantiles)
	for i := range percents {
		percents[i] = all[(2*i+1)*len(all)/(2*quantiles)]
	}
	return percents
}
