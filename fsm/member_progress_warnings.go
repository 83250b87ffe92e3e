package fsm

import (
	"fmt"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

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

// explainWarnings notes the first rank with each kind of warning, among the first explainStep ranks
// of w, and counts the others.
func (s *State) explainWarnings(r *musterv1.ExplainResponse, w *world) {
	if w.rec.Spec.GetExec() == nil {
		return
	}
	var recs []*record
	visited := 0
	for _, slot := range w.members.from(0) {
		if visited++; visited > explainStep {
			break
		}
		if rec := s.recs.at(slot); rec.extras().progress != nil {
			recs = append(recs, rec)
		}
	}
	s.explainWarningsOf(r, w, recs...)
}

// explainWarningsOf is explainWarnings for some ranks of w.
func (s *State) explainWarningsOf(r *musterv1.ExplainResponse, w *world, recs ...*record) {
	var unreadable, overdue []*record
	for _, rec := range recs {
		switch p := rec.extras().progress; {
		case !rec.isRunning():
		case p.GetUnreadable() != "":
			unreadable = append(unreadable, rec)
		case p.GetNoStepSinceNs() != 0:
			overdue = append(overdue, rec)
		}
	}
	if len(unreadable) > 0 {
		note(r, "%s %s", nameFirst(unreadable), describeUnreadable(unreadable[0].extras().progress))
	}
	if len(overdue) > 0 && s.lacksStep(w, overdue[0]) {
		note(r, "%s %s", nameFirst(overdue), s.describeNoStep(w, overdue[0].extras().progress))
	}
}

// nameFirst returns "rank 3 on b", and how many other ranks there are.
func nameFirst(recs []*record) string {
	name := fmt.Sprintf("rank %d on %s", recs[0].rank, recs[0].machine())
	if len(recs) > 1 {
		name += fmt.Sprintf(" (like %d more)", len(recs)-1)
	}
	return name
}
