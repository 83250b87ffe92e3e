package fsm

import (
	"cmp"
	"fmt"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// completedText describes a successful end.
const completedText = "completed"

// rankEnded applies the end of a program that a host ran. A program that its world has asked to
// stop is Stopped, whatever its exit code.
func (s *State) rankEnded(w *world, slot Slot, present *record, reported *musterv1.Exit) {
	s.endRank(w, slot, present, asReported(w.rec, reported), true)
}

// rankVanished applies that a host no longer has a program, and has not reported its end.
func (s *State) rankVanished(w *world, slot Slot, present *record, why string) {
	s.endRank(w, slot, present, &musterv1.Exit{Failure: why, Lost: true}, false)
}

func (s *State) endRank(w *world, slot Slot, present *record, reported *musterv1.Exit, witnessed bool) {
	if lacksUser(w, reported) && !hasBegun(present) && w.rec.Stop == 0 && s.hostLacksUser(w, slot, present, reported) {
		return
	}
	refused := (reported.GetUnfit() || s.isUnwell(reported)) && !hasBegun(present) && w.rec.Stop == 0
	if refused && s.hostRefused(w, slot, present, reported) {
		return
	}
	s.cancelSpawn(w, present)
	first := clipExit(reported, maxLines) // stored if this is the first cause of the world's trouble; it has more lines
	exit := clipExit(reported, maxText)
	exit.Usage = s.keptUsage(reported)
	s.notePeak(w, exit.Usage)
	if refused && s.follows(unwellHostsAreSetAside) {
		first.Lost, first.Unwell, exit.Lost = true, true, true
	}
	if s.isUndoneStop(w, present, reported) {
		// With a failure it does not complete: a program may exit with 0 when it is asked to end.
		exit.Failure = cmp.Or(exit.Failure, "a restore has undone the stop that it had received")
		first.Failure, first.Ordered = exit.Failure, true
	}
	text := clip(s.describeEnd(w, exit))
	rec := present.clone()
	rec.setExit(exit)
	switch {
	case hasBegun(rec) && !rec.isAlive() && !isLost(rec):
	case s.isStopTarget(w, rec):
		what := fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
		s.blameLost(w, rec, first, what, witnessed)
		s.blameKilled(w, rec, first, what, reported.GetOrdered())
		s.blameProgram(w, rec, first)
		rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.stops[w.rec.Stop].rec.Reason)
		text = stoppedText(text)
	case text == completedText:
		rec.setHealth(musterv1.Health_HEALTH_COMPLETED, "")
	default:
		rec.setHealth(musterv1.Health_HEALTH_FAILED, text)
	}
	s.putEnded(w, slot, rec, text, first)
	if op, i := s.unreported(w.rec, rec.seat(), rec.order); op != nil {
		s.reportedLate(op, i, text)
	}
	s.orderRefused(w, rec.rank)
}

// isUndoneStop reports whether a run from before the last restore has ended by an order that this
// state has not given.
func (s *State) isUndoneStop(w *world, rec *record, exit *musterv1.Exit) bool {
	return s.follows(undoneStopsAreFree) && exit.GetOrdered() && rec.order < s.core.Epoch && !s.isStopTarget(w, rec)
}

// clipExit returns what the state stores of an exit, with at most that many bytes of last lines.
func clipExit(reported *musterv1.Exit, lines int) *musterv1.Exit {
	return &musterv1.Exit{
		Code: reported.GetCode(), Signal: reported.GetSignal(), Failure: clip(reported.GetFailure()), Lost: reported.GetLost(),
		LastLines: clipLines(reported.GetLastLines(), lines),
	}
}

// stoppedText describes the end of a program whose world was stopping.
func stoppedText(end string) string {
	if end == completedText {
		return "stopped"
	}
	return "stopped: " + end
}

// isLost reports whether the cluster gave a member up because it did not hear from it. Its host
// knows better how its program ended.
func isLost(rec *record) bool {
	return rec.health == musterv1.Health_HEALTH_EXPIRED || rec.health == musterv1.Health_HEALTH_CONNECTION_FAILURE
}

// memberEnded applies the report of a member that it has completed or failed. A member that its
// world has asked to stop is Stopped. Only its host can report that a program has completed.
func (s *State) memberEnded(w *world, slot Slot, present *record, r *musterv1.ProcReport) {
	failed := r.Health == musterv1.Health_HEALTH_FAILED
	hasCompleted := r.Health == musterv1.Health_HEALTH_COMPLETED && !present.isHosted()
	if present.role() != musterv1.Role_ROLE_WORKER || !present.isAlive() || !failed && !hasCompleted {
		return
	}
	rec := present.clone()
	text := completedText
	switch {
	case s.isStopTarget(w, rec):
		text = "stopped"
		rec.setHealth(musterv1.Health_HEALTH_STOPPED, s.stops[w.rec.Stop].rec.Reason)
	case failed:
		if text = "failed"; r.Cause != "" {
			text = clip("failed: " + w.quoteReason(r.Cause))
		}
		rec.setHealth(musterv1.Health_HEALTH_FAILED, text)
	default:
		rec.setHealth(musterv1.Health_HEALTH_COMPLETED, "")
	}
	s.putEnded(w, slot, rec, text, nil)
}

// putEnded stores a rank that has ended, with what follows from that.
func (s *State) putEnded(w *world, slot Slot, rec *record, text string, exit *musterv1.Exit) {
	s.replaceMember(w, slot, rec)
	s.gather(w, musterv1.Event_KIND_ENDED, rec, "on ", ": "+text)
	what := fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
	s.because(w, what)
	s.targetDone(w, rec.ref(), text)
	if rec.health == musterv1.Health_HEALTH_FAILED {
		s.noteCause(w, rec, exit, what)
		s.managerLost(rec, text)
	}
}

// managerLost stops the system if rec managed it.
func (s *State) managerLost(rec *record, what string) {
	if rec.mode() == musterv1.Mode_MODE_MANAGING_SYSTEM && s.core.Phase == musterv1.Phase_PHASE_RUNNING {
		s.stopEverything(0, fmt.Sprintf("%s, which manages the system, %s", rec.seat(), what))
	}
}

// wasNotStarted reports whether the host says that it could not start the program. The code alone
// does not: a script that misses a tool exits with the same.
func wasNotStarted(e *musterv1.Exit) bool {
	return e.GetFailure() != "" && (e.GetCode() == 126 || e.GetCode() == 127)
}

// describeEnd is describeExit, and also names the host if that has asked for the end. A program
// that saves and exits with a code of its own would otherwise seem to have failed by itself.
func (s *State) describeEnd(w *world, e *musterv1.Exit) string {
	text := describeExit(quotable(w.rec, e))
	if !s.follows(exitsNameTheirHost) || !e.GetLost() || e.Failure != "" || text == completedText || w.rec.Spec.GetReservedOnly() {
		return text
	}
	how, _, _ := strings.Cut(text, ": ")
	return how + " after it was stopped by its host" + text[len(how):]
}

// describeExit returns the rest of a sentence that begins with "rank 3".
func describeExit(e *musterv1.Exit) string {
	last := strings.TrimRight(e.GetLastLines(), "\n")
	last = last[strings.LastIndexByte(last, '\n')+1:]
	var text string
	switch {
	case wasNotStarted(e):
		return "could not be started: " + e.Failure
	case e.GetFailure() != "":
		text = "ended: " + e.Failure
	case e.GetSignal() != 0:
		text = "was ended by " + SignalName(e.Signal)
	case e.GetCode() == 0:
		return completedText
	default:
		text = fmt.Sprintf("exited with code %d", e.GetCode())
	}
	if last != "" {
		text += ": " + last
	}
	return text
}

// SignalName returns the name of a signal ("SIGKILL"), or its number.
func SignalName(n uint32) string {
	if name, ok := signalNames[n]; ok {
		return name
	}
	return fmt.Sprintf("signal %d", n)
}

// signalNames are those of Linux. They are stored in the state, so they must not depend on the
// platform.
var signalNames = map[uint32]string{
	1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 5: "SIGTRAP", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE", 9: "SIGKILL",
	10: "SIGUSR1", 11: "SIGSEGV", 12: "SIGUSR2", 13: "SIGPIPE", 14: "SIGALRM", 15: "SIGTERM", 24: "SIGXCPU", 25: "SIGXFSZ", 31: "SIGSYS",
}
