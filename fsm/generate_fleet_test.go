package fsm_test

import (
	"fmt"
	"slices"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// allReport returns the heartbeats of all members. It sometimes omits a world or a host.
func (g *generator) allReport() *musterv1.Command {
	b := &musterv1.ReportBatch{}
	number := g.State.Number()
	add := func(world string, role musterv1.Role, ranks []uint32) {
		if len(ranks) > 0 {
			b.Groups = append(b.Groups, &musterv1.ReportGroup{Number: number, Ranks: &musterv1.RankRuns{
				World: world, Role: role, Runs: id.AppendRuns(nil, ranks),
			}})
		}
	}
	for _, w := range g.worlds() {
		if g.rng.IntN(20) == 0 {
			continue
		}
		var own []uint32
		for _, p := range w.Procs {
			if p.Assignment == nil || p.Assignment.Claimed {
				own = append(own, p.Proc.Rank)
			}
		}
		add(w.World, musterv1.Role_ROLE_WORKER, own)
	}
	var hosts []uint32
	for _, h := range g.hosts() {
		if g.rng.IntN(20) > 0 {
			hosts = append(hosts, h.Proc.Rank)
		}
	}
	add("", musterv1.Role_ROLE_HOST, hosts)
	return &musterv1.Command{Body: &musterv1.Command_Report{Report: b}}
}

func (g *generator) hosts() []*musterv1.HostView {
	r, err := g.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
	if err != nil {
		panic(err)
	}
	return r.Hosts
}

// worlds returns the worlds with the given names, or all.
func (g *generator) worlds(names ...string) []*musterv1.WorldView {
	v, err := g.State.View(&musterv1.ViewRequest{Worlds: names})
	if err != nil {
		panic(err)
	}
	return v.Worlds
}

// obey returns the command of a well-behaved client that moves a world forward: it creates the
// world, fills a place, follows an order or reports the end of a program.
func (g *generator) obey() *musterv1.Command {
	switch g.State.Status().Phase {
	case musterv1.Phase_PHASE_STOPPED:
		return g.startExecution()
	case musterv1.Phase_PHASE_STOPPING:
		for _, p := range g.State.DetachedMembers(nil) {
			if orders := g.State.Orders(p); len(orders) > 0 {
				return g.Answers(g.obeyed(orders[0])...)
			}
		}
	}
	if g.rng.IntN(3) == 0 {
		if c := g.obeyAsHost(); c != nil {
			return c
		}
	}
	name := g.world()
	worlds := g.worlds(name)
	if len(worlds) == 0 {
		u := g.upsert()
		u.Spec.World, u.ReplaceEnded = name, true
		return &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: u}}
	}
	w := worlds[0]
	if w.Spec == nil || g.rng.IntN(30) == 0 {
		return g.upsertFor(w)
	}
	if c := g.obeyIn(w); c != nil {
		return c
	}
	return g.wanted(w)
}

// obeyAsHost returns a command of the first host, from a random one on, that has something to do;
// nil if none has.
func (g *generator) obeyAsHost() *musterv1.Command {
	hosts := g.hosts()
	at := g.rng.IntN(len(hosts) + 1)
	for _, h := range append(hosts[at:], hosts[:at]...) {
		if orders := g.State.Orders(h.Proc); len(orders) > 0 {
			return g.Answers(g.obeyed(orders[g.rng.IntN(len(orders))])...)
		}
		if h.Health != musterv1.Health_HEALTH_ALIVE {
			j := g.hostJoin()
			j.Machine, j.Key, j.Host, j.Resumes, j.Issued = h.Name, "key of "+h.Name, h.Spec, true, g.State.Number()
			return &musterv1.Command{Body: &musterv1.Command_Join{Join: j}}
		}
		if h.Scheduling.GetState() != musterv1.Scheduling_STATE_UNSPECIFIED && g.rng.IntN(2) == 0 {
			return &musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: &musterv1.ScheduleHostRequest{Meta: g.meta(), Host: h.Name}}}
		}
		if c := g.returned(h); c != nil {
			return c
		}
	}
	return nil
}

// returned returns the hello of a host that is back with the ranks that were lost with it; nil if
// there are none.
func (g *generator) returned(h *musterv1.HostView) *musterv1.Command {
	hello := &musterv1.Hello{Epoch: g.State.Epoch(), Members: []*musterv1.HelloMember{g.Member(h.Proc)}}
	m := hello.Members[0]
	m.Features, m.MilliCpus, m.MemoryBytes = h.Spec.GetFeatures(), h.Spec.GetMilliCpus(), h.Spec.GetMemoryBytes()
	lost := false
	for _, place := range h.Places {
		for _, p := range g.worlds(place.World)[0].Procs {
			if a := p.Assignment; a != nil && a.Order != 0 && p.Proc.Rank >= place.FirstRank && p.Proc.Rank < place.FirstRank+place.Ranks {
				lost = lost || p.Health == musterv1.Health_HEALTH_EXPIRED
				hello.Members[0].Held = append(hello.Members[0].Held, a.Order)
				hello.Ranks = append(hello.Ranks, &musterv1.HeldRank{Proc: p.Proc, Order: a.Order, Started: true})
			}
		}
	}
	if !lost {
		return nil
	}
	return &musterv1.Command{Body: &musterv1.Command_Hello{Hello: hello}}
}

// upsertFor creates a world that awaits its creation, or adds a label to an existing one.
func (g *generator) upsertFor(w *musterv1.WorldView) *musterv1.Command {
	u := g.upsert()
	u.LabelRevision = w.LabelRevision
	if w.Spec != nil {
		u.Spec = w.Spec
		u.Labels = []*musterv1.Label{{Key: fmt.Sprint("l", g.rng.IntN(9)), Value: "v"}}
	} else {
		u.Spec.World, u.Spec.Shape, u.Labels = w.World, &musterv1.Shape{Dims: []uint32{5}}, nil
	}
	return &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: u}}
}

// obeyIn returns a command of the first member, from a random one on, that has something to do; nil
// if none has.
func (g *generator) obeyIn(w *musterv1.WorldView) *musterv1.Command {
	at := g.rng.IntN(len(w.Procs) + 1)
	for _, p := range append(w.Procs[at:], w.Procs[:at]...) {
		if orders := g.State.Orders(p.Proc); len(orders) > 0 {
			return g.Answers(g.obeyed(orders[g.rng.IntN(len(orders))])...)
		}
		if a := p.Assignment; a != nil {
			if c := g.advance(w, p, a); c != nil {
				return c
			}
		} else if p.Health == musterv1.Health_HEALTH_EXPIRED || p.Health == musterv1.Health_HEALTH_CONNECTION_FAILURE {
			return g.joinAgain(p)
		}
	}
	return nil
}

// advance moves a rank that a host runs to its next state.
func (g *generator) advance(w *musterv1.WorldView, p *musterv1.ProcView, a *musterv1.Assignment) *musterv1.Command {
	gone := p.Health == musterv1.Health_HEALTH_EXPIRED || p.Health == musterv1.Health_HEALTH_CONNECTION_FAILURE
	switch {
	case a.State == musterv1.Assignment_STATE_ACCEPTED:
		return g.Answers(&musterv1.Answer{Body: &musterv1.Answer_Started{Started: &musterv1.Started{Proc: p.Proc, Order: a.Order}}})
	case a.State != musterv1.Assignment_STATE_STARTED:
		return nil
	case gone && a.Claimed, !a.Claimed && (w.Spec.GetExec().GetReadyJoin() || g.rng.IntN(8) == 0):
		j := g.join()
		j.World, j.Rank, j.Mode, j.Pass, j.Issued = p.Proc.World, p.Proc.Rank, 0, g.Passes[a.Order], g.State.Number()
		return &musterv1.Command{Body: &musterv1.Command_Join{Join: j}}
	case w.Spec.GetHang() != nil && g.rng.IntN(2) == 0:
		return g.Answers(g.progress(&musterv1.HeldRank{Proc: p.Proc, Order: a.Order}))
	case w.Condition.WasLive && g.rng.IntN(3) == 0:
		exit := &musterv1.Exit{}
		if g.rng.IntN(5) == 0 {
			exit = g.exit()
		}
		return g.Answers(exited(p.Proc, a.Order, exit))
	}
	return nil
}

func exited(p *musterv1.ProcRef, order uint64, exit *musterv1.Exit) *musterv1.Answer {
	return &musterv1.Answer{Body: &musterv1.Answer_Exited{Exited: &musterv1.Exited{Proc: p, Order: order, Exit: exit}}}
}

// obeyed returns the answers to an order: a confirmation and, mostly, the result.
func (g *generator) obeyed(o *musterv1.Order) []*musterv1.Answer {
	out := []*musterv1.Answer{{Body: &musterv1.Answer_Confirm{Confirm: confirmed(o)}}}
	if g.rng.IntN(4) == 0 {
		return out
	}
	switch what := o.What.(type) {
	case *musterv1.Order_Spawn:
		if what.Spawn.Exec.GetImage() != nil {
			return out // its pull begins
		}
		return append(out, &musterv1.Answer{Body: &musterv1.Answer_Started{Started: &musterv1.Started{Proc: what.Spawn.Proc, Order: o.Id}}})
	case *musterv1.Order_StopRank:
		return append(out, exited(what.StopRank.Proc, what.StopRank.SpawnedBy, g.exit()))
	case *musterv1.Order_Stop:
		return append(out, &musterv1.Answer{Body: &musterv1.Answer_StopResult{StopResult: &musterv1.StopResult{Proc: o.Proc, Operation: what.Stop.Operation}}})
	}
	return out
}

// joinAgain returns the join of a living member that had expired.
func (g *generator) joinAgain(p *musterv1.ProcView) *musterv1.Command {
	j := g.join()
	j.World, j.Role, j.Rank, j.Mode, j.Issued = p.Proc.World, p.Proc.Role, p.Proc.Rank, p.Mode, g.State.Number()
	return &musterv1.Command{Body: &musterv1.Command_Join{Join: j}}
}

// wanted returns a join for w: a host if it has a program, otherwise a worker for a vacant place.
// If nothing is wanted, it returns any command.
func (g *generator) wanted(w *musterv1.WorldView) *musterv1.Command {
	if w.Spec.GetExec() != nil {
		if len(w.Procs) > 0 {
			return g.anyCommand()
		}
		j := g.hostJoin()
		j.Issued = g.State.Number()
		if w.Spec.ReservedOnly {
			j.Host.Worlds = []*musterv1.ReservedWorld{{World: w.World}}
		}
		return &musterv1.Command{Body: &musterv1.Command_Join{Join: j}}
	}
	j := g.join()
	j.World, j.Mode, j.Issued = w.World, 0, g.State.Number()
	for rank := range max(w.Wanted, 2) {
		if !slices.ContainsFunc(w.Procs, func(p *musterv1.ProcView) bool { return p.Proc.Rank == rank }) {
			j.Rank = rank
			return &musterv1.Command{Body: &musterv1.Command_Join{Join: j}}
		}
	}
	return g.anyCommand()
}
