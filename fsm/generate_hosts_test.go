package fsm_test

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// hostCommand draws a command of a host agent or of a program that it runs.
func (g *generator) hostCommand() *musterv1.Command {
	g.noteRuns()
	if c := g.gpuCommand(); c != nil {
		return c
	}
	switch n := g.rng.IntN(100); {
	case n < 24:
		return &musterv1.Command{Body: &musterv1.Command_Join{Join: g.hostJoin()}}
	case n < 31:
		return &musterv1.Command{Body: &musterv1.Command_Join{Join: g.claim()}}
	case n < 65:
		var answers []*musterv1.Answer
		for range 1 + g.rng.IntN(3) {
			answers = append(answers, g.answer())
		}
		return g.Answers(answers...)
	case n < 78:
		return &musterv1.Command{Body: &musterv1.Command_Hello{Hello: g.hostHello()}}
	case n < 83:
		return &musterv1.Command{Body: &musterv1.Command_Report{Report: &musterv1.ReportBatch{Groups: []*musterv1.ReportGroup{{
			Number: g.issued(), Ranks: &musterv1.RankRuns{Role: musterv1.Role_ROLE_HOST, Runs: id.AppendRuns(nil, []uint32{0, 1, 4})},
		}}}}}
	case n < 93:
		return g.schedule()
	default:
		return g.Leave(g.host())
	}
}

// schedule cordons, drains or opens a host, sometimes one that does not exist.
func (g *generator) schedule() *musterv1.Command {
	q := &musterv1.ScheduleHostRequest{Meta: g.meta(), Host: g.hostName(), ProcTimeoutNs: int64(g.rng.IntN(20)) * int64(time.Second)}
	if g.rng.IntN(3) == 0 {
		q.State = musterv1.Scheduling_State(g.rng.IntN(3))
	}
	if q.State == musterv1.Scheduling_STATE_CORDONED && g.State.MachineVersion() >= 3 && q.ProcTimeoutNs > int64(5*time.Second) {
		q.State, q.ByNs = musterv1.Scheduling_STATE_DRAINING, 2*q.ProcTimeoutNs
		if g.drawsRuleOfVersion6(2) {
			q.ByNs, q.Backfill = 10*q.ByNs, true
		}
	}
	q.IsOff = q.State == musterv1.Scheduling_STATE_CORDONED && g.State.MachineVersion() >= 8 && g.State.Number()%2 == 0
	if g.State.MachineVersion() >= 7 {
		q.Reason = []string{"", "", "bad cable", "new driver"}[q.ProcTimeoutNs/int64(time.Second)%4]
		if g.drawsNewRule(3) {
			q.Host, q.Hosts = "", []string{q.Host, fmt.Sprint("h", g.State.Number()%6)}
		}
	}
	if g.State.MachineVersion() >= 8 {
		q.StopAll = g.rng.IntN(2) == 0
		q.Remove = q.State == musterv1.Scheduling_STATE_UNSPECIFIED && g.rng.IntN(4) == 0
	}
	return &musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: q}, Caller: []*musterv1.Caller{nil, {Name: "ann"}}[g.rng.IntN(2)]}
}

func (g *generator) hostName() string { return fmt.Sprint("h", g.rng.IntN(6)) }

// noteRuns stores the ranks that hosts were ordered to start.
func (g *generator) noteRuns() {
	for _, p := range g.seen[max(0, len(g.seen)-20):] {
		for _, o := range g.State.Orders(p) {
			if s := o.GetSpawn(); s != nil {
				g.runs = append(g.runs, &musterv1.HeldRank{Proc: s.Proc, Order: o.Id})
			}
		}
	}
	g.runs = g.runs[max(0, len(g.runs)-40):]
}

// host returns a host that has joined, or an invented one.
func (g *generator) host() *musterv1.ProcRef {
	for range 10 {
		if p := g.ref(); p.Role == musterv1.Role_ROLE_HOST {
			return p
		}
	}
	return id.Host(g.rng.Uint32N(6)).Ref(g.issued())
}

func (g *generator) run() *musterv1.HeldRank {
	if len(g.runs) == 0 || g.rng.IntN(10) == 0 {
		return &musterv1.HeldRank{Proc: &musterv1.ProcRef{World: g.world(), Role: musterv1.Role_ROLE_WORKER, Rank: g.rng.Uint32N(4)}, Order: g.issued()}
	}
	return proto.CloneOf(g.runs[g.rng.IntN(len(g.runs))])
}

// hostJoin returns the join of an agent. Some have the key of another one.
func (g *generator) hostJoin() *musterv1.JoinRequest {
	j := g.join()
	j.World, j.Rank, j.Role, j.Mode = "", 0, musterv1.Role_ROLE_HOST, musterv1.Mode_MODE_UNSPECIFIED
	j.Machine = g.hostName()
	j.Key, j.Resumes = "key of "+j.Machine, g.rng.IntN(2) == 0
	if g.rng.IntN(8) == 0 {
		j.Key, j.Rename = "key of "+g.hostName(), j.Issued%2 == 0
	}
	j.Host = &musterv1.HostSpec{Slots: 1 + g.rng.Uint32N(6), Devices: []string{"0", "1", "2"}[:g.rng.IntN(4)]}
	if g.rng.IntN(3) == 0 { // each slot has its GPU
		j.Host.Devices = []string{"0", "1", "2", "3", "4", "5"}[:j.Host.Slots]
	}
	if g.State.MachineVersion() >= 7 {
		j.FormerGpus = uint32(j.Issued % 4)
	}
	j.Host.Features = g.features()
	if len(j.Host.Devices)%3 == 1 { // Its ranks wait until a report of its GPUs is drawn.
		j.Host.Features = slices.Sorted(slices.Values(append(j.Host.Features, "gpu-memory")))
	}
	j.Host.MilliCpus, j.Host.MemoryBytes = 1000*g.rng.Uint32N(5), g.rng.Uint64N(8)<<30
	if g.rng.IntN(5) == 0 {
		j.Host.Worlds = []*musterv1.ReservedWorld{{World: g.world(), Generation: g.rng.Uint64N(2) * g.rng.Uint64N(20)}}
	}
	return j
}

var allFeatures = []string{
	"default-slots", "exec", "f", "g", "gpus", "jax", "mpirun", "no-torchrun", "notices", "pause", "pmi", "signal-group",
	"ssh", "standby", "unix-users", "unprivileged", "upload",
}

// features returns those of a host. Most hosts have all.
func (g *generator) features() []string {
	return slices.Clone(allFeatures[:min(g.rng.IntN(3*len(allFeatures)), len(allFeatures))])
}

// signalTo is mostly unspecified, since the group needs a feature.
func (g *generator) signalTo() musterv1.Exec_SignalTo {
	return musterv1.Exec_SignalTo(max(int(g.State.Number()%8)-5, 0))
}

// mpi is mostly absent, since it needs a feature and excludes restarts of single ranks.
func (g *generator) mpi() *bool {
	if n := g.State.Number() % 23; n < 2 {
		return new(n == 0)
	}
	return nil
}

// claim returns the join of a program that claims its rank.
func (g *generator) claim() *musterv1.JoinRequest {
	j, run := g.join(), g.run()
	j.World, j.Rank, j.Mode, j.Pass = run.Proc.World, run.Proc.Rank, musterv1.Mode_MODE_UNSPECIFIED, g.Passes[run.Order]
	return j
}

func (g *generator) answer() *musterv1.Answer {
	switch g.rng.IntN(5) {
	case 0:
		h := g.host()
		c := &musterv1.Confirm{Proc: h, HighestOrder: g.issued()}
		if orders := g.State.Orders(h); len(orders) > 0 {
			c = confirmed(orders[g.rng.IntN(len(orders))])
		}
		return &musterv1.Answer{Body: &musterv1.Answer_Confirm{Confirm: c}}
	case 1:
		r := g.stopResult()
		return &musterv1.Answer{Body: &musterv1.Answer_StopResult{StopResult: r}}
	}
	return g.answerOfHost()
}

// confirmed returns the confirmation of an order, with a port if the host must choose one.
func confirmed(o *musterv1.Order) *musterv1.Confirm {
	c := &musterv1.Confirm{Proc: o.Proc, HighestOrder: o.Id}
	if spawn := o.GetSpawn(); spawn != nil && spawn.MasterPort == 0 {
		c.MasterPorts = []*musterv1.MasterPort{{World: spawn.Proc.World, Order: o.Id, Port: 29500}}
	}
	return c
}

// answerOfHost returns the answer of a host about a rank.
func (g *generator) answerOfHost() *musterv1.Answer {
	run := g.run()
	if g.rng.IntN(5) == 0 {
		return g.progress(run)
	}
	if g.rng.IntN(3) > 0 {
		return &musterv1.Answer{Body: &musterv1.Answer_Started{Started: &musterv1.Started{
			Proc: run.Proc, Order: run.Order, PausedNs: max(int64(g.State.Number()%16)-14, 0),
		}}}
	}
	return &musterv1.Answer{Body: &musterv1.Answer_Exited{Exited: &musterv1.Exited{Proc: run.Proc, Order: run.Order, Exit: g.exit()}}}
}

// progress reports how far a program has come, or that it has stalled.
func (g *generator) progress(run *musterv1.HeldRank) *musterv1.Answer {
	p := &musterv1.RankProgress{
		Proc: run.Proc, Order: run.Order, Step: g.rng.Uint64N(9), AgeNs: int64(g.rng.IntN(9)) * int64(time.Second), StepTimeNs: int64(time.Second),
	}
	if g.rng.IntN(4) > 0 {
		p.Phase, p.Stall = "save", &musterv1.Stall{Blocked: g.rng.IntN(2) == 0, Stack: "state T\nmain"}
	}
	p.NearsTimeout = p.Step%2 > 0
	if p.Step%3 > 0 {
		p.Times = &musterv1.RunTimes{SavingMs: uint64(p.AgeNs / 1e7), FirstStep: p.Step / 2, SteppingMs: 700 * p.Step}
	}
	switch p.Step {
	case 0:
		p.NoStepNs = p.AgeNs
	case 1:
		p.Unreadable = "it is no regular file"
	case 2, 3, 4:
		p.Phase, p.SavedAgeNs = "", proto.Int64(g.seconds(0, 3))
	}
	return &musterv1.Answer{Body: &musterv1.Answer_Progress{Progress: &musterv1.ProgressReport{
		Host: g.State.HostOf(run.Proc), Ranks: []*musterv1.RankProgress{p},
	}}}
}

func (g *generator) exit() *musterv1.Exit {
	switch g.rng.IntN(12) {
	case 5:
		return &musterv1.Exit{Code: 127, Failure: "the disk is full", Unfit: g.rng.IntN(2) == 0, Unwell: true}
	case 6:
		return &musterv1.Exit{Signal: 15, Failure: "the host was shut down", Lost: true}
	case 7:
		return &musterv1.Exit{Code: 127, Failure: "no such program"}
	case 0:
		return &musterv1.Exit{Code: 127, Failure: "the check failed", Unfit: true}
	case 1, 2:
		return &musterv1.Exit{Code: 1 + g.rng.Uint32N(3), LastLines: "bad\nworse\n"}
	case 3, 4:
		return &musterv1.Exit{Signal: 9, Ordered: true, Usage: &musterv1.RankUsage{PeakMemoryBytes: g.rng.Uint64() >> g.rng.IntN(64), CpuNs: g.rng.Uint64()}}
	}
	return &musterv1.Exit{}
}

func (g *generator) hostHello() *musterv1.Hello {
	h := g.hello()
	host := g.host()
	m := g.Member(host)
	m.Features, m.MilliCpus, m.MemoryBytes = g.features(), 1000*g.rng.Uint32N(5), g.rng.Uint64N(8)<<30
	if g.rng.IntN(5) == 0 {
		m.Unwell = "the disk is full"
	} else if g.rng.IntN(10) == 0 {
		m.Survivors = []*musterv1.Survivor{{World: "w", Devices: []string{"0"}, Pids: []uint32{7}}}
	}
	m.HighestOrder = g.issued()
	m.EndedExtension = g.State.ExtensionOf(host.GetRank())
	m.Address = []string{"", "tcp:h:1", "tcp:h:2"}[m.HighestOrder%3]
	for range g.rng.IntN(4) {
		run := g.run()
		run.Started = g.rng.IntN(3) > 0
		if g.rng.IntN(4) == 0 {
			run.Exit = g.exit()
		}
		h.Ranks, m.Held = append(h.Ranks, run), append(m.Held, run.Order)
	}
	for _, run := range g.runs {
		if g.rng.IntN(3) > 0 {
			m.Held = append(m.Held, run.Order)
		}
	}
	m.Worlds = []*musterv1.ReservedWorld{{World: g.world(), Generation: g.rng.Uint64N(20)}}
	h.Members = append(h.Members, m)
	return h
}
