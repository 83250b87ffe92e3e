package agent

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
)

// faultWindow is how long a test watches for something that must not happen.
const faultWindow = 300 * time.Millisecond

// slowDisk holds up the one start of a test until release is called.
type slowDisk struct {
	reached, released chan struct{}
	release           func()
}

func newSlowDisk() *slowDisk {
	d := &slowDisk{reached: make(chan struct{}), released: make(chan struct{})}
	d.release = sync.OnceFunc(func() { close(d.released) })
	return d
}

func (d *slowDisk) access() {
	close(d.reached)
	<-d.released
}

// hookedMachine calls a function before it starts a keeper.
type hookedMachine struct {
	machine.Machine
	beforeStart func()
}

func (m hookedMachine) Start(spec keeper.Spec, mark string, files *keeper.Files) (machine.Program, error) {
	m.beforeStart()
	return m.Machine.Start(spec, mark, files)
}

// hookedOutput calls a function before it opens a log.
type hookedOutput struct {
	logs.Store
	beforeOpen func()
}

func (o hookedOutput) Open(order *musterv1.SpawnOrder) (string, *keeper.Files, error) {
	o.beforeOpen()
	return o.Store.Open(order)
}

// leaveDuringStart makes an agent leave while the start of its one rank waits for a disk.
func leaveDuringStart(t *testing.T, disk *slowDisk, beforeOpen, beforeStart func()) (l *leader, agent *Agent, left <-chan struct{}) {
	state, err := statedir.On(hookedMachine{machine.Local(), beforeStart}, openStateDir(t).Path())
	require.NoError(t, err)
	spawn := &musterv1.SpawnOrder{
		Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, WorldSize: 1, MasterPort: 1,
		Exec: &musterv1.Exec{Program: "sleep", Args: []string{"3600"}}, ProcTimeoutNs: int64(time.Second),
	}
	orders := []*musterv1.Order{{Id: 1, Proc: theHost, What: &musterv1.Order_Spawn{Spawn: spawn}}}
	l, agent = startAgentWith(t, orders, func(cfg *Config) {
		cfg.State = state
		cfg.Output = hookedOutput{logs.Store{Dir: t.TempDir()}, beforeOpen}
	})
	t.Cleanup(disk.release)
	requireClosed(t, disk.reached, "the start did not reach the disk")
	require.Eventually(t, func() bool { return agent.member.Load() != nil }, patience, time.Millisecond)
	done := make(chan struct{})
	go func() {
		agent.leave(nil, agent.member.Load())
		close(done)
	}()
	return l, agent, done
}

func requireClosed(t *testing.T, channel <-chan struct{}, problem string) {
	t.Helper()
	select {
	case <-channel:
	case <-time.After(patience):
		t.Fatal(problem)
	}
}

func TestLeave_EndsAProgramWhoseKeeperWasStarting(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	disk := newSlowDisk()
	l, agent, left := leaveDuringStart(t, disk, func() {}, disk.access)
	require.Eventually(t, agent.isClosed, patience, time.Millisecond)
	select {
	case <-left:
		t.Fatal("the host left while a keeper was starting")
	case <-time.After(faultWindow):
	}

	disk.release()
	requireClosed(t, left, "the program was not stopped")
	require.Empty(t, agent.all())
	l.mu.Lock()
	defer l.mu.Unlock()
	require.Equal(t, 1, l.exits)
}

func TestLeave_AbandonsAStartThatHasNoKeeperYet(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	disk := newSlowDisk()
	var started atomic.Bool
	_, _, left := leaveDuringStart(t, disk, disk.access, func() { started.Store(true) })
	requireClosed(t, left, "a dead log directory held up the leave")

	disk.release()
	require.Never(t, started.Load, faultWindow, 5*time.Millisecond)
}
