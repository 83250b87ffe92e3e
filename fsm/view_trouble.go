package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// This file finds the Trouble of a job that has started: the reason why it needs its owner. The
// leader adds the jobs that cannot start (system/trouble.go). Nothing is stored, so trouble ends
// with its cause. For a world, the first row that applies decides:
//
//	hung         its stall was named, or has a verdict (rules_member_progress.go)
//	idle         the last survey has marked its idle group (rules_pool_gpu_idle.go)
//	crash loop   three restarts count, and its last three failures came within an hour
//	slow         it has a slow rank (rules_member_collectives.go), or a straggler (view_ranks.go)
//	drain        a planned drain will end its work (view_drains.go)
//
// An array or a job of roles has the gravest trouble among its worlds.
//
// A crash loop ends when the program gets further, since its restarts then cease to count. Many
// programs report no steps, so it also ends when an attempt has lasted as long as those three
// failures took, and at least a minute. After failures at 10:00, 10:04 and 10:08, and a pause of
// one minute, it ends at 10:17.
//
// system/trouble_test.go shows these cases.

// TroubleOf returns the trouble of the living world or job with a generation; nil if it has none.
// survey is the last complete one, and may be nil.
func (s *State) TroubleOf(generation uint64, survey *GPUSurvey) *musterv1.Trouble {
	if j := s.jobs.byGeneration[generation]; j != nil {
		return s.troubleOfJob(j, survey)
	}
	w := s.byGeneration[generation]
	if w == nil || w.rec.End != nil {
		return nil
	}
	trouble := graverTrouble(s.troubleOfWorld(w, survey), s.crashLoopOfJob(s.jobAbove(w)))
	if trouble != nil {
		trouble.Gpus = uint32(w.allocation.GPUs)
	}
	return trouble
}

// troubleOfJob counts the GPUs of all roles, which wait for each other. Tasks do not.
func (s *State) troubleOfJob(j *job, survey *GPUSurvey) *musterv1.Trouble {
	trouble := s.crashLoopOfJob(j)
	gpus := int64(0)
	for _, w := range j.worlds() {
		ofWorld := s.troubleOfWorld(w, survey)
		trouble = graverTrouble(trouble, ofWorld)
		if ofWorld != nil || !j.isArray() {
			gpus += w.allocation.GPUs
		}
	}
	if trouble == nil {
		return nil
	}
	trouble.Gpus = uint32(gpus)
	hasSeveralReplicas := len(j.roles) > 1 || j.roles[0].size > 1
	isOfAllRoles := trouble.Kind == musterv1.Trouble_KIND_IDLE
	if j.isArray() || (hasSeveralReplicas && !isOfAllRoles) {
		trouble.Text = trouble.World + ": " + trouble.Text
	}
	return trouble
}

// graverTrouble prefers a if both have the same kind. Either may be nil.
func graverTrouble(a, b *musterv1.Trouble) *musterv1.Trouble {
	if a == nil || (b != nil && b.Kind < a.Kind) {
		return b
	}
	return a
}

// troubleOfWorld leaves out the restarts of its job, and the count of GPUs.
func (s *State) troubleOfWorld(w *world, survey *GPUSurvey) *musterv1.Trouble {
	if w.rec.End != nil {
		return nil
	}
	name := w.rec.World
	return cmp.Or(
		newTrouble(musterv1.Trouble_KIND_HUNG, name, s.describeHang(w, s.core.ClockNs)),
		newTrouble(musterv1.Trouble_KIND_IDLE, name, s.describeIdleness(w, survey)),
		newTrouble(musterv1.Trouble_KIND_CRASH_LOOP, name, s.describeCrashLoop(w, w.rec.EarlierCauses)),
		newTrouble(musterv1.Trouble_KIND_SLOW, name, s.describeSlowness(w)),
		newTrouble(musterv1.Trouble_KIND_DRAIN, name, s.describeDrainLoss(w)),
	)
}

// newTrouble returns nil for an empty text, by which the functions below say that all is well.
func newTrouble(kind musterv1.Trouble_Kind, world, text string) *musterv1.Trouble {
	if text == "" {
		return nil
	}
	return &musterv1.Trouble{Kind: kind, World: world, Text: text}
}

// describeHang describes the stall of w as of a time.
func (s *State) describeHang(w *world, atNs int64) string {
	stalled := w.rec.Stalled
	isAnnounced := stalled.GetNamed() || stalled.GetVerdict() != nil
	if !isAnnounced || w.rec.Stop != 0 {
		return ""
	}
	_, rec := s.lookup(id.SeatOf(stalled.Progress.Proc))
	switch {
	case !rec.isRunning(): // the record outlasts a rank that has completed after all
		return ""
	case stalled.Verdict != nil:
		return stalled.Verdict.Text
	}
	return fmt.Sprintf("rank %d on %s %s", rec.rank, rec.machine(), s.describeStall(w, stalled, atNs))
}

func (s *State) describeIdleness(w *world, survey *GPUSurvey) string {
	if survey == nil || w.rec.Stop != 0 || w.rec.AttemptNumber > survey.Number {
		return ""
	}
	group := survey.groups[idleGroupKey(w.rec)]
	if group == nil || !group.isMarked || w.allocation.GPUs == 0 {
		return ""
	}
	return "its GPUs have been idle for " + s.ageText(int64(time.Duration(group.idleNs).Truncate(time.Minute)))
}

func (s *State) describeSlowness(w *world) string {
	if slow := slowRankOf(w.rec); slow != nil {
		return slow.Text
	}
	if w.rec.Condition.Status != musterv1.Status_STATUS_LIVE {
		return ""
	}
	if stragglers := s.stragglersOf(w); len(stragglers) > 0 {
		return stragglers[0].String()
	}
	return ""
}

const (
	crashLoopFailures = 3
	crashLoopWithinNs = 3600 * second
	leastRecoveryNs   = 60 * second
)

// describeCrashLoop judges the causes of the restarts of w, which are sorted with the oldest first.
func (s *State) describeCrashLoop(w *world, causes []*musterv1.Cause) string {
	restarts := s.restartsUsed(w)
	if restarts < crashLoopFailures {
		return ""
	}
	failures := slices.DeleteFunc(slices.Clone(causes), func(c *musterv1.Cause) bool { return !isProgramAtFault(c) })
	if len(failures) < crashLoopFailures {
		return ""
	}
	last := failures[len(failures)-1]
	tookNs := last.AtNs - failures[len(failures)-crashLoopFailures].AtNs
	lastedNs := s.core.ClockNs - last.AtNs - w.rec.PauseNs
	if tookNs > crashLoopWithinNs || lastedNs > max(tookNs, leastRecoveryNs) {
		return ""
	}
	return fmt.Sprintf("it has failed %d times in a row; the last time, %s", restarts, last.Text)
}

// crashLoopOfJob judges the restarts of all roles together, which outlast their worlds. j may be
// nil.
func (s *State) crashLoopOfJob(j *job) *musterv1.Trouble {
	if j == nil || len(j.rec.Failures) < crashLoopFailures || j.isEnding() {
		return nil
	}
	var causes []*musterv1.Cause
	failedWorld := ""
	for _, failure := range j.rec.Failures {
		if isProgramAtFault(failure.Cause) {
			causes = append(causes, failure.Cause)
			failedWorld = failure.World
		}
	}
	all := &musterv1.WorldRecord{Spec: &musterv1.WorldSpec{}}
	for _, r := range j.roles {
		role := r.asStandInWorld(cmp.Or(r.jobPolicy(), r.spec().World.Restart), nil)
		all.Restarts += s.restartsUsed(role)
		all.PauseNs = max(all.PauseNs, role.rec.PauseNs)
	}
	return newTrouble(musterv1.Trouble_KIND_CRASH_LOOP, failedWorld, s.describeCrashLoop(&world{rec: all}, causes))
}

// NoticesWithHangs is Notices, and also tells the first node of a batch job why that job hangs. No
// entry announces such a notice in its effects. All nodes also learn which of their GPUs are out.
func (s *State) NoticesWithHangs(p *musterv1.ProcRef) *musterv1.Notices {
	notices := s.Notices(p)
	h := s.hostAt(p.GetRank())
	if p.GetRole() != musterv1.Role_ROLE_HOST || h == nil || s.Present(p) != p.GetIncarnation() {
		return notices
	}
	for _, place := range h.places {
		w := s.worlds[place.World]
		if place.Place != 0 || !w.rec.Spec.GetExec().GetSteps() {
			continue
		}
		hang := s.describeHang(w, w.rec.Stalled.GetFirstNs()) // a fixed time, so that the text stays
		_, head := s.lookup(id.Worker(place.World, 0))
		if hang != "" && head.isRunning() {
			notices = cmp.Or(notices, &musterv1.Notices{Host: p})
			noticeOfRun(notices, head.order).Hang = hang
		}
	}
	return s.addGPUsOut(notices, h)
}

// addGPUsOut tells the nodes of batch jobs on a host which of their GPUs new steps should avoid.
// notices may be nil. An empty result withdraws the earlier notices.
func (s *State) addGPUsOut(notices *musterv1.Notices, h *host) *musterv1.Notices {
	for _, place := range h.places {
		w := s.worlds[place.World]
		if !w.rec.Spec.GetExec().GetSteps() || len(place.Devices) == 0 {
			continue
		}
		notices = cmp.Or(notices, &musterv1.Notices{Host: s.hostRecord(h).ref()})
		var out uint64
		for i, device := range place.Devices {
			if h.isDeviceOut(device) {
				out |= 1 << i
			}
		}
		rank, _ := RanksOf(w.rec, place.Place)
		_, node := s.lookup(id.Worker(place.World, rank))
		if out != 0 && node.mayRun() {
			noticeOfRun(notices, node.order).GpusOut = out
		}
	}
	return notices
}

// noticeOfRun returns the notice for a spawn order, and adds it if there is none.
func noticeOfRun(notices *musterv1.Notices, order uint64) *musterv1.Notices_Notice {
	for _, notice := range notices.Runs {
		if notice.Order == order {
			return notice
		}
	}
	notice := &musterv1.Notices_Notice{Order: order}
	notices.Runs = append(notices.Runs, notice)
	return notice
}
