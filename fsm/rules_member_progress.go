package fsm

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file follows the progress of programs, and finds the rank that makes a world hang.
//
// A program writes its step or its phase to a file, and its host reports that. The host also
// decides that a rank has stalled: it has made no progress for longer than its world allows.
//
// When one rank stalls, the others soon wait for it and stall as well. So the state does not trust
// the first report, but proceeds in three steps:
//
//  1. The first report of a stall becomes the candidate of the world, in WorldRecord.Stalled. It
//     starts the timer TimerStall.
//  2. A later report replaces the candidate if its rank is likelier to have stalled first
//     (compareStalled). The timer does not move.
//  3. When the timer is due, nameStalled names the candidate in an event. If the hang policy asks
//     for a restart, the stall becomes the cause of an episode.
//
// A world has at most one candidate, and a candidate that was named is not replaced. A candidate is
// dropped when its host reports the rank without a stall. rules_member_collectives.go adds early
// candidates, which have not stalled yet.
//
// A hang goes unnoticed before the first step of a rank, unless its phase has a limit. It also goes
// unnoticed while the host cannot read the progress file. Neither is a failure, so the state only
// warns: in explanations while it lasts, and with one event of each kind in an attempt.
//
// Scripts in testdata: restart_stalled.txt, restart_warnings.txt.

// applyProgress applies the report of a host about the progress of a program. That is also a report
// that the host has the run. It returns a verdict if the host must end the program.
func (s *State) applyProgress(host *musterv1.ProcRef, report *musterv1.RankProgress) *musterv1.Verdict {
	run := &musterv1.HeldRank{Proc: report.GetProc(), Order: report.GetOrder()}
	v := s.applyRunReport(run, s.isHostOfRun(host, run.Proc, run.Order))
	if v != nil {
		return v
	}
	m := id.SeatOf(report.Proc)
	slot, rec := s.lookup(m)
	if !rec.isRunning() {
		return nil
	}
	progress := &musterv1.Progress{
		Step:       report.Step,
		Phase:      clipTo(report.Phase, maxPhaseName),
		AtNs:       s.core.ClockNs - min(max(report.AgeNs, 0), maxTimeout),
		StepTimeNs: min(max(report.StepTimeNs, 0), maxTimeout),
	}
	w := s.worlds[m.World]
	s.addWarnings(w, progress, report)
	s.bookProgress(w, rec, progress, report.Times)
	s.noteSave(w, rec, progress, report)
	rec = rec.clone()
	rec.setProgress(progress)
	s.replaceMember(w, slot, rec)
	s.noteFurthestStep(w, progress)
	s.noteStall(w, rec, report, progress)
	s.noteNearTimeout(w, rec, report, progress)
	s.emitWarnings(w, rec, progress)
	return nil
}

// fitsProgress reports whether the stored progress of a member, which may be nil, is within the
// bounds that applyProgress keeps.
func (s *State) fitsProgress(p *musterv1.Progress) bool {
	if p == nil {
		return true
	}
	hasValidStepTime := p.StepTimeNs >= 0 && p.StepTimeNs <= maxTimeout
	return fits(p, maxPhaseName+MaxUnreadable) && s.arePast(p.AtNs, p.NoStepSinceNs, p.SavedNs) && hasValidStepTime
}

// noteFurthestStep stores the furthest step of w. It does so at most twice in a report interval,
// since many hosts report the same steps.
func (s *State) noteFurthestStep(w *world, p *musterv1.Progress) {
	nextUpdateNs := w.rec.StepNs + w.rec.Timeouts.GetReportIntervalNs()/2
	if w.rec.StepNs != 0 && p.AtNs < nextUpdateNs {
		return
	}
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) {
		wrec.Step = max(wrec.Step, p.Step)
		wrec.StepNs = nonZero(p.AtNs)
		wrec.StepTimeNs = p.StepTimeNs
	})
}

// Stalls.

// stallWindowNs is how long hosts have to report further stalled ranks after the first one.
const stallWindowNs = second / 2

// noteStall updates the candidate of w with a report about rec. A stall becomes the candidate if
// there is none, or if it is likelier to be the first. A world that is stopping collects no stalls.
func (s *State) noteStall(w *world, rec *record, report *musterv1.RankProgress, progress *musterv1.Progress) {
	candidate := w.rec.Stalled
	isCandidate := candidate != nil && candidate.Progress.Proc.GetRank() == rec.rank
	if report.Stall == nil {
		canRestartLater := !candidate.GetNamed() && !isEarly(candidate)
		stillWaits := s.nearsTimeout(w, report) && !canRestartLater
		if isCandidate && !stillWaits {
			s.endStallOf(w, rec)
		}
		return
	}
	if w.rec.Stop == 0 && isEarly(candidate) { // it gives way to any stall
		s.bookStall(w, s.core.ClockNs)
		candidate = nil
	}
	if w.rec.Stop != 0 || candidate.GetNamed() {
		return
	}
	stalled := &musterv1.Stalled{
		SinceNs: progress.AtNs,
		FirstNs: s.core.ClockNs,
		// Omits Order, AgeNs, StepTimeNs, Unreadable, NoStepNs, SavedAgeNs, Times, NearsTimeout.
		Progress: &musterv1.RankProgress{
			Proc:  rec.ref(),
			Step:  progress.Step,
			Phase: progress.Phase,
			Stall: &musterv1.Stall{Blocked: report.Stall.Blocked, Stack: clipLines(report.Stall.Stack, maxLines)},
		},
	}
	if candidate != nil {
		if compareStalled(candidate, stalled) <= 0 {
			return
		}
		stalled.FirstNs = candidate.FirstNs
	}
	s.putStallCandidate(w, stalled)
}

// endStallOf drops the candidate of w, which is rec and no longer stalls. If the rank was named in
// an event, another event reports its recovery.
func (s *State) endStallOf(w *world, rec *record) {
	s.bookStall(w, s.core.ClockNs)
	stalled := w.rec.Stalled
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = nil })
	switch {
	case stalled.Verdict != nil: // it may have named another rank
		s.emitWorld(w, musterv1.Event_KIND_STALLED, "the job makes progress again")
	case stalled.Named:
		s.emitMember(w, musterv1.Event_KIND_STALLED, rec, "makes progress again")
	}
}

// compareStalled returns a negative number if a is likelier than b to have stalled first. A rank
// that cannot run comes first. Then the fewer steps decide, the earlier stall, and the lower rank.
func compareStalled(a, b *musterv1.Stalled) int {
	blockedFirst := func(x *musterv1.Stalled) int {
		if x.Progress.GetStall().GetBlocked() {
			return 0
		}
		return 1
	}
	return cmp.Or(
		cmp.Compare(blockedFirst(a), blockedFirst(b)),
		cmp.Compare(a.Progress.GetStep(), b.Progress.GetStep()),
		cmp.Compare(a.SinceNs, b.SinceNs),
		cmp.Compare(a.Progress.GetProc().GetRank(), b.Progress.GetProc().GetRank()),
	)
}

// putStallCandidate stores the candidate of w, and sets the timer that will name it.
func (s *State) putStallCandidate(w *world, stalled *musterv1.Stalled) {
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled, wrec.Slow = stalled, nil })
	s.reportTimer(Timer{AtNs: stalled.FirstNs + stallWindowNs, Kind: TimerStall, ID: w.rec.Generation})
}

// awaitsNaming reports whether a world has a candidate whose timer runs.
func (s *State) awaitsNaming(rec *musterv1.WorldRecord) bool {
	return rec.Stalled != nil && !rec.Stalled.Named && !rec.AwaitsImage && !s.stallAwaitsPeers(rec)
}

// endOfStallWindow returns when hosts have had their time to report further stalled ranks.
func endOfStallWindow(rec *musterv1.WorldRecord) int64 {
	// The rank may have waited for others whose host was pulling, so it gets its time again.
	excusedNs := afterImageWait(rec, rec.Stalled.GetSinceNs()) - rec.Stalled.GetSinceNs()
	return rec.Stalled.GetFirstNs() + excusedNs + stallWindowNs
}

// nameStalled is the action of TimerStall. It names the candidate of w as the rank that has stalled
// first. It drops a candidate that no longer runs under the same incarnation.
func (s *State) nameStalled(w *world) { s.nameStalledBy(w, nil) }

// nameStalledBy is nameStalled, but prefers a verdict that has a text. verdict may be nil.
func (s *State) nameStalledBy(w *world, verdict *musterv1.StallVerdict) {
	proc := w.rec.Stalled.Progress.Proc
	_, rec := s.lookup(id.SeatOf(proc))
	if !rec.isRunning() || rec.incarnation != proc.Incarnation {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = nil })
		return
	}
	stalled := proto.CloneOf(w.rec.Stalled)
	if isEarly(stalled) {
		s.giveEarlyVerdict(w, stalled, verdict)
		return
	}
	isUrgent := stalled.Progress.NearsTimeout
	stalled.Progress.NearsTimeout = false
	if until := max(s.lastPhaseDeadline(w), s.reportsExcuseUntil(w)); until > s.core.ClockNs {
		// The stalled ranks may only wait for a rank that is within the limit of its phase. So the
		// decision waits until that limit has passed.
		stalled.FirstNs = until
		if isUrgent && verdict.GetText() != "" {
			stalled.Progress.Stall.Stack = "" // this makes room for the text
			s.announceVerdict(w, stalled, verdict)
		}
		s.putStallCandidate(w, stalled)
		return
	}
	stalled.Named = true
	if verdict.GetText() != "" {
		s.giveVerdict(w, stalled, rec, verdict)
		return
	}
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = stalled })
	text := s.describeStall(w, stalled, s.core.ClockNs)
	s.emitMember(w, musterv1.Event_KIND_STALLED, rec, fmt.Sprintf("on %s: %s", rec.machine(), text))
	if w.rec.Spec.GetHang().GetRestart() && w.rec.Stop == 0 {
		text = fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text)
		s.beginEpisodeForStall(w, rec, text, stalled.Progress.Stall.GetStack())
	}
}

// lastPhaseDeadline returns the latest time until which a rank of w may stay in its present phase.
// It returns 0 if no rank is in a phase with a limit, or if the ranks do not wait for each other.
// It visits all ranks.
func (s *State) lastPhaseDeadline(w *world) (atNs int64) {
	if s.areIndependent(w.rec) {
		return 0
	}
	for _, limit := range w.rec.Spec.GetHang().GetPhases() {
		for _, slot := range w.members.from(0) {
			if p := s.recs.at(slot).extras().progress; p.GetPhase() == limit.Phase {
				atNs = max(atNs, p.AtNs+limit.AfterNs)
			}
		}
	}
	return atNs
}

// describeStall returns the rest of a sentence that begins with "rank 3 on b". It quotes the first
// line of the stack, which is the state of the program, unless w is private.
func (s *State) describeStall(w *world, stalled *musterv1.Stalled, nowNs int64) string {
	p := stalled.Progress
	duration := s.ageText(nowNs - stalled.SinceNs)
	text := fmt.Sprintf("has made no progress for %v, since step %d", duration, p.Step)
	if p.Phase != "" && s.mayQuotePhase(w) {
		text += fmt.Sprintf(" (phase %s)", p.Phase)
	}
	if state, _, _ := strings.Cut(p.Stall.GetStack(), "\n"); state != "" && !w.isPrivate() {
		text += ": " + state
	}
	return text
}

// mayQuotePhase reports whether texts may name the phase of a rank. The program chooses that name,
// and the texts reach webhooks and the events of the whole team.
func (s *State) mayQuotePhase(w *world) bool {
	return !w.isPrivate() || !s.follows(privatePhasesAreNotQuoted)
}

const stallFailure = "no progress"

// isStall reports whether a cause, which may be nil, is a stall. A verdict may name no rank.
func isStall(c *musterv1.Cause) bool {
	return c.GetDetail().GetCode() == musterv1.Detail_CODE_STALLED || saysStalled(c)
}

// beginEpisodeForStall treats the stall of rec as a failure of its program, with the stack in place
// of its last lines. The stall replaces any first cause of w, and is noted against the host.
// rec is nil if no rank is to blame.
func (s *State) beginEpisodeForStall(w *world, rec *record, text, stack string) {
	cause := s.newCause(musterv1.Cause_FAULT_UNSPECIFIED, text)
	cause.Exit = &musterv1.Exit{Failure: stallFailure, LastLines: stack}
	cause.Detail = s.detail(musterv1.Detail_CODE_STALLED)
	if rec != nil {
		cause.Rank, cause.Machine = rec.rank, rec.machine()
		if h := s.hostOf(w, rec.rank); h != nil {
			s.noteHostFailure(h, w, cause)
		}
	}
	s.setFirstCause(w, cause)
	s.beginEpisode(w, false)
}

// Warnings that a hang would go unnoticed.

// MaxUnreadable limits the reason why a progress file cannot be read, in bytes.
const MaxUnreadable = 512

// addWarnings copies the warnings in the report of a host to the progress that will be stored.
// Older rules ignore them.
func (s *State) addWarnings(w *world, progress *musterv1.Progress, report *musterv1.RankProgress) {
	if !s.follows(progressHasWarnings) {
		return
	}
	progress.Unreadable = clipTo(w.quoteReason(report.Unreadable), MaxUnreadable)
	if report.NoStepNs > 0 {
		progress.NoStepSinceNs = nonZero(s.core.ClockNs - min(report.NoStepNs, maxTimeout))
	}
}

// emitWarnings emits the first warning of each kind in an attempt.
func (s *State) emitWarnings(w *world, rec *record, p *musterv1.Progress) {
	if p.Unreadable != "" && w.rec.UnreadableAttempt != w.rec.Attempt {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.UnreadableAttempt = wrec.Attempt })
		text := fmt.Sprintf("on %s: %s", rec.machine(), s.describeUnreadable(p))
		s.emitMember(w, musterv1.Event_KIND_STALLED, rec, text)
	}
	if w.rec.NoStepAttempt != w.rec.Attempt && s.lacksStep(w, rec) {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.NoStepAttempt = wrec.Attempt })
		text := fmt.Sprintf("on %s: %s", rec.machine(), s.describeNoStep(w, p))
		s.emitMember(w, musterv1.Event_KIND_STALLED, rec, text)
	}
}

// lacksStep reports whether the first step of a rank is overdue, and the rank is expected to report
// steps.
func (s *State) lacksStep(w *world, rec *record) bool {
	isOverdue := rec.extras().progress.GetNoStepSinceNs() != 0
	return isOverdue && w.rec.Stop == 0 && !s.rankZeroReportsForAll(w)
}

// sampledRanks is how many ranks, from rank 0 on, show whether most ranks report their steps.
const sampledRanks = 16

// rankZeroReportsForAll reports whether rank 0 reports the steps of w, and at most half of the
// sampled ranks do. Many programs are written that way, so their other ranks need no warning.
func (s *State) rankZeroReportsForAll(w *world) bool {
	_, rankZero := s.lookup(id.Worker(w.rec.World, 0))
	if rankZero == nil || !reportsItsSteps(rankZero) {
		return false
	}
	// The steps of rank 0 excuse no other rank if the world has stalled, or if ranks restart alone.
	// Such ranks are independent of rank 0.
	restartAlone := w.rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED
	if w.rec.Stalled != nil || restartAlone {
		return false
	}
	visited, reporting := 0, 0
	for _, slot := range w.members.from(0) {
		if reportsItsSteps(s.recs.at(slot)) {
			reporting++
		}
		visited++
		if visited == sampledRanks {
			break
		}
	}
	return 2*reporting <= visited
}

// reportsItsSteps reports whether a rank has stored progress, and its first step is not overdue.
func reportsItsSteps(rec *record) bool {
	p := rec.extras().progress
	return p != nil && p.NoStepSinceNs == 0
}

// phaseStart is the phase of a program until it reports something.
const phaseStart = "start"

// describeNoStep returns the rest of a sentence that begins with "rank 3 on b". It names the limit
// of --hang-after that applies, or that would apply.
func (s *State) describeNoStep(w *world, p *musterv1.Progress) string {
	duration := s.ageText(s.core.ClockNs - p.NoStepSinceNs)
	text := fmt.Sprintf("has reported no step for %v, since its start", duration)
	if p.Phase != phaseStart {
		phase := "PHASE"
		if s.mayQuotePhase(w) {
			phase = p.Phase
		}
		return fmt.Sprintf(
			"%s; in --hang-after, start= limits the time until its first report, and %s= its present phase",
			text, phase)
	}
	for _, limit := range w.rec.Spec.GetHang().GetPhases() {
		if limit.Phase == phaseStart {
			return fmt.Sprintf("%s; it counts as hung after start=%v", text, time.Duration(limit.AfterNs))
		}
	}
	return text + "; it counts as hung only if --hang-after limits the start, such as with start=20m"
}
