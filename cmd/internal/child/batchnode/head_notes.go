package batchnode

import (
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
)

// The file with the script's standard error says why Muster has ended the job:
//
//	END                                       WRITER
//	a stop, by the cluster or the host        the head, when it gets the signal
//	another node has run out of memory        the head, since that is the reason of its stop
//	the job cancels itself, or loses a link   the head, when it gives up
//	the head is killed, as for its memory     its keeper

// announceStop writes the reason of the stop, once.
func (h *head) announceStop() {
	if h.hasAnnounced {
		return
	}
	h.hasAnnounced = true
	reason, _ := h.stopReason.Load().(string)
	h.noteCancellation(reason)
	// In a shutdown of the machine the signal comes without a reason, which only the keeper finds.
	h.keeper.report(keeper.Report{StopIsExplained: reason != ""})
}

// explainLateStop announces a stop that came after the end of the script. It omits one that only
// answers the failure of a task, which srun has printed. But srun cannot say why a task was killed.
func (h *head) explainLateStop() {
	switch {
	case h.stopped.Err() == nil:
	case h.blamed != nil && !h.blamed.wasKilled():
		h.keeper.report(keeper.Report{StopIsExplained: true})
	default:
		h.announceStop()
	}
}

// noteCancellation writes Slurm's line about a stopped job, which tools look for.
func (h *head) noteCancellation(reason string) {
	h.output.notef("%s", h.cancellation("JOB "+h.cfg.JobID, reason))
}

// cancellation returns that line for a subject such as "JOB 7" or "STEP 7.0".
func (h *head) cancellation(subject, reason string) string {
	due := ""
	if h.atTimeLimit.Load() {
		due = " DUE TO TIME LIMIT"
	}
	reason = keeper.ForBatchScript(reason)
	return fmt.Sprintf("*** %s ON %s CANCELLED AT %s%s *** %s",
		subject, h.cfg.Own.Name, time.Now().Format("2006-01-02T15:04:05"), due, reason)
}

// countedStep counts a step among the receivers of a warning, except while it awaits its image.
type countedStep struct {
	total *atomic.Int64
	own   int64
}

func (c *countedStep) setRunning(runs bool) {
	was := c.own
	c.own = 0
	if runs {
		c.own = 1
	}
	c.total.Add(c.own - was)
}

// noteMissedWarning says that the signal of --signal has found no receiver.
func (h *head) noteMissedWarning(s syscall.Signal) {
	why := "no step of srun was running: start the program with srun, or signal the script with --signal=B:…"
	if h.batch.WarnsScript {
		why = "the script had not started: raise --time"
	}
	h.output.notef("warning: nobody got %s before the time limit, since %s", unix.SignalName(s), why)
}

// noteFatalWarning says so if the script has died of the signal of --signal.
func (h *head) noteFatalWarning(script Status) {
	warning := syscall.Signal(h.warning.Load())
	if warning != 0 && script.ShellCode() == signalExit+int(warning) {
		h.output.notef("%s, which warns of the time limit (--signal), has ended the job", unix.SignalName(warning))
	}
}
