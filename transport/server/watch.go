package server

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/clock"
	"muster/transport/form"
)

const (
	// frameInterval is the time after which a watcher without news gets an empty response.
	frameInterval = 250 * time.Millisecond
	// A busy cluster applies thousands of entries a second. So the least time between two reads of
	// the events grows with the number of watchers, by batchStep up to maxBatch.
	batchStep, maxBatch = 100 * time.Microsecond, 5 * time.Millisecond
)

// Watch sends the events that this node applies. It ends with the client or the server, and when
// events were missed.
func (v *systemService) Watch(
	q *musterv1.WatchRequest, stream grpc.ServerStreamingServer[musterv1.WatchResponse],
) error {
	if err := form.Check(q); err != nil {
		return err
	}
	ctx, cancel := v.s.untilStopped(stream.Context())
	defer cancel()
	v.s.watchers.Add(1)
	defer v.s.watchers.Add(-1)
	frames := time.NewTicker(frameInterval)
	defer frames.Stop()
	for {
		began := time.Now()
		// The channel is taken before the state is read, so that no change is missed in between.
		changed := v.s.cfg.System.Changed()
		next, more, err := v.readEvents(ctx, q)
		if err != nil {
			return err
		}
		hasMissedEvents := next.Compacted != 0 || next.Restored != 0
		if len(next.Events) > 0 || q.From == 0 || hasMissedEvents {
			if err := stream.Send(next); err != nil {
				return err
			}
		}
		q.From = next.Number
		if hasMissedEvents {
			return nil
		}
		if more {
			continue
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			pause := min(time.Duration(v.s.watchers.Load())*batchStep, maxBatch) - time.Since(began)
			if pause > 0 && !clock.Sleep(ctx, pause) {
				return nil
			}
		case <-frames.C:
			if err := stream.Send(&musterv1.WatchResponse{Number: q.From, ClockNs: next.ClockNs}); err != nil {
				return err
			}
		}
	}
}

// readEvents returns the next page of a watch, and whether another page can be read at once.
func (v *systemService) readEvents(
	ctx context.Context, q *musterv1.WatchRequest,
) (next *musterv1.WatchResponse, more bool, err error) {
	_, err = v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) {
		next = st.Watch(r, q)
		more = next.Number < st.Number() && next.Number > q.From
	})
	adviseEach(v.s, next.GetEvents())
	return next, more, err
}

func (v *systemService) History(ctx context.Context, q *musterv1.HistoryRequest) (*musterv1.HistoryResponse, error) {
	var resp *musterv1.HistoryResponse
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { resp = st.History(r, q.GetWorld()) })
	if err != nil {
		return nil, err
	}
	if resp == nil {
		return nil, notFound("world", "nothing is known of a job %s: it was never created, or is forgotten", q.GetWorld())
	}
	resp.Generations = slices.DeleteFunc(resp.Generations, func(g *musterv1.HistoryResponse_Generation) bool {
		return q.GetGeneration() != 0 && g.World.Generation != q.Generation
	})
	for _, g := range resp.Generations {
		if n := int(q.GetLastEvents()); n > 0 {
			g.Events = g.Events[max(0, len(g.Events)-n):]
		}
	}
	resp.Staleness = staleness
	return resp, nil
}
