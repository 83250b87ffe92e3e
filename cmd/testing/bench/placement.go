package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const (
	racks = 20
	// hostsPerJob is how many hosts a world needs that can run.
	hostsPerJob = 20
)

// applyTimes are how long the state machine takes to apply an entry. They do not include the
// scheduler, which runs outside its lock.
type applyTimes struct {
	hosts   []time.Duration // a host joins or leaves
	created []time.Duration // a world is created
	placed  []time.Duration // a plan gives waiting worlds the hosts of one that has ended
}

// placing is a pool of hosts with 8 slots.
type placing struct {
	*fsmtest.Pool
	hosts, worlds int
	jobs          []string // the worlds that can run, oldest first
}

// measurePlacement measures a pool where most hosts are busy, with a tenth as many waiting worlds.
// No rank runs, so a host that leaves only frees its places.
func measurePlacement(hosts, changes int) (took applyTimes) {
	p := &placing{Pool: fsmtest.NewPool(nil), hosts: hosts}
	p.Manual, p.Deaf = true, true
	for i := range hosts {
		p.join(i)
	}
	for i := range hosts/hostsPerJob + hosts/10 {
		p.create(i >= hosts/hostsPerJob)
	}
	p.Settle()
	p.OnApply = func(commands []*musterv1.Command, d time.Duration) {
		if commands[0].GetJoin() != nil || commands[0].GetLeave() != nil {
			took.hosts = append(took.hosts, d)
		}
	}
	for range changes / 2 {
		i := rand.IntN(hosts)
		p.RemoveHost(fmt.Sprint("host-", i))
		p.join(i)
	}
	p.OnApply = nil
	took.created, took.placed = p.changeWorlds(changes / 20)
	return took
}

// changeWorlds fills the pool. Then it creates a world and ends the oldest one, again and again.
func (p *placing) changeWorlds(rounds int) (created, placed []time.Duration) {
	p.Settle()
	p.jobs = nil
	for range 2 * p.hosts / hostsPerJob {
		p.create(false)
	}
	p.Settle()
	p.OnApply = func(commands []*musterv1.Command, d time.Duration) {
		if commands[0].GetUpsertWorld() != nil {
			created = append(created, d)
		} else if commands[0].GetPlace() != nil {
			placed = append(placed, d)
		}
	}
	for range rounds {
		p.create(false)
		p.Settle()
		p.Stop(p.jobs[0])
		p.Settle()
		p.jobs = p.jobs[1:]
	}
	return created, placed
}

func (p *placing) join(i int) {
	p.AddHost(fmt.Sprint("host-", i), &musterv1.HostSpec{Slots: 8}, &musterv1.Label{Key: "rack", Value: fmt.Sprint(i % racks)})
}

// create creates a world, which may want more hosts than there are.
func (p *placing) create(tooLarge bool) {
	i := p.worlds
	p.worlds++
	perHost := uint32(1 + i%8)
	spec := &musterv1.WorldSpec{
		World: fmt.Sprint("world-", i), ProcsPerHost: perHost, Shape: &musterv1.Shape{Dims: []uint32{hostsPerJob * perHost}},
		Priority: int32(i % 3), Exec: &musterv1.Exec{Program: "true", MasterPort: 29500},
	}
	if tooLarge {
		spec.Shape.Dims[0] = uint32(p.hosts) * perHost
		spec.On = []*musterv1.Label{{Key: "rack", Value: fmt.Sprint(i % racks)}}
	} else {
		p.jobs = append(p.jobs, spec.World)
	}
	p.Create("", "", spec)
}
