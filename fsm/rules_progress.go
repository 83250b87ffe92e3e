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

// Programs can say how far they have come. Their hosts report that, and which rank makes no
// progress. When one rank stalls, the others soon wait for it and stall as well. So the state
// collects the reports for a moment, and then names the rank that seems to have stalled first.

const (
	// stallPatience is how long hosts have to report stalled ranks after the first one was.
	stallPatience = second / 2
)

// reportProgress applies a host's report about the progress of a program. It returns a verdict if
// the host must end that program.
func (s *State) reportProgress(host *musterv1.ProcRef, p *musterv1.RankProgress) *musterv1.Verdict {
	if v := s.reportHeld(&musterv1.HeldRank{Proc: p.GetProc(), Order: p.GetOrder()}, s.isHost(host, p.GetProc(), p.GetOrder())); v != nil {
		return v
	}
	m := id.SeatOf(p.Proc)
	slot, rec := s.lookup(m)
	if !rec.isRunning() {
		return nil
	}
	now := &musterv1.Progress{
		Step: p.Step, Phase: clipTo(p.Phase, maxPhaseName), AtNs: s.core.ClockNs - min(max(p.AgeNs, 0), maxTimeout),
		StepTimeNs: min(max(p.StepTimeNs, 0), maxTimeout),
	}
	w := s.worlds[m.World]
	s.addWarnings(w, now, p)
	s.noteSave(w, rec, now, p)
	rec = rec.clone()
	rec.setProgress(now)
	s.replaceMember(w, slot, rec)
	s.advance(w, now)
	s.noteStall(w, rec, p, now)
	s.emitWarnings(w, rec, now)
	return nil
}

// advance notes the furthest step of w. It does so at most twice in a report interval, since many
// hosts report the same steps.
func (s *State) advance(w *world, p *musterv1.Progress) {
	if p.AtNs < w.rec.StepNs+w.rec.Timeouts.GetReportIntervalNs()/2 && w.rec.StepNs != 0 {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) {
		rec.Step, rec.StepNs, rec.StepTimeNs = max(rec.Step, p.Step), nonZero(p.AtNs), p.StepTimeNs
	})
}

// noteStall keeps the report of a stalled rank if it is the likeliest to have stalled first, and
// forgets it when that rank makes progress.
func (s *State) noteStall(w *world, rec *record, p *musterv1.RankProgress, now *musterv1.Progress) {
	kept := w.rec.Stalled
	isKept := kept != nil && kept.Progress.Proc.GetRank() == rec.rank
	switch {
	case p.Stall == nil && isKept:
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = nil })
		if kept.Named {
			s.emitMember(w, musterv1.Event_KIND_STALLED, rec, "makes progress again")
		}
	case p.Stall != nil && w.rec.Stop == 0 && (kept == nil || !kept.Named):
		stalled := &musterv1.Stalled{SinceNs: now.AtNs, FirstNs: s.core.ClockNs, Progress: &musterv1.RankProgress{
			Proc: rec.ref(), Step: now.Step, Phase: now.Phase, Stall: &musterv1.Stall{Blocked: p.Stall.Blocked, Stack: clipLines(p.Stall.Stack, maxLines)},
		}}
		if kept != nil {
			if compareStalled(kept, stalled) <= 0 {
				return
			}
			stalled.FirstNs = kept.FirstNs
		}
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = stalled })
		s.timer(Timer{AtNs: stalled.FirstNs + stallPatience, Kind: TimerStall, ID: w.rec.Generation})
	}
}

// compareStalled puts the rank first that is likelier to have stalled first: one that cannot run,
// then the one with the fewest steps, then the one that was silent first.
func compareStalled(a, b *musterv1.Stalled) int {
	blocked := func(x *musterv1.Stalled) int {
		if x.Progress.Stall.Blocked {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(blocked(a), blocked(b)), cmp.Compare(a.Progress.Step, b.Progress.Step), cmp.Compare(a.SinceNs, b.SinceNs),
		cmp.Compare(a.Progress.Proc.Rank, b.Progress.Proc.Rank))
}

// nameStalled names the rank of w that has stalled first. If the policy says so, w starts again.
func (s *State) nameStalled(w *world) {
	stalled := w.rec.Stalled
	_, rec := s.lookup(id.SeatOf(stalled.Progress.Proc))
	if !rec.isRunning() || rec.incarnation != stalled.Progress.Proc.Incarnation {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = nil })
		return
	}
	stalled = proto.CloneOf(stalled)
	if until := s.phaseEnds(w); until > s.core.ClockNs { // the stalled ranks may wait for that one
		stalled.FirstNs = until
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = stalled })
		s.timer(Timer{AtNs: until + stallPatience, Kind: TimerStall, ID: w.rec.Generation})
		return
	}
	stalled.Named = true
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Stalled = stalled })
	text := w.describeStall(stalled, s.core.ClockNs)
	s.emitMember(w, musterv1.Event_KIND_STALLED, rec, fmt.Sprintf("on %s: %s", rec.machine(), text))
	if w.rec.Spec.GetHang().GetRestart() && w.rec.Stop == 0 {
		what := clip(fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), text))
		cause := &musterv1.Cause{
			Rank: rec.rank, Machine: rec.machine(), Text: what, Number: s.core.Number,
			Exit: &musterv1.Exit{Failure: "no progress", LastLines: stalled.Progress.Stall.Stack}, AtNs: s.core.ClockNs, AtUnixMs: s.entry.wallMs,
		}
		if h := s.hostOf(w, rec.rank); h != nil {
			s.noteFailure(h, w, cause)
		}
		s.blame(w, cause)
		s.beginEpisode(w, false)
	}
}

// phaseEnds returns the time until which a rank of w may stay in the phase that it has named; 0 if
// none has. It visits all ranks.
func (s *State) phaseEnds(w *world) (atNs int64) {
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

// describeStall returns the rest of a sentence that begins with "rank 3 on b".
func (w *world) describeStall(stalled *musterv1.Stalled, nowNs int64) string {
	p := stalled.Progress
	text := fmt.Sprintf("has made no progress for %v, since step %d", time.Duration(nowNs-stalled.SinceNs).Round(time.Second), p.Step)
	if p.Phase != "" {
		text += fmt.Sprintf(" (phase %s)", p.Phase)
	}
	if state, _, _ := strings.Cut(p.Stall.Stack, "\n"); state != "" && !w.isPrivate() {
		text += ": " + state
	}
	return text
}

// fitsProgress checks the progress of a member; nil is allowed.
func (s *State) fitsProgress(p *musterv1.Progress) bool {
	return p == nil || fits(p, maxPhaseName+MaxUnreadable) && s.arePast(p.AtNs, p.NoStepSinceNs, p.SavedNs) &&
		p.StepTimeNs >= 0 && p.StepTimeNs <= maxTimeout
}

// A hang goes unnoticed before the first step of a rank, and while its host cannot read its
// progress file. Neither is a failure, so the state only warns: in explanations while it lasts, and
// with one event in each attempt.

const (
	// MaxUnreadable limits the reason why a progress file cannot be read, in bytes.
	MaxUnreadable = 512
	// sampledRanks is how many ranks show whether a program reports its steps in all of them.
	sampledRanks = 16
	// phaseStart is the phase of a program until it reports something.
	phaseStart = "start"
)

// addWarnings copies the warnings of a host's report to the progress that is stored.
func (s *State) addWarnings(w *world, now *musterv1.Progress, p *musterv1.RankProgress) {
	if !s.follows(progressHasWarnings) {
		return
	}
	now.Unreadable = clipTo(w.quoteReason(p.Unreadable), MaxUnreadable)
	if p.NoStepNs > 0 {
		now.NoStepSinceNs = nonZero(s.core.ClockNs - min(p.NoStepNs, maxTimeout))
	}
}

// emitWarnings emits the first warning of each kind in an attempt.
func (s *State) emitWarnings(w *world, rec *record, p *musterv1.Progress) {
	if p.Unreadable != "" && w.rec.UnreadableAttempt != w.rec.Attempt {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.UnreadableAttempt = wrec.Attempt })
		s.emitMember(w, musterv1.Event_KIND_STALLED, rec, fmt.Sprintf("on %s: %s", rec.machine(), describeUnreadable(p)))
	}
	if w.rec.NoStepAttempt != w.rec.Attempt && s.lacksStep(w, rec) {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.NoStepAttempt = wrec.Attempt })
		s.emitMember(w, musterv1.Event_KIND_STALLED, rec, fmt.Sprintf("on %s: %s", rec.machine(), s.describeNoStep(w, p)))
	}
}

// lacksStep reports whether the first step of a rank is overdue, and one is expected of it.
func (s *State) lacksStep(w *world, rec *record) bool {
	return rec.extras().progress.GetNoStepSinceNs() != 0 && w.rec.Stop == 0 && !s.firstReportsForAll(w)
}

// firstReportsForAll reports whether w makes steps that rank 0 reports, and most ranks do not. Many
// programs are written that way. Ranks that restart alone are independent of rank 0.
func (s *State) firstReportsForAll(w *world) bool {
	reports := func(rec *record) bool {
		p := rec.extras().progress
		return p != nil && p.NoStepSinceNs == 0
	}
	_, first := s.lookup(id.Worker(w.rec.World, 0))
	if first == nil || !reports(first) || w.rec.Stalled != nil || w.rec.Spec.GetRestart().GetRanks() == musterv1.RestartPolicy_RANKS_FAILED {
		return false
	}
	visited, reporting := 0, 0
	for _, slot := range w.members.from(0) {
		if reports(s.recs.at(slot)) {
			reporting++
		}
		if visited++; visited == sampledRanks {
			break
		}
	}
	return 2*reporting <= visited
}

// describeUnreadable returns the rest of a sentence that begins with "rank 3 on b".
func describeUnreadable(p *musterv1.Progress) string {
	return fmt.Sprintf("has a progress file that cannot be read, so no hang is detected: %s; "+
		"write STEP, STEP PHASE or PHASE to $MUSTER_PROGRESS, such as 120 or 120 save", p.Unreadable)
}

// describeNoStep returns the rest of a sentence that begins with "rank 3 on b".
func (s *State) describeNoStep(w *world, p *musterv1.Progress) string {
	text := fmt.Sprintf("has reported no step for %v, since its start", time.Duration(s.core.ClockNs-p.NoStepSinceNs).Round(time.Second))
	if p.Phase != phaseStart {
		return fmt.Sprintf("%s; in --hang-after, start= limits the time until its first report, and %s= its present phase", text, p.Phase)
	}
	for _, limit := range w.rec.Spec.GetHang().GetPhases() {
		if limit.Phase == phaseStart {
			return fmt.Sprintf("%s; it counts as hung after start=%v", text, time.Duration(limit.AfterNs))
		}
	}
	return text + "; it counts as hung only if --hang-after limits the start, such as with start=20m"
}
