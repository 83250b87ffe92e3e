package diagnose

import (
	"cmp"
	"maps"
	"slices"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// The others wait for the slow rank, so it is the one that waits least. Each process has measured
// its own waits, so no clocks are compared. The one with the least median is set against the
// typical one of its peers. A host with many slow ranks is then found too.

const (
	// leastCost is the percent of a step, and leastLast that of the steps, from which a rank is slow.
	leastCost, leastLast = 10, 85
)

// Sample is the waits of a process, with its rank in the world.
type Sample struct {
	*musterv1.Waits
	WorldRank uint32
}

func (s Sample) median() int { return int(s.Percents[len(s.Percents)/2]) }

// Slowest returns the slow rank that costs most, without its machine; nil if there is none.
func Slowest(samples []Sample) (slowest *musterv1.SlowRank) {
	peers := map[uint32][]Sample{}
	for _, s := range samples {
		if len(s.GetPercents()) > 0 {
			peers[s.Peers] = append(peers[s.Peers], s)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(peers)) {
		if slow := slowAmong(peers[key]); slow.GetCostNs() > slowest.GetCostNs() {
			slowest = slow
		}
	}
	return slowest
}

func slowAmong(peers []Sample) *musterv1.SlowRank {
	slices.SortFunc(peers, func(a, b Sample) int { return cmp.Or(a.median()-b.median(), cmp.Compare(a.Rank, b.Rank)) })
	least, typical := peers[0], peers[len(peers)/2]
	cost, last := min(typical.median()-least.median(), 100), percentLess(least.Percents, typical.Percents)
	if cost < leastCost || last < leastLast {
		return nil
	}
	step := int64(typical.StepUs) * int64(time.Microsecond)
	return &musterv1.SlowRank{
		Rank: least.WorldRank, TorchRank: least.Rank, LastPercent: uint32(last), StepNs: step, CostNs: step * int64(cost) / 100,
	}
}

// percentLess returns how often a value of a is less than one of b.
func percentLess(a, b []byte) int {
	less := 0
	for _, x := range a {
		for _, y := range b {
			if x < y {
				less++
			}
		}
	}
	return 100 * less / (len(a) * len(b))
}

const (
	// A host must have the slow rank in toName surveys in a row, and none in toClear.
	toName, toClear = 3, 6
	// The figures of a slow rank are stored again after toRenew surveys, if they have changed much.
	toRenew = 12
)

// Trend is the last surveys of an attempt. The zero value has none.
type Trend struct {
	host    uint32
	isSlow  bool
	surveys int // in a row, with that result
}

// Add counts a survey, which has found a slow rank on a host, or nil. It reports whether that
// should replace the stored one.
func (t *Trend) Add(found *musterv1.SlowRank, host uint32, stored *musterv1.SlowRank) (replaces bool) {
	if t.isSlow != (found != nil) || t.isSlow && t.host != host {
		*t = Trend{host: host, isSlow: found != nil}
	}
	t.surveys++
	switch {
	case found == nil:
		return stored != nil && t.surveys >= toClear
	case stored == nil:
		return t.surveys >= toName
	}
	change := found.CostNs - stored.CostNs
	differs := found.TorchRank != stored.TorchRank || max(change, -change) > stored.CostNs/4
	return differs && t.surveys%toRenew == toName
}
