package fsm_test

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// In some histories two teams compete for a few hosts. Those follow their orders at once, and the
// programs run for long, so that worlds wait, borrow, are preempted and reach their time limits.

var poolTeams = []string{"red", "blue"}

// inviteTeams gives each team an identity. Some have a Unix user, which fewer hosts can serve.
func (g *generator) inviteTeams() {
	for _, team := range poolTeams {
		g.Apply(commandOf(root, &musterv1.InviteRequest{
			Meta: &musterv1.RequestMeta{Id: []byte(team)}, Name: team, TokenHash: hashOf(team),
			Grant: &musterv1.Grant{Role: musterv1.Grant_ROLE_OPERATOR, Team: team, UnixUser: []string{"ann", "", "", ""}[g.rng.IntN(4)]},
		}))
		g.users = append(g.users, g.State.Identify(hashOf(team)))
	}
	g.users = append(g.users, root)
}

// Seal is Machine.Seal, but root makes the requests without a caller in a shared pool.
func (g *generator) Seal(commands ...*musterv1.Command) *musterv1.Entry {
	for _, c := range commands {
		m := c.ProtoReflect()
		name := string(m.WhichOneof(m.Descriptor().Oneofs().Get(0)).Message().Name())
		if g.users != nil && c.Caller.GetKind() == musterv1.Caller_KIND_UNSPECIFIED && !slices.Contains(leadersOwn, name) {
			c.Caller = root
		}
	}
	return g.Machine.Seal(commands...)
}

// Apply applies commands as one entry, without the scheduler.
func (g *generator) Apply(commands ...*musterv1.Command) []*musterv1.Outcome {
	return g.Append(g.Seal(commands...)).Outcomes
}

// poolStep applies what hosts, programs and the leader's timers do, and then one request.
func (g *generator) poolStep() fsm.Applied {
	g.noteRuns()
	commands := []*musterv1.Command{g.allReport()}
	for _, h := range g.hosts() {
		var answers []*musterv1.Answer
		for _, o := range g.State.Orders(h.Proc) {
			answers = append(answers, g.obeyed(o)...)
		}
		for _, o := range g.State.Notices(h.Proc).GetPrefetch() {
			answers = append(answers, prefetched(h.Proc, o.Generation, g.rng.IntN(3) > 0))
		}
		if len(answers) > 0 && g.rng.IntN(5) > 0 {
			commands = append(commands, g.Answers(answers...))
		}
	}
	for _, w := range g.worlds() {
		for _, p := range w.Procs {
			if a := g.work(p); a != nil {
				commands = append(commands, g.Answers(a))
			}
		}
	}
	passed := slices.DeleteFunc(slices.Collect(g.State.Timers()), func(t fsm.Timer) bool { return t.AtNs >= g.ClockNs })
	expire, due, _ := g.State.Observe(passed)
	g.Apply(append(commands, commandOf(nil, expire), commandOf(nil, due))...)
	g.lead()
	return g.note(g.Append(g.Seal(g.poolCommand())))
}

// work returns what a host reports about one of its ranks; mostly nil.
func (g *generator) work(p *musterv1.ProcView) *musterv1.Answer {
	a, n := p.Assignment, g.rng.IntN(100)
	switch {
	case a.GetImageWait() != musterv1.Assignment_IMAGE_WAIT_UNSPECIFIED:
		return g.pull(p, n)
	case a.GetState() == musterv1.Assignment_STATE_ACCEPTED && n < 8:
		return exited(p.Proc, a.Order, &musterv1.Exit{Code: 127, Failure: "no such program", NoUser: n < 4})
	case a.GetState() == musterv1.Assignment_STATE_ACCEPTED && n < 14 && g.State.MachineVersion() >= 7:
		return exited(p.Proc, a.Order, &musterv1.Exit{Code: 127, Failure: "no such directory yet", HostIsLate: true})
	case a.GetState() == musterv1.Assignment_STATE_ACCEPTED:
		started := &musterv1.Started{Proc: p.Proc, Order: a.Order}
		if n < 40 && g.State.MachineVersion() > 2 {
			started.LogFileError = "permission denied"
		}
		return &musterv1.Answer{Body: &musterv1.Answer_Started{Started: started}}
	case a.GetState() != musterv1.Assignment_STATE_STARTED:
	case g.endsSoon(p):
		return exited(p.Proc, a.Order, &musterv1.Exit{})
	case n < 1:
		return exited(p.Proc, a.Order, g.exit())
	case n < 3:
		return exited(p.Proc, a.Order, &musterv1.Exit{Code: 1, Cancelled: n == 2, ByCaller: a.Order%2 == 0})
	case n < 30:
		report := g.progress(&musterv1.HeldRank{Proc: p.Proc, Order: a.Order})
		report.GetProgress().Ranks[0].Stall = nil
		return report
	}
	return nil
}

// poolCommand draws a request of a team, of an administrator or of a host.
func (g *generator) poolCommand() *musterv1.Command {
	if c := g.gpuCommand(); c != nil {
		return c
	}
	switch n := g.rng.IntN(100); {
	case n < 4 || len(g.hosts()) < 3:
		j := g.hostJoin()
		j.Issued, j.Host.Features = g.State.Number(), slices.Sorted(slices.Values(append([]string{"error-file", "image", "log-file", "prefetch", "private", "script", "steps"}, allFeatures...)))
		j.Host.MilliCpus, j.Host.MemoryBytes = j.Host.MilliCpus+2000, j.Host.MemoryBytes+4<<30
		return commandOf(nil, j)
	case n < 16:
		return g.jobCommand()
	case n < 50:
		return commandOf(g.users[g.rng.IntN(len(g.users))], g.poolWorld())
	case n < 61:
		return commandOf(nil, &musterv1.StopRequest{Meta: g.meta(), Worlds: []string{g.poolName()}})
	case n < 66:
		q := g.restart()
		q.World = g.poolName()
		if g.drawsNewRule(2) {
			return g.requeueCommand(q.Meta, q.World)
		}
		return commandOf(nil, q)
	case n < 75:
		return g.limitCommand()
	case n < 78:
		return g.execCommand()
	case n < 88:
		return g.decision()
	case n < 90:
		return g.gpuFindings()
	default:
		if c := g.collectiveFinding(); c != nil {
			return c
		}
	}
	if c := g.obeyAsHost(); c != nil {
		return c
	}
	return g.obey()
}

func (g *generator) poolName() string { return string(rune('a' + g.rng.IntN(8))) }

// poolWorld creates a world with a program.
func (g *generator) poolWorld() *musterv1.UpsertWorldRequest {
	u := g.upsert()
	for u.Spec.Exec == nil {
		u = g.upsert()
	}
	u.Spec.World, u.Spec.Shape = g.poolName(), &musterv1.Shape{Dims: []uint32{1 + g.rng.Uint32N(6)}}
	u.ReplaceEnded, u.Again, u.LabelRevision, u.Spec.Exec.ReadyJoin = true, false, 0, false
	u.Meta = &musterv1.RequestMeta{Id: g.bytes(), Issued: g.State.Number()} // no other caller uses this id
	if g.rng.IntN(2) == 0 {
		u.Spec.ProcsPerHost = 0
	}
	u.Spec.Private = g.drawsPrivate()
	u.Deferral = g.deferral()
	if n := u.Spec.Shape.Dims[0]; n%2 == 0 && g.State.MachineVersion() > 2 {
		u.Spec.Ulimits = &musterv1.Ulimits{Umask: &n}
		if n == 2 {
			u.Spec.LogFile = "%x-%j.out"
		}
	}
	g.askForFiles(u.Spec)
	if spec := u.Spec; g.rng.IntN(4) > 0 { // any host suits it, and it yields to others if it may
		spec.On, spec.Same, spec.ReservedOnly, spec.Timeouts, spec.FinishWithinNs, spec.Upload = nil, "", false, nil, 0, nil
		if spec.Priority = 1; spec.Preemptible {
			spec.Priority = 0
		}
	}
	if g.rng.IntN(4) == 0 {
		g.makeElastic(u.Spec)
	}
	g.askForBatch(u.Spec)
	g.askForImage(u.Spec)
	return u
}

// drawsNewRule reports whether to use an input of version 4, once in n times. It draws no random
// number, so the other inputs of a seed stay the same.
func (g *generator) drawsNewRule(n uint64) bool {
	return g.State.MachineVersion() >= 4 && g.State.Number()%n == 0
}

// drawsRuleOfVersion6 is drawsNewRule for an input of version 6.
func (g *generator) drawsRuleOfVersion6(n uint64) bool {
	return g.State.MachineVersion() >= 6 && g.drawsNewRule(n)
}

// askForBatch may add what a batch script has: requeues, and steps.
func (g *generator) askForBatch(spec *musterv1.WorldSpec) {
	restartsAll := spec.Restart.GetRanks() == musterv1.RestartPolicy_RANKS_ALL
	spec.Requeue = restartsAll && g.State.MachineVersion() >= 4 && !g.drawsNewRule(3)
	if spec.Elastic == nil && g.drawsNewRule(11) {
		spec.Exec = &musterv1.Exec{Program: "script", Steps: true}
		spec.ProcsPerHost, spec.OnFailure, spec.Requeue = 1, 0, true
		spec.Restart = &musterv1.RestartPolicy{Ranks: musterv1.RestartPolicy_RANKS_ALL}
		if g.State.MachineVersion() >= 7 {
			allMemory := g.drawsNewRule(2) && !spec.WholeHosts
			rates := &musterv1.NodeRates{LeastCpus: 1, TakesDefaultCpus: true, TakesDefaultMemory: !allMemory}
			spec.Resources = &musterv1.Resources{MilliCpus: 1000, AllMemory: allMemory, NodeRates: rates}
		}
	}
}

// requeueCommand requeues a world that accepts that, or its job. Without one it tries a name.
func (g *generator) requeueCommand(meta *musterv1.RequestMeta, name string) *musterv1.Command {
	worlds := slices.DeleteFunc(g.worlds(), func(w *musterv1.WorldView) bool { return !w.Spec.GetRequeue() })
	if len(worlds) > 0 {
		w := worlds[int(g.State.Number()/2)%len(worlds)]
		name = w.World
		if w.Replica != nil && g.drawsNewRule(3) {
			name = w.Replica.Job
		}
	}
	return commandOf(nil, &musterv1.RestartRequest{Meta: meta, World: name, All: true, Requeue: true})
}

// askForRoom adds what only rules of version 2 know to a world with a program.
func (g *generator) askForRoom(spec *musterv1.WorldSpec) {
	spec.Preemptible, spec.DistinctHosts = g.rng.IntN(2) == 0, g.rng.IntN(6) == 0
	if g.rng.IntN(3) == 0 {
		spec.Resources = &musterv1.Resources{MilliCpus: 500 * g.rng.Uint32N(3), MemoryBytes: g.rng.Uint64N(3) << 30}
		spec.Resources.MaxProcesses = spec.Resources.MilliCpus
		if g.rng.IntN(2) == 0 && (spec.Exec.DevicesPerProc == 0 || g.rng.IntN(10) == 0) {
			spec.Resources.Gpus = proto.Uint32(g.rng.Uint32N(3))
		}
	}
	if g.rng.IntN(3) == 0 {
		spec.TimeLimitNs = g.seconds(5, 60)
		if g.State.MachineVersion() >= 3 {
			spec.RequeueAtLimit = uint32(g.State.Number() % 3)
		}
		if g.rng.IntN(2) == 0 {
			spec.Warn = &musterv1.TimeWarning{Signal: 10, BeforeNs: g.seconds(1, 10)}
		}
	}
}

func (g *generator) seconds(from, n int) int64 { return int64(from+g.rng.IntN(n)) * int64(time.Second) }

// limitCommand changes the limits of a team, an allowance, a priority, or a world's time limit.
func (g *generator) limitCommand() *musterv1.Command {
	if g.drawsAllowance() && g.rng.IntN(2) == 0 {
		return g.allowanceCommand()
	}
	if g.rng.IntN(4) == 0 {
		name := []string{g.poolName(), g.jobName()}[g.rng.IntN(2)]
		if living := g.worlds(); len(living) > 0 && g.State.Number()%2 == 0 {
			name = living[int(g.State.Number())%len(living)].World
		}
		return commandOf(nil, &musterv1.SetPriorityRequest{Meta: g.meta(), Name: name, Priority: g.rng.Int32N(4) - 2})
	}
	if g.rng.IntN(2) == 0 {
		q := &musterv1.SetTimeLimitRequest{Meta: g.meta(), World: g.poolName(), TimeLimitNs: g.seconds(0, 2) * g.rng.Int64N(90)}
		if g.rng.IntN(8) == 0 {
			q.Generation = g.rng.Uint64N(20)
		}
		return commandOf(nil, q)
	}
	q := &musterv1.SetTeamRequest{Meta: g.meta(), Team: poolTeams[g.rng.IntN(2)], Limits: &musterv1.TeamLimits{Weight: g.rng.Uint32N(3)}}
	for i, limit := range []**uint32{&q.Limits.Gpus, &q.Limits.Slots, &q.Limits.MaxGpus, &q.Limits.MaxSlots} {
		if g.rng.IntN(3) == 0 {
			*limit = proto.Uint32(uint32(i) + g.rng.Uint32N(7))
		}
	}
	if g.rng.IntN(6) == 0 {
		q.Limits.MaxGpusPerUser, q.Limits.MaxSlotsPerUser = proto.Uint32(g.rng.Uint32N(4)), proto.Uint32(2+g.rng.Uint32N(5))
	}
	if g.drawsRuleOfVersion6(7) {
		q.Limits.DefaultMilliCpusPerGpu, q.Limits.DefaultMemoryBytesPerCpu = 500, 1<<30
	}
	switch g.rng.IntN(12) {
	case 0:
		q.Limits, q.Remove = nil, true
	case 1:
		q.Limits.DefaultTimeNs = g.seconds(20, 60)
	case 10, 11:
		q.Limits.StopIdleAfterNs = g.seconds(0, 3600)
	case 2:
		q.Limits.MaxTimeNs = g.seconds(40, 60)
	case 3, 4:
		q.ResetFields = []string{"max_time_ns", "gpus", "max_slots", fmt.Sprint("no-such-", q.Team)}[:1+g.rng.IntN(4)]
	}
	return commandOf(nil, q)
}
