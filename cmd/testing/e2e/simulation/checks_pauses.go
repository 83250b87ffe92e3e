package simulation

import (
	"slices"
	"time"

	"muster/cmd/testing/e2e/workload"
)

// needlessPause fails if a run is paused although its host was sound, and the servers had a
// majority, or showed that they had none.
const needlessPause workload.Check = "needless-pause"

// The faults of one server that leave the others a working majority.
var (
	refusals       = []string{"a server crashes", workload.ServerStopped, majorityRefuses}
	minorityFaults = []string{
		"a server crashes", workload.ServerStopped, "a server loses power", "a server is paused", "a server is cut off",
		"a server cannot send", "a server cannot receive", "a server is cut off from the others, but not from its clients",
	}
)

// recoveryTime is how long hosts may take to have a fresh lease again after a fault.
const recoveryTime = lease

// checkPauses checks each pause against the faults that may have used up its wait.
func (c *cluster) checkPauses() {
	outages := c.record.Outages()
	for _, run := range c.record.Runs() {
		for _, pause := range run.Pauses {
			silence := workload.Span{From: pause.From.Add(-run.Wait - lease - recoveryTime), To: pause.From}
			var faults []workload.Outage
			for _, o := range slices.Backward(outages) {
				if o.Machine == "" && o.Overlaps(silence) {
					faults = append(faults, o)
					silence = silence.JoinedWith(workload.Span{From: o.From.Add(-recoveryTime), To: pause.From})
				}
			}
			isHostStruck := slices.ContainsFunc(outages, func(o workload.Outage) bool { return o.Machine == run.Host && o.Overlaps(silence) })
			if !isHostStruck && pauseNothing(faults) {
				c.failPause(run, pause.From, len(faults))
			}
		}
	}
}

func (c *cluster) failPause(run workload.Run, at time.Time, faults int) {
	c.record.Failf(needlessPause, at, []string{run.World, run.Host},
		"%v is paused at %s, after no fault of its host, and %d harmless ones of the servers", run, c.record.Since(at), faults)
}

// pauseNothing reports whether runs must outlast some faults of the servers without a pause.
func pauseNothing(faults []workload.Outage) bool {
	allRefuse, oneIsOut := true, true
	for _, o := range faults {
		allRefuse = allRefuse && slices.Contains(refusals, o.Fault)
		oneIsOut = oneIsOut && slices.Contains(minorityFaults, o.Fault) && o.Server == faults[0].Server
	}
	isExtended := len(faults) == 1 && faults[0].Fault == lastLeaderOff
	return allRefuse || oneIsOut || isExtended
}
