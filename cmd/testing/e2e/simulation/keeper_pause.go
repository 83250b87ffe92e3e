package simulation

import (
	"context"
	"net"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/testing/e2e/workload"
	"muster/transport/client"
)

// A simulated keeper pauses its program by the real keeper.Lease. The page is an ordinary variable,
// which lasts until its host reboots or its agents have lost its id.

const (
	// maxLateness is how long after its deadline a keeper may pause its program.
	maxLateness = time.Second
	// maxDrift is the number of millionths by which the clock of a host may be slow or fast.
	maxDrift = 1000
)

// uptime reads the clock of the host.
func (h *host) uptime() time.Duration {
	passed := time.Since(h.cluster.record.Began)
	return time.Hour + passed + passed*time.Duration(h.drift)/1e6
}

// until returns the virtual time after which uptime has reached a value.
func (h *host) until(uptime time.Duration) time.Duration {
	left, drift := uptime-h.uptime(), time.Duration(h.drift)
	return left - left/(1e6+drift)*drift + 2*time.Microsecond // a wait of days must not overflow
}

func (m *agentMachine) OpenLease(earlier keeper.LeaseID) (*keeper.Lease, keeper.LeaseID, error) {
	if page := m.page(earlier); page != nil {
		return page, earlier, nil
	}
	h := m.host
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastPage++
	id := keeper.LeaseID{Segment: h.lastPage}
	h.pages[id] = new(keeper.Lease)
	return h.pages[id], id, nil
}

// page returns nil if the host has no such page.
func (h *host) page(id keeper.LeaseID) *keeper.Lease {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.pages[id]
}

func (p *keeperHold) Resume()                 { p.order(keeperOrder{resume: true}) }
func (p *keeperHold) PausedAt() time.Duration { return p.keeper.current().PausedAt }

// pauser is the part of a keeper that pauses. Only the goroutine of rankKeeper.keep uses it.
type pauser struct {
	*rankKeeper
	page         *keeper.Lease    // nil if the program never pauses
	alarm        <-chan time.Time // nil unless a pause may become due
	release      func()           // nil unless the program is paused
	isDoomed     bool
	wasPostponed bool // it is counted once
}

func (k *rankKeeper) newPauser() *pauser {
	p := &pauser{rankKeeper: k}
	if k.spec.Pause != nil {
		p.page = k.host.page(k.spec.Pause.Lease)
		p.followLease()
	}
	return p
}

func (p *pauser) isPaused() bool { return p.release != nil }

// followLease pauses the program if that is due, and else sets the alarm.
func (p *pauser) followLease() {
	h := p.host
	verdict := p.page.Judge(&p.spec, h.uptime())
	p.alarm = nil
	if !verdict.MayRun {
		p.pause()
		return
	}
	if !verdict.MayResume && !p.wasPostponed {
		p.wasPostponed = true
		h.cluster.record.Reach(pausePostponed, h.name)
	}
	if verdict.NextCheck != 0 {
		p.alarm = time.After(h.until(verdict.NextCheck) + h.cluster.chance.upTo(maxLateness))
	}
}

func (p *pauser) pause() {
	p.release = p.asleep.hold()
	p.note(func(run *workload.Run) { run.Pauses = append(run.Pauses, workload.Span{From: time.Now()}) })
	p.publish(keeper.Status{Started: true, PausedAt: p.host.uptime()})
	p.reach(runPaused)
}

// resume ends the pause, if a leader has renewed the lease.
func (p *pauser) resume() {
	if !p.isPaused() || p.isDoomed || !p.page.Judge(&p.spec, p.host.uptime()).MayResume {
		return
	}
	p.note(func(run *workload.Run) { run.Pauses[len(run.Pauses)-1].To = time.Now() })
	p.publish(keeper.Status{Started: true})
	p.reach(runResumed)
	p.release()
	p.release = nil
	p.followLease()
}

// doom is SIGKILL. The program does nothing more, but ends only with a later call of kill.
func (p *pauser) doom(kill func(), dying time.Duration) {
	time.AfterFunc(dying, kill)
	if p.isDoomed {
		return
	}
	p.isDoomed, p.alarm = true, nil
	p.asleep.hold()
	p.note(func(run *workload.Run) { run.Doomed = time.Now() })
	if p.isPaused() {
		p.reach(pausedRunKilled)
	}
}

func (p *pauser) reach(situation workload.Situation) {
	p.host.cluster.record.Notef(p.getenv("MUSTER_WORLD"), "on %s: %s", p.host.name, situation)
	p.host.cluster.record.Reach(situation, p.host.name)
}

// note changes the record of the run, which both the program and the keeper write.
func (k *rankKeeper) note(change func(*workload.Run)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.observed.Pauses = append([]workload.Span(nil), k.observed.Pauses...) // the record has the old ones
	change(&k.observed)
	if k.update != nil {
		k.update(k.observed)
	}
}

// report is workload.Process.Report.
func (k *rankKeeper) report(run workload.Run) {
	if k.host.name != k.host.offer.Name {
		run.Machine = k.host.name
	}
	if pause := k.spec.Pause; pause != nil {
		run.Pausing, run.Wait = workload.PausesAfterWait, pause.After
		if pause.OnlyUnconfirmed {
			run.Pausing = workload.PausesIfUnconfirmed
		}
	}
	k.note(func(observed *workload.Run) {
		run.Pauses, run.Doomed = observed.Pauses, observed.Doomed
		*observed = run
		if k.update == nil {
			k.update = k.host.cluster.record.AddRun(run)
		}
	})
}

// connectAs returns workload.Process.ConnectAs, for a client that is silent while its program is
// paused.
func (k *rankKeeper) connectAs(living context.Context) func(machine, token string) *client.Client {
	c := k.host.cluster
	return func(_, token string) *client.Client {
		sockets := c.newSockets(k.host.name)
		return c.newClientAs(client.Config{Token: token}, func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := sockets.Dial(ctx, address)
			if err != nil {
				return nil, err
			}
			return &programConn{Conn: conn, asleep: &k.asleep, living: living}, nil
		})
	}
}

// programConn is a connection of a program. It passes no data while that is paused.
type programConn struct {
	net.Conn
	asleep *gate
	living context.Context

	mu     sync.Mutex
	unsent []byte
}

func (c *programConn) Read(data []byte) (int, error) {
	n, err := c.Conn.Read(data)
	if !c.asleep.pass(c.living, nil) {
		return 0, net.ErrClosed
	}
	return n, err
}

// Write does not wait, since its caller holds a mutex.
func (c *programConn) Write(data []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.unsent == nil && !c.asleep.isHeld() {
		return c.Conn.Write(data)
	}
	if c.unsent == nil {
		go c.sendOnceAwake()
	}
	c.unsent = append(c.unsent, data...)
	return len(data), nil
}

func (c *programConn) sendOnceAwake() {
	if c.asleep.pass(c.living, nil) {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, _ = c.Conn.Write(c.unsent) // the next call gets the error, too
		c.unsent = nil
	}
}
