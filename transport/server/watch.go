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
	"muster/transport/server/internal/admit"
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
	turn := admit.Request{Key: v.s.flowOf(callerOf(ctx), "Watch"), Connection: connOf(ctx).Conn, Overhead: callOverhead, OfStream: true}
	for isFrameDue := false; ; {
		began := time.Now()
		call, err := v.s.queue.Enter(ctx, turn)
		if err != nil { // ctx has ended
			return nil
		}
		// The channel is taken before the state is read, so that no change is missed in between.
		changed := v.s.cfg.System.Changed()
		next, more, err := v.readEvents(ctx, call, q)
		if err != nil {
			return err
		}
		hasMissedEvents := next.Compacted != 0 || next.Restored != 0
		if len(next.Events) > 0 || q.From == 0 || hasMissedEvents || isFrameDue {
			if err := stream.Send(next); err != nil {
				return err
			}
		}
		q.From, isFrameDue = next.Number, false
		turn.Seatless = !more // a watch that has caught up is cheap, and its frames must be punctual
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
			isFrameDue = true
		}
	}
}

// readEvents returns the next page of a watch, and whether another page can be read at once. It
// ends the call that has its seat.
func (v *systemService) readEvents(
	ctx context.Context, call *admit.Call, q *musterv1.WatchRequest,
) (next *musterv1.WatchResponse, more bool, err error) {
	defer call.End(false)
	_, err = v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) {
		next = st.Watch(r, q)
		more = next.Number < st.Number() && next.Number > q.From
	})
	if len(next.GetEvents()) > 0 {
		v.s.readerOf(callerOf(ctx)).Conceal(next)
		adviseEach(v.s, next.Events)
	}
	return next, more, err
}

func (v *systemService) History(ctx context.Context, q *musterv1.HistoryRequest) (*musterv1.HistoryResponse, error) {
	var resp *musterv1.HistoryResponse
	staleness, err := v.s.read(ctx, q, func(st *fsm.State, r fsm.Rights) { resp = st.History(r, q.GetWorld()) })
	if err != nil {
		return nil, err
	}
	if resp == nil {
		return nil, notFound("world", "nothing is known of a job %s: it was never created, or has been deleted", q.GetWorld())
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
