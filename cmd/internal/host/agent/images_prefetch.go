package agent

import (
	"context"
	"time"

	"muster/cmd/internal/host/images"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

// A host gets the image of an elastic world before that world stops in order to grow. An empty
// container keeps the image in the cache until the world runs here, or no longer wants this host.

const (
	prefetchContainer = "prefetch"
	// prefetchPause is the time until a failed prefetch is repeated, or a container is checked.
	prefetchPause = 5 * time.Minute
	// prefetchPoll is how often a pull is checked for trouble, such as a full cache.
	prefetchPoll = 2 * time.Second
)

// Prefetch gets and keeps the image of an order until ctx ends. Package client calls it.
func (a *Agent) Prefetch(ctx context.Context, order *musterv1.SpawnOrder, report func(hasImage bool)) {
	world := machine.GenerationOf(order)
	a.prefetches.Store(world, order)
	defer a.prefetches.CompareAndDelete(world, order)
	lastTrouble := ""
	reportTrouble := func(why string) {
		if why != "" && why != lastTrouble && ctx.Err() == nil {
			a.log.Warn("a job cannot grow onto this host without its image", "world", world.World, "reason", why)
			report(false)
		}
		lastTrouble = why
	}
	result := make(chan error, 1)
	nextTry := time.After(0)
	for {
		select {
		case <-ctx.Done():
			return
		case <-nextTry:
			go func() { result <- a.holdImage(ctx, order) }()
		case <-time.After(prefetchPoll):
			reportTrouble(a.images.Delay(world, prefetchContainer))
		case err := <-result:
			nextTry = time.After(prefetchPause)
			if err != nil {
				reportTrouble(err.Error())
			} else {
				report(true)
			}
		}
	}
}

func (a *Agent) holdImage(ctx context.Context, order *musterv1.SpawnOrder) error {
	u, err := a.users.ofOrder(order)
	if err != nil {
		return err
	}
	credentials, _ := rankenv.ImageCredentials(order.GetExec()) // without them, the registry refuses
	_, err = a.provideContainer(ctx, order, u, order.GetExec().GetImage(), credentials, prefetchContainer)
	return err
}

func (a *Agent) isPrefetching(world machine.Generation) bool {
	_, found := a.prefetches.Load(world)
	return found
}

// endUsedPrefetches ends the empty containers of the worlds that run here by now.
func (a *Agent) endUsedPrefetches() {
	for _, r := range a.images.Records() {
		if r.Name == prefetchContainer && a.runsWorld(r.World.Number) && !a.isPrefetching(r.World) {
			a.images.End(func(other images.Record) bool { return other.Key == r.Key })
		}
	}
}
