package keeper

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"syscall"
	"time"

	"muster/cmd/internal/sys/cgroupfs"
	"muster/cmd/internal/sys/proc"
)

// A keeper pauses its program when the Lease says so, since the cluster may then start the rank
// elsewhere. It needs no agent for that, and wakes only when the deadline that it last read has
// come.
//
// A paused program goes on only by an order of the agent, and only under a new lease. Any stop
// kills it as it is. A stop signal would make it save a state that its successor has left behind.
//
// The freezer of cgroup 2 pauses all processes at once, and no signal can undo it. Otherwise each
// descendant gets SIGSTOP. A guest has a keeper of its own, which follows the same lease.

const freezeFile = "cgroup.freeze"

// pauser is the state of a keeper whose Spec has a Pause.
type pauser struct {
	lease   *Lease
	alarm   *os.File
	resumed chan struct{}

	// process.mu guards these.
	isFrozen bool
	stopped  []proc.Entry // by the pause, parents first
}

// attached is the last page that this keeper has used. All its programs are from one agent.
var attached struct {
	id    LeaseID
	lease *Lease
}

// newPauser prepares the pause of a program before its start. It returns nil without a Pause.
func newPauser(p *Pause) (*pauser, error) {
	if p == nil {
		return nil, nil
	}
	if attached.lease == nil || attached.id != p.Lease {
		lease, err := AttachLease(p.Lease)
		if err != nil { // its agent has gone, and the next one has another page
			return nil, fmt.Errorf("%w, so %w", err, errLate)
		}
		attached.id, attached.lease = p.Lease, lease
	}
	alarm, err := newAlarm()
	if err != nil {
		return nil, fmt.Errorf("create the timer of its lease: %w", err)
	}
	return &pauser{lease: attached.lease, alarm: alarm, resumed: make(chan struct{}, 1)}, nil
}

// close ends followLease. p may be nil.
func (p *pauser) close() {
	if p != nil {
		_ = p.alarm.Close()
	}
}

// followLease pauses the program whenever that is due, until done is closed.
func (k *process) followLease(done <-chan struct{}) {
	for {
		verdict := k.pauser.lease.Judge(&k.spec, Uptime())
		if verdict.MayRun {
			if verdict.NextCheck == 0 || awaitAlarm(k.pauser.alarm, verdict.NextCheck) != nil {
				return
			}
			continue
		}
		k.unlessOver(k.pause)
		select {
		case <-k.pauser.resumed:
		case <-done:
			return
		}
	}
}

// isPaused reports whether the program is paused. The caller holds k.mu.
func (k *process) isPaused() bool { return k.status.PausedAt != 0 }

// pause pauses all processes of the program. The caller holds k.mu.
func (k *process) pause() {
	p, group := k.pauser, k.spec.ownGroup()
	p.isFrozen = group != nil && group.Unified && cgroupfs.Write(group.Pids, freezeFile, "1") == nil
	if !p.isFrozen {
		p.stopped = stopDescendants()
	}
	k.status.PausedAt = Uptime()
	k.send(k.status)
}

// parentsPatience bounds the wait for parents in one pause, well within the margin of the cluster.
const parentsPatience = 400 * time.Millisecond

// stopDescendants sends SIGSTOP to the descendants that run, and returns those. A process with that
// signal pending cannot fork, so the search ends. Parents come first, and resume continues them
// last, so that no shell sees its child stop.
func stopDescendants() (stopped []proc.Entry) {
	seen, isStopping := map[int]bool{}, map[int]bool{}
	patienceEnd := time.Now().Add(parentsPatience)
	for foundMore := true; foundMore; {
		foundMore = false
		for _, e := range proc.OwnDescendants() {
			if seen[e.PID] {
				continue
			}
			seen[e.PID], foundMore = true, true
			if isStopping[e.Parent] {
				awaitStop(e.Parent, patienceEnd)
				delete(isStopping, e.Parent)
			}
			if !e.Stopped && e.Signal(syscall.SIGSTOP) == nil {
				stopped, isStopping[e.PID] = append(stopped, e), true
			}
		}
	}
	return stopped
}

// awaitStop waits until a process has obeyed SIGSTOP or has ended, or until a deadline.
func awaitStop(pid int, deadline time.Time) {
	for time.Now().Before(deadline) {
		if e, exists := proc.ReadEntry(strconv.Itoa(pid)); !exists || e.Stopped || e.Exiting {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// resume ends the pause, if a leader has renewed the lease. The caller holds k.mu.
func (k *process) resume() {
	p := k.pauser
	if !k.isPaused() || k.isDoomed || !p.lease.Judge(&k.spec, Uptime()).MayResume {
		return
	}
	if p.isFrozen {
		_ = cgroupfs.Write(k.spec.Group.Pids, freezeFile, "0")
	}
	for _, e := range slices.Backward(p.stopped) {
		_ = e.Signal(syscall.SIGCONT)
	}
	p.isFrozen, p.stopped = false, nil
	k.status.PausedAt = 0
	k.send(k.status)
	p.resumed <- struct{}{}
}

// killPaused kills a paused program. The caller holds k.mu. Children go first: the kernel sends
// SIGHUP and SIGCONT to a stopped process group that loses its parent.
func (k *process) killPaused() {
	k.isDoomed = true
	k.oom.beforeKill() // so that this SIGKILL is not blamed on memory
	for _, e := range slices.Backward(proc.OwnDescendants()) {
		_ = e.Kill()
	}
}
