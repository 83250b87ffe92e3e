package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestDelays_AnArrayMayDelayOnlyItself(t *testing.T) {
	p := newPool(t).hosts(1, 0, "a", "b")
	p.create("service", 1, named("b"))
	submit := &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: &musterv1.JobSpec{
		Job: "sweep", Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 5}}},
		Roles: []*musterv1.RoleSpec{{Name: "task", World: newRequest("", 1, limit(time.Hour)).WorldSpec}},
	}}
	p.Do(&musterv1.Command{Body: &musterv1.Command_SubmitJob{SubmitJob: submit}})
	require.Equal(t, time.Hour+stopTime, p.startsIn("sweep-1"))
	require.False(t, p.delays("sweep-0", day))

	p.create("impossible", 3)
	p.create("elsewhere", 1, named("b"))
	require.False(t, p.delays("sweep-0", day))

	p.create("rival", 1)
	require.True(t, p.delays("sweep-0", day))
}
