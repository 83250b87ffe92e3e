package batchnode

import (
	"errors"
	"slices"
	"syscall"
	"time"
)

// If the script exits with a code other than 0, the cause is the earliest failed task that still
// counts. A failure stops counting when a step that began after it succeeds, unless the script
// exits with the code of the failed step. No task is blamed after a stop, or if the head gave up.
//
// For example, step 0 fails with 7, and step 1 then succeeds. If the script exits with 7, the task
// of step 0 is the cause. If it exits with 1, the script itself is.
//
// An allocation has the status of its caller instead. There only a step with that very code counts,
// since a person may have tried many. Without one, the cause lies with the caller, and on no host.

// failure is a step in which a task has failed.
type failure struct {
	culprit
	at   time.Time
	code int // the exit code of srun
	// outlived means that a later step has succeeded, so the script may have expected this failure.
	outlived bool
}

func (f failure) wasKilled() bool { return f.code == signalExit+int(syscall.SIGKILL) }

// noteOutcome records a failed step. After a success, it marks earlier failures as outlived.
func (h *head) noteOutcome(began time.Time, o outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.ending.Err() != nil: // tasks that end with the job are no cause
	case o.Culprit != nil:
		// The new failure replaces the outlived failures that have the same code.
		h.failures = slices.DeleteFunc(h.failures, func(f failure) bool { return f.outlived && f.code == o.Code })
		h.failures = append(h.failures, failure{culprit: *o.Culprit, at: time.Now().Add(-o.Culprit.Ago), code: o.Code})
		slices.SortStableFunc(h.failures, func(a, b failure) int { return a.at.Compare(b.at) })
		h.failures = h.failures[:min(len(h.failures), maxFailures)]
	case o.Code == 0:
		for i, f := range h.failures {
			h.failures[i].outlived = f.outlived || f.at.Before(began)
		}
	}
}

// maxFailures bounds the failed steps that the head remembers.
const maxFailures = 256

// endingAfter returns how the head exits. If the cause is a task on a worker, that worker must exit
// first, so that the cluster blames its host. The head then waits for the cluster's stop.
func (h *head) endingAfter(script Status) Ending {
	h.mu.Lock()
	gaveUp := h.gaveUp
	// An outlived failure still counts if the script exits with its code, as after a cleanup.
	counts := func(f failure) bool { return script.Code != 0 && (!f.outlived || f.code == script.Code) }
	if h.batch.IsAllocation {
		counts = func(f failure) bool { return f.code == script.ShellCode() }
	}
	first := slices.IndexFunc(h.failures, counts)
	h.mu.Unlock()
	switch {
	case h.stopped.Err() != nil:
		return Ending{Status: script}
	case gaveUp != "":
		return failedEnding(errors.New(gaveUp))
	case first < 0 && h.batch.IsAllocation && !script.isSuccess():
		return h.blameCaller(script)
	case first < 0:
		return Ending{Status: script}
	}
	f := h.failures[first] // needs no lock: the list is fixed once the node is ending
	end := Ending{Status: script, Failure: f.Text, Lines: f.Lines}
	if h.batch.IsAllocation {
		end.Lines = nil // the output is only for its caller
	}
	isOnWorker := f.Node > 0 && f.Node < len(h.links)
	if !isOnWorker {
		return end
	}
	// A worker that is out of memory dies just after its task. Its exit then has the better cause.
	if h.links[f.Node].IsClosed() && !f.wasKilled() {
		return end
	}
	h.blamed = &f
	go h.links[f.Node].control.send(message{Blame: &end})
	select {
	case <-h.stopped.Done():
		return stoppedEnding
	case <-time.After(patience):
		return end
	}
}
