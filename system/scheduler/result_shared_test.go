package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/system/scheduler"
)

func TestSharedExplanations_EqualThoseOfEachWorld(t *testing.T) {
	eachPool(t, func(t *testing.T, p *random) {
		p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
			for i := range r.Queue {
				why, shortage, whyNever := r.OwnExplanation(i)
				sharedShortage, sharedWhyNever := r.Shortage(i)
				require.Equal(t, why, r.Why(i))
				require.Equal(t, shortage, sharedShortage)
				require.Equal(t, whyNever, sharedWhyNever)
			}
		}
		p.setTeams()
		for range 10 {
			r := p.arrive(p.sometimes(3, preemptible), limit(p.minutes(90)), p.choosesHosts(), p.sometimes(8, on("rack=9")))
			for i, timeLimit := range []time.Duration{0, 0, time.Hour} {
				twin := proto.CloneOf(r.WorldSpec)
				twin.World, twin.TimeLimitNs = fmt.Sprint(r.World, "-", i), int64(timeLimit)
				p.Create(r.team, r.user, twin)
			}
			p.Run(p.minutes(8))
		}
	})
}

func TestSharedExplanations_AreFewForASweep(t *testing.T) {
	p := newPool(t)
	for i := range 50 {
		p.create(fmt.Sprint("w", i), 1)
	}
	require.Equal(t, 1, p.Result.CountExplanations())
	for i := range 50 {
		require.Contains(t, p.Result.Why(i), fmt.Sprintf("`muster explain w%d`", i))
	}
	p.hosts(1, 0, "a")
	require.LessOrEqual(t, p.Result.CountExplanations(), 2)
}

func TestSharedExplanations_DelayNoPlan(t *testing.T) {
	p := newPool(t).hosts(1, 0, "a")
	p.create("runs", 1)
	p.create("waits", 1)
	p.Result.HoldLocks()
	require.Len(t, scheduler.Replan(p.Copy, p.Result.NowNs, p.Result).Queue, 1)
}
