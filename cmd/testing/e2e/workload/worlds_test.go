package workload

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func second(n float64) time.Time {
	return time.Unix(1000, 0).Add(time.Duration(n * float64(time.Second)))
}

// poolStory is a small history that tests change. At first job-1 runs on h1 from 10 s on, and a
// user sees that at 20 s. job-2 has been created, and waits.
type poolStory struct {
	*poolHistory
	job   job
	first *Run
	runs  []*Run
	world *musterv1.WorldView
	host  *musterv1.HostView
}

func newPoolStory() *poolStory {
	hosts := []Host{{"h1", 2, []string{"0", "1"}, map[string]string{"rack": "a"}}, {"h2", 2, []string{"0", "1"}, map[string]string{"rack": "b"}}}
	s := &poolStory{poolHistory: newPoolHistory(&Config{Record: NewRecord(), Hosts: hosts, Lease: 10 * time.Second}, &watchers{})}
	for _, name := range []string{"job-2", "job-1"} {
		s.job = job{team: "red", created: second(1), WorldSpec: &musterv1.WorldSpec{
			World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1, Exec: &musterv1.Exec{DevicesPerProc: 1},
			Timeouts: &musterv1.Timeouts{ProcTimeoutNs: int64(5 * time.Second)},
			Restart:  &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 1},
		}}
		s.jobs[name] = s.job
	}
	s.first = s.start("h1", 10, 1, 100)
	s.world = &musterv1.WorldView{
		World: "job-1", Generation: 1, Spec: s.job.WorldSpec, Condition: &musterv1.Condition{Status: musterv1.Status_STATUS_LIVE},
		Procs: []*musterv1.ProcView{{Proc: &musterv1.ProcRef{Incarnation: 100}, Machine: "h1", Health: musterv1.Health_HEALTH_ALIVE}},
	}
	var views []*musterv1.HostView
	for _, h := range hosts {
		views = append(views, &musterv1.HostView{Name: h.Name, Health: musterv1.Health_HEALTH_ALIVE, Spec: &musterv1.HostSpec{Slots: 2, Devices: h.Devices}})
	}
	s.host = views[0]
	s.place("job-1", "0")
	s.sightings = []sighting{{Span: Span{second(5), second(5)}}, {Span{second(20), second(20)}, []*musterv1.WorldView{s.world}, views, 0}}
	return s
}

// start adds a run of job-1.
func (s *poolStory) start(host string, at float64, attempt uint32, incarnation uint64) *Run {
	run := &Run{Span: Span{From: second(at)}, Host: host, World: "job-1", Generation: 1, Attempt: attempt, Incarnation: incarnation, Devices: []string{"0"}}
	s.runs = append(s.runs, run)
	return run
}

func (s *poolStory) place(world string, devices ...string) {
	s.host.Places = append(s.host.Places, &musterv1.HostedPlace{World: world, Ranks: 1, Devices: devices})
}

// end ends the first run.
func (s *poolStory) end(end End, at float64) {
	if s.first.End, s.first.To = end, second(at); end == Crashed {
		s.first.Troubled = s.first.To
	}
}

func (s *poolStory) ask(c change, at float64) {
	c.Span = Span{second(at), second(at)}
	s.changes = append(s.changes, c)
}

// stopDuringDrain drains another host of job-1 until 32 s, and stops the world at 30 s.
func (s *poolStory) stopDuringDrain(killedAt float64) {
	s.job.Restart.Ranks = musterv1.RestartPolicy_RANKS_FAILED
	s.notePlaced(1, "h2")
	s.ask(change{wish: toDrain, subject: "h2", grace: 4 * time.Second}, 28)
	s.ask(change{wish: toStop, subject: "job-1", generation: 1}, 30)
	s.first.Signaled = second(30)
	s.end(Killed, killedAt)
}

// moveStartingRank lets the closed host h2 start a rank after its successor, in a partial restart.
func (s *poolStory) moveStartingRank() {
	s.job.Restart.Ranks = musterv1.RestartPolicy_RANKS_FAILED
	s.ask(change{wish: toCordon, subject: "h2"}, 8)
	s.start("h2", 11, 0, 99)
}

// shrinkAtStart cordons a host, and then stops the elastic job-1 for some reason.
func (s *poolStory) shrinkAtStart(host, reason string) {
	s.job.Elastic = &musterv1.Elastic{MinProcs: 1, MaxProcs: 2}
	s.first.Size = 1
	s.ask(change{wish: toCordon, subject: host}, 30)
	s.first.Signaled = second(30)
	s.announce(101, reason)
}

const hostHasGone = "a host has gone before it started its ranks"

func (s *poolStory) strike(host string, from, to float64) {
	s.record.outages = append(s.record.outages, Outage{Span: Span{second(from), second(to)}, Machine: host, Fault: "fault"})
}

// loseStateOfOtherHost replaces the agent of h2 at 29 s, and stops job-1 on h1 later.
func (s *poolStory) loseStateOfOtherHost(signaledAt float64) {
	s.record.outages = []Outage{{Span: Span{second(29), second(30)}, Machine: "h2", Fault: StateLost}}
	s.first.Signaled = second(signaledAt)
}

// announce makes an event about job-1 the only one.
func (s *poolStory) announce(number uint64, text string) {
	e := seenEvent{Event: &musterv1.Event{Generation: 1, Number: number, Text: text}}
	s.events.all = []*watcher{{stretches: []*stretch{{events: []seenEvent{e}}}}}
}

func (s *poolStory) is(status musterv1.Status) { s.world.Condition.Status = status }

func (s *poolStory) allRuns() (runs []Run) {
	for _, run := range s.runs {
		runs = append(runs, *run)
	}
	return runs
}

func (s *poolStory) violations() []Violation {
	s.record.runs, s.record.violations = s.allRuns(), nil
	s.checkAll()
	return s.record.Violations()
}

// Each case spoils the story, and then changes the one fact that makes it right again.
func TestPoolChecks_TellBadFromGood(t *testing.T) {
	require.Empty(t, newPoolStory().violations())
	type edit = func(s *poolStory)
	stop := change{wish: toStop, subject: "job-1", generation: 1}
	for _, c := range []struct {
		check       Check
		text        string
		spoil, mend edit
	}{
		{Once, "repeats the incarnation", func(s *poolStory) { s.start("h2", 30, 2, 100) }, func(s *poolStory) { s.runs[1].Incarnation++ }},
		{Once, "repeats the incarnation", func(s *poolStory) {
			s.end(Killed, 21)
			s.strike("h1", 10, 22)
			s.start("h1", 30, 1, 100)
		}, func(s *poolStory) { s.runs[1].Incarnation++ }},
		{Size, "has the size 2, but", func(s *poolStory) {
			other := s.start("h2", 11, 1, 101)
			other.Rank, other.Size = 1, 2
		}, func(s *poolStory) { s.first.Size = 2 }},
		{Size, "outside of the range", func(s *poolStory) {
			s.job.Elastic, s.first.Size = &musterv1.Elastic{MinProcs: 1, MaxProcs: 2}, 3
		}, func(s *poolStory) { s.first.Size = 2 }},
		{Once, "repeats the attempt", func(s *poolStory) { s.start("h2", 30, 1, 101) }, func(s *poolStory) { s.strike("h1", 10, 30) }},
		{Once, "starts while", func(s *poolStory) { s.start("h1", 30, 2, 101).Devices = []string{"1"} }, func(s *poolStory) { s.end(Crashed, 30) }},
		{Fencing, "starts after", func(s *poolStory) { s.start("h2", 11, 0, 99) }, func(s *poolStory) { s.runs[1].From = second(9) }},
		{Fencing, "starts after", func(s *poolStory) { s.moveStartingRank() }, func(s *poolStory) { s.runs[1].From = second(9) }},
		{Fencing, "starts after", func(s *poolStory) {
			s.start("h2", 11, 0, 99).Signaled = second(11)
			s.strike("h2", 5, 12)
		}, func(s *poolStory) { s.runs[1].From = second(9) }},
		{Fencing, "the host was lost", func(s *poolStory) {
			s.first.From, s.host.Health, s.host.Places = second(21), musterv1.Health_HEALTH_EXPIRED, nil
			s.world.Procs[0].Proc.Incarnation++
		}, func(s *poolStory) { s.first.Incarnation++ }},
		{Devices, "starts with [0] while", func(s *poolStory) { s.start("h1", 11, 1, 101).Rank = 1 }, func(s *poolStory) { s.job.Exec.DevicesPerProc = 0 }},
		{Devices, "device 0 twice", func(s *poolStory) { s.place("job-2", "0") }, func(s *poolStory) { s.host.Places[1].Devices[0] = "1" }},
		{Devices, "gives 3 slots", func(s *poolStory) { s.host.Places[0].Ranks = 3 }, func(s *poolStory) { s.host.Places[0].Ranks = 1 }},
		{Devices, "lacks the labels", func(s *poolStory) { s.job.On = []*musterv1.Label{{Key: "rack", Value: "b"}} }, func(s *poolStory) { s.job.On[0].Value = "a" }},
		{Devices, "beside that on h1", func(s *poolStory) { s.job.DistinctHosts = true; s.place("job-1", "1") }, func(s *poolStory) { s.job.DistinctHosts = false }},
		{Devices, "is a whole host", func(s *poolStory) { s.job.WholeHosts = true; s.place("job-2", "1") }, func(s *poolStory) { s.job.WholeHosts = false }},
		{Devices, "which it has named", func(s *poolStory) {
			s.job.DistinctHosts, s.job.Shape.Dims[0], s.job.Hosts = true, 2, []string{"h2"}
		}, func(s *poolStory) { s.job.Hosts[0] = "h1" }},
		{Devices, "is not drained 3s after", func(s *poolStory) {
			s.host.Scheduling, s.sightings[1].clockNs = &musterv1.Scheduling{SinceNs: 12e9, DrainByNs: 5e9}, 20e9
		}, func(s *poolStory) { s.host.Scheduling.DrainByNs = 8e9 }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.job.Restart, s.first.Signaled = nil, second(30)
			s.ask(change{wish: toDrain, subject: "h1", by: 20 * time.Second}, 15)
		}, func(s *poolStory) { s.first.Signaled = second(35) }},
		{TakenEarly, "which still runs", func(s *poolStory) { s.host.Places[0].World = "job-2" }, func(s *poolStory) { s.strike("h1", 11, 19) }},
		{Devices, "team red holds", func(s *poolStory) {
			s.place("job-2", "1")
			s.ask(change{wish: toLimitTeam, subject: "red", limits: &musterv1.TeamLimits{Gpus: proto.Uint32(1)}}, 2)
		}, func(s *poolStory) { s.job.Preemptible = true }},
		{Devices, "team red holds", func(s *poolStory) {
			// Neither limit allows both worlds. Once mended, job-1 fits the first, and job-2 the second.
			s.place("job-2")
			s.ask(change{wish: toLimitTeam, subject: "red", limits: &musterv1.TeamLimits{Slots: proto.Uint32(0)}}, 2)
			s.ask(change{wish: toLimitTeam, subject: "red", limits: &musterv1.TeamLimits{Gpus: proto.Uint32(0)}}, 15)
			s.jobs["job-2"].Exec.DevicesPerProc = 0
		}, func(s *poolStory) { s.changes[0].limits.Slots = proto.Uint32(1) }},
		{Restarts, "has used 1 restarts", func(s *poolStory) { s.world.Restarts = 1; s.strike("h1", 11, 19) }, func(s *poolStory) { s.end(Crashed, 12) }},
		{Restarts, "after 0 failures", func(s *poolStory) {
			s.ask(change{wish: toUpdate, subject: "job-1"}, 12)
			s.world.Restarts, s.first.Signaled = 1, second(12)
			s.record.restores = []Span{{second(13), second(14)}}
		}, func(s *poolStory) { s.world.Restarts = 0 }},
		{Restarts, "after 0 failures", func(s *poolStory) {
			s.world.Restarts, s.world.FirstCause = 1, &musterv1.Cause{Exit: &musterv1.Exit{Failure: "stopped before it was started"}}
			s.record.restores = []Span{{second(13), second(14)}}
		}, func(s *poolStory) { s.world.Restarts = 0 }},
		{Restarts, "has given up", func(s *poolStory) { s.end(Crashed, 12); s.is(musterv1.Status_STATUS_FAILED) }, func(s *poolStory) { s.job.Restart.MaxRestarts = 0 }},
		{Outcome, "has failed", func(s *poolStory) { s.job.Restart = nil; s.is(musterv1.Status_STATUS_FAILED) }, func(s *poolStory) { s.strike("h1", 11, 19) }},
		{Outcome, "time limit", func(s *poolStory) {
			s.is(musterv1.Status_STATUS_FAILED)
			s.world.FirstCause, s.job.TimeLimitNs = &musterv1.Cause{Fault: musterv1.Cause_FAULT_TIME_LIMIT}, int64(time.Minute)
		}, func(s *poolStory) { s.job.TimeLimitNs = int64(time.Second) }},
		{Outcome, "time limit", func(s *poolStory) {
			s.is(musterv1.Status_STATUS_FAILED)
			s.world.FirstCause = &musterv1.Cause{Fault: musterv1.Cause_FAULT_TIME_LIMIT}
			s.job.TimeLimitNs, s.job.RequeueAtLimit = int64(8*time.Second), 2
		}, func(s *poolStory) { s.job.RequeueAtLimit = 1 }},
		{Outcome, "has completed", func(s *poolStory) { s.is(musterv1.Status_STATUS_COMPLETED) }, func(s *poolStory) {
			s.end(Completed, 15)
			s.start("h1", 30, 2, 101) // after the read
		}},
		{Outcome, "nobody has asked", func(s *poolStory) { s.is(musterv1.Status_STATUS_STOPPED) }, func(s *poolStory) { s.ask(stop, 15) }},
		{Outcome, "goes on after the stop", func(s *poolStory) { s.ask(stop, 15) }, func(s *poolStory) { s.changes[0].To = time.Time{} }},
		{Outcome, "without a cause", func(s *poolStory) { s.first.Signaled = second(30); s.strike("h2", 25, 29) }, func(s *poolStory) { s.strike("h1", 25, 29) }},
		{Outcome, "without a cause", func(s *poolStory) { s.first.Signaled = second(60); s.strike("h1", 25, 29) }, func(s *poolStory) { s.strike("", 30, 55) }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.first.Signaled, s.job.Preemptible = second(30), true
			s.announce(99, "preempted")
		}, func(s *poolStory) { s.announce(101, "preempted") }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.first.Signaled, s.first.Size, s.job.Elastic = second(30), 1, &musterv1.Elastic{MinProcs: 1, MaxProcs: 2}
			s.announce(101, "preempted")
		}, func(s *poolStory) { s.announce(101, "it grows from 1 to 2 ranks") }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.strike("h1", 29, 30)
			s.first.Signaled = second(42)
		}, func(s *poolStory) { s.record.outages[0].Fault = StateLost }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.record.outages = []Outage{{Span: Span{second(29), second(30)}, Machine: "h1", Fault: StateLost}}
			s.first.Signaled = second(50)
		}, func(s *poolStory) { s.first.Signaled = second(48) }},
		{Outcome, "without a cause", func(s *poolStory) { s.loseStateOfOtherHost(42) }, func(s *poolStory) { s.notePlaced(1, "h2") }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.loseStateOfOtherHost(50)
			s.notePlaced(1, "h2")
		}, func(s *poolStory) { s.first.Signaled = second(48) }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.loseStateOfOtherHost(42)
			peer := s.start("h2", 11, 1, 101)
			peer.World, peer.Generation, peer.Job = "job-2", 2, "set-1"
		}, func(s *poolStory) { s.first.Job = "set-1" }},
		{Outcome, "without a cause", func(s *poolStory) { s.shrinkAtStart("h2", hostHasGone) }, func(s *poolStory) { s.notePlaced(1, "h2") }},
		{Outcome, "without a cause", func(s *poolStory) { s.shrinkAtStart("h1", "cordoned") }, func(s *poolStory) { s.announce(102, hostHasGone) }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.shrinkAtStart("h1", hostHasGone)
			s.job.Elastic = nil
		}, func(s *poolStory) { s.job.Elastic = &musterv1.Elastic{MinProcs: 1, MaxProcs: 2} }},
		{Outcome, "without a cause", func(s *poolStory) {
			s.first.Signaled, s.first.Job = second(30), "set-1"
			s.ask(change{wish: toScale, subject: "set-1"}, 15)
		}, func(s *poolStory) { s.ask(change{wish: toScale, subject: "set-1"}, 29) }},
		{Outcome, "without a signal", func(s *poolStory) { s.end(Killed, 30) }, func(s *poolStory) { s.strike("h1", 30, 40) }},
		{Outcome, "its grace is 5s", func(s *poolStory) {
			s.ask(stop, 30)
			s.first.Signaled = second(30)
			s.end(Killed, 32)
		}, func(s *poolStory) { s.changes[0].grace = 2 * time.Second }},
		{Outcome, "its grace is 4s", func(s *poolStory) { s.stopDuringDrain(31) }, func(s *poolStory) { s.end(Killed, 32) }},
		{Outcome, "its grace is 4s", func(s *poolStory) {
			s.stopDuringDrain(32)
			s.job.Restart.Ranks = musterv1.RestartPolicy_RANKS_ALL
		}, func(s *poolStory) { s.job.Restart.Ranks = musterv1.RestartPolicy_RANKS_FAILED }},
		{Outcome, "its grace is 4s", func(s *poolStory) {
			s.stopDuringDrain(32)
			s.job.Restart.Ranks = musterv1.RestartPolicy_RANKS_ALL
			s.strike("h2", 27, 29)
		}, func(s *poolStory) { s.strike("h1", 27, 29) }},
	} {
		t.Run(c.text, func(t *testing.T) {
			s := newPoolStory()
			c.spoil(s)
			found := s.violations()
			require.Len(t, found, 1)
			require.Equal(t, c.check, found[0].Check)
			require.Contains(t, found[0].Text, c.text)
			c.mend(s)
			require.Empty(t, s.violations())
		})
	}
}

func TestPoolChecks_NoticeHalfOfAGraceDespiteStalls(t *testing.T) {
	s := newPoolStory()
	s.stall = 5 * time.Second
	grace := dice{rand.New(rand.NewPCG(1, 1))}.grace(&Config{Stall: s.stall}, 1) // the shortest
	s.ask(change{wish: toStop, subject: "job-1"}, 30)
	s.job.Timeouts.ProcTimeoutNs, s.first.Signaled = int64(grace), second(30)
	s.end(Killed, 29.9+grace.Seconds()/2)
	require.Len(t, s.violations(), 1)
}

func TestPoolChecks_NoWorldGetsAClosedHost(t *testing.T) {
	s, closed := newPoolStory(), map[string]bool{}
	assigned := &musterv1.Event{Kind: musterv1.Event_KIND_ASSIGNED, World: "job-1", Text: "to h1, h2"}
	s.seeEvent(&musterv1.Event{Kind: musterv1.Event_KIND_SCHEDULING, Machine: "h1", Text: "host h1 is cordoned: " + closedReason}, closed)
	s.seeEvent(assigned, closed)
	require.Len(t, s.record.Violations(), 1)
	s.seeEvent(&musterv1.Event{Kind: musterv1.Event_KIND_SCHEDULING, Machine: "h1", Text: "host h1 is open"}, closed)
	s.seeEvent(assigned, closed)
	require.Len(t, s.record.Violations(), 1)
}

func TestPoolProgress_WaitsForWorldsThatFit(t *testing.T) {
	s := newPoolStory()
	progress := func() (late map[string]string, done bool) {
		late, worlds := s.progress(s.sightings[1], s.allRuns())
		return late, slices.Contains(worlds, s.world)
	}
	_, done := progress()
	require.True(t, done, "it runs")

	s.end(Killed, 15)
	late, done := progress()
	require.False(t, done, "only the cluster says that it runs")
	require.Contains(t, late, "job-1")

	s.is(musterv1.Status_STATUS_PENDING)
	s.job.Shape.Dims[0] = 4
	late, _ = progress()
	require.Contains(t, late, "job-1")

	s.host.Health = musterv1.Health_HEALTH_EXPIRED
	late, _ = progress()
	require.Contains(t, late, "h1", "nothing keeps it away")

	s.record.BeginOutage("h1", "gone")
	late, _ = progress()
	require.Empty(t, late, "the other host is too small")

	s.is(musterv1.Status_STATUS_UNHEALTHY)
	s.world.Procs = []*musterv1.ProcView{{Proc: &musterv1.ProcRef{Incarnation: 101}}}
	late, _ = progress()
	require.Contains(t, late, "job-1", "it should have failed or restarted")

	s.ask(change{subject: "job-1", wish: toRestart}, 18)
	late, _ = progress()
	require.Empty(t, late, "its restarted ranks wait for a host")

	s.job.Shape.Dims[0] = 1
	late, _ = progress()
	require.Contains(t, late, "job-1", "the other host has room")
}
