package fsm

import (
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// newCause returns a cause that lies in no rank.
func (s *State) newCause(fault musterv1.Cause_Fault, text string) *musterv1.Cause {
	return &musterv1.Cause{Text: clip(text), Fault: fault, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs, Number: s.core.Number}
}

// blame replaces the first cause of w's trouble.
func (s *State) blame(w *world, cause *musterv1.Cause) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.FirstCause = cause })
}

// blameHost corrects the cause of w's trouble: a host is lost that was silent before the trouble
// began. Programs elsewhere then failed because they had lost their connection. It may save a world
// that would have ended.
func (s *State) blameHost(w *world, h *host, text string) {
	causeIn := func(w *world) *musterv1.Cause {
		return &musterv1.Cause{Rank: s.firstRankOn(w, h), Machine: h.name, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST}
	}
	if s.followsSilence(w.rec.FirstCause, h) {
		s.correctCause(w, h, causeIn(w))
	}
	r := s.sharingRole(w.rec)
	if r == nil || w.rec.RunningSinceNs == 0 { // no program can have missed it
		return
	}
	isResult := func(c *musterv1.Cause) bool { return s.followsSilence(c, h) }
	for _, peer := range r.job.worlds() {
		if peer == w {
			continue
		}
		if s.refund(peer, isResult); peer.rec.Stop != 0 && isResult(peer.rec.FirstCause) {
			s.correctCause(peer, h, causeIn(peer))
		}
	}
	if s.followsSilence(r.job.rec.FirstCause, h) {
		s.blameJobOnHost(r, w, causeIn(w))
	}
}

// followsSilence reports whether c, which may be nil, is a failure of a program since the last
// report of h.
func (s *State) followsSilence(c *musterv1.Cause, h *host) bool {
	return c != nil && c.Fault == musterv1.Cause_FAULT_UNSPECIFIED && c.AtNs >= s.lastReport.at(h.slot)
}

// blameLost corrects the cause of w's trouble: a rank ended through the fault of its host, as in a
// shutdown. Programs elsewhere then failed because they had lost their connection, and only their
// hosts were faster to report it. A host that has witnessed the end claims the fault only if it had
// asked the program to end before the episode did.
func (s *State) blameLost(w *world, rec *record, exit *musterv1.Exit, text string, witnessed bool) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if !s.follows(shutdownTakesTheBlame) || h == nil || op == nil ||
		w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED || s.faultOf(w, rec, exit) != musterv1.Cause_FAULT_HOST {
		return
	}
	if op.targets[i].Accepted && !witnessed {
		return // it still ran when the episode began, and nothing shows that it was ending already
	}
	cause := &musterv1.Cause{Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text), Fault: musterv1.Cause_FAULT_HOST}
	if c.GetExit() != nil && c.Fault == musterv1.Cause_FAULT_UNSPECIFIED {
		s.correctCause(w, h, cause)
	}
	if r := s.sharingRole(w.rec); r != nil && r.job.rec.FirstCause.GetExit() != nil {
		s.blameJobOnHost(r, w, proto.CloneOf(cause))
	}
}

// blameKilled corrects the cause of w's trouble: a rank was killed, and not because the episode
// asked it to end. Programs elsewhere then failed because they had lost their connection, and only
// their hosts were faster to report it. Those may belong to other worlds of its job.
func (s *State) blameKilled(w *world, rec *record, exit *musterv1.Exit, text string, ordered bool) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	op, i := s.openTarget(w, rec.ref())
	if h == nil || op == nil || w.rec.Restarting == musterv1.RestartPolicy_RANKS_FAILED {
		return
	}
	const killed = 128 + 9
	if t := op.targets[i]; t.Accepted && (exitCode(exit) != killed || s.core.ClockNs >= t.DueNs+s.timeoutOf(op, i, w)) {
		return // it crashed while it ended, or its host killed it because it did not
	}
	if wasKilled(exit) && c.GetFault() == musterv1.Cause_FAULT_UNSPECIFIED && c.GetExit().GetCode() != 0 && !wasKilled(c.Exit) {
		s.correctCause(w, h, &musterv1.Cause{Rank: rec.rank, Machine: rec.machine(), Exit: exit, Text: clip(text)})
	}
	if wasKilled(exit) || !ordered && exitCode(exit) < 128 { // a released agent does not report what was ordered
		s.blameJobOnCrash(w, rec, exit, text)
	}
}

// blameProgram corrects the cause of w's trouble: a rank could not be started, but the exit of
// another one shows that the program has run there. Without a restart policy it must not run again.
func (s *State) blameProgram(w *world, rec *record, exit *musterv1.Exit) {
	c, h := w.rec.FirstCause, s.hostOf(w, rec.rank)
	if isMissing(c) && h != nil && !s.isRestarted(w.rec) && exit.Failure == "" {
		s.correctCause(w, h, &musterv1.Cause{Rank: c.Rank, Machine: c.Machine, Exit: c.Exit, Text: c.Text})
	}
}

// wasKilled reports whether a program was ended by a signal that no lost connection leads to.
func wasKilled(exit *musterv1.Exit) bool {
	switch signalNames[max(exitCode(exit), 128)-128] {
	case "SIGKILL", "SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE":
		return true
	}
	return false
}

// correctCause replaces the first cause of w by one that lies on host h, which may be nil.
// It decides anew how w goes on, unless somebody has asked for its end.
func (s *State) correctCause(w *world, h *host, cause *musterv1.Cause) {
	c := w.rec.FirstCause
	follows := w.rec.Stop != 0 && !w.rec.EndAsked && (w.rec.End == nil || proto.Equal(w.rec.End, s.judge(w)))
	if other := s.hostOf(w, c.Rank); other != nil && other != h {
		s.withdrawFailure(other, w, c.AtNs)
	}
	if h != nil {
		s.noteFailure(h, w, cause)
	}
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
		if w.rec.Preemption != nil && !w.rec.Spec.GetPreemptible() { // its room was claimed only because it was ending
			s.setPreemption(w, nil)
		}
	}
	s.setCondition(w, status, cause.Text)
}

// firstRankOn returns the first rank of w on a host.
func (s *State) firstRankOn(w *world, h *host) uint32 {
	for _, p := range h.places {
		if p.World == w.rec.World {
			from, _ := RanksOf(w.rec, p.Place)
			return from
		}
	}
	return 0
}
