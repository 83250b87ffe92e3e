package launch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"muster/cmd/internal/render"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// eventsLinger is how long a job that has ended waits for its last events.
const eventsLinger = 2 * time.Second

// errLastEvent ends the watch of a world that has ended.
var errLastEvent = errors.New("the world has ended")

// reportEvents starts to print the world's restarts, stalled and slow ranks, size changes and time
// limit warnings. It watches events, since a poll would miss a short attempt. The caller must call
// finish, which waits briefly for the last events if the world has ended.
func (j *job) reportEvents() (finish func()) {
	if j.spec.GetHang() == nil && j.spec.GetRestart() == nil && j.spec.GetWarn() == nil {
		return func() {} // Not watching saves a large job one stream for each node.
	}
	req := &musterv1.WatchRequest{From: j.created, Worlds: []string{j.spec.GetWorld()}, Kinds: j.eventKinds()}
	n := narrator{generation: j.generation, say: j.output.Message}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		j.watchEvents(ctx, req, &n)
	}()
	return func() {
		defer cancel()
		if j.ended {
			select {
			case <-done:
			case <-time.After(eventsLinger):
			}
		}
	}
}

// eventKinds returns the kinds of events that the narrator of this job needs.
func (j *job) eventKinds() []musterv1.Event_Kind {
	kinds := []musterv1.Event_Kind{musterv1.Event_KIND_WORLD_STATUS, musterv1.Event_KIND_STALLED}
	if j.spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED {
		kinds = append(kinds, musterv1.Event_KIND_ENDED, musterv1.Event_KIND_RESTARTED)
	}
	if j.spec.GetTimeLimitNs() != 0 {
		kinds = append(kinds, musterv1.Event_KIND_TIME_LIMIT)
	}
	if j.spec.GetElastic() != nil {
		kinds = append(kinds, musterv1.Event_KIND_SIZE)
	}
	if j.spec.GetExec().GetWatchCollectives() {
		kinds = append(kinds, musterv1.Event_KIND_SLOW)
	}
	return kinds
}

// watchEvents passes events to n, and skips those that the cluster no longer keeps. Any other error
// ends it silently, since the outcome of the job reports what is wrong with the cluster.
func (j *job) watchEvents(ctx context.Context, req *musterv1.WatchRequest, n *narrator) {
	for {
		err := j.cluster.Watch(ctx, req, n.read)
		compacted, ok := errors.AsType[*client.Compacted](err)
		if !ok {
			return
		}
		req.From = compacted.Number
	}
}

// narrator turns the events of one world into messages, one for each failure.
type narrator struct {
	generation uint64
	say        func(line string)

	// With --restart rank, several ranks may fail before one restart, whose cause names only one.
	failed []*musterv1.Event
	cause  string
}

// read reports the events of an answer. It returns errLastEvent after the end of the world.
func (n *narrator) read(answer *musterv1.WatchResponse) error {
	events := answer.GetEvents()
	for i, e := range events {
		if e.GetGeneration() != n.generation {
			continue
		}
		switch e.GetKind() {
		case musterv1.Event_KIND_STALLED:
			isRepeatedByNext := i+1 < len(events) && restartsFor(events[i+1], e)
			if !isRepeatedByNext {
				n.print(aboutRanks(e.GetRanks(), e.GetText()))
			}
		case musterv1.Event_KIND_ENDED:
			if e.GetHealth() == musterv1.Health_HEALTH_FAILED {
				n.failed = append(n.failed, e)
			}
		case musterv1.Event_KIND_TIME_LIMIT, musterv1.Event_KIND_SIZE:
			n.print(render.EventText(e))
		case musterv1.Event_KIND_SLOW:
			n.print("slow: " + e.GetText())
		case musterv1.Event_KIND_RESTARTED:
			n.reportOthers()
		case musterv1.Event_KIND_WORLD_STATUS:
			if err := n.readStatus(e); err != nil {
				return err
			}
		}
	}
	return nil
}

// readStatus reports the cause of a restart. It returns errLastEvent if the world has ended.
func (n *narrator) readStatus(e *musterv1.Event) error {
	switch e.GetStatus() {
	case musterv1.Status_STATUS_COMPLETED, musterv1.Status_STATUS_FAILED, musterv1.Status_STATUS_STOPPED:
		return errLastEvent
	case musterv1.Status_STATUS_RESTARTING:
		isPause := e.GetDetail().GetCode() == musterv1.Detail_CODE_PAUSES
		if !isPause {
			n.cause = e.GetText()
			n.print("restarting: " + n.cause)
		}
	}
	return nil
}

// reportOthers reports the failed ranks that the cause of their restart has not named.
func (n *narrator) reportOthers() {
	for _, e := range n.failed {
		others := slices.DeleteFunc(slices.Collect(id.Ranks(e.GetRanks())), func(rank uint32) bool {
			return strings.HasPrefix(n.cause, fmt.Sprintf("rank %d ", rank))
		})
		if len(others) > 0 {
			n.print("restarting: " + aboutRanks(id.AppendRuns(nil, others), e.GetText()))
		}
	}
	n.failed, n.cause = nil, ""
}

func (n *narrator) print(text string) { n.say("muster: " + render.OneLine(text)) }

// aboutRanks prefixes text with "rank 3" or "ranks 0-2". runs is an encoded set of ranks.
func aboutRanks(runs []byte, text string) string {
	switch ranks := id.FormatRuns(runs); {
	case len(runs) == 0:
		return text
	case strings.ContainsAny(ranks, ",-"):
		return "ranks " + ranks + " " + text
	default:
		return "rank " + ranks + " " + text
	}
}
