package main

import (
	"fmt"
	"math/rand/v2"
	"time"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

const (
	placementHosts = 10_000
	waitingWorlds  = 1_000
	busyWorlds     = 500
	racks          = 20
	// hostsPerJob is how many hosts a world needs that can run. queuedWorlds more of them fill the
	// pool, and about a hundred wait.
	hostsPerJob, queuedWorlds = 20, 500
)

// applyTimes are how long the state machine takes to apply a command.
type applyTimes struct {
	hosts   []time.Duration // a host joins or leaves
	created []time.Duration // a world is created, and has to wait
	ended   []time.Duration // a world ends, and waiting ones get its hosts
}

// measurePlacement measures a pool where most hosts are busy and many worlds wait.
func measurePlacement(changes int) (took applyTimes, err error) {
	p := &placing{state: fsm.New()}
	if _, _, err := p.apply(&musterv1.Command{Body: &musterv1.Command_TermStart{TermStart: fsmtest.TermStart(nil)}}); err != nil {
		return took, err
	}
	hosts := make([]*musterv1.LeaveRequest, placementHosts)
	for i := range hosts {
		if _, err := p.join(i, hosts); err != nil {
			return took, err
		}
	}
	for i := range busyWorlds + waitingWorlds {
		if _, err := p.create(i >= busyWorlds); err != nil {
			return took, err
		}
	}
	if took.hosts, err = p.changeHosts(hosts, changes); err != nil {
		return took, err
	}
	took.created, took.ended, err = p.changeWorlds(changes / 20)
	return took, err
}

// changeWorlds fills the pool. Then it creates a world and stops the oldest one, again and again.
func (p *placing) changeWorlds(rounds int) (created, ended []time.Duration, err error) {
	for i := range queuedWorlds + rounds {
		creating, err := p.create(false)
		if err != nil {
			return nil, nil, err
		}
		if i < queuedWorlds {
			continue
		}
		_, ending, err := p.apply(&musterv1.Command{Body: &musterv1.Command_Stop{Stop: &musterv1.StopRequest{Meta: p.meta(), Worlds: p.jobs[:1]}}})
		if err != nil {
			return nil, nil, err
		}
		p.jobs, created, ended = p.jobs[1:], append(created, creating), append(ended, ending)
	}
	return created, ended, nil
}

// changeHosts lets random hosts leave and join again.
func (p *placing) changeHosts(hosts []*musterv1.LeaveRequest, changes int) (took []time.Duration, err error) {
	for range changes / 2 {
		i := rand.IntN(len(hosts))
		hosts[i].Issued = p.state.Number()
		_, leaving, err := p.apply(&musterv1.Command{Body: &musterv1.Command_Leave{Leave: hosts[i]}})
		if err != nil {
			return nil, err
		}
		joining, err := p.join(i, hosts)
		if err != nil {
			return nil, err
		}
		took = append(took, leaving, joining)
	}
	return took, nil
}

// placing is a state machine without a log.
type placing struct {
	state  *fsm.State
	index  uint64
	worlds int
	jobs   []string // the worlds that can run, oldest first
}

func (p *placing) meta() *musterv1.RequestMeta {
	return &musterv1.RequestMeta{Id: fmt.Appendf(nil, "%16d", p.index), Issued: p.state.Number()}
}

// join adds a host, and stores how it will leave.
func (p *placing) join(i int, hosts []*musterv1.LeaveRequest) (time.Duration, error) {
	name, nonce := fmt.Sprint("host-", i), fmt.Appendf(nil, "%16d", p.index)
	outcome, took, err := p.apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		Role: musterv1.Role_ROLE_HOST, Machine: name, Key: name, Address: "tcp:" + name, Issued: p.state.Number(), Nonce: nonce,
		Host: &musterv1.HostSpec{Slots: 8}, Labels: []*musterv1.Label{{Key: "rack", Value: fmt.Sprint(i % racks)}},
	}}})
	hosts[i] = &musterv1.LeaveRequest{Proc: outcome.GetJoin().GetProc(), Nonce: nonce}
	return took, err
}

// create creates a world, which may want more hosts than there are.
func (p *placing) create(tooLarge bool) (time.Duration, error) {
	i := p.worlds
	p.worlds++
	perHost := uint32(1 + i%8)
	spec := &musterv1.WorldSpec{
		World: fmt.Sprint("world-", i), ProcsPerHost: perHost, Shape: &musterv1.Shape{Dims: []uint32{hostsPerJob * perHost}}, Priority: int32(i % 3),
		Exec: &musterv1.Exec{Program: "true", MasterPort: 29500},
	}
	if tooLarge {
		spec.Shape.Dims[0] = placementHosts * perHost
		spec.On = []*musterv1.Label{{Key: "rack", Value: fmt.Sprint(i % racks)}}
	} else {
		p.jobs = append(p.jobs, spec.World)
	}
	_, took, err := p.apply(&musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{Meta: p.meta(), Spec: spec}}})
	return took, err
}

func (p *placing) apply(c *musterv1.Command) (*musterv1.Outcome, time.Duration, error) {
	e := &musterv1.Entry{Format: fsm.EntryFormat, RaftTerm: 1, Epoch: p.state.Epoch(), Commands: []*musterv1.Command{c}}
	p.index++
	start := time.Now()
	applied, err := p.state.Apply(p.index, 1, e)
	took := time.Since(start)
	if err == nil && applied.Outcomes[0].GetRefusal() != nil {
		err = fmt.Errorf("refused: %s", applied.Outcomes[0].GetRefusal().GetMessage())
	}
	if err != nil {
		return nil, took, err
	}
	return applied.Outcomes[0], took, nil
}
