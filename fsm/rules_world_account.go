package fsm

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file keeps the account of a world's time, from its first hosts to its end.
//
// The ledger of a world has a mark on the cluster clock. The time before the mark is booked, and
// the time after it is pending. To book is to move the mark, and to add the distance to one part.
// So the parts always add up to the whole, whatever hosts report.
//
// Pending time gets its part from the event that ends it. The next step shows that it was work
// (rules_world_account_steps.go), and a failure that the program was stuck. Without a step,
// bookPending divides it into up to three spans:
//
//	mark ------------ last progress ---------- beginning of the stop ------------------ now
//	     the activity                 stuck                            restarting, mostly
//
// Readers do the same with a copy, so the account needs no log entries. They see the time since the
// last step as running, since the program may hang.
//
// If single ranks restart while others go on, the world counts as running. Like the cluster clock,
// the account stands still without a leader, and a restore resumes it from the file.
//
// Scripts: account_steps.txt, account_ranks.txt and account_jobs.txt.

const (
	activityRestarting = musterv1.Ledger_ACTIVITY_UNSPECIFIED
	activityWaiting    = musterv1.Ledger_ACTIVITY_WAITING
	activityStarting   = musterv1.Ledger_ACTIVITY_STARTING
	activityRunning    = musterv1.Ledger_ACTIVITY_RUNNING
)

// ledger is a copy of a world's ledger, which its methods change.
type ledger struct{ *musterv1.Ledger }

// updateLedger stores a changed copy of the ledger of w, which must have one.
func (s *State) updateLedger(w *world, change func(l ledger)) {
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { change(ledger{rec.Ledger}) })
}

// openLedger begins the account of w now. Earlier runs have done the steps up to doneStep.
func (s *State) openLedger(w *world, doneStep uint64) {
	if !s.follows(jobsKeepAccounts) || w.rec.Spec.GetExec() == nil {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Ledger = &musterv1.Ledger{BookedNs: s.core.ClockNs, Activity: w.activity(), DoneStep: doneStep}
	})
}

// openOlderLedgers begins the accounts of the worlds that have started under older rules. Those
// rules knew only how long a world ran, so that time counts as running.
func (s *State) openOlderLedgers() {
	if !s.follows(jobsKeepAccounts) {
		return
	}
	for _, w := range s.worldsFrom("") {
		ranMs := uint64(max(s.runTime(w.rec), 0) / millisecond)
		hasStarted := w.places.Len() > 0 || ranMs > 0
		if hasStarted && w.rec.Ledger == nil && w.rec.Spec.GetExec() != nil {
			s.openLedger(w, w.rec.EarlierStep)
			s.updateLedger(w, func(l ledger) { l.Charged = account{partRunning: ranMs}.message() })
			s.trackActivity(w)
		}
	}
}

// trackActivity notes that w has started, has begun to stop, or has changed its activity. It runs
// whenever w is settled.
func (s *State) trackActivity(w *world) {
	switch before := w.rec.Ledger; {
	case before == nil:
		if w.places.Len() > 0 {
			s.openLedger(w, 0)
		}
	case w.rec.Stop != 0:
		// The time stays pending, since the last steps and the final cause arrive during the stop.
		if before.StopNs == 0 {
			s.updateLedger(w, func(l ledger) {
				l.StopNs = nonZero(s.core.ClockNs)
				l.StopEndsStuckTime = s.follows(stopsEndStuckTime)
			})
		}
	case w.activity() != before.Activity:
		s.updateLedger(w, func(l ledger) {
			l.bookPending(w.rec, s.core.ClockNs)
			l.Activity = w.activity()
		})
	}
}

// activity returns what w does, apart from any stop.
func (w *world) activity() musterv1.Ledger_Activity {
	wasRunning := w.rec.Ledger.GetActivity() == activityRunning
	switch {
	case wasRunning && w.alive.all > 0:
		return activityRunning
	case w.rec.PausedUntilNs != 0:
		return activityRestarting
	case len(w.vacant) > 0 || w.places.Len() == 0:
		return activityWaiting
	case wasRunning || hasStarted(w.rec.Condition):
		return activityRunning
	}
	return activityStarting
}

// bookEpisode books the end of an attempt. Call it while w still has its stop and its cause.
func (s *State) bookEpisode(w *world) {
	if w.rec.Ledger == nil {
		return
	}
	s.updateLedger(w, func(l ledger) {
		othersGoOn := w.rec.Restarting != musterv1.RestartPolicy_RANKS_ALL && w.alive.all > 0
		if !othersGoOn {
			l.bookPending(w.rec, s.core.ClockNs)
			l.Activity = activityRestarting
			l.DoneStep = max(l.DoneStep, l.Reporter.GetStep())
			l.Reporter = nil
		}
		l.StopNs = 0
	})
}

// pendingMs returns the time from the mark to a moment, or 0 if that moment is booked already.
func (l ledger) pendingMs(untilNs int64) uint64 {
	return uint64(max(untilNs/millisecond-l.BookedNs/millisecond, 0))
}

// book moves the mark to a moment. The parts must add up to pendingMs.
func (l ledger) book(parts account, untilNs int64) {
	l.Uncharged = accountOf(l.Uncharged).plus(parts).message()
	l.BookedNs = max(l.BookedNs, untilNs)
}

// bookAs books the time up to a moment as one part.
func (l ledger) bookAs(part timePart, untilNs int64) {
	var parts account
	parts[part] = l.pendingMs(untilNs)
	l.book(parts, untilNs)
}

// bookPending books the time of a world up to a moment, with no step that would explain it.
func (l ledger) bookPending(rec *musterv1.WorldRecord, untilNs int64) {
	stopNs := min(cmp.Or(l.StopNs, untilNs), untilNs)
	duringStop := l.partOfStop(rec)
	l.bookAs(l.partOfActivity(), min(l.stuckSince(rec), stopNs))
	l.bookAs(partStuck, stopNs)
	l.bookAs(duringStop, untilNs)
}

// partOfActivity returns the part of pending time in which nothing has failed.
func (l ledger) partOfActivity() timePart {
	awaitsFirstStep := l.DoneStep > 0 && !l.Reporter.GetHasStepped()
	switch {
	case l.Activity == activityRestarting:
		return partRestarting
	case l.Activity == activityWaiting:
		return partWaiting
	case l.Reporter.GetIsSaving():
		return partSaving
	case l.Activity == activityStarting || awaitsFirstStep:
		return partStarting
	}
	return partRunning
}

// partOfStop returns the part of the time in which the ranks of a world end.
func (l ledger) partOfStop(rec *musterv1.WorldRecord) timePart {
	savesAfterSignal := l.Reporter.GetIsSaving() && l.BookedNs >= l.StopNs
	switch {
	case savesAfterSignal:
		return partSaving
	case rec.End == nil || rec.Dismissed:
		return partRestarting
	case stopsForFailure(rec) && l.StopEndsStuckTime: // the failure has been noticed
		return partRestarting
	case stopsForFailure(rec):
		return partStuck
	}
	return l.partOfActivity()
}

// stuckSince returns the last progress of a world that has failed or stalled. It returns maxClock
// for any other world, and if that moment is unknown, as for the crash of a program without steps.
func (l ledger) stuckSince(rec *musterv1.WorldRecord) int64 {
	hasFailed, isStalled := stopsForFailure(rec), l.isStalled(rec)
	isInTrouble := hasFailed || isStalled
	switch {
	case l.Activity != activityRunning || !isInTrouble:
		return maxClock
	case l.Reporter.GetHasStepped():
		return l.BookedNs
	case isStalled:
		return rec.Stalled.SinceNs
	}
	return cmp.Or(rec.LostSinceNs, maxClock)
}

// isStalled reports whether a rank was named for a stall, and no progress was booked since then.
func (l ledger) isStalled(rec *musterv1.WorldRecord) bool {
	return rec.Stalled.GetNamed() && l.BookedNs <= rec.Stalled.FirstNs
}

// stopsForFailure reports whether the ranks of a world end because something has failed.
func stopsForFailure(rec *musterv1.WorldRecord) bool {
	return rec.Stop != 0 && rec.FirstCause != nil && restartBeginsTrouble(rec.FirstCause.Fault)
}

// unchargedAccount returns the time of a world since its places last changed. It needs a ledger.
func unchargedAccount(rec *musterv1.WorldRecord, nowNs int64) account {
	l := ledger{proto.CloneOf(rec.Ledger)}
	l.bookPending(rec, nowNs)
	return accountOf(l.Uncharged)
}

// timeAccount returns the account of a living or ended world; nil if it has none.
func timeAccount(rec *musterv1.WorldRecord, nowNs int64) *musterv1.TimeAccount {
	if rec.Ledger == nil {
		return rec.Totals.GetAccount()
	}
	return accountOf(rec.Ledger.Charged).plus(unchargedAccount(rec, nowNs)).message()
}

// chargeAccount adds the account of w to the usage of its owner. Call it before the allocation of w
// changes. It is apart from chargeUsage, which also runs at a failure, when time must stay pending.
func (s *State) chargeAccount(w *world) { s.chargeAccountUntil(w, s.core.ClockNs) }

// chargeKnownAccount is chargeAccount, but leaves pending the time that a step or the end of a stop
// will explain.
func (s *State) chargeKnownAccount(w *world) {
	l := w.rec.Ledger
	untilNs := min(cmp.Or(l.GetStopNs(), maxClock), s.core.ClockNs)
	if l.GetDoneStep() > 0 || l.GetReporter().GetHasStepped() {
		untilNs = l.BookedNs
	}
	s.chargeAccountUntil(w, untilNs)
}

func (s *State) chargeAccountUntil(w *world, untilNs int64) {
	before := w.rec.Ledger
	isCharged := before.GetBookedNs() == untilNs && before.GetUncharged() == nil
	if before == nil || isCharged {
		return
	}
	then := calendar{clockNs: untilNs, wallMs: s.core.WallMs - (s.core.ClockNs-untilNs)/millisecond}
	for _, u := range then.unchargedGPUAccounts(w.rec, w.allocation) {
		s.recordUsage(u)
	}
	s.updateLedger(w, func(l ledger) {
		l.bookPending(w.rec, untilNs)
		l.Charged = addAccounts(l.Charged, l.Uncharged)
		l.Uncharged = nil
	})
}

// unchargedGPUAccounts returns the uncharged account of a world times its GPUs, with one record for
// each day. A ledger has no dates, so all those days get the same shares.
func (c calendar) unchargedGPUAccounts(rec *musterv1.WorldRecord, allocation Room) (days []*musterv1.Usage) {
	if rec.Ledger == nil || allocation.GPUs == 0 || OnlyReserved(rec.Spec) {
		return nil
	}
	left := unchargedAccount(rec, c.clockNs)
	for day, ms := range c.lastDays(int64(left.total())) {
		parts := left.take(uint64(ms))
		for part := range parts {
			parts[part] *= uint64(allocation.GPUs)
		}
		days = append(days, &musterv1.Usage{Day: day, Team: rec.Team, Owner: rec.Owner, GpuAccount: parts.message()})
	}
	return days
}

// fitsLedger reports whether a ledger, which may be nil, is within its bounds.
func (s *State) fitsLedger(l *musterv1.Ledger) bool {
	return s.arePast(l.GetBookedNs(), l.GetStopNs()) &&
		fits(l.GetCharged(), 0) &&
		fits(l.GetUncharged(), 0) &&
		fits(l.GetReporter(), 0) &&
		len(l.ProtoReflect().GetUnknown()) <= MaxName
}
