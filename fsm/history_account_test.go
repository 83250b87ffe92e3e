package fsm_test

import (
	"fmt"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// stopwatch measures the whole of each account in a history by itself.
type stopwatch struct {
	epoch uint64
	// startedMs has the clock at which each generation got its account.
	startedMs map[uint64]int64
	// olderGPUMs is the usage that no account had when the epoch or the rules began.
	olderGPUMs uint64
}

func partsOf(a *musterv1.TimeAccount) []uint64 {
	return []uint64{
		a.GetProductiveMs(), a.GetSavingMs(), a.GetStartingMs(), a.GetRepeatedMs(),
		a.GetStuckMs(), a.GetRestartingMs(), a.GetWaitingMs(), a.GetRunningMs(),
	}
}

func sumOfParts(a *musterv1.TimeAccount) (sum uint64) {
	for _, ms := range partsOf(a) {
		sum += ms
	}
	return sum
}

// check checks the state after an entry. A restore or an upgrade sets the stopwatch anew.
func (c *stopwatch) check(s *fsm.State) error {
	if !s.KeepsAccounts() {
		return nil
	}
	isSetAnew := c.epoch != s.Epoch()
	if isSetAnew {
		*c = stopwatch{epoch: s.Epoch(), startedMs: map[uint64]int64{}}
	}
	for _, w := range s.WorldAccounts() {
		sum, untilMs := sumOfParts(w.Account), w.UntilNs/1e6
		if _, isKnown := c.startedMs[w.Generation]; !isKnown {
			switch {
			case w.Account == nil && !w.IsPlaced:
				continue
			case isSetAnew:
				c.startedMs[w.Generation] = untilMs - int64(sum)
			default:
				c.startedMs[w.Generation] = untilMs
			}
		}
		if want := uint64(untilMs - c.startedMs[w.Generation]); sum != want || w.Account.GetTotalMs() != want {
			return fmt.Errorf("generation %d has the account {%v} after %d ms", w.Generation, w.Account, want)
		}
	}
	var unaccounted uint64
	for _, u := range s.Usage(fsm.AllRights(), &musterv1.UsageRequest{}).Answer().Totals {
		unaccounted += u.GpuMs - sumOfParts(u.GpuAccount)
	}
	if !isSetAnew && unaccounted != c.olderGPUMs {
		return fmt.Errorf("the accounts lack %d ms of the GPUs' usage", int64(unaccounted-c.olderGPUMs))
	}
	c.olderGPUMs = unaccounted
	return nil
}
