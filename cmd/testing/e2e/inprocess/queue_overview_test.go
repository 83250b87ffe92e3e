package inprocess

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// overviewOf reads the queue as `muster queue` does.
func overviewOf(t *testing.T, cl *client.Client, names ...string) *musterv1.QueueResponse {
	t.Helper()
	r, err := cl.Cluster().Queue(Soon(t), &musterv1.QueueRequest{
		Worlds: names, Overview: true, FoldArrays: true, WithPool: true, Timeline: &musterv1.TimelineRequest{},
	})
	require.NoError(t, err)
	return r
}

// rowsOf describes each row by its name, its number of tasks and its reason.
func rowsOf(rows []*musterv1.QueuedWorld) (out []string) {
	for _, row := range rows {
		out = append(out, fmt.Sprint(row.World, " ", row.WaitingTasks, ": ", row.Why))
	}
	return out
}

func submitSweep(t *testing.T, cl *client.Client, name string, tasks, atOnce uint32) {
	t.Helper()
	_, err := cl.Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: &musterv1.JobSpec{
		Job: name, Roles: []*musterv1.RoleSpec{{Name: "task", World: job("", 1, limited(time.Hour)).Spec}},
		Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: tasks - 1}}, AtOnce: atOnce},
	}})
	require.NoError(t, err)
}

func holdFor(t *testing.T, cl *client.Client, name, reason string, tasks ...uint32) {
	t.Helper()
	_, err := cl.Cluster().Defer(Soon(t), &musterv1.DeferRequest{
		Name: name, Tasks: tasks, Change: &musterv1.DeferRequest_Hold{Hold: &musterv1.Hold{Reason: reason}},
	})
	require.NoError(t, err)
}

// TestQueueOverview_CountsEachWaitingTaskOnce also covers tasks that have no world.
func TestQueueOverview_CountsEachWaitingTaskOnce(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		JoinGPUHost(t, c, "a")
		submitSweep(t, cl, "slow", 100, 4)
		c.AwaitStatus("slow-3", Live)
		submitSweep(t, cl, "sweep", 1000, 0)
		submit(t, cl, "other", 1)
		c.ReplaceLeader()

		const full, limit = "1 GPU is needed, and none is free", "slow 96: its array runs at most 4 tasks at once"
		r := overviewOf(t, cl)
		require.Equal(t, []string{"sweep-0 1000: " + full + "; reserved", "other 0: " + full}, rowsOf(r.Worlds))
		require.Equal(t, []string{limit}, rowsOf(r.Deferred))
		require.EqualValues(t, 2, r.TotalFolded)
		require.Len(t, queueOf(t, cl).Worlds, int(r.Total), "a released client still gets a row for each world")

		const held = "is held by root until it is released: "
		holdFor(t, cl, "sweep", "bad seeds", 1, 900)
		holdFor(t, cl, "other", "later")
		r = overviewOf(t, cl)
		require.EqualValues(t, 998, r.Worlds[0].WaitingTasks)
		require.Equal(t, []string{limit, "sweep 2: " + held + "bad seeds", "other 0: " + held + "later"}, rowsOf(r.Deferred))
		require.Equal(t, []string{"sweep-900 0: " + held + "bad seeds"}, rowsOf(overviewOf(t, cl, "sweep-900").Deferred))

		holdFor(t, cl, "sweep", "all")
		r = overviewOf(t, cl, "sweep")
		require.Zero(t, r.Total)
		require.Equal(t, []string{"sweep 1000: " + held + "all"}, rowsOf(r.Deferred))
	})
}

func TestQueueOverview_GivesEachDeferredRowItsOwnStart(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		JoinGPUHost(t, c, "a")
		submit(t, cl, "runs", 4, limited(time.Hour))
		submitSweep(t, cl, "sweep", 4, 0)
		begin := &musterv1.DeferRequest_BeginUnixMs{BeginUnixMs: time.Now().Add(72 * time.Hour).UnixMilli()}
		_, err := cl.Cluster().Defer(Soon(t), &musterv1.DeferRequest{Name: "sweep", Tasks: []uint32{2}, Change: begin})
		require.NoError(t, err)
		for _, spec := range []*musterv1.JobSpec{{Job: "next"}, {Job: "tasks", Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 2}}}}} {
			spec.Roles = []*musterv1.RoleSpec{{Name: "main", World: job("", 1, limited(time.Hour)).Spec}}
			spec.After = []*musterv1.Dependency{{Name: "sweep"}}
			_, err := cl.Cluster().SubmitJob(Soon(t), &musterv1.SubmitJobRequest{Spec: spec})
			require.NoError(t, err)
		}

		r, err := cl.Cluster().Queue(Soon(t), &musterv1.QueueRequest{Overview: true, FoldArrays: true, Forecast: true})
		require.NoError(t, err)
		var hours []int
		for _, row := range append(r.Worlds, r.Deferred...) {
			hours = append(hours, hoursUntil(row.Forecast.GetStartUnixMs()))
		}
		require.Equal(t, []int{1, 72, 73, 73}, hours)
		const awaitsSweep = ": waits for the end of sweep"
		require.Equal(t, []string{"next 0" + awaitsSweep, "tasks 3" + awaitsSweep}, rowsOf(r.Deferred[1:]))
		require.Equal(t, []string{"next 0" + awaitsSweep}, rowsOf(overviewOf(t, cl, "next").Deferred))
	})
}

// TestQueueOverview_ShowsOtherTeamsAsOneTotal also checks the reason for a private job's hold.
func TestQueueOverview_ShowsOtherTeamsAsOneTotal(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		as := func(name, team string) *client.Client { return c.ClientAs(c.Identity(name, Operator, team), name) }
		ann, amy, bob := as("ann", "red"), as("amy", "red"), as("bob", "blue")
		JoinGPUHost(t, c, "a")
		submit(t, ann, "mine", 1, limited(time.Hour))
		submit(t, bob, "hidden-a", 1, limited(2*time.Hour))
		submit(t, bob, "hidden-b", 2, limited(2*time.Hour))
		submitSweep(t, bob, "hidden-sweep", 100, 0)
		submit(t, bob, "hidden-held", 1)
		holdFor(t, bob, "hidden-held", "hidden reason")
		submit(t, amy, "private", 1, func(s *musterv1.WorldSpec) { s.Private = true })
		holdFor(t, amy, "private", "hidden too")
		c.AwaitStatus("hidden-b", Live)

		r := overviewOf(t, ann)
		require.NotRegexp(t, "hidden|bob|blue", r.String())
		holders := &musterv1.GPUHolders{Gpus: 4, UsedGpus: 4, OthersGpus: 3, Holders: []*musterv1.GPUHolders_Holder{{Owner: "ann", Gpus: 1}}}
		require.Equal(t, holders.String(), r.Holders.String())
		require.Equal(t, []string{"private 0: is held by amy until it is released"}, rowsOf(r.Deferred))
		require.EqualValues(t, 1, r.TotalFolded)
		var running []string
		for _, bar := range r.Timeline.Rows[0].Bars {
			if bar.Kind != musterv1.TimelineBar_KIND_EXPECTED {
				running = append(running, fmt.Sprintf("%q %d", bar.Job, bar.Height))
			}
		}
		require.ElementsMatch(t, []string{`"mine" 1`, `"" 3`}, running)
		require.Contains(t, overviewOf(t, amy).Deferred[0].Why, "hidden too")
	})
}
