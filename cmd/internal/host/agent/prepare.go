package agent

import (
	"context"
	"time"
)

const (
	// prepareInterval is how often the agent checks whether enough keepers are ready.
	prepareInterval = time.Second
	// maxReady is the greatest number of keepers that are ready. Each takes 0.7 MB, and shares 2 MB.
	maxReady = 16
)

// prepare keeps a keeper and a directory ready for each free slot of a pool host until ctx ends.
func (a *Agent) prepare(ctx context.Context) {
	keepers := a.machine.Keepers()
	defer keepers.Release()
	if a.cfg.isReserved() {
		return // a reserved host gets all its ranks at once
	}
	_ = keepers.Prepare(0)           // starts no keeper, but enables the reuse of keepers
	_ = a.cfg.State.PrepareSpares(0) // likewise enables the reuse of directories
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(prepareInterval):
		}
		if a.groups != nil {
			a.groups.Trim() // removes spare control groups that no run has needed lately
		}
		free := int(a.cfg.Offer.GetSlots()) - len(a.all())
		if err := keepers.Prepare(min(free, maxReady)); err != nil {
			a.log.Debug("no keeper is ready", "error", err)
		}
		if !keepers.Quiet() { // programs are starting or ending, and reuse each other's directories
			continue
		}
		if err := a.cfg.State.PrepareSpares(min(free, maxReady)); err != nil {
			a.log.Debug("no directory is ready", "error", err)
		}
	}
}

// Release ends any running nvidia-smi and the ready keepers, before a new agent replaces this one
// in the same process. Parked processes may hang, so they are left to end when their sockets close.
func (a *Agent) Release() {
	a.gpus.Release()
	a.machine.Keepers().Release()
}
