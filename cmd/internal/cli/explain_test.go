package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/render"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

const exampleClock = int64(3 * time.Hour)

func explained(world *musterv1.WorldView) *musterv1.ExplainResponse {
	world.Procs = nil
	return &musterv1.ExplainResponse{World: world, ClockNs: exampleClock, Number: 1800}
}

// exampleFailure explains a world that ended because a rank failed.
func exampleFailure() *musterv1.ExplainResponse {
	r := explained(endedView(musterv1.Status_STATUS_FAILED).GetWorlds()[0])
	r.Events = []*musterv1.Event{
		{Kind: musterv1.Event_KIND_STARTED, ClockNs: exampleClock - int64(time.Hour), Ranks: id.AppendRuns(nil, []uint32{0, 1, 2}), Text: "on node-a"},
		{Kind: musterv1.Event_KIND_SCHEDULING, ClockNs: exampleClock - int64(time.Hour), Role: musterv1.Role_ROLE_HOST, Text: "host node-b is cordoned", Caller: "ada"},
		{Kind: musterv1.Event_KIND_ENDED, ClockNs: exampleClock - 41e9, Ranks: id.AppendRuns(nil, []uint32{3}), Text: "on node-b: exited with code 17"},
		{Kind: musterv1.Event_KIND_WORLD_STATUS, ClockNs: exampleClock - 41e9, Status: musterv1.Status_STATUS_STOPPING, Text: "a rank\nfailed"},
		{Kind: musterv1.Event_KIND_STOP_BEGUN, ClockNs: exampleClock - 41e9, Text: "operation 1770: a rank failed"},
	}
	return r
}

// exampleStarting explains a world with one place that has no host, and pending orders for the host
// of another.
func exampleStarting() *musterv1.ExplainResponse {
	world := exampleProgram()
	world.FirstCause, world.Wanted, world.Joined, world.Stop = nil, 16, 8, 0
	world.Condition = &musterv1.Condition{Status: musterv1.Status_STATUS_STARTING, SinceNs: exampleClock - 20e9, Reason: "starting"}
	r := explained(world)
	r.Missing, r.MissingCount = id.AppendRuns(nil, []uint32{8, 9, 10, 11, 12, 13, 14, 15}), 8
	r.Places, r.MissingPlaces = 2, 1
	r.Orders = []*musterv1.DueOrder{
		{Id: 1763, To: &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST}, Host: "node-a", What: "start rank 4", AgeNs: 1.2e9},
		{Id: 1764, To: &musterv1.ProcRef{World: "train", Rank: 5}, What: "end", AgeNs: 1.2e9},
	}
	r.OrderCount = 5
	r.Next = []*musterv1.NextAction{
		{AtNs: exampleClock - 1, What: "what is due"}, {AtNs: exampleClock + 580e9, What: "it is evicted unless it is Live by then"},
	}
	r.Notes = []string{"it waits for 1 of 2 hosts; the pool has 2 hosts: 1 busy"}
	return r
}

// exampleEvicted explains a world with a reason that differs from its first cause, with unhealthy
// members.
func exampleEvicted() *musterv1.ExplainResponse {
	program := exampleProgram()
	procs := program.GetProcs()
	r := explained(program)
	program.Condition.Reason = "evicted: Unhealthy for 5m0s"
	r.Procs = []*musterv1.ProcView{procs[1], procs[3], procs[4]}
	return r
}

// Run with -update to write the golden file of a new example.
func TestExplanation_MatchesGoldens(t *testing.T) {
	whole := &musterv1.ExplainRequest{World: "train"}
	rank := func(rank uint32) *musterv1.ExplainRequest {
		return &musterv1.ExplainRequest{World: "train", OneRank: true, Rank: rank}
	}
	one := func(i int, change func(*musterv1.ProcView)) *musterv1.ExplainResponse {
		program := exampleProgram()
		proc := program.GetProcs()[i]
		if change != nil {
			change(proc)
		}
		r := explained(program)
		r.Procs = []*musterv1.ProcView{proc}
		return r
	}
	absent := exampleStarting()
	absent.Orders, absent.OrderCount, absent.Next = nil, 0, nil
	live := explained(&musterv1.WorldView{
		World: "train", Generation: 7, Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_LIVE, SinceNs: exampleClock - 90e9, WasLive: true},
	})
	for name, c := range map[string]struct {
		req *musterv1.ExplainRequest
		r   *musterv1.ExplainResponse
	}{
		"failed": {whole, exampleFailure()}, "starting": {whole, exampleStarting()}, "evicted": {whole, exampleEvicted()}, "live": {whole, live},
		"rank_failed": {rank(3), one(3, nil)}, "rank_waiting": {rank(0), one(0, nil)}, "rank_absent": {rank(9), absent},
		"rank_ended_cause": {rank(3), exampleFailure()}, "rank_ended": {rank(4), exampleFailure()},
		"rank_claimed": {rank(2), one(2, func(p *musterv1.ProcView) {
			p.Assignment.Claimed = true
			p.FailedActorCount, p.FailedActors = 1, []*musterv1.FailedActor{{Actor: "trainer", Pid: 4, Cause: "loss is NaN"}}
		})},
	} {
		t.Run(name, func(t *testing.T) {
			out := &render.Buffer{}
			render.Explanation(out, c.req, c.r)
			requireGolden(t, "explain_"+name, out.String())
		})
	}
}

// TestMergeEvents joins what happened to one rank after another.
func TestMergeEvents(t *testing.T) {
	event := func(text string, ranks ...uint32) *musterv1.Event {
		return &musterv1.Event{Kind: musterv1.Event_KIND_STARTED, Text: text, Ranks: id.AppendRuns(nil, ranks)}
	}
	var texts []string
	for _, e := range render.MergeEvents([]*musterv1.Event{event("on a", 2), event("on a", 0, 1), event("on b", 3), event("on a", 4)}) {
		texts = append(texts, render.EventText(e))
	}
	require.Equal(t, []string{"ranks 0-2 started: on a", "rank 3 started: on b", "rank 4 started: on a"}, texts)
}

// TestAges_AgreeWithDates: ten minutes have passed, but the cluster had a leader for only one.
func TestAges_AgreeWithDates(t *testing.T) {
	const then, now, clock = 1_700_000_000_000, 1_700_000_600_000, int64(time.Minute)
	world := &musterv1.WorldView{
		Generation: 1, Condition: &musterv1.Condition{SinceUnixMs: then}, EarlierCauses: []*musterv1.Cause{{AtUnixMs: then}},
		Procs: []*musterv1.ProcView{{Health: musterv1.Health_HEALTH_EXPIRED, ReportUnixMs: then, ReportAgeNs: clock}},
	}
	out, view := &render.Buffer{}, &musterv1.ViewResponse{NowUnixMs: now, ClockNs: clock, Worlds: []*musterv1.WorldView{world}}
	render.View(out, view)
	render.WorldDetails(out, view, world)
	render.HostTable(out, &musterv1.HostsResponse{NowUnixMs: now, Hosts: []*musterv1.HostView{{ReportUnixMs: then, ReportAgeNs: clock}}})
	render.Explanation(out, nil, &musterv1.ExplainResponse{NowUnixMs: now, ClockNs: clock, World: world, Procs: world.Procs, Events: []*musterv1.Event{{WallMs: then}}})
	require.Equal(t, 8, strings.Count(out.String(), "10m0s"), out.String())
}
