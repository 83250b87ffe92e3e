package fsm_test

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Scripts have these commands about holds and begin times. A begin time counts from the last entry.
//
//	defer NAME hold=yes|user|admin [reason=R] [tasks=1,2 generation=N]
//	defer NAME release=yes | begin=1h | dependencies=none
//	defer all release=restored
//	upsert w [hold=yes begin=1h] · submit J [hold=yes begin=1h after=X:start] · requeue w [hold=yes]
//	limit NAME 1h [waiting=yes]
//
// The query "why NAME …" prints the obstacle in each summary, as a caller gets it.

func (s *script) deferRequest(name string, o options) *musterv1.DeferRequest {
	q := &musterv1.DeferRequest{Meta: s.meta(o), Name: name, Generation: o.number("generation", 0)}
	for _, index := range list(o["tasks"]) {
		q.Tasks = append(q.Tasks, atou(index))
	}
	switch {
	case o.has("hold"):
		q.Change = &musterv1.DeferRequest_Hold{Hold: o.hold()}
	case o["release"] == "restored":
		q.Name, q.Change = "", &musterv1.DeferRequest_ReleaseRestored_{ReleaseRestored: &musterv1.DeferRequest_ReleaseRestored{}}
	case o.has("release"):
		q.Change = &musterv1.DeferRequest_Release_{Release: &musterv1.DeferRequest_Release{}}
	case o.has("begin"):
		q.Change = &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: s.deferral(o).BeginUnixMs}
	case o.has("dependencies"):
		q.Change = &musterv1.DeferRequest_DropDependencies_{DropDependencies: &musterv1.DeferRequest_DropDependencies{}}
	}
	return q
}

func (o options) hold() *musterv1.Hold {
	if !o.has("hold") {
		return nil
	}
	return &musterv1.Hold{Kind: musterv1.Hold_Kind(musterv1.Hold_Kind_value["KIND_"+strings.ToUpper(o["hold"])]), Reason: o["reason"]}
}

func (s *script) deferral(o options) *musterv1.Deferral {
	if !o.has("hold") && !o.has("begin") {
		return nil
	}
	return &musterv1.Deferral{Hold: o.hold(), BeginUnixMs: s.State.WallMs() + time.Duration(o.duration("begin")).Milliseconds()}
}

func (s *script) why(names []string, o options) string {
	caller := s.caller(cmp.Or(o["as"], "root"))
	rights, _ := s.State.RightsOf(caller)
	var b strings.Builder
	for _, name := range names {
		found, refusal := s.State.FindJob(rights, &musterv1.FindJobRequest{Name: name})
		if refusal != nil {
			return refusal.Message
		}
		(&fsm.Reader{Caller: caller, Read: func(read func(*fsm.State)) { read(s.State) }}).Conceal(found)
		job := found.Job
		fmt.Fprintf(&b, "%s %s, %s: %s", job.Job, fsm.StatusName(job.Status), strings.TrimPrefix(job.Obstacle.String(), "OBSTACLE_"), job.Reason)
		if hold := job.Deferral.GetHold(); hold != nil {
			fmt.Fprintf(&b, " (%v by %q: %q)", hold.Kind, hold.Holder, hold.Reason)
		}
		b.WriteString("\n")
	}
	return b.String()
}
