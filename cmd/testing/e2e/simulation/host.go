package simulation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/agent"
	hostmachine "muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/e2e/workload"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const stateDir = "/simulated/state"

// host is a machine that runs an agent, with its files, keepers and ports.
type host struct {
	machine
	offer       workload.Host
	drift       int         // of its clock, in millionths
	isAbandoned atomic.Bool // no agent will ever run again
	files       files
	member      atomic.Pointer[client.Member] // of its last agent
	// deadWorlds has the names of the worlds whose paths hang. keeperOf has all keepers by directory.
	deadWorlds, keeperOf sync.Map
	// The keys are each images.Source.CacheKey, and each *imageContainer that lives.
	cachedImages, containers sync.Map
	// The keys are each *parkedProcess that lives.
	parked sync.Map

	mu       sync.Mutex
	keepers  []*rankKeeper // that run
	lastPid  int
	boots    int
	ports    map[string]bool
	pages    map[keeper.LeaseID]*keeper.Lease
	lastPage int
}

func (h *host) run(p *process) error {
	c := h.cluster
	started := func() {}
	if h.diskFull.isHeld() || h.diskSlow.isHeld() || h.diskHangs.isHeld() {
		started = sync.OnceFunc(c.record.BeginOutage(h.name, "its agent needs the disk to start"))
	}
	defer started()
	state, err := statedir.On(&agentMachine{h, p}, stateDir)
	if err != nil {
		return err
	}
	ports, err := hostmachine.ParsePorts("29500-29599")
	if err != nil {
		return err
	}
	cl := c.newClient(p.sockets)
	defer cl.Close()
	a, err := agent.New(agent.Config{
		Client: cl, Insecure: !c.setup.secured, Name: h.offer.Name, Advertise: h.name, Labels: h.offer.Labels, State: state, Ports: ports,
		Offer:  &musterv1.HostSpec{Slots: h.offer.Slots, Devices: h.offer.Devices, MilliCpus: 8000, MemoryBytes: 64 << 30},
		Output: noOutput{}, Keep: keep, Logger: c.logger(h.name, p, h.read), OnJoin: h.joined, AllowExec: true,
		Images: &imageEngine{host: h, process: p}, NoGPUMonitor: true, NoScratch: true,
		KeepFollowsJob: c.setup.keepFollowsJob, TakeOver: h.name != h.offer.Name,
	})
	if err != nil {
		return err
	}
	started()
	c.moments.pass(agentStarted, h.name)
	ended := make(chan error, 1)
	go func() { ended <- a.Run(p.wanted, p.alive.Done()) }()
	select {
	case err := <-ended:
		return err
	case <-p.alive.Done():
		return nil
	}
}

// read gets the messages of the agent's log.
func (h *host) read(message string) {
	if message == "this host is set aside until it can start ranks" || message == "this host cannot start ranks" {
		h.cluster.record.Reach(setAside, h.name)
	}
}

// powerOff also ends all programs, and loses writes that were not synced.
func (h *host) powerOff() (restart func()) {
	restart = h.machine.powerOff()
	for _, k := range h.running() {
		k.kill()
	}
	for c := range h.containers.Range {
		c.(*imageContainer).end()
	}
	h.mu.Lock()
	h.boots++
	clear(h.pages)
	h.mu.Unlock()
	if h.files.crash(h.cluster.chance) {
		h.cluster.record.Reach(fileLost, h.name)
	}
	return restart
}

// loseState removes the state directory while no agent runs.
func (h *host) loseState() {
	h.files.removeAll(stateDir)
	for _, k := range h.running() {
		k.dirRemoved.Store(true)
	}
}

func (h *host) running() []*rankKeeper {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.keepers)
}

// agentMachine is the hostmachine.Machine of one process. Its files are in host_*.go.
type agentMachine struct {
	*host
	process *process
}

var errKilled = errors.New("the process was killed")

// write waits for the disk and for the end of a pause, and returns why nothing can be written.
func (m *agentMachine) write() error {
	if !m.awaitDisk(m.process.alive) || !m.paused.pass(m.process.alive, nil) {
		return errKilled
	}
	if m.diskFull.isHeld() {
		return syscall.ENOSPC
	}
	return nil
}

func (m *agentMachine) Start(spec keeper.Spec, _ string, _ *keeper.Files) (hostmachine.Program, error) {
	if err := m.write(); err != nil {
		return nil, err
	}
	var k *rankKeeper
	if err := m.process.whileAlive(func() { k = m.newKeeper(spec) }); err != nil {
		return nil, err
	}
	hold := m.hold(k)
	go k.run()
	return hold, nil
}

func (m *agentMachine) Adopt(dir, _ string) (hostmachine.Program, error) {
	for _, k := range m.running() {
		if k.spec.Dir == dir && !k.dirRemoved.Load() {
			if status := k.current(); !status.Ended {
				if status.Started {
					m.cluster.record.Reach(programAdopted, m.name)
				}
				return m.hold(k), nil
			}
		}
	}
	k, found := m.endedKeeper(dir)
	if !found {
		return nil, errors.New("adopt a keeper: it was never started")
	}
	m.cluster.record.Reach(exitAdopted, m.name)
	return m.hold(k), nil
}

func (m *agentMachine) Find(except []hostmachine.Program) (all []hostmachine.Stray) {
	for _, k := range m.running() {
		if !slices.ContainsFunc(except, func(p hostmachine.Program) bool { return p.(*keeperHold).keeper == k }) {
			all = append(all, stray{k, m.process})
		}
	}
	return all
}

func (*agentMachine) Keepers() hostmachine.ReadyKeepers { return noReadyKeepers{} }
func (*agentMachine) ProbeKeeper() error                { return nil }
func (*agentMachine) MemoryIsShort() bool               { return false }
func (*agentMachine) IsRoot() bool                      { return false }

// noReadyKeepers starts none ahead of time, since a rankKeeper starts at once.
type noReadyKeepers struct{}

func (noReadyKeepers) Prepare(int) error { return nil }
func (noReadyKeepers) Ready() int        { return 0 }
func (noReadyKeepers) Quiet() bool       { return true }
func (noReadyKeepers) Release()          {}

func (m *agentMachine) Uptime() time.Duration { return m.host.uptime() }

func (m *agentMachine) Boot() string {
	m.host.mu.Lock()
	defer m.host.mu.Unlock()
	return fmt.Sprint(m.boots)
}

func (m *agentMachine) Listen(network, address string) (io.Closer, error) {
	h, name := m.host, network+" "+address
	h.mu.Lock()
	taken := h.ports[name] || m.process.alive.Err() != nil
	if !taken {
		h.ports[name] = true
	}
	h.mu.Unlock()
	if taken {
		return nil, fmt.Errorf("listen at %s: %w", address, syscall.EADDRINUSE)
	}
	release := sync.OnceFunc(func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.ports, name)
	})
	m.process.atEnd(release)
	return closer(release), nil
}

func (m *agentMachine) ListenUnix(string) (hostmachine.UnixListener, error) {
	open, cancel := context.WithCancel(m.process.alive)
	return idleListener{open, closer(cancel)}, nil
}

// idleListener gets no calls, since no program has steps or an SSH server.
type idleListener struct {
	open context.Context
	closer
}

func (l idleListener) AcceptUnix() (*net.UnixConn, error) {
	<-l.open.Done()
	return nil, net.ErrClosed
}

type closer func()

func (c closer) Close() error {
	c()
	return nil
}

// noOutput is the logs.Output of programs that print nothing.
type noOutput struct{}

func (noOutput) Open(*musterv1.SpawnOrder) (string, *keeper.Files, error) { return "", nil, nil }
func (noOutput) Started(uint32)                                           {}
func (noOutput) LastLines(*musterv1.SpawnOrder) string                    { return "" }
func (noOutput) Close(string)                                             {}
