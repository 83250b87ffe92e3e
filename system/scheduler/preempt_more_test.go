package scheduler_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/system/scheduler"
)

// plansOfUrgent lets some worlds of one rank arrive at once, and wait out min-run. It returns the
// number of preemptions in each plan that has any.
func (p *pool) plansOfUrgent(worlds int, options ...option) (plans []int) {
	p.OnPlan = func(r *scheduler.Result, _ time.Duration) {
		preemptions := 0
		for _, c := range r.Commands {
			if c.GetPreempt() != nil {
				preemptions++
			}
		}
		if preemptions > 0 {
			plans = append(plans, preemptions)
		}
	}
	p.StopTakes, p.Manual = time.Second, true
	for i := range worlds {
		p.create(fmt.Sprint("urgent-", i), 1, options...)
	}
	p.Manual = false
	p.Settle()
	p.Run(minRun + time.Minute)
	return plans
}

// fill starts some preemptible worlds.
func (p *pool) fill(worlds, ranks int, options ...option) *pool {
	for i := range worlds {
		p.create(fmt.Sprint("low-", i), ranks, append(options, preemptible)...)
	}
	return p
}

func TestPreempt_ForManyWorldsInOnePlan(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a", "b").fill(8, 1)
	require.Equal(t, []int{5}, p.plansOfUrgent(5, priority(1)))
	require.Equal(t, []string{"low-3", "low-4", "low-5", "low-6", "low-7"}, p.queue())
}

func TestPreempt_InOnePlanSharesAVictim(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(4, 4, "a", "b", "c").fill(3, 4)
	require.Equal(t, []int{2}, p.plansOfUrgent(7, priority(1)))
	require.Equal(t, []string{"low-1", "low-2"}, p.queue())
}

func TestPreempt_InOnePlanKeepsToBothQuotas(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ borrower, owner, want int }{
		"the preemptors reach their quota": {borrower: 1, owner: 3, want: 3},
		"the victims come down to theirs":  {borrower: 6, owner: 8, want: 2},
	} {
		p := newPool(t).hosts(4, 4, "a", "b")
		p.SetTeam("audio", quota(c.borrower))
		p.SetTeam("vision", quota(c.owner))
		p.fill(8, 1, team("audio"))
		require.Equal(t, []int{c.want}, p.plansOfUrgent(6, team("vision"), preemptible), name)
	}
}

func TestPreempt_LeavesOtherDecisionsToTheNextPlan(t *testing.T) {
	t.Parallel()
	p := newPool(t).hosts(1, 1, "a,model=new").fill(1, 1).hosts(1, 1, "b")
	p.Run(minRun)
	p.Manual = true
	p.create("urgent", 1, priority(1), on("model=new"))
	p.create("later", 1)
	var plans []*scheduler.Result
	p.OnPlan = func(r *scheduler.Result, _ time.Duration) { plans = append(plans, r) }
	p.StopTakes = time.Second
	p.Settle()
	require.True(t, plans[0].Cut)
	require.Len(t, plans[0].Commands, 1)
	require.Len(t, plans[0].Queue, 2)
	p.has("later", "b:1")
}
