package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// An attempt is one run of all ranks of a world. Its first failure begins an episode: ranks end,
// and the next attempt begins, or the world ends. An episode is a stop operation that ends ranks
// and not always their world, so both have the same orders and deadlines.

const (
	// keptWithoutPolicy is how long a lost host keeps its ranks if its world is not restarted.
	keptWithoutPolicy = 30 * second
	// pausesLived is how many times its pause an attempt must live, so that the next pause is the
	// first one again.
	pausesLived = 10

	maxGiveUpOn  = 256 // exit codes
	maxPhases    = 16
	maxPhaseName = 64 // bytes
)

// heal begins an episode if a rank of w has failed, or if it was lost and had time to return.
func (s *State) heal(w *world) {
	if w.rec.Stop != 0 || !stopsOnFailure(w.rec.Spec) {
		return
	}
	if (w.lost > 0) != (w.rec.LostSinceNs != 0) {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) {
			if rec.LostSinceNs = 0; w.lost > 0 {
				rec.LostSinceNs = nonZero(s.core.ClockNs)
			}
		})
	}
	at, isLost := s.lostDeadline(w)
	switch {
	case w.failed > 0 || isLost && s.core.ClockNs >= at:
		s.beginEpisode(w, false)
	case isLost:
		s.timer(Timer{AtNs: at, Kind: TimerLost, ID: w.rec.Generation})
	}
}

// lostDeadline returns when the lost ranks of w count as failed; ok is false if there are none, or
// if only its eviction timeout decides.
//
// A program that makes steps is left alone: then only the way to the host is cut.
func (s *State) lostDeadline(w *world) (atNs int64, ok bool) {
	spec := w.rec.Spec
	if w.rec.LostSinceNs == 0 || w.rec.Stop != 0 || spec.GetExec() == nil || spec.GetRestart() == nil && w.hostless == 0 {
		return 0, false
	}
	wait := int64(keptWithoutPolicy)
	if spec.GetRestart() != nil {
		wait = 0
	}
	if spec.ReplaceAfterNs != nil {
		wait = *spec.ReplaceAfterNs
	}
	if w.hostless == 0 { // a program is silent; its host may be lost as well, and expire soon
		wait = max(wait, w.rec.Timeouts.LeaseNs)
	}
	return max(w.rec.LostSinceNs+wait, w.nextStepNs()), true
}

// nextStepNs returns the time by which the program of w must report another step to count as
// progressing; 0 if it reports no steps.
func (w *world) nextStepNs() int64 {
	if w.rec.StepNs == 0 {
		return 0
	}
	return w.rec.StepNs + max(3*w.rec.StepTimeNs, 2*w.rec.Timeouts.ReportIntervalNs)
}

// beginEpisode ends what must end before the next attempt. With allFailed that is every rank that
// still runs.
func (s *State) beginEpisode(w *world, allFailed bool) {
	e := ending{world: w, end: s.judge(w), allFailed: allFailed, notBeforeNs: s.leasesEnd(w)}
	if e.end == nil {
		e.restarting = s.ranksToRenew(w)
	}
	s.beginStop([]ending{e}, false, 0, w.rec.FirstCause.GetText())
}

// leasesEnd returns when the hosts of w are lost if they are silent. An episode does not give up
// their ranks earlier, so that blameHost can correct its cause.
func (s *State) leasesEnd(w *world) (atNs int64) {
	for _, p := range w.places.Values() {
		if h := s.hostAt(p.Host); s.hostRecord(h).isAlive() {
			atNs = max(atNs, s.lastReport.at(h.slot)+s.hostRecord(h).timeouts.GetLeaseNs())
		}
	}
	return atNs
}

// newCause returns a cause that lies in no rank.
func (s *State) newCause(fault musterv1.Cause_Fault, text string) *musterv1.Cause {
	return &musterv1.Cause{Text: clip(text), Fault: fault, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs, Number: s.core.Number}
}

// ranksToRenew returns which ranks of w start again by its policy. All do if rank 0 needs another
// host, since they must meet there.
func (s *State) ranksToRenew(w *world) musterv1.RestartPolicy_Ranks {
	h := s.hostOf(w, 0)
	if h == nil || !s.hostRecord(h).isAlive() || h.isDraining() || s.masterMoved(w) {
		return musterv1.RestartPolicy_RANKS_ALL
	}
	return w.rec.Spec.GetRestart().GetRanks()
}

// mustMove reports whether a rank must end although the others go on: it is stalled or silent, or
// its host is drained.
func (s *State) mustMove(w *world, rank uint32) bool {
	c := w.rec.FirstCause
	return s.hostOf(w, rank).isDraining() || c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && c.GetMachine() != "" && c.GetRank() == rank
}

// limitFinish notes since when a rank of w has completed, if that limits the time of the others.
func (s *State) limitFinish(w *world) {
	if w.rec.Spec.GetFinishWithinNs() == 0 || (w.completed > 0) == (w.rec.CompletedSinceNs != 0) {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.CompletedSinceNs = 0; w.completed > 0 {
			rec.CompletedSinceNs = nonZero(s.core.ClockNs)
		}
	})
	s.finishTimer(w)
}

func (s *State) finishTimer(w *world) {
	if at, ok := s.worldDeadline(w, TimerFinish); ok {
		s.timer(Timer{AtNs: at, Kind: TimerFinish, ID: w.rec.Generation})
	}
}

// finishLate begins an episode because some ranks of w have not completed in time.
func (s *State) finishLate(w *world) {
	var late []uint32
	for rank, slot := range w.members.from(0) {
		if s.recs.at(slot).health != musterv1.Health_HEALTH_COMPLETED {
			late = append(late, rank)
		}
	}
	s.blame(w, s.newCause(musterv1.Cause_FAULT_UNSPECIFIED,
		fmt.Sprintf("%s had not completed %v after the first rank", printRanks(late), nanoseconds(w.rec.Spec.FinishWithinNs))))
	s.beginEpisode(w, true)
}

// judge returns how w ends after its first cause; nil if it starts again.
func (s *State) judge(w *world) *musterv1.Condition {
	policy, cause := w.rec.Spec.GetRestart(), w.rec.FirstCause
	text := cause.GetText()
	switch code := exitCode(cause.GetExit()); {
	case policy == nil:
	case cause.GetFault() != musterv1.Cause_FAULT_UNSPECIFIED:
		return nil
	case w.rec.Attempt == 1 && (code == 126 || code == 127):
	case slices.Contains(policy.GiveUpOn, code):
		text = fmt.Sprintf("exit code %d ends it: %s", code, text)
	case w.restartsUsed() < policy.MaxRestarts:
		return nil
	case policy.MaxRestarts > 0:
		text = fmt.Sprintf("gave up after %s: %s", plural(policy.MaxRestarts, "restart"), s.printCauses(w))
	}
	return &musterv1.Condition{Status: musterv1.Status_STATUS_FAILED, Reason: clip(text)}
}

// exitCode returns the exit code as a shell has it: 128 plus the signal that ended a program.
func exitCode(exit *musterv1.Exit) uint32 {
	if exit.GetSignal() != 0 {
		return 128 + exit.Signal
	}
	return exit.GetCode()
}

// restartsUsed returns the restarts that count. None does after an attempt that has gone further
// than those before.
func (w *world) restartsUsed() uint32 {
	if w.rec.Step > w.rec.EarlierStep {
		return 0
	}
	return w.rec.Restarts
}

// printCauses returns the cause that a world gives up for, and whether the earlier ones were the
// same.
func (s *State) printCauses(w *world) string {
	first := w.rec.FirstCause
	for _, c := range w.rec.EarlierCauses {
		if c.Fault == musterv1.Cause_FAULT_UNSPECIFIED && c.Text != first.Text {
			return "the last attempt ended because " + first.Text
		}
	}
	return "each attempt ended because " + first.Text
}

// blame replaces the first cause of w's trouble.
func (s *State) blame(w *world, cause *musterv1.Cause) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FirstCause = cause })
}

// blameHost corrects the cause of w's trouble: a host is lost that was silent before the trouble
// began. Programs elsewhere then failed because they had lost their connection. It may save a world
// that would have ended.
func (s *State) blameHost(w *world, h *host, text string) {
	c := w.rec.FirstCause
	if c == nil || c.Fault != musterv1.Cause_FAULT_UNSPECIFIED || c.AtNs < s.lastReport.at(h.slot) {
		return
	}
	s.correctCause(w, h, &musterv1.Cause{Rank: s.firstRankOn(w, h), Machine: h.name, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST})
}

// blameKilled corrects the cause of w's trouble: a rank was killed, and not because the episode
// asked it to end. Programs elsewhere then failed because they had lost their connection, and only
// their hosts were faster to report it.
func (s *State) blameKilled(w *world, rec *record, exit *musterv1.Exit, text string) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if h == nil || op == nil || !wasKilled(exit) || w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED ||
		c.GetFault() != musterv1.Cause_FAULT_UNSPECIFIED || c.GetExit().GetCode() == 0 || wasKilled(c.Exit) {
		return
	}
	const killed = 128 + 9
	if t := op.targets[i]; t.Accepted && (exitCode(exit) != killed || s.core.ClockNs >= t.DueNs+s.procTimeout(op.rec.ProcTimeoutNs, w)) {
		return // it crashed while it ended, or its host killed it because it did not
	}
	s.correctCause(w, h, &musterv1.Cause{Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text)})
}

// wasKilled reports whether a program was ended by a signal that no lost connection leads to.
func wasKilled(exit *musterv1.Exit) bool {
	switch signalNames[max(exitCode(exit), 128)-128] {
	case "SIGKILL", "SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE":
		return true
	}
	return false
}

// correctCause replaces the first cause of w's trouble by another one, which lies on host h. It
// decides anew how w goes on, unless somebody has asked for its end.
func (s *State) correctCause(w *world, h *host, cause *musterv1.Cause) {
	c := w.rec.FirstCause
	follows := w.rec.Stop != 0 && !w.rec.EndAsked && (w.rec.End == nil || proto.Equal(w.rec.End, s.judge(w)))
	if other := s.hostOf(w, c.Rank); other != nil && other != h {
		s.withdrawFailure(other, w, c.AtNs)
	}
	s.noteFailure(h, w, cause.Text)
	cause.AtNs, cause.AtUnixMs, cause.Number = c.AtNs, c.AtUnixMs, c.Number
	s.blame(w, cause)
	if !follows {
		return
	}
	end := s.judge(w)
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		if rec.End = end; end != nil {
			rec.Restarting = musterv1.RestartPolicy_RANKS_UNSPECIFIED
		} else if rec.Restarting == musterv1.RestartPolicy_RANKS_UNSPECIFIED {
			rec.Restarting = musterv1.RestartPolicy_RANKS_ALL
		}
	})
	status := musterv1.Status_STATUS_STOPPING
	if end == nil {
		status = musterv1.Status_STATUS_RESTARTING
	}
	s.setCondition(w, status, cause.Text)
}

// firstRankOn returns the first rank of w on a host.
func (s *State) firstRankOn(w *world, h *host) uint32 {
	for _, p := range h.places {
		if p.World == w.rec.World {
			from, _ := ranksOf(w.rec.Spec, p.Place)
			return from
		}
	}
	return 0
}
