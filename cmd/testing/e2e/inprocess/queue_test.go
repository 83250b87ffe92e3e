package inprocess

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/cmd/testing/bulk"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
)

// TestQueue_CreationAnswersWithTheDecision: a world that fits is Starting, and was never Pending.
// Any other is Pending with the reason. A retry gets the same answer from each node.
func TestQueue_CreationAnswersWithTheDecision(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, ann := c.Client(), c.ClientAs(c.Identity("ann", Operator, "red"), "ann")
		JoinGPUHost(t, c, "a")
		setTeam(t, cl, "red", &musterv1.TeamLimits{Gpus: proto.Uint32(2)})
		watch := Watch(t, cl, &musterv1.WatchRequest{Worlds: []string{"fits"}})

		began := time.Now()
		fits, over := submit(t, ann, "fits", 2), submit(t, ann, "over", 1)
		require.Less(t, time.Since(began), 100*time.Millisecond, "no timer is involved")
		require.Equal(t, Starting, fits.Condition.Status)
		require.Empty(t, fits.Note)
		require.Equal(t, Pending, over.Condition.Status)
		require.Equal(t, "waits for its turn: it needs 1 GPU, but team red has a quota of 2 and holds 2; add --preemptible to borrow", over.Note)

		request := job("large", 3)
		request.Meta = &musterv1.RequestMeta{Id: Sixteen("large"), Issued: over.Number}
		large, err := cl.Cluster().UpsertWorld(Soon(t), request)
		require.NoError(t, err)
		require.Equal(t, Pending, large.Condition.Status)
		require.Equal(t, "waits for hosts: 3 GPUs are needed, and 2 are free", large.Note)
		require.Regexp(t, "^it is number 1 of 2 in the queue: it needs 1 GPU, but team red has a quota of 2 and holds [^\n]*$", whyWaiting(t, cl, "over"))
		submit(t, cl, "later", 1, func(s *musterv1.WorldSpec) { s.Needs = []string{"fencing"} })
		require.Regexp(t, "(?m)in the queue: no host in service meets its requirements$", whyWaiting(t, cl, "later"))
		for _, m := range c.Members {
			again, err := musterv1grpc.NewSystemServiceClient(c.Conn(m)).UpsertWorld(Soon(t), request)
			require.NoError(t, err)
			require.True(t, proto.Equal(large, again), "%v\nis now\n%v", large, again)
		}
		same := submit(t, cl, "large", 3)
		require.False(t, same.Changed)
		require.Equal(t, Pending, same.Condition.Status)

		c.Eventually("the event of Live", func() bool {
			events := watch.Events()
			return len(events) > 0 && events[len(events)-1].Status == Live
		})
		for _, e := range watch.Events() {
			require.NotEqual(t, Pending, e.Status, "%v", e)
		}
	})
}

// TestQueue_PagesAndFilters: each node answers with the leader's queue. Positions are those in the
// whole queue.
func TestQueue_PagesAndFilters(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl := c.Client()
		JoinGPUHost(t, c, "a")
		require.Empty(t, queueOf(t, cl).Worlds)
		submit(t, cl, "runs", 3, limited(time.Hour))
		submit(t, cl, "old", 4)
		submit(t, cl, "small", 1)
		submit(t, cl, "huge", 5)
		submit(t, cl, "urgent", 4, priority(1))
		time.Sleep(2 * time.Second)
		all := []string{"1 urgent", "2 old", "3 small", "4 huge"}

		q := queueOf(t, cl)
		require.Equal(t, all, turns(q))
		first := q.Worlds[0]
		require.Equal(t, "root 4 4 true: 4 GPUs are needed, and 1 is free; reserved",
			fmt.Sprintf("%s %d %d %t: %s", first.Owner, first.Slots, first.Gpus, first.Reserved, first.Why))
		require.InDelta(t, 2*time.Second, first.WaitedNs, float64(time.Second/2))
		require.WithinDuration(t, time.Now().Add(time.Hour), time.UnixMilli(first.StartsByUnixMs), time.Minute)
		require.Contains(t, q.Worlds[2].Why, "reserved for an earlier job")
		require.Contains(t, q.Worlds[3].Why, "even if all hosts were idle")
		require.Contains(t, whyWaiting(t, cl, "small"), "it is number 3 of 4 in the queue: "+q.Worlds[2].Why)

		paged, err := cl.Cluster().Queue(Soon(t), &musterv1.QueueRequest{PageSize: 1})
		require.NoError(t, err)
		require.Equal(t, all, turns(paged))
		for _, m := range c.Members {
			page := func(q *musterv1.QueueRequest, want ...string) (next string) {
				r, err := musterv1grpc.NewSystemServiceClient(c.Conn(m)).Queue(Soon(t), q)
				require.NoError(t, err)
				require.Equal(t, want, turns(r))
				require.EqualValues(t, 4, r.Total)
				return r.NextPageToken
			}
			next := page(&musterv1.QueueRequest{PageSize: 2}, all[:2]...)
			require.Empty(t, page(&musterv1.QueueRequest{PageSize: 2, PageToken: next}, all[2:]...))
			require.Empty(t, page(&musterv1.QueueRequest{PageSize: 2, Worlds: []string{"small", "runs", "old", "none"}}, all[1:3]...))
			require.Empty(t, page(&musterv1.QueueRequest{PageToken: "1000"}))
		}

		require.Equal(t, Starting, submit(t, cl, "short", 1, limited(time.Minute)).Condition.Status, "it ends before the reservation")
		StopWorld(t, cl, "old")
		require.Equal(t, []string{"1 urgent", "2 small", "3 huge"}, turns(queueOf(t, cl)), "a read sees the write before it")
	})
}

// TestQueue_TeamsSeeOnlyTheirOwn: a team learns how long the queue is, and that it was preempted.
// No answer names another team, its users or its worlds.
func TestQueue_TeamsSeeOnlyTheirOwn(t *testing.T) {
	Bubble(t, quickPreemption, func(t *testing.T, c *Cluster) {
		as := func(name string, role musterv1.Grant_Role, team string) *client.Client {
			return c.ClientAs(c.Identity(name, role, team), name)
		}
		cl, ann, rita, other := c.Client(), as("ann", Operator, "red"), as("rita", Reader, "red"), as("hidden-user", Operator, "hidden-team")
		JoinGPUHost(t, c, "a")
		setTeam(t, cl, "red", &musterv1.TeamLimits{Gpus: proto.Uint32(1)})
		setTeam(t, cl, "hidden-team", &musterv1.TeamLimits{Gpus: proto.Uint32(8)})
		from := submit(t, ann, "borrows", 4, preemptible).Number
		submit(t, other, "hidden-runs", 3)
		c.AwaitStatus("hidden-runs", Live)
		submit(t, other, "hidden-waits", 4)
		created := submit(t, ann, "waits", 2, preemptible)
		time.Sleep(time.Second)

		read := func(cl *client.Client) (*musterv1.QueueResponse, string) {
			usage, err := cl.Cluster().Usage(Soon(t), &musterv1.UsageRequest{})
			require.NoError(t, err)
			teams, err := cl.Cluster().Teams(Soon(t), &musterv1.TeamsRequest{})
			require.NoError(t, err)
			explained, err := cl.Cluster().Explain(Soon(t), &musterv1.ExplainRequest{World: "borrows"})
			require.NoError(t, err)
			history, err := cl.Cluster().History(Soon(t), &musterv1.HistoryRequest{World: "borrows"})
			require.NoError(t, err)
			hosts, err := cl.Cluster().Hosts(Soon(t), &musterv1.HostsRequest{})
			require.NoError(t, err)
			watch := Watch(t, cl, &musterv1.WatchRequest{From: from})
			c.Eventually("the events", func() bool { return watch.UpTo() >= created.Number })

			require.Equal(t, musterv1.Cause_FAULT_PREEMPTION, explained.World.EarlierCauses[0].Fault)
			require.Equal(t, "red", teams.Teams[len(teams.Teams)-1].Team)
			require.Equal(t, "ann", usage.Totals[len(usage.Totals)-1].Owner)
			q := queueOf(t, cl)
			return q, fmt.Sprint(q, usage, teams, explained, history, hosts, watch.Events(), whyWaiting(t, cl, "waits"), created)
		}
		all, text := read(as("auditor", Reader, ""))
		require.Equal(t, []string{"1 hidden-waits", "2 borrows", "3 waits"}, turns(all))
		require.Contains(t, text, "hidden-user")
		for _, member := range []*client.Client{ann, rita} {
			own, text := read(member)
			require.Equal(t, []string{"2 borrows", "3 waits"}, turns(own))
			require.EqualValues(t, 3, own.Total)
			require.Contains(t, text, "preempted for a job of another team")
			require.NotContains(t, text, "hidden")
		}
	})
}

// TestQueue_FairOrder: once a team has limits, teams and then users that have used less go first.
// The next leader finds the same order in the state.
func TestQueue_FairOrder(t *testing.T) {
	Bubble(t, nil, func(t *testing.T, c *Cluster) {
		cl, users := c.Client(), map[string]*client.Client{}
		for name, team := range map[string]string{"ann": "red", "amy": "red", "bob": "blue", "gil": "green"} {
			users[name] = c.ClientAs(c.Identity(name, Operator, team), name)
		}
		JoinGPUHost(t, c, "a")
		submit(t, users["ann"], "much", 3)
		submit(t, users["bob"], "little", 1)
		time.Sleep(5 * time.Second)
		submit(t, cl, "blocks", 4)
		StopWorld(t, cl, "much")
		StopWorld(t, cl, "little")
		c.AwaitStatus("blocks", Live)
		for _, name := range []string{"ann", "amy", "bob", "gil"} {
			submit(t, users[name], name, 4)
		}
		require.Equal(t, []string{"1 ann", "2 amy", "3 bob", "4 gil"}, turns(queueOf(t, cl)))
		require.False(t, queueOf(t, cl).Fair)

		setTeam(t, cl, "blue", &musterv1.TeamLimits{Weight: 1})
		fair := []string{"1 gil", "2 bob", "3 amy", "4 ann"}
		require.Equal(t, fair, turns(queueOf(t, cl)))
		require.True(t, queueOf(t, cl).Fair)
		c.ReplaceLeader()
		require.Equal(t, fair, turns(queueOf(t, cl)))
		usage, err := cl.Cluster().Usage(Soon(t), &musterv1.UsageRequest{Team: "red"})
		require.NoError(t, err)
		require.Len(t, usage.Totals, 1)
		require.InDelta(t, 3*5000, usage.Totals[0].GpuMs, 1000, "it outlives the world and the leader")

		setTeam(t, cl, "red", &musterv1.TeamLimits{Weight: 4})
		require.Equal(t, []string{"1 gil", "2 amy", "3 ann", "4 bob"}, turns(queueOf(t, cl)))
		StopWorld(t, cl, "blocks")
		c.AwaitStatus("gil", Live)
	})
}

// TestQueue_AtRestWritesNothing: heartbeats and steps cause no plan. A queue that cannot move costs
// a plan a second and no entry, also under a new leader.
func TestQueue_AtRestWritesNothing(t *testing.T) {
	log := &tap{}
	Bubble(t, log.configure, func(t *testing.T, c *Cluster) {
		cl, h := c.Client(), JoinGPUHost(t, c, "a")
		plansAtRest := func() uint64 {
			stats := c.Leader().Node.System().Stats
			before := stats().Plans
			for step := range uint64(10) {
				h.Runs("runs")[0].ReportProgress(client.Progress{Step: step + 1, Since: time.Now()})
				time.Sleep(time.Second)
			}
			return stats().Plans - before
		}
		submit(t, cl, "runs", 3, limited(time.Hour))
		c.AwaitStatus("runs", Live)
		c.RequireConverged()
		require.Zero(t, plansAtRest())
		require.EqualValues(t, len(c.Members), log.decisions.Load(), "one entry")

		submit(t, cl, "reserves", 4)
		submit(t, cl, "behind", 1)
		submit(t, cl, "never", 5)
		c.RequireConverged()
		written := log.decisions.Load()
		require.InDelta(t, 10, plansAtRest(), 1)
		c.ReplaceLeader()
		require.Len(t, queueOf(t, cl).Worlds, 3)
		time.Sleep(3 * time.Second)
		require.Equal(t, written, log.decisions.Load())
	})
}

// TestQueue_ThousandsAtOnce: worlds that arrive together share plans and entries. Each that fits
// is Starting and starts once. Each of the others is Pending.
func TestQueue_ThousandsAtOnce(t *testing.T) {
	bulk.SkipIfRaced(t)
	const hosts, slots, callers = 20, 100, 500
	log := &tap{}
	Bubble(t, log.configure, func(t *testing.T, c *Cluster) {
		var agents []*Agent
		for i := range hosts {
			a := NewAgent()
			a.Offer.Slots = slots
			agents = append(agents, a.Join(t, c, fmt.Sprint("h", i)))
		}
		cl, ctx := c.Client(), Soon(t)
		create := func(from, to int, want musterv1.Status) {
			var created sync.WaitGroup
			for caller := range callers {
				created.Go(func() {
					for i := from + caller; i < to; i += callers {
						r, err := cl.Cluster().UpsertWorld(ctx, program(fmt.Sprint("w", i)))
						assert.NoError(t, err)
						assert.Equal(t, want, r.GetCondition().GetStatus())
					}
				})
			}
			created.Wait()
		}
		create(0, hosts*slots, Starting)
		create(hosts*slots, hosts*slots+callers, Pending)
		require.Len(t, queueOf(t, cl).Worlds, callers)
		c.Eventually("all worlds to be Live", func() bool {
			time.Sleep(time.Second)
			live := 0
			for _, w := range c.View().Worlds {
				if w.Condition.Status == Live {
					live++
				}
			}
			return live == hosts*slots
		})
		for _, a := range agents {
			spawned, stopped := a.Counts()
			require.Equal(t, map[uint32]int{0: slots}, spawned)
			require.Empty(t, stopped)
		}
		require.Less(t, int(log.decisions.Load())/len(c.Members), hosts*slots/10)
		require.Zero(t, c.Leader().Node.System().Stats().RefusedPlans)
		c.RequireConverged()
	})
}
