package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestRestartEvents_SayTheirScopeAndCause(t *testing.T) {
	const ranks, world, job = musterv1.Restart_SCOPE_RANKS, musterv1.Restart_SCOPE_WORLD, musterv1.Restart_SCOPE_JOB
	const program = musterv1.Cause_FAULT_UNSPECIFIED
	type restart struct {
		scope musterv1.Restart_Scope
		fault musterv1.Cause_Fault
	}
	for _, c := range []struct {
		submit  []string
		trouble string
		want    restart
	}{
		{jobKinds["plain"], "crash", restart{job, program}},
		{jobKinds["plain"], "drain", restart{job, musterv1.Cause_FAULT_HOST}},
		{jobKinds["batch"], "preemption", restart{job, musterv1.Cause_FAULT_PREEMPTION}},
		{jobKinds["roles"], "crash", restart{job, program}},
		{[]string{"upsert j shape=2 exec as=ann" + oneGPU}, "restart j 0 1 as=ann", restart{job, musterv1.Cause_FAULT_REQUEST}},
		{[]string{"upsert j shape=2 exec as=ann" + oneGPU}, "restart j 1 as=ann", restart{ranks, musterv1.Cause_FAULT_REQUEST}},
		{jobKinds["array"], "crash", restart{world, program}},
		{[]string{"upsert j shape=2 exec restart=failed max=1 as=ann" + oneGPU}, "crash", restart{ranks, program}},
		{[]string{"upsert j exec shape=1 requeue=1 as=ann" + oneGPU}, "time limit", restart{job, musterv1.Cause_FAULT_TIME_LIMIT}},
	} {
		r := newJobRun(t)
		r.submitWith(c.submit, "")
		r.world = r.worldOnFirstGPU()
		before := r.State.Number()
		if cause, isNamed := troubles[c.trouble]; isNamed {
			cause(r)
		} else {
			r.do(c.trouble)
		}
		r.pass(5 * time.Second)
		r.pass(time.Minute)
		var got []restart
		for _, e := range r.State.Watch(fsm.AllRights(), &musterv1.WatchRequest{From: before}).GetEvents() {
			if e.Restart != nil {
				got = append(got, restart{e.Restart.Scope, e.Restart.Fault})
			}
		}
		assert.Equal(t, []restart{c.want}, got, "%s after %q", c.trouble, c.submit)
	}
}
