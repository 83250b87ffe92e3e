package client

import (
	"context"

	musterv1 "muster/proto/muster/v1"
)

// Notices list the images that a host should have before an elastic world grows onto it. A report
// may be lost with its session, and each session gets the notices. So those repeat all reports.

// prefetcher is the HostHandler of a host with the feature "prefetch".
type prefetcher interface {
	// Prefetch gets and keeps an image until ctx ends. It may call report any number of times.
	Prefetch(ctx context.Context, order *musterv1.SpawnOrder, report func(hasImage bool))
}

// prefetchKey identifies a world. A generation alone can repeat after a restore.
type prefetchKey struct{ generation, created uint64 }

// prefetch is a call of Prefetch. hosting.mu guards it.
type prefetch struct {
	cancel context.CancelFunc
	result *musterv1.Confirm_Prefetched // nil before the first report
	isSent bool
}

// setPrefetches begins the listed prefetches, and ends all others. h.mu must be held.
func (h *hosting) setPrefetches(orders []*musterv1.SpawnOrder) {
	handler, ok := h.handler.(prefetcher)
	if !ok {
		return
	}
	listed := map[prefetchKey]*prefetch{}
	for _, order := range orders {
		key := prefetchKey{order.GetGeneration(), order.GetCreated()}
		p := h.prefetches[key]
		if p == nil {
			p = h.beginPrefetch(handler, order)
		}
		p.isSent = false
		listed[key] = p
		h.poke()
	}
	for key, p := range h.prefetches {
		if listed[key] == nil {
			p.cancel()
		}
	}
	h.prefetches = listed
}

func (h *hosting) beginPrefetch(handler prefetcher, order *musterv1.SpawnOrder) *prefetch {
	ctx, cancel := context.WithCancel(h.member.ctx)
	p := &prefetch{cancel: cancel}
	report := func(hasImage bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		if p.result == nil || p.result.HasImage != hasImage {
			p.result = &musterv1.Confirm_Prefetched{Generation: order.GetGeneration(), HasImage: hasImage}
			p.isSent = false
			h.poke()
		}
	}
	h.push(func() { h.member.handlers.Go(func() { handler.Prefetch(ctx, order, report) }) })
	return p
}

// takePrefetchResults returns the results that must be sent. h may be nil.
func (h *hosting) takePrefetchResults() (results []*musterv1.Confirm_Prefetched) {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.prefetches {
		if p.result != nil && !p.isSent {
			p.isSent = true
			results = append(results, p.result)
		}
	}
	return results
}
