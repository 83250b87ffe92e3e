package fsm

import (
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file books the steps and saves of a program in the ledger of its world
// (rules_world_account.go).
//
// One run stands for the world: its reporter. That is the lowest running rank with steps, since
// many programs report or save only in rank 0. The reports of other ranks change no ledger.
//
// The time between two reports of that run is divided in this order:
//
//	starting    up to the first step of the run, unless another rank was making steps
//	saving      as much as the host has counted in the phase "save"
//	repeated    of the rest, the share of the steps that an earlier run has done
//	productive  all that is left, which includes phases such as an evaluation
//
// Steps that go back within a run are taken for a counter that begins anew, as in each epoch. Such
// numbers prove no repetition.

// bookProgress books the progress of a rank. rec and w must not have received the report yet. times
// is nil if the agent is older.
func (s *State) bookProgress(w *world, rec *record, p *musterv1.Progress, times *musterv1.RunTimes) {
	stored := ledger{w.rec.Ledger}
	if stored.GetActivity() != activityRunning && stored.GetActivity() != activityStarting {
		return
	}
	s.bookStall(w, p.AtNs)
	isReporter := stored.Reporter.GetOrder() == rec.order
	if isReporter && !hasAdvanced(stored.Reporter, rec, p, times) {
		return
	}
	if !isReporter && !s.becomesReporter(w, rec, p, times) {
		return
	}
	s.updateLedger(w, func(l ledger) {
		from := l.Reporter
		if !isReporter || !from.GetHasStepped() {
			from = s.bookStart(w, l, rec, p, times)
		}
		l.bookSteps(from, p, times)
	})
}

// bookStall books the stall of w, if it has one that a sign of life at some moment has ended.
func (s *State) bookStall(w *world, atNs int64) {
	stored := ledger{w.rec.Ledger}
	if stored.Ledger != nil && stored.isStalled(w.rec) && atNs > w.rec.Stalled.FirstNs {
		s.updateLedger(w, func(l ledger) { l.bookPending(w.rec, atNs) })
	}
}

// hasAdvanced reports whether the reporter has made progress. A report may also bring a warning, or
// repeat the last step after a restart of the agent.
func hasAdvanced(last *musterv1.Ledger_Reporter, rec *record, p *musterv1.Progress, times *musterv1.RunTimes) bool {
	return p.Step != last.GetStep() ||
		p.Phase != rec.extras().progress.GetPhase() ||
		times.GetSavingMs() > last.GetSavingMs()
}

// becomesReporter reports whether a rank replaces the reporter of w, if there is one.
func (s *State) becomesReporter(w *world, rec *record, p *musterv1.Progress, times *musterv1.RunTimes) bool {
	reporter := w.rec.Ledger.Reporter
	if p.Step == 0 {
		hasSaved := p.Phase == PhaseSave || times.GetSavingMs() > 0
		return hasSaved && !reporter.GetHasStepped() && !s.reporterRuns(w)
	}
	return !reporter.GetHasStepped() || rec.rank < reporter.Rank || !s.reporterRuns(w)
}

// reporterRuns reports whether w has a reporter that has neither ended nor been lost.
func (s *State) reporterRuns(w *world) bool {
	reporter := w.rec.Ledger.Reporter
	_, rec := s.lookup(id.Worker(w.rec.World, reporter.GetRank()))
	if reporter == nil || !rec.isRunning() || rec.order != reporter.Order {
		return false
	}
	return rec.isAlive() || !hasBegun(rec)
}

// bookStart books the time before the first step of a run that is or becomes the reporter. It
// returns the step and the saving time that the run had at the mark.
func (s *State) bookStart(
	w *world, l ledger, rec *record, p *musterv1.Progress, times *musterv1.RunTimes,
) *musterv1.Ledger_Reporter {
	former := l.Reporter
	from := &musterv1.Ledger_Reporter{Rank: rec.rank, Order: rec.order, HasStepped: p.Step > 0}
	if former.GetOrder() == rec.order {
		from.SavingMs = former.GetSavingMs()
	}
	if !from.HasStepped {
		return from
	}
	firstStep, steppingMs := p.Step, uint64(0)
	if times.GetFirstStep() != 0 {
		firstStep = min(times.FirstStep, p.Step)
		steppingMs = min(times.SteppingMs, uint64(maxTimeout/millisecond))
	}
	switch {
	case !former.GetHasStepped() || former.Rank == rec.rank:
		l.bookAs(partStarting, p.AtNs-int64(steppingMs)*millisecond)
		l.DoneStep = max(l.DoneStep, former.GetStep())
	case rec.rank > former.Rank && s.areIndependent(w.rec):
		l.DoneStep = 0 // it has counted the steps of another rank
	}
	// The run may have made steps long before the mark. They count as evenly spread, like its saves.
	bookedMs := steppingMs - min(l.pendingMs(p.AtNs), steppingMs)
	from.Step = firstStep + prorate(p.Step-firstStep, bookedMs, steppingMs)
	from.SavingMs = max(from.SavingMs, prorate(times.GetSavingMs(), bookedMs, steppingMs))
	return from
}

// bookSteps books the time in which the reporter has got from one state to a progress.
func (l ledger) bookSteps(from *musterv1.Ledger_Reporter, p *musterv1.Progress, times *musterv1.RunTimes) {
	var parts account
	spanMs := l.pendingMs(p.AtNs)
	switch savingMs := times.GetSavingMs(); {
	case times == nil && from.IsSaving: // the reports of an older agent are only samples
		parts[partSaving] = spanMs
	case savingMs < from.SavingMs: // the agent has restarted
		parts[partSaving] = min(savingMs, spanMs)
	default:
		parts[partSaving] = min(savingMs-from.SavingMs, spanMs)
	}
	workMs := spanMs - parts[partSaving]
	if p.Step < from.Step {
		l.DoneStep = 0
	}
	switch {
	case !from.HasStepped:
		parts[partRunning] = workMs
	case from.Step >= l.DoneStep:
		parts[partProductive] = workMs
	case p.Step <= l.DoneStep:
		parts[partRepeated] = workMs
	default:
		parts[partRepeated] = prorate(workMs, l.DoneStep-from.Step, p.Step-from.Step)
		parts[partProductive] = workMs - parts[partRepeated]
	}
	l.book(parts, p.AtNs)
	l.Activity = activityRunning
	l.Reporter = &musterv1.Ledger_Reporter{
		Rank:       from.Rank,
		Order:      from.Order,
		HasStepped: from.HasStepped,
		Step:       p.Step,
		SavingMs:   times.GetSavingMs(),
		IsSaving:   p.Phase == PhaseSave,
	}
}
