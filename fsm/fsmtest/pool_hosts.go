package fsmtest

import (
	"fmt"
	"slices"

	musterv1 "muster/proto/muster/v1"
)

const sigterm = 15

// programs are those of a world that run, in the order of their starts.
type programs struct {
	runs      []run
	isStopped bool
}

type run struct {
	host, rank *musterv1.ProcRef
	order      uint64
}

func (r run) exited(exit *musterv1.Exit) *musterv1.Answer {
	return &musterv1.Answer{Host: r.host, Body: &musterv1.Answer_Exited{Exited: &musterv1.Exited{Proc: r.rank, Order: r.order, Exit: exit}}}
}

func answers(all ...*musterv1.Answer) *musterv1.Command {
	return &musterv1.Command{Body: &musterv1.Command_Answers{Answers: &musterv1.Answers{Answers: all}}}
}

// GPUHost returns the offer of a host with some slots and GPUs, and with all features.
func GPUHost(slots, gpus int) *musterv1.HostSpec {
	spec := &musterv1.HostSpec{Slots: uint32(slots), Features: []string{"gpus", "notices"}}
	for i := range gpus {
		spec.Devices = append(spec.Devices, fmt.Sprint(i))
	}
	return spec
}

// AddHost lets a host join. labels must be sorted.
func (p *Pool) AddHost(name string, offer *musterv1.HostSpec, labels ...*musterv1.Label) {
	join := &musterv1.JoinRequest{
		Role: musterv1.Role_ROLE_HOST, Machine: name, Key: name, Address: "tcp:" + name, Issued: p.State.Number(), Nonce: p.Meta().Id,
		Host: offer, Labels: labels,
	}
	host := p.Do(&musterv1.Command{Body: &musterv1.Command_Join{Join: join}})[0].GetJoin().GetProc()
	p.hosts[name], p.nonces[host.Incarnation] = host, join.Nonce
}

// RemoveHost lets a host leave for good. Its programs are lost.
func (p *Pool) RemoveHost(name string) {
	host := p.hosts[name]
	for _, world := range p.programs {
		world.runs = slices.DeleteFunc(world.runs, func(r run) bool { return r.host.Rank == host.Rank })
	}
	p.Do(p.Leave(host))
	if _, isRemembered := p.State.PoolHost(host.Rank); isRemembered {
		p.Do(&musterv1.Command{Body: &musterv1.Command_ScheduleHost{ScheduleHost: &musterv1.ScheduleHostRequest{
			Meta: p.Meta(), Host: name, Remove: true,
		}}})
	}
}

// Runs reports whether a program of a world runs, and none was asked to stop.
func (p *Pool) Runs(world string) bool {
	all := p.programs[world]
	return all != nil && len(all.runs) > 0 && !all.isStopped
}

// Exit ends all programs of a world with a code.
func (p *Pool) Exit(world string, code uint32) {
	var exits []*musterv1.Answer
	for _, r := range p.programs[world].runs {
		exits = append(exits, r.exited(&musterv1.Exit{Code: code}))
	}
	delete(p.programs, world)
	p.Do(answers(exits...))
}

// Save reports that the first program of a world has just ended a save.
func (p *Pool) Save(world string) {
	r := p.programs[world].runs[0]
	report := &musterv1.ProgressReport{Host: r.host, Ranks: []*musterv1.RankProgress{{Proc: r.rank, Order: r.order, SavedAgeNs: new(int64)}}}
	p.ClockNs++ // a save counts only if it ends after the decision
	p.Do(answers(&musterv1.Answer{Host: r.host, Body: &musterv1.Answer_Progress{Progress: report}}))
}

// obey lets the hosts execute their orders.
func (p *Pool) obey() {
	if p.Deaf {
		p.ordered = nil
	}
	for len(p.ordered) > 0 {
		var all []*musterv1.Answer
		var stopped []run
		seen := map[uint32]bool{}
		for _, host := range p.ordered {
			if seen[host.Rank] {
				continue
			}
			seen[host.Rank] = true
			confirm := &musterv1.Confirm{Proc: host}
			var started []*musterv1.Answer
			for _, o := range p.State.Orders(host) {
				confirm.HighestOrder = max(confirm.HighestOrder, o.Id)
				if stop := o.GetStopRank(); stop != nil {
					stopped = append(stopped, run{host, stop.Proc, stop.SpawnedBy})
				}
				if spawn := o.GetSpawn(); spawn != nil {
					started = append(started, p.spawn(run{host, spawn.Proc, o.Id}))
					if spawn.MasterPort == 0 {
						confirm.MasterPorts = append(confirm.MasterPorts, &musterv1.MasterPort{World: spawn.Proc.World, Order: o.Id, Port: 20_000})
					}
				}
			}
			if confirm.HighestOrder != 0 {
				all = append(append(all, &musterv1.Answer{Host: host, Body: &musterv1.Answer_Confirm{Confirm: confirm}}), started...)
			}
		}
		p.ordered = nil
		if len(all) > 0 {
			p.apply(answers(all...))
		}
		p.stopAll(stopped)
	}
}

func (p *Pool) spawn(r run) *musterv1.Answer {
	world := r.rank.World
	if !p.Runs(world) {
		p.programs[world] = &programs{}
		if p.OnStart != nil {
			p.OnStart(world)
		}
	}
	p.programs[world].runs = append(p.programs[world].runs, r)
	return &musterv1.Answer{Host: r.host, Body: &musterv1.Answer_Started{Started: &musterv1.Started{Proc: r.rank, Order: r.order}}}
}

// stopAll calls stop once, or with StopsApart for each world.
func (p *Pool) stopAll(runs []run) {
	for p.StopsApart && len(runs) > 0 {
		world := runs[0].rank.World
		isOfWorld := func(r run) bool { return r.rank.World == world }
		p.stop(slices.DeleteFunc(slices.Clone(runs), func(r run) bool { return !isOfWorld(r) }))
		runs = slices.DeleteFunc(runs, isOfWorld)
	}
	p.stop(runs)
}

// stop ends some programs after StopTakes.
func (p *Pool) stop(runs []run) {
	if len(runs) == 0 {
		return
	}
	var exits []*musterv1.Answer
	for _, r := range runs {
		exits = append(exits, r.exited(&musterv1.Exit{Signal: sigterm}))
		if world := r.rank.World; p.Runs(world) {
			p.programs[world].isStopped = true
			if p.OnStop != nil {
				p.OnStop(world)
			}
		}
	}
	if p.StopTakes == 0 {
		p.apply(answers(exits...))
	} else {
		p.After(p.StopTakes, func() { p.Do(answers(exits...)) })
	}
}
