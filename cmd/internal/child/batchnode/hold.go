package batchnode

import (
	"cmp"
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
)

// The job of salloc, or of a srun without a job, has no script. In its place the head follows a
// hold, which is one stream of its caller's visit:
//
//	THE CALLER                   THE HEAD
//	releases the hold            exits with that status, as it would with the script's
//	detaches it (--no-shell)     stays until the job is stopped
//	is killed, or cut off        cancels the job when the visit ends
//	does not come in time        cancels the job
//
// If the caller holds a lease, the leader decides the last two cases, and stops the job. The head
// then waits for the caller without a limit, since it cannot tell an outage from an absence.
//
// The head answers each message with Holds. If the job ends first, it sends the reason as an Error.

const (
	// callerPatience is how long the nodes wait for a caller, which may have been killed in the queue.
	callerPatience = time.Minute
	// afterLoss is how long the leader may take to stop a job whose lease has ended, and to say why.
	afterLoss = 5 * time.Second
	// afterKill is how long a host may take to end a node whose task has run out of memory.
	afterKill = time.Second
)

// A release is the end of a hold.
type release struct {
	Status   Status
	Detaches bool `json:",omitempty"`
	// AbortedBy is the signal for which the caller has killed its tasks, if any.
	AbortedBy syscall.Signal `json:",omitempty"`
}

// heldJob is the head's end of the hold.
type heldJob struct {
	// isTaken is set by the one caller, or when it is too late for that.
	isTaken   atomic.Bool
	released  chan Status
	abortedBy syscall.Signal // set before released gets its value
}

// awaitRelease stands in for the script of an allocation, and returns its status.
func (h *head) awaitRelease() Status {
	h.held.released = make(chan Status, 1)
	late := time.AfterFunc(callerPatience, func() {
		if h.batch.Lease == "" && h.held.isTaken.CompareAndSwap(false, true) {
			h.abandon("its caller has not come")
		}
	})
	defer late.Stop()
	close(h.gathered)
	select {
	case status := <-h.held.released:
		return status
	case <-h.ending.Done():
		return stoppedEnding.Status
	}
}

// abandon cancels the job, unless it is ending already.
func (h *head) abandon(why string) {
	if h.ending.Err() == nil {
		h.keeper.report(keeper.Report{Cancelled: true, ByCaller: true})
		h.giveUp(why)
	}
}

// whyCancelled returns the reason for a job that one of its own processes cancels.
func (h *head) whyCancelled() string {
	if h.batch.IsAllocation {
		return "one of its tasks has cancelled it"
	}
	return CancelledByScript
}

// blameCaller returns the end of an allocation that has failed although none of its tasks has.
func (h *head) blameCaller(status Status) Ending {
	h.keeper.report(keeper.Report{ByCaller: true})
	if signal := h.held.abortedBy; signal != 0 {
		return Ending{Status: status, Failure: "its caller got " + unix.SignalName(signal) + ", and has killed the tasks"}
	}
	how, _ := describeFailure(status)
	return Ending{Status: status, Failure: "the command on its caller's machine " + how}
}

// awaitEnding waits for some time at most.
func (h *head) awaitEnding(patience time.Duration) {
	select {
	case <-h.ending.Done():
	case <-time.After(patience):
	}
}

// serveHold follows the caller of an allocation.
func (h *head) serveHold(s *stream) {
	isCaller := h.batch.IsAllocation && h.held.isTaken.CompareAndSwap(false, true)
	if !isCaller {
		s.send(message{Error: "the job does not wait for a caller"})
		return
	}
	s.send(message{Holds: true})
	stopWatching := context.AfterFunc(h.ending, func() { s.send(message{Error: h.whyEnding()}) })
	m, _ := s.receive()
	if m.Release == nil {
		if h.batch.Lease != "" {
			h.awaitEnding(afterLoss)
		}
		h.abandon("its caller has gone")
		return
	}
	wasKilled := m.Release.Status.ShellCode() == signalExit+int(syscall.SIGKILL)
	if wasKilled { // a lack of memory would be the better cause
		h.awaitEnding(afterKill)
	}
	isInTime := stopWatching()
	if isInTime {
		s.send(message{Holds: true})
	}
	// The exit of the head would end the visit, perhaps before the caller has the answer.
	_ = s.SetReadDeadline(time.Now().Add(lastWords))
	_, _ = s.receive()
	if isInTime && !m.Release.Detaches {
		h.held.abortedBy = m.Release.AbortedBy
		h.held.released <- m.Release.Status
	}
}

// A Hold is the caller's end. It lasts no longer than its Visit.
type Hold struct {
	visit  *Visit
	stream *stream
	ended  chan struct{}
	err    error // set before ended is closed
}

// Hold makes the caller the holder of the visited allocation.
func (v *Visit) Hold() (*Hold, error) {
	s, err := v.dial(message{Holds: true})
	if err == nil {
		_, err = s.receive()
	}
	if err != nil {
		return nil, cmp.Or(v.loss(), err)
	}
	h := &Hold{visit: v, stream: s, ended: make(chan struct{})}
	go func() {
		defer close(h.ended)
		m, err := s.receive()
		h.err = err
		if err != nil && m.Error == "" {
			h.err = cmp.Or(v.loss(), err)
		}
		_ = s.Close()
	}()
	return h, nil
}

// Ended is closed after Release or Detach, or earlier if the job or the visit ends.
func (h *Hold) Ended() <-chan struct{} { return h.ended }

// Err waits for the end of the hold. It returns the reason, unless the caller has asked for it.
func (h *Hold) Err() error {
	<-h.ended
	return h.err
}

// Release ends the job with a status. It fails if the hold has ended before.
func (h *Hold) Release(status Status) error {
	return h.end(release{Status: status, AbortedBy: syscall.Signal(h.visit.abortedBy.Load())})
}

// Detach lets the job outlast its caller. It fails if the hold has ended before.
func (h *Hold) Detach() error { return h.end(release{Detaches: true}) }

func (h *Hold) end(r release) error {
	stop := h.visit.obeySignals()
	defer stop()
	h.stream.send(message{Release: &r})
	return h.Err()
}

// StatusOf returns the status that an exit code of the visit's last step stands for. The code alone
// cannot tell a signal from a task's own exit with that code.
func (v *Visit) StatusOf(code int) Status {
	last := v.lastStep.Load()
	if last != nil && last.ShellCode() == code && last.Signal != 0 {
		return Status{Signal: last.Signal}
	}
	return Status{Code: code}
}
