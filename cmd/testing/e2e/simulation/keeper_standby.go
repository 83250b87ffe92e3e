package simulation

import (
	"fmt"
	"time"

	"muster/cmd/internal/child/keeper"
	hostmachine "muster/cmd/internal/host/machine"
	"muster/cmd/testing/e2e/workload"
)

// Each program of a world with standby can be parked. Its parked process does nothing, but checks
// that it wakes as the run for which it was prepared.

// warmStart fails if a parked process becomes a run with another command, rank or device.
const warmStart workload.Check = "warm-start"

func (p *keeperHold) Standby() *keeper.StandbyStatus {
	k := p.keeper
	if k.spec.Standby == nil || !k.current().Started {
		return nil
	}
	return &keeper.StandbyStatus{Cold: k.spec.Standby.Cold}
}

func (p *keeperHold) Journal() (hostmachine.Journal, error) { return journal{p}, nil }

type journal struct{ of *keeperHold }

func (journal) Close() error { return nil }

func (j journal) Park([]byte, string, *keeper.Group, []string) (hostmachine.Parked, error) {
	m := j.of.machine
	parked := &parkedProcess{machine: m, beside: j.of.keeper}
	m.parked.Store(parked, nil)
	m.process.atEnd(parked.Discard)
	return parked, nil
}

// parkedProcess ends with its agent at the latest.
type parkedProcess struct {
	machine *agentMachine
	beside  *rankKeeper
}

func (*parkedProcess) Status() keeper.ParkedStatus { return keeper.ParkedStatus{Pid: 1, Ready: true} }
func (*parkedProcess) Memory() uint64              { return processMemory }
func (p *parkedProcess) Discard()                  { p.machine.parked.Delete(p) }

func (p *parkedProcess) Wake(spec keeper.Spec, mark string, files *keeper.Files) (hostmachine.Program, error) {
	p.Discard()
	m := p.machine
	m.cluster.record.Reach(startedWarm, m.name)
	if was, is := p.beside.identity(), (&rankKeeper{spec: spec}).identity(); was != is {
		m.cluster.record.Failf(warmStart, time.Now(), []string{m.name}, "%s wakes a process of %s as %s", m.name, was, is)
	}
	return m.Start(spec, mark, files)
}

// identity describes what a process cannot change once it has started.
func (k *rankKeeper) identity() string {
	return fmt.Sprintf("%s of generation %s, with the devices [%s] and the arguments %s",
		k.getenv("MUSTER_PROC_ID"), k.getenv("MUSTER_GENERATION"), k.getenv("CUDA_VISIBLE_DEVICES"), k.spec.Args)
}
