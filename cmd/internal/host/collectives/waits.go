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

const (
	// quantiles is the length of Waits.Percents, and the least number of rounds.
	quantiles = 20
	// leastRound is five samples of the hook.
	leastRound = 50 * time.Millisecond
	// window is how far rounds reach back, if that many typical ones are enough.
	window = 20 * time.Second
	// maxWaitsAge is how long waits count without a further collective.
	maxWaitsAge = 2 * time.Minute
	maxMarks    = 4096
)

// A mark has a time in nanoseconds, the number of collectives until then, and the nanoseconds for
// which the process has waited in them.
type mark [3]int64

func lastMarks(marks []mark) []mark {
	if len(marks) > 2*maxMarks {
		return slices.Clone(marks[len(marks)-maxMarks:])
	}
	return marks
}

type round struct {
	took, waited time.Duration
	collectives  int64
}

// waitsOf returns nil if there are too few rounds.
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
		rounds = rounds[:min(len(rounds), max(quantiles, int(window/typical.took)))]
		step := typical.took
		if size > int64(perStep) {
			step = step / time.Duration(typical.collectives) * time.Duration(perStep)
		}
		return &musterv1.Waits{Percents: percentsOf(rounds), StepUs: uint32(min(step.Microseconds(), math.MaxUint32))}
	}
	return nil
}

// roundsOf returns rounds of at least size collectives, the latest first.
func roundsOf(marks []mark, size int64) (rounds []round) {
	last := len(marks) - 1
	for i, begin := range slices.Backward(marks) {
		end := marks[last]
		r := round{took: time.Duration(end[0] - begin[0]), collectives: end[1] - begin[1], waited: time.Duration(end[2] - begin[2])}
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
