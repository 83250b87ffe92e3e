package system

import (
	"crypto/sha256"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// marked returns a job as the leader lists it.
func (p *gpuPool) marked(name string) *musterv1.JobSummary {
	p.leader.planner.publish(p.Result, 0)
	job := p.survey(name)
	p.term.sys.MarkTrouble(job)
	return job
}

func (p *gpuPool) requireTrouble(name string, kind musterv1.Trouble_Kind, gpus uint32, pattern string) {
	p.t.Helper()
	trouble := p.marked(name).Trouble
	require.Equal(p.t, kind, trouble.GetKind(), name)
	require.Equal(p.t, gpus, trouble.Gpus, name)
	require.Regexp(p.t, pattern, trouble.Text)
}

// progress reports for a rank, and lets the stall window pass.
func (p *gpuPool) progress(world string, rank uint32, report *musterv1.RankProgress) {
	programs, _ := p.State.Programs(world, rank)
	host := programs[0].Host
	report.Proc, report.Order = &musterv1.ProcRef{World: world, Role: musterv1.Role_ROLE_WORKER, Rank: rank}, programs[0].Order
	report.Proc.Incarnation = p.State.Present(report.Proc)
	body := &musterv1.Answer_Progress{Progress: &musterv1.ProgressReport{Host: host, Ranks: []*musterv1.RankProgress{report}}}
	p.Do(p.Answers(&musterv1.Answer{Host: host, Body: body}))
	p.Run(time.Second)
}

func stalledAt(step uint64) *musterv1.RankProgress {
	return &musterv1.RankProgress{Step: step, AgeNs: int64(time.Minute), Stall: &musterv1.Stall{}}
}

func arrayOf(name string, last uint32, task *musterv1.WorldSpec) *musterv1.JobSpec {
	return &musterv1.JobSpec{
		Job: name, Roles: []*musterv1.RoleSpec{{Name: "task", World: task}},
		Array: &musterv1.Array{Ranges: []*musterv1.Array_Range{{Last: last}}},
	}
}

func TestTrouble_ComesAndGoesInEachKindOfJob(t *testing.T) {
	t.Parallel()
	spec := func(name string) *musterv1.WorldSpec {
		spec := gpuWorld(name, 3)
		spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL, MaxRestarts: 9}
		return spec
	}
	roles := &musterv1.JobSpec{Job: "j", Roles: []*musterv1.RoleSpec{
		{Name: "a", World: gpuWorld("", 3)}, {Name: "b", World: gpuWorld("", 3), JobRestarts: 9},
	}}
	for _, c := range []struct {
		job            *musterv1.JobSpec
		world, prefix  string
		gpus, idleGPUs uint32
	}{
		{nil, "j", "^", 3, 3},
		{arrayOf("j", 1, spec("")), "j-1", "^j-1: ", 3, 6},
		{roles, "j-b-0", "^j-b-0: ", 6, 6},
	} {
		t.Run(c.world, func(t *testing.T) {
			p := newGPUPool(t, 1)
			if c.job == nil {
				p.Create("red", "ann", spec("j"))
			} else {
				p.submit(c.job)
			}
			isWell := func(why string) { require.Nil(t, p.marked("j").Trouble, why) }
			crash := func() {
				p.Exit(c.world, 1)
				p.Run(30 * time.Second)
			}
			for range 3 {
				isWell("too few failures")
				crash()
			}
			p.requireTrouble("j", musterv1.Trouble_KIND_CRASH_LOOP, c.gpus, c.prefix+"it has failed 3 times in a row; .* code 1")
			p.Run(time.Minute)
			isWell("the attempt has lasted")
			crash()
			p.requireTrouble("j", musterv1.Trouble_KIND_CRASH_LOOP, c.gpus, "4 times")
			p.progress(c.world, 1, &musterv1.RankProgress{Step: 7})
			isWell("it has got further")

			p.sample(idleFor(time.Hour), nil)
			p.requireTrouble("j", musterv1.Trouble_KIND_IDLE, c.idleGPUs, "its GPUs have been idle for 1h")
			p.progress(c.world, 1, stalledAt(7))
			p.requireTrouble("j", musterv1.Trouble_KIND_HUNG, c.idleGPUs, "")
			p.sample(halfBusy, nil)
			p.requireTrouble("j", musterv1.Trouble_KIND_HUNG, c.gpus, c.prefix+"rank 1 on h0 has made no progress .* since step 7")
			world := &musterv1.WorldView{Generation: p.State.Generation(c.world)}
			p.term.sys.MarkWorldTrouble(world)
			require.Equal(t, musterv1.Trouble_KIND_HUNG, world.Trouble.GetKind())
			p.progress(c.world, 1, &musterv1.RankProgress{Step: 8, StepTimeNs: int64(time.Minute)})
			isWell("it goes on")

			keepsUp := func(rank uint32) {
				p.progress(c.world, rank, &musterv1.RankProgress{Step: 500, StepTimeNs: int64(time.Second)})
			}
			keepsUp(0)
			keepsUp(2)
			p.requireTrouble("j", musterv1.Trouble_KIND_SLOW, c.gpus, c.prefix+"rank 1 on h0")
			keepsUp(1)
			isWell("it has caught up")
		})
	}
}

func TestTrouble_OfJobsThatCannotStart(t *testing.T) {
	t.Parallel()
	p := newGPUPool(t, 0)
	p.Create("red", "ann", gpuWorld("plain", 16))
	require.Nil(t, p.marked("plain").Trouble, "no host has joined yet")
	require.Zero(t, p.marked("plain").Shortage)
	p.AddHost("h0", fsmtest.GPUHost(8, 8))
	p.submit(arrayOf("array", 1, gpuWorld("", 16)))
	p.submit(&musterv1.JobSpec{Job: "roles", Roles: []*musterv1.RoleSpec{{Name: "a", World: gpuWorld("", 8), Replicas: 2}}})
	later := arrayOf("later", 1, gpuWorld("", 16))
	later.After = []*musterv1.Dependency{{Name: "plain"}}
	p.submit(later)
	names := []string{"plain", "array", "roles", "later"}
	for _, name := range names {
		p.requireTrouble(name, musterv1.Trouble_KIND_CANNOT_START, 0, "even if all hosts were idle")
	}
	p.AddHost("h1", fsmtest.GPUHost(8, 8))
	for _, name := range names {
		require.Nil(t, p.marked(name).Trouble, name)
		require.Zero(t, p.marked(name).Shortage, name)
	}
	cordon := &musterv1.ScheduleHostRequest{Meta: p.Meta(), Host: "h1", State: musterv1.Scheduling_STATE_CORDONED}
	p.Do(&musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: cordon}})
	for _, name := range []string{"array", "roles"} {
		require.Nil(t, p.marked(name).Trouble, name)
		require.Equal(t, musterv1.JobSummary_SHORTAGE_OUT_OF_SERVICE, p.marked(name).Shortage, name)
	}
}

func TestShortage_NamesTheLimit(t *testing.T) {
	t.Parallel()
	four := new(uint32(4))
	for want, limits := range map[musterv1.JobSummary_Shortage]*musterv1.TeamLimits{
		musterv1.JobSummary_SHORTAGE_TEAM_GPUS: {Gpus: four}, musterv1.JobSummary_SHORTAGE_TEAM_SLOTS: {Slots: four},
		musterv1.JobSummary_SHORTAGE_USER_GPUS: {MaxGpusPerUser: four}, musterv1.JobSummary_SHORTAGE_USER_SLOTS: {MaxSlotsPerUser: four},
	} {
		p := newGPUPool(t, 1)
		p.submit(arrayOf("array", 3, gpuWorld("", 4)))
		p.Create("red", "ann", gpuWorld("large", 5))
		p.SetTeam("red", limits)
		p.Exit("array-0", 0)
		require.Equal(t, want, p.marked("array").Shortage, "although a task runs")
		require.Nil(t, p.marked("array").Trouble)
		p.requireTrouble("large", musterv1.Trouble_KIND_CANNOT_START, 0, "it needs 5 ")
	}
}

func TestTrouble_OfAPrivateJobShowsOthersItsKind(t *testing.T) {
	t.Parallel()
	p, spec := newGPUPool(t, 1), gpuWorld("", 16)
	spec.Private = true
	p.Create("red", "ann", gpuWorld("hers", 1))
	p.Create("red", "bob", gpuWorld("his", 1))
	identify := func(name string) *musterv1.Caller {
		hash := sha256.Sum256([]byte(name))
		return p.State.Identify(hash[:])
	}
	root := &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT}
	p.Do(&musterv1.Command{Caller: root, Body: &musterv1.Command_Secure{Secure: &musterv1.SecureRequest{}}})
	submit := &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: arrayOf("j", 0, spec)}
	p.Do(&musterv1.Command{Caller: identify("ann"), Body: &musterv1.Command_SubmitJob{SubmitJob: submit}})
	for reader, mayRead := range map[string]bool{"ann": true, "bob": false} {
		summary := p.marked("j")
		job := p.State.Jobs(fsm.AllRights(), &musterv1.JobsRequest{Job: "j"}).Jobs[0]
		job.Trouble = p.term.sys.TroubleOf("j", job.Generation)
		view, err := p.State.View(&musterv1.ViewRequest{Job: "j"})
		require.NoError(t, err)
		view.Worlds[0].Trouble = p.term.sys.TroubleOf("j-0", view.Worlds[0].Generation)
		type answer interface {
			proto.Message
			GetTrouble() *musterv1.Trouble
		}
		for _, a := range []answer{summary, job, view.Worlds[0]} {
			a := (&fsm.Reader{Caller: identify(reader), Read: p.leader.state.Read}).Conceal(a).(answer)
			require.Equal(t, musterv1.Trouble_KIND_CANNOT_START, a.GetTrouble().GetKind())
			require.Equal(t, mayRead, a.GetTrouble().Text+a.GetTrouble().World != "", "%s reads %T", reader, a)
		}
	}
}

func TestTrouble_KeepsItsKindOnAFullPage(t *testing.T) {
	t.Parallel()
	room, first, second := findingsRoom(5), cannotStart("abc"), cannotStart("def")
	room.take(first)
	room.take(second)
	room.take(nil)
	require.Equal(t, "abc", first.Text+second.Text)
	require.Equal(t, first.Kind, second.Kind)
}
