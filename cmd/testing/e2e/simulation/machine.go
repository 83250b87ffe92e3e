package simulation

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"muster/raftnode/raftnodetest"
)

const (
	// restartPause is the time after which a service starts again that has ended by itself.
	restartPause = time.Second
	// slowDisk is how many times longer a slow disk takes.
	slowDisk = 400
)

// machine runs one service, a server or an agent, and starts it again as systemd does.
type machine struct {
	name    string
	cluster *cluster

	// Faults hold these gates.
	down, paused                  gate
	diskFull, diskSlow, diskHangs gate

	current atomic.Pointer[process]
}

// process is one life of a service.
type process struct {
	sockets *raftnodetest.Sockets
	// alive ends when the process has ended or was killed, and wanted when it is asked to end.
	alive, wanted context.Context
	end, stop     context.CancelFunc
	exited        chan struct{} // closed when its goroutines have ended too

	mu      sync.Mutex
	cleanup []func()
}

// supervise runs one process after the other, for ever.
func (m *machine) supervise(run func(*process) error) {
	for {
		p := &process{sockets: m.cluster.newSockets(m.name), exited: make(chan struct{})}
		p.alive, p.end = context.WithCancel(context.Background())
		p.wanted, p.stop = context.WithCancel(p.alive)
		m.down.pass(context.Background(), func() { m.current.Store(p) })
		err := run(p)
		unasked := p.wanted.Err() == nil
		p.kill()
		close(p.exited)
		if unasked {
			m.cluster.record.Notef(m.name, "its service has ended: %v", err)
			time.Sleep(restartPause)
		}
	}
}

// atEnd adds a step of kill, which takes something away from the process.
func (p *process) atEnd(step func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.alive.Err() != nil {
		step()
		return
	}
	p.cleanup = append(p.cleanup, step)
}

// whileAlive makes a change before the end of the process, or not at all. It must not wait.
func (p *process) whileAlive(change func()) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.alive.Err() != nil {
		return errKilled
	}
	change()
	return nil
}

// kill cuts the process off from everything, before it can notice.
func (p *process) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sockets.Close()
	for _, step := range p.cleanup {
		step()
	}
	p.cleanup = nil
	p.end()
}

// kill ends the service, and keeps it from starting again.
func (m *machine) kill() (restart func()) {
	restart = m.down.hold()
	if p := m.current.Load(); p != nil {
		p.kill()
	}
	return restart
}

// stop is kill with an orderly end, for which it waits.
func (m *machine) stop() (restart func()) {
	restart = m.down.hold()
	if p := m.current.Load(); p != nil {
		p.stop()
		<-p.exited
	}
	return restart
}

// powerOff is kill without any sign to other machines.
func (m *machine) powerOff() (restart func()) {
	mend := m.cluster.cut(m.name, "")
	restart = m.kill()
	m.cluster.network.Reset(m.name)
	return together(mend, restart)
}

func (m *machine) pause() (resume func()) {
	return together(m.paused.hold(), m.cluster.network.ImpairBoth(impairment{From: m.name, Paused: true}))
}

// awaitDisk takes the time of one access to the disk. It reports false if ctx ends first.
func (m *machine) awaitDisk(ctx context.Context) bool {
	latency := m.cluster.setup.diskLatency
	if m.diskSlow.isHeld() {
		latency *= slowDisk
	}
	return sleep(ctx, latency) && m.diskHangs.pass(ctx, nil)
}

// together returns a function that calls all of these.
func together(all ...func()) func() {
	return func() {
		for _, one := range all {
			one()
		}
	}
}
