package fsm

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file stores what the leader concludes from the collectives of a watched world.
//
// The stuck rank. Hosts report a stall as in rules_member_progress.go, but its timer leaves the
// leader verdictPatienceNs more to ask them. Its verdict then replaces the candidate in the event
// and in the cause. A verdict that names no rank blames no host. If none comes, or no process is
// watched, the candidate is named as in any other world.
//
// PyTorch's timeout. It may end the waiting ranks before the world has stalled. So a host reports a
// rank that nears it, which becomes an early candidate. That gets a verdict and restarts nothing,
// and any stall replaces it. A candidate whose naming is put off gets its verdict ahead in the same
// way. If a rank then fails, its cause quotes the verdict, and a rank that only waited does not
// count against its host. For example, with a timeout of 10 minutes and --hang-after 20m, the
// verdict comes after 9 minutes, and the exit of a waiting rank after 10 begins the episode.
//
// The slow rank. It is stored until the leader withdraws it, the attempt ends, or the world stalls:
// its record has no room for both. An attempt gets one event. The host remembers the job, and views
// name a host that has had leastSlowJobs within a week. Nothing is moved for that.
//
// Scripts in testdata: collectives_verdict.txt, collectives_timeout.txt, collectives_slow.txt.

// applyCollectiveFinding ignores a finding that the world has outlived, so a retry is harmless.
func (s *State) applyCollectiveFinding(f *musterv1.CollectiveFinding) *musterv1.Outcome {
	if !s.follows(collectivesAreWatched) {
		return refuse(musterv1.Reason_REASON_UNSUPPORTED,
			"this requires rules of version 4; see 'muster cluster upgrade-check'")
	}
	w := s.byGeneration[f.GetGeneration()]
	switch {
	case w == nil || !s.isWatched(w.rec) || w.rec.Attempt != f.Attempt || w.rec.Stop != 0:
	case f.Verdict == nil:
		s.putSlowRank(w, f.Slow)
	case s.awaitsNaming(w.rec) && w.rec.Stalled.FirstNs == f.StallNs:
		s.nameStalledBy(w, f.Verdict)
	}
	return &musterv1.Outcome{}
}

func (s *State) isWatched(rec *musterv1.WorldRecord) bool {
	return rec.Spec.GetExec().GetWatchCollectives() && s.follows(collectivesAreWatched)
}

// The stuck rank.

const verdictPatienceNs = 15 * second

// reportsExcuseUntil returns how long the reports of other ranks excuse a candidate that has only
// collectives; else 0. It may wait for a rank 0 that evaluates, and reports its steps meanwhile.
func (s *State) reportsExcuseUntil(w *world) (atNs int64) {
	const phaseCollectives, leastAutoNs = "collectives", 30 * second // as in the agent
	hasOnlyCollectives := s.isWatched(w.rec) && w.rec.Stalled.Progress.Phase == phaseCollectives
	if !hasOnlyCollectives || w.rec.Step == 0 || s.areIndependent(w.rec) {
		return 0
	}
	if afterNs := w.rec.Spec.GetHang().GetAfterNs(); afterNs > 0 {
		return w.rec.StepNs + afterNs
	}
	return w.rec.StepNs + leastAutoNs
}

// giveVerdict names the stall of w, which is a copy, by a verdict. candidate is its reported rank.
func (s *State) giveVerdict(w *world, stalled *musterv1.Stalled, candidate *record, verdict *musterv1.StallVerdict) {
	stack := verdict.Stack
	if w.isPrivate() { // only the owner reads the last lines of a cause
		stack += strings.TrimLeft(verdict.Code, "; ")
	}
	stalled.Progress.Stall = nil // this makes room for the text
	s.announceVerdict(w, stalled, verdict)
	if !w.rec.Spec.GetHang().GetRestart() {
		return
	}
	var culprit *record
	if s.areIndependent(w.rec) { // only the rank of the cause starts again
		culprit = candidate
	}
	if _, named := s.lookup(id.Worker(w.rec.World, verdict.GetRank())); verdict.Rank != nil && named.isRunning() {
		culprit = named
	}
	s.beginEpisodeForStall(w, culprit, stalled.Verdict.Text, clipLines(stack, maxLines))
}

// announceVerdict stores stalled, which is a copy, with a verdict, and emits that.
func (s *State) announceVerdict(w *world, stalled *musterv1.Stalled, verdict *musterv1.StallVerdict) {
	text := clip(verdict.Text + verdict.Code)
	if w.isPrivate() {
		text = clip(verdict.Text)
	}
	// Omits Rank, Code, Stack: the rank follows, and the text has the code.
	stalled.Verdict = &musterv1.StallVerdict{Kind: verdict.Kind, Text: text}
	if s.follows(verdictsPrecedeTimeouts) && verdict.Rank != nil {
		stalled.Verdict.Rank = new(verdict.GetRank())
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Stalled = stalled })
	s.emitWorld(w, musterv1.Event_KIND_STALLED, text)
}

// PyTorch's timeout.

func (s *State) nearsTimeout(w *world, report *musterv1.RankProgress) bool {
	return report.NearsTimeout && s.isWatched(w.rec) && s.follows(verdictsPrecedeTimeouts)
}

// isEarly reports whether a candidate, which may be nil, only nears PyTorch's timeout.
func isEarly(candidate *musterv1.Stalled) bool {
	return candidate.GetProgress().GetNearsTimeout() && candidate.Progress.Stall == nil
}

// noteNearTimeout makes a verdict due if rec nears PyTorch's timeout, unless w has one.
func (s *State) noteNearTimeout(w *world, rec *record, report *musterv1.RankProgress, progress *musterv1.Progress) {
	candidate := w.rec.Stalled
	isHandled := candidate.GetNamed() || candidate.GetVerdict() != nil || candidate.GetProgress().GetNearsTimeout()
	if !s.nearsTimeout(w, report) || isHandled || w.rec.Stop != 0 {
		return
	}
	stalled := &musterv1.Stalled{
		SinceNs:  progress.AtNs,
		FirstNs:  s.core.ClockNs,
		Progress: &musterv1.RankProgress{Proc: rec.ref(), Step: progress.Step, Phase: progress.Phase},
	}
	if candidate != nil {
		stalled = proto.CloneOf(candidate)
		stalled.FirstNs = min(stalled.FirstNs, s.core.ClockNs)
	}
	stalled.Progress.NearsTimeout = true
	s.putStallCandidate(w, stalled)
}

// giveEarlyVerdict names the early candidate of w, which is a copy. Without a verdict it drops the
// candidate, which is only known to wait.
func (s *State) giveEarlyVerdict(w *world, stalled *musterv1.Stalled, verdict *musterv1.StallVerdict) {
	if verdict.GetText() == "" {
		s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Stalled = nil })
		return
	}
	stalled.Named = true
	s.announceVerdict(w, stalled, verdict)
}

// quoteVerdict adds the standing verdict of w to the new cause of a rank that has failed. It
// reports whether the verdict has blamed another rank.
func (s *State) quoteVerdict(w *world, cause *musterv1.Cause) (hasOnlyWaited bool) {
	verdict := w.rec.Stalled.GetVerdict()
	if verdict == nil || cause.Exit == nil || !isProgramAtFault(cause) || !s.follows(verdictsPrecedeTimeouts) {
		return false
	}
	cause.Text = clip(clipTo(cause.Text, maxText/2) + "; before that, " + verdict.Text)
	return verdict.Rank != nil && verdict.GetRank() != cause.Rank
}

// The slow rank.

const (
	// maxSlowJobs bounds what a host remembers.
	maxSlowJobs      = 16
	leastSlowJobs    = 3
	slowJobsWithinNs = 7 * 24 * 3600 * second
)

// putSlowRank stores the slow rank of w. found is nil if there is none.
func (s *State) putSlowRank(w *world, found *musterv1.SlowRank) {
	_, rec := s.lookup(id.Worker(w.rec.World, found.GetRank()))
	h := s.hostOf(w, found.GetRank())
	if found == nil || !rec.isRunning() || h == nil || w.rec.Stalled != nil {
		s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Slow = nil })
		return
	}
	// Omits Text.
	slow := &musterv1.SlowRank{
		Rank: found.Rank, TorchRank: found.TorchRank, Machine: h.name, LastPercent: min(found.LastPercent, 100),
		CostNs: min(max(found.CostNs, 0), maxTimeout), StepNs: min(max(found.StepNs, 1), maxTimeout),
	}
	isNews := w.rec.SlowAttempt != w.rec.Attempt
	s.updateWorld(w, func(wrec *musterv1.WorldRecord) { wrec.Slow, wrec.SlowAttempt = slow, wrec.Attempt })
	if isNews {
		s.emitWorld(w, musterv1.Event_KIND_SLOW, describeSlow(slow))
	}
	s.noteSlowJob(h, w)
}

// noteSlowJob lets h remember the job of w. All worlds of an array or of roles are one job.
func (s *State) noteSlowJob(h *host, w *world) {
	generation := w.rec.Generation
	if j := s.jobAbove(w); j != nil {
		generation = j.rec.Generation
	}
	s.updateHost(h, func(rec *musterv1.HostRecord) {
		jobs := slices.DeleteFunc(rec.SlowJobs, func(j *musterv1.SlowJob) bool { return j.Generation == generation })
		jobs = append(jobs, &musterv1.SlowJob{Generation: generation, AtNs: s.core.ClockNs})
		rec.SlowJobs = jobs[max(len(jobs)-maxSlowJobs, 0):]
	})
}

func describeSlow(slow *musterv1.SlowRank) string {
	inMs := func(ns int64) int64 { return time.Duration(ns).Round(time.Millisecond).Milliseconds() }
	return fmt.Sprintf("rank %d on %s arrives last at %d %% of the collectives, and costs %d ms of each step of %d ms",
		slow.TorchRank, slow.Machine, slow.LastPercent, inMs(slow.CostNs), inMs(slow.StepNs))
}

// slowRankOf returns the slow rank of a world with its text; nil unless the world runs and has one.
func slowRankOf(rec *musterv1.WorldRecord) *musterv1.SlowRank {
	if rec.Slow == nil || rec.Ended != 0 || rec.Condition.GetStatus() != musterv1.Status_STATUS_LIVE {
		return nil
	}
	slow := proto.CloneOf(rec.Slow)
	slow.Text = describeSlow(slow)
	return slow
}

func (s *State) fitsSlowJobs(jobs []*musterv1.SlowJob) bool {
	isInvalid := func(j *musterv1.SlowJob) bool { return !fits(j, 0) || !s.arePast(j.AtNs) }
	return len(jobs) <= maxSlowJobs && !slices.ContainsFunc(jobs, isInvalid)
}
