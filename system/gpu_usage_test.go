package system

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/form"
)

func (s *fakeSessions) Usage(host *musterv1.ProcRef) *musterv1.HostUsage {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.usage[host.Rank]
}

// gpuPool is a pool of hosts with 8 GPUs, and a leader that gets their samples.
type gpuPool struct {
	*fsmtest.Pool
	t        testing.TB
	term     *fakeTerm
	sessions *fakeSessions
	leader   *leadership
}

func newGPUPool(t testing.TB, hosts int) *gpuPool {
	p := &gpuPool{Pool: fsmtest.NewPool(nil), t: t}
	p.Manual = true
	for i := range hosts {
		p.AddHost(fmt.Sprint("h", i), fsmtest.GPUHost(8, 8))
	}
	p.Manual = false
	p.elect()
	return p
}

// elect replaces the leader by one without samples.
func (p *gpuPool) elect() {
	p.term, p.sessions, _ = newFake(p.t, nil)
	p.term.machine = p.Machine
	p.leader = p.term.lead()
}

func gpuWorld(name string, ranks uint32) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{
		World: name, Shape: &musterv1.Shape{Dims: []uint32{ranks}}, ProcsPerHost: min(ranks, 8),
		Exec: &musterv1.Exec{Program: "train", DevicesPerProc: 1},
	}
}

func idleFor(d time.Duration) *musterv1.GPUUsage {
	return &musterv1.GPUUsage{BusyPercent: new(uint32(0)), IdleNs: int64(d), MemoryBytes: 60 << 30, TotalMemoryBytes: 80 << 30}
}

var halfBusy = &musterv1.GPUUsage{BusyPercent: new(uint32(50))}

// sample lets the hosts report for all ranks: what except has for "world/rank", or else usual.
func (p *gpuPool) sample(usual *musterv1.GPUUsage, except map[string]*musterv1.GPUUsage) {
	all := map[uint32]*musterv1.HostUsage{}
	for q := (&musterv1.ViewRequest{}); ; {
		view, err := p.State.View(q)
		require.NoError(p.t, err)
		for _, w := range view.Worlds {
			for _, rank := range w.Procs {
				host := p.State.HostOf(rank.Proc).GetRank()
				all[host] = cmp.Or(all[host], &musterv1.HostUsage{})
				if n := len(all[host].Worlds); n == 0 || all[host].Worlds[n-1].World != w.World {
					all[host].Worlds = append(all[host].Worlds, &musterv1.HostUsage_World{World: w.World})
				}
				u := all[host].Worlds[len(all[host].Worlds)-1]
				u.Orders = append(u.Orders, rank.Assignment.GetOrder())
				u.Gpus = append(u.Gpus, cmp.Or(except[fmt.Sprint(w.World, "/", rank.Proc.Rank)], usual))
				u.MemoryBytes, u.PeakMemoryBytes, u.CpuNs = u.Orders, u.Orders, u.Orders
			}
		}
		if q.PageToken = view.NextPageToken; q.PageToken == "" {
			p.sessions.usage = all
			return
		}
	}
}

func (p *gpuPool) log(v *fsm.GPUSurvey) {
	p.Do(&musterv1.Command{Body: &musterv1.Command_GpuFindings{GpuFindings: &musterv1.GPUFindings{Number: v.Number, Idle: v.Due}}})
}

// survey acts on the samples, and then describes a job.
func (p *gpuPool) survey(name string) *musterv1.JobSummary {
	p.log(p.leader.surveyGPUs())
	found, refusal := p.State.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name})
	require.Nil(p.t, refusal)
	p.term.sys.MarkIdle(found.Job)
	return found.Job
}

func (p *gpuPool) idleEvents() (texts []string) {
	for _, e := range p.State.Events(0, 0) {
		if e.Kind == musterv1.Event_KIND_IDLE {
			texts = append(texts, e.Text)
		}
	}
	return texts
}

// submit submits a job in a team that stops idle jobs after two hours.
func (p *gpuPool) submit(spec *musterv1.JobSpec) {
	p.SetTeam("red", &musterv1.TeamLimits{StopIdleAfterNs: int64(2 * time.Hour)})
	p.Create("red", "ann", &musterv1.WorldSpec{World: "empty", Shape: &musterv1.Shape{Dims: []uint32{1}}}) // invites her
	hash, q := sha256.Sum256([]byte("ann")), &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: spec}
	p.Do(&musterv1.Command{Caller: p.State.Identify(hash[:]), Body: &musterv1.Command_SubmitJob{SubmitJob: q}})
}

func TestIdleGPUs_NeedASampleOfEachRank(t *testing.T) {
	t.Parallel()
	p := newGPUPool(t, 2)
	p.Create("red", "ann", gpuWorld("w", 16))
	for name, one := range map[string]*musterv1.GPUUsage{"busy": halfBusy, "unknown": {IdleNs: 1 << 60}, "brief": idleFor(29 * time.Minute)} {
		p.sample(idleFor(time.Hour), map[string]*musterv1.GPUUsage{"w/11": one})
		require.Zero(t, p.survey("w").IdleGpus, name)
	}
	p.sample(idleFor(time.Hour), nil)
	p.sessions.usage[1].Worlds[0].Gpus = nil
	require.Zero(t, p.survey("w").IdleGpus, "an older agent")
	require.Empty(t, p.idleEvents())

	for range 2 {
		p.sample(idleFor(100*time.Hour), map[string]*musterv1.GPUUsage{"w/11": idleFor(time.Hour)})
		job := p.survey("w")
		require.EqualValues(t, 16, job.IdleGpus)
		require.EqualValues(t, time.Hour, job.GpusIdleNs)
		require.Equal(t, []string{"its GPUs have been idle for 30m0s"}, p.idleEvents())
		require.Empty(t, p.leader.surveyGPUs().Due, "the log gets nothing more")
		p.elect()
		require.Zero(t, p.survey("w").IdleGpus, "no host has reported yet")
	}
	require.True(t, p.Runs("w"))
}

func TestIdleGPUs_OfAnEarlierAttemptStopNothing(t *testing.T) {
	t.Parallel()
	p, spec := newGPUPool(t, 1), gpuWorld("w", 2)
	spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 3}
	p.SetTeam("red", &musterv1.TeamLimits{StopIdleAfterNs: int64(3 * time.Second)})
	p.Create("red", "ann", spec)
	p.sample(idleFor(3*time.Second), nil)
	late := p.leader.surveyGPUs()
	require.Len(t, late.Due, 1)
	p.Exit("w", 1)
	p.Run(time.Minute)
	p.log(late)
	require.Equal(t, musterv1.Status_STATUS_LIVE, p.survey("w").Status)

	p.sample(idleFor(3*time.Second), nil)
	require.Equal(t, "its GPUs were idle for 3s (stop-idle-after of team red)", p.survey("w").Reason)
	p.Run(time.Minute)
	require.Equal(t, musterv1.Status_STATUS_STOPPED, p.survey("w").Status, "despite its policy")
}

func TestIdleGPUs_RolesIdleTogether(t *testing.T) {
	t.Parallel()
	p, board := newGPUPool(t, 2), gpuWorld("", 1)
	board.Exec.DevicesPerProc, board.Resources = 0, &musterv1.Resources{Gpus: new(uint32(0))}
	p.submit(&musterv1.JobSpec{Job: "rl", Roles: []*musterv1.RoleSpec{
		{Name: "a", World: gpuWorld("", 2)}, {Name: "b", World: gpuWorld("", 1)}, {Name: "board", World: board},
	}})
	p.sample(idleFor(3*time.Hour), map[string]*musterv1.GPUUsage{"rl-b-0/0": halfBusy})
	require.Zero(t, p.survey("rl").IdleGpus)
	p.sample(idleFor(3*time.Hour), map[string]*musterv1.GPUUsage{"rl-b-0/0": idleFor(time.Hour), "rl-board-0/0": {}})
	require.EqualValues(t, 3, p.survey("rl").IdleGpus)
	require.True(t, p.Runs("rl-a-0"))
	p.sample(idleFor(2*time.Hour), nil)
	p.survey("rl")
	p.Run(time.Minute)
	require.Equal(t, musterv1.Status_STATUS_STOPPED, p.survey("rl").Status)
	require.Equal(t, []string{"the GPUs of job rl have been idle for 30m0s; team red stops it after 2h0m0s"}, p.idleEvents())
}

func TestIdleGPUs_TasksIdleAlone(t *testing.T) {
	t.Parallel()
	p := newGPUPool(t, 1)
	p.submit(&musterv1.JobSpec{
		Job: "a", Roles: []*musterv1.RoleSpec{{Name: "task", World: gpuWorld("", 1)}},
		Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: 2}}},
	})
	p.sample(idleFor(time.Hour), map[string]*musterv1.GPUUsage{"a-1/0": halfBusy})
	require.EqualValues(t, 2, p.survey("a").IdleGpus)
	p.sample(halfBusy, map[string]*musterv1.GPUUsage{"a-2/0": idleFor(2 * time.Hour)})
	p.survey("a")
	require.Equal(t, []bool{true, true, false}, []bool{p.Runs("a-0"), p.Runs("a-1"), p.Runs("a-2")})
	require.Len(t, p.idleEvents(), 1)
}

func TestGPUSums_ReachTheLogWithoutUnknownValues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newGPUPool(t, 1)
		p.Create("red", "ann", gpuWorld("w", 3))
		p.sample(halfBusy, map[string]*musterv1.GPUUsage{"w/1": {}, "w/2": idleFor(0)})
		time.AfterFunc(65*time.Second, p.term.cancel)
		p.leader.followGPUs(p.term.ctx)
		require.Equal(t, 7, p.term.submitted)
		total := p.State.Usage(fsm.AllRights(), nil).Answer().Totals[0]
		require.Equal(t, []any{"ann", uint64(122_000), uint64(30_500)}, []any{total.Owner, total.SampledGpuMs, total.BusyGpuMs})
	})
}

// BenchmarkGPUSamples reports the share of a core that the samples of 10,000 hosts with 8 idle
// ranks cost a leader. Each host sends one every 5 seconds. The heartbeats that carry them do not
// count.
func BenchmarkGPUSamples(b *testing.B) {
	const hosts, jobs, interval = 10_000, 1000, 5 * time.Second
	p := newGPUPool(b, hosts)
	p.Manual = true
	for i := range jobs {
		p.Create("red", fmt.Sprint("u", i%100), watchedWorld(fmt.Sprint("w", i), 8*hosts/jobs))
	}
	p.Settle()
	p.sample(idleFor(time.Hour), nil)
	p.addWaits(0)
	sent := map[uint32][]byte{}
	for host, u := range p.sessions.usage {
		report := &musterv1.SessionReport{Seq: 1, Usage: u}
		sent[host], _ = proto.Marshal(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{Report: report}})
	}
	before := processorTime(b)
	for b.Loop() {
		for host, bytes := range sent {
			q := &musterv1.SessionRequest{}
			if err := cmp.Or(proto.Unmarshal(bytes, q), form.Check(q)); err != nil {
				b.Fatal(err)
			}
			p.sessions.usage[host] = q.GetReport().Usage
		}
		require.Len(b, p.leader.surveyWaits(b.Context(), nil), jobs)
		for range interval / minSurveyPause {
			require.Equal(b, jobs, len(p.leader.surveyGPUs().Idle))
		}
	}
	b.ReportMetric((processorTime(b)-before).Seconds()/float64(b.N)/interval.Seconds(), "cores")
	b.ReportMetric(float64(len(sent[0])), "B/sample")
}

// processorTime includes the garbage collector.
func processorTime(t testing.TB) time.Duration {
	var used syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
