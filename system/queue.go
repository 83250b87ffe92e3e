package system

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/scheduler"
)

// These requests need what only the leader's scheduler knows.

// Waiting sums up the queue by team; nil unless this node leads.
func (s *System) Waiting() []scheduler.TeamQueue {
	l, err := s.admitted()
	if err != nil {
		return nil
	}
	return l.planner.latest().Teams(l.clock.NowNs())
}

// ExplainTurn returns the fields queue_note and team_limit of an ExplainResponse. Both are empty
// unless this node leads and has the world in its queue.
func (s *System) ExplainTurn(ctx context.Context, generation uint64) (note, teamLimit string) {
	l, err := s.admitted()
	if err != nil {
		return "", ""
	}
	plan, _ := l.currentPlan(ctx) // an earlier turn is better than none
	i, isQueued := l.indexQueue(plan).worlds[generation]
	if !isQueued {
		return "", ""
	}
	why := withoutReference(plan.Why(i)) // the reader is there
	note = fmt.Sprintf("it is number %d of %d in the queue: %s", i+1, len(plan.Queue), why)
	if startsNs, _ := plan.Queue[i].Reservation(); startsNs != 0 {
		note += fmt.Sprintf("; it starts within %v", time.Duration(max(startsNs-l.clock.NowNs(), 0)).Round(time.Second))
	}
	if plan.IsLimited(i) {
		teamLimit = withoutAdvice(why)
	}
	return note, teamLimit
}

// AwaitDecision waits until the scheduler has placed or postponed a world that was just created. It
// returns the answer to that request with the condition as of then, so that it shows whether the
// world must wait. The number stays, so a retry gets the same one, and a watch misses nothing.
func (s *System) AwaitDecision(ctx context.Context, answer *musterv1.UpsertWorldResponse) *musterv1.UpsertWorldResponse {
	l, err := s.admitted()
	if err != nil {
		return answer
	}
	if answer.GetCondition().GetStatus() == musterv1.Status_STATUS_PENDING {
		return s.noteImpossibleWorld(answer)
	}
	timeout := time.NewTimer(planTimeout)
	defer timeout.Stop()
	for {
		changed := s.Changed()
		var pending *musterv1.Condition
		note, isOpen := "", false
		l.state.Read(func(st *fsm.State) {
			if st.Epoch() == l.epoch { // after a restore, the generation may be that of another world
				isOpen = st.AwaitsDecision(answer.Generation)
				pending, note = st.Pending(answer.Generation)
			}
		})
		if pending != nil {
			answer = proto.CloneOf(answer) // the state keeps it for a retry
			if answer.Condition = pending; answer.Changed {
				answer.Note = l.noteOnWait(answer.Generation, note)
			}
			return answer
		}
		if !isOpen {
			return answer
		}
		select {
		case <-changed:
		case <-timeout.C:
			return answer
		case <-ctx.Done():
			return answer
		case <-l.term.Context().Done():
			return answer
		}
	}
}

// noteImpossibleWorld replaces the note on a new, deferred world if no host could run it.
func (s *System) noteImpossibleWorld(answer *musterv1.UpsertWorldResponse) *musterv1.UpsertWorldResponse {
	if why := s.WhyJobCannotRun("", answer.Generation); why != "" && answer.Changed {
		answer = proto.CloneOf(answer) // the state keeps it for a retry
		answer.Note = why
	}
	return answer
}

// AwaitJobDecision is AwaitDecision for a job. It adds a note if its first worlds must wait.
func (s *System) AwaitJobDecision(ctx context.Context, answer *musterv1.SubmitJobResponse) *musterv1.SubmitJobResponse {
	l, err := s.admitted()
	if err != nil || !answer.GetChanged() {
		return answer
	}
	if why := s.WhyJobCannotRun(answer.Job, answer.Generation); why != "" {
		answer = proto.CloneOf(answer) // the state keeps it for a retry
		answer.Note = why
		return answer
	}
	if answer.GetNote() != "" {
		return answer
	}
	first := &musterv1.UpsertWorldResponse{Changed: true}
	l.state.Read(func(st *fsm.State) { first.Generation = st.FirstQueued(answer.Job, answer.Generation) })
	answer = proto.CloneOf(answer) // the state keeps it for a retry
	answer.Note = s.AwaitDecision(ctx, first).GetNote()
	return answer
}

// noteOnWait says why a new world waits. ofState is the state's note, which describes the hosts. It
// knows neither the world's turn nor the resource that is short.
func (l *leadership) noteOnWait(generation uint64, ofState string) string {
	plan := l.planner.latest()
	i, isQueued := l.indexQueue(plan).worlds[generation]
	if !isQueued {
		return ofState
	}
	impossible, hasAdvice := plan.WhyImpossible(i)
	switch {
	case hasAdvice:
		return cannotRun + impossible
	case impossible != "":
		return ofState
	case !plan.Queue[i].LacksHosts():
		return fsm.WaitsForTurn + ": " + plan.Why(i)
	}
	asksOnlyForSlots := fsm.DemandOf(plan.Queue[i].Record()).Each == fsm.Room{Slots: 1}
	if ofState == "" || asksOnlyForSlots || plan.AwaitsTurn(i) {
		return ofState
	}
	if shortage, _ := plan.Shortage(i); shortage == musterv1.JobSummary_SHORTAGE_OUT_OF_SERVICE {
		return ofState // it says what is out of service
	}
	if plan.HasHostsOutOfService(i) { // only the state's note counts them
		return ofState + "; " + plan.Why(i)
	}
	return "waits for hosts: " + plan.Why(i)
}

// CheckTimeLimit refuses a longer time limit that would delay a reservation, unless an
// administrator asks for it. The state cannot check that, since it has no reservations.
func (s *System) CheckTimeLimit(ctx context.Context, caller *musterv1.Caller, q *musterv1.SetTimeLimitRequest) error {
	l, err := s.admitted()
	if err != nil {
		return err
	}
	generation := uint64(0)
	l.state.Read(func(st *fsm.State) {
		if rights, refusal := st.Authorize(caller, q); refusal == nil && !rights.IsAdmin() && !st.Answered(q.GetMeta()) {
			generation = st.Generation(q.GetWorld())
		}
	})
	if generation == 0 {
		return nil
	}
	// An earlier plan, or one that was cut, may lack the reservation.
	if plan, err := l.currentPlan(ctx); err != nil || !plan.Delays(generation, q.GetTimeLimitNs()) {
		return err
	}
	return Refused{&musterv1.Refusal{
		Reason: musterv1.Reason_REASON_NOT_ALLOWED, Field: "time_limit_ns",
		Message: fmt.Sprintf("cannot give job %s more time: its resources are reserved for a waiting job; ask an administrator",
			q.GetWorld()),
	}}
}
