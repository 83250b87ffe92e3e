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
		return // it gets all its ranks at once
	}
	_ = keepers.Prepare(0)           // starts none, but lets those of the first ranks return
	_ = a.cfg.State.PrepareSpares(0) // the same for directories
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(prepareInterval):
		}
		if a.groups != nil {
			a.groups.Trim()
		}
		free := int(a.cfg.Offer.GetSlots()) - len(a.all())
		if err := keepers.Prepare(min(free, maxReady)); err != nil {
			a.log.Debug("no keeper is ready", "error", err)
		}
		if !keepers.Quiet() {
			continue
		}
		if err := a.cfg.State.PrepareSpares(min(free, maxReady)); err != nil {
			a.log.Debug("no directory is ready", "error", err)
		}
	}
}

// Release ends what only this agent needs, before another one replaces it in its process. Parked
// processes may hang, so they end afterwards, when their sockets are closed.
func (a *Agent) Release() {
	a.gpus.Release()
	a.machine.Keepers().Release()
}
