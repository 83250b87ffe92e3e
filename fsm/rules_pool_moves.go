package fsm

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file decides when a world leaves a host before the planned drain of that host.
//
// A move ends the attempt at the end of a save, so it loses no work. But a world that finds no
// other host would idle. So it computes on until one of these saves has ended:
//
//   - A save after the programs got notice. They get it while the scheduler finds room for the
//     world (applyRoomToMove), and in any case when the deadline is near (noticeDueNs).
//   - The last save that is likely before the deadline, by the interval of its saves (lastSaveNs).
//
// A world stays until the deadline if it reports no saves, or if its time limit ends before that.
//
// A world with a restart policy moves alone. A replica without one moves by a restart of its job,
// which stops all worlds of the job. So each of those that saves gets the notice, and must save.
//
// WorldRecord.move has the deadline of the next planned drain that would restart a world.
// settleMove skips all worlds without one.
//
// Scripts: drain_by.txt, drain_by_ranks.txt, drain_by_room.txt and drain_by_jobs.txt.

// reviewMoves makes settleMove visit the worlds that a planned drain of h restarts. That drain may
// have changed.
func (s *State) reviewMoves(h *host) {
	at, isPlanned := h.drainAt()
	for _, p := range h.places {
		w := s.worlds[p.World]
		worlds := []*world{w}
		j := s.jobThatMoves(w)
		if j != nil {
			worlds = j.worlds()
		}
		restarts := j != nil || w.rec.Spec.GetRestart() != nil
		for _, each := range worlds {
			if isPlanned && restarts && each.rec.Move.GetDeadlineNs() == 0 {
				s.setMove(each, &musterv1.PlannedMove{DeadlineNs: nonZero(at)})
			}
			s.reviewMove(each)
		}
	}
}

// joinMoveOfJob lets a new replica take part in a move that is planned for its job.
func (s *State) joinMoveOfJob(w *world) {
	if !s.follows(drainsMoveJobs) {
		return
	}
	if m := s.nextMove(w); m.job != nil {
		s.setMove(w, &musterv1.PlannedMove{DeadlineNs: m.deadlineNs})
	}
}

// reviewMove makes settleMove visit w if a planned drain concerns it.
func (s *State) reviewMove(w *world) {
	if w.rec.Move.GetDeadlineNs() != 0 {
		s.touch(w)
	}
}

// jobThatMoves returns the job of w if that job restarts when w loses a host; else nil.
func (s *State) jobThatMoves(w *world) *job {
	if w.rec.Spec.GetRestart() != nil || !s.follows(drainsMoveJobs) {
		return nil
	}
	r := s.roleInWorldLikeJob(w.rec)
	if r == nil || !r.restartsJob() || r.canSpare(1) {
		return nil
	}
	return r.job
}

// move is the next planned drain that restarts some worlds. It is zero if there is none.
type move struct {
	leaver     *world // the world on the host
	host       *host
	deadlineNs int64
	job        *job // nil if the leaver moves alone
}

// nextMove returns the next move that would stop w. If w would move alone at the same time as with
// its job, the job's move comes first, since it takes w along.
func (s *State) nextMove(w *world) (next move) {
	consider := func(leaver *world, j *job) {
		if h, atNs := s.nextDrained(leaver); h != nil && (next.host == nil || atNs < next.deadlineNs) {
			next = move{leaver: leaver, host: h, deadlineNs: atNs, job: j}
		}
	}
	if r := s.roleInWorldLikeJob(w.rec); r != nil && r.job.asksForRestarts() {
		for _, other := range r.job.worlds() {
			if other.rec.Move.GetDeadlineNs() != 0 && s.jobThatMoves(other) != nil {
				consider(other, r.job)
			}
		}
	}
	if w.rec.Spec.GetRestart() != nil {
		consider(w, nil)
	}
	return next
}

// worldsOfMove returns the running worlds that m stops, without those that move alone before it.
func (s *State) worldsOfMove(m move) []*world {
	if m.job == nil {
		return []*world{m.leaver}
	}
	return slices.DeleteFunc(m.job.worlds(), func(w *world) bool {
		h, atNs := s.nextDrained(w)
		movesEarlier := h != nil && atNs < m.deadlineNs && w.rec.Spec.GetRestart() != nil
		return movesEarlier || w.rec.Stop != 0 || w.isComplete()
	})
}

// losesWorkByMove reports whether m ends work that a save could keep.
func (s *State) losesWorkByMove(m move) bool {
	if m.host == nil || s.endsBy(m.leaver, m.deadlineNs) {
		return false
	}
	return slices.ContainsFunc(s.worldsOfMove(m), s.hasBegunAnySave)
}

// settleMove takes the next step of the move that would stop w, for all worlds of that move.
func (s *State) settleMove(w *world) {
	if w.rec.Move.GetDeadlineNs() == 0 || w.rec.Stop != 0 || w.isComplete() {
		return
	}
	if !s.follows(movesAwaitRoom) {
		s.settleMoveWithoutRoom(w)
		return
	}
	s.worldChanged(w) // the scheduler must see the hosts that are reserved for w
	m := s.nextMove(w)
	if !s.losesWorkByMove(m) {
		s.setMove(w, &musterv1.PlannedMove{DeadlineNs: m.deadlineNs})
		return
	}
	allHaveSaved := true
	for _, each := range s.worldsOfMove(m) {
		s.prepareMove(each, m)
		allHaveSaved = allHaveSaved && !s.awaitsSaveToMove(each)
	}
	if allHaveSaved && m.leaver.rec.Stop == 0 && !m.leaver.isComplete() {
		// The times are renewed, so that one save causes one move.
		now := nonZero(s.core.ClockNs)
		s.setMove(m.leaver, &musterv1.PlannedMove{DeadlineNs: m.deadlineNs, NoticeNs: now, SinceNs: now})
		s.leaveHost(m.leaver, m.host)
	}
}

// prepareMove updates the record of a world that m stops. It gives or withdraws the notice.
func (s *State) prepareMove(w *world, m move) {
	was, now := w.rec.Move, nonZero(s.core.ClockNs)
	next := &musterv1.PlannedMove{DeadlineNs: m.deadlineNs}
	if w == m.leaver {
		next.Room = max(was.GetRoom(), musterv1.PlannedMove_ROOM_WANTED)
	}
	if !s.hasBegunAnySave(w) {
		s.setMove(w, next)
		return
	}
	next.SinceNs, next.NoticeDueNs = now, nonZero(s.noticeDueNs(w.rec, m.deadlineNs))
	if was.GetSinceNs() != 0 && was.DeadlineNs == m.deadlineNs {
		next.SinceNs = was.SinceNs
		if was.NoticeDueNs != 0 && was.NoticeDueNs <= now { // a save of some ranks does not undo that
			next.NoticeDueNs = was.NoticeDueNs
		}
	}
	hasRoom := m.leaver.rec.Move.GetRoom() == musterv1.PlannedMove_ROOM_FOUND
	shortensPreemption := w.rec.Preemption != nil && m.deadlineNs < w.rec.Preemption.DeadlineNs
	if hasRoom || shortensPreemption || next.NoticeDueNs <= now {
		next.NoticeNs = was.GetNoticeNs()
		if next.NoticeNs == 0 {
			next.NoticeNs = now
			s.emitNoticeOfMove(w, m.host)
		}
	}
	s.setMove(w, next)
}

// lastSaveNs returns the time after which a save of a world is likely its last before a deadline.
// It allows for a save that is a quarter late, and for its report. Without a known interval it
// returns the deadline.
func lastSaveNs(w *musterv1.WorldRecord, deadlineNs int64) int64 {
	if w.SaveIntervalNs == 0 {
		return deadlineNs
	}
	return deadlineNs - w.SaveIntervalNs - w.SaveIntervalNs/4 - w.Timeouts.GetReportIntervalNs()
}

// noticeDueNs returns when the programs of a world get notice although there is no room. They get
// the setting preempt-wait for a save, as before a preemption. A world that has saved recently gets
// less, since it may do so again unasked: as long as the time since that save, or one interval.
func (s *State) noticeDueNs(w *musterv1.WorldRecord, deadlineNs int64) int64 {
	earliestNs := max(deadlineNs-s.core.Settings.GetPreemptWaitNs(), -maxClock)
	if w.SavedNs == 0 {
		return earliestNs
	}
	halfwayNs := w.SavedNs + (deadlineNs-w.SavedNs)/2
	return max(earliestNs, min(halfwayNs, lastSaveNs(w, deadlineNs)))
}

// awaitsSaveToMove reports whether w, which prepareMove has updated, has yet to end the save after
// which it moves.
func (s *State) awaitsSaveToMove(w *world) bool {
	m := w.rec.Move
	if m.SinceNs == 0 { // it reports no saves
		return false
	}
	afterNs := max(m.SinceNs, lastSaveNs(w.rec, m.DeadlineNs))
	if m.NoticeNs != 0 {
		afterNs = min(afterNs, m.NoticeNs)
	}
	return s.awaitsSaveAfter(w, afterNs)
}

// applyRoomToMove stores whether the scheduler finds room for a world that wants to move. The state
// does not keep that room, since it might idle until the next save.
func (s *State) applyRoomToMove(g *musterv1.Grow) *musterv1.Outcome {
	w := s.byGeneration[g.Generation]
	if w != nil && w.rec.AwaitsRoom && w.rec.Attempt == g.Attempt && g.GetHasRoomToMove() {
		s.endWaitForRoom(w)
		return &musterv1.Outcome{}
	}
	wantsRoom := w != nil && w.rec.Move.GetRoom() != musterv1.PlannedMove_ROOM_UNSPECIFIED
	if !wantsRoom || w.rec.Attempt != g.Attempt || w.rec.Stop != 0 {
		return refusePlan(fmt.Errorf("generation %d does not want to move, or has changed", g.Generation))
	}
	next := proto.CloneOf(w.rec.Move)
	next.Room = musterv1.PlannedMove_ROOM_WANTED
	if g.GetHasRoomToMove() {
		next.Room = musterv1.PlannedMove_ROOM_FOUND
	}
	s.setMove(w, next)
	s.touch(w)
	return &musterv1.Outcome{}
}

// settleMoveWithoutRoom is settleMove before movesAwaitRoom. The first case that applies decides.
func (s *State) settleMoveWithoutRoom(w *world) {
	h, deadline := s.nextDrained(w)
	setNotice := func(ns int64) { s.setMove(w, &musterv1.PlannedMove{DeadlineNs: deadline, NoticeNs: ns}) }
	now := nonZero(s.core.ClockNs)
	notice := w.rec.Move.NoticeNs
	switch {
	case h == nil || s.endsBy(w, deadline) || !s.hasBegunAnySave(w):
		setNotice(0) // w need not move, or would lose its work
	case notice == 0:
		setNotice(now)
		s.emitNoticeOfMove(w, h)
	case s.awaitsSaveAfter(w, notice):
		setNotice(notice) // only the deadline may have changed
	default:
		setNotice(now) // the notice is renewed, so that one save causes one move
		s.leaveHost(w, h)
	}
}

func (s *State) emitNoticeOfMove(w *world, h *host) {
	s.emitWorld(w, musterv1.Event_KIND_PREEMPTION,
		fmt.Sprintf("it moves after its next save: host %s is drained in %v", h.name, s.drainIn(h)))
}

// leaveHost stops w as the planned drain of h would.
func (s *State) leaveHost(w *world, h *host) {
	leaving := s.blameDrain(w, h, h.rec.Scheduling.Reason)
	s.beginStop([]ending{leaving}, false, h.rec.Scheduling.DrainGraceNs, w.rec.FirstCause.Text)
}

// nextDrained returns the host of w whose planned drain is next, and the deadline of that drain. It
// skips places that have ended, and returns nil and 0 if no drain is left.
func (s *State) nextDrained(w *world) (next *host, atNs int64) {
	w.places.Scan(func(_ uint32, p *musterv1.PlaceRecord) bool {
		h := s.hostAt(p.Host)
		at, isPlanned := h.drainAt()
		isEarliest := next == nil || at < atNs
		if isPlanned && isEarliest && !s.placeHasEnded(w, p) {
			next, atNs = h, nonZero(at)
		}
		return true
	})
	return next, atNs
}

// endsBy reports whether w reaches its time limit at atNs or earlier.
func (s *State) endsBy(w *world, atNs int64) bool {
	limit := w.rec.Spec.GetTimeLimitNs()
	return limit != 0 && limit-TimeUsed(w.rec, s.core.ClockNs) <= atNs-s.core.ClockNs
}

// hasBegunAnySave reports whether w has ended a save in any attempt, or is in its first save.
func (s *State) hasBegunAnySave(w *world) bool {
	return w.rec.SavedNs != 0 || s.awaitsSaveAfter(w, nonZero(s.core.ClockNs))
}

// setMove stores the move of w if it has changed. If the notices change with it, the leader sends
// them to the hosts of w.
func (s *State) setMove(w *world, next *musterv1.PlannedMove) {
	was := w.rec.Move
	hasSameNotice := was.GetDeadlineNs() == next.DeadlineNs && was.GetNoticeNs() == next.NoticeNs
	hasSameTimes := was.GetSinceNs() == next.SinceNs && was.GetNoticeDueNs() == next.NoticeDueNs
	if hasSameNotice && hasSameTimes && was.GetRoom() == next.Room {
		return
	}
	s.updateWorld(w, func(rec *musterv1.WorldRecord) { rec.Move = next })
	if next.NoticeDueNs != 0 {
		s.armTimer(TimerPreemption, w.rec)
	}
	if !hasSameNotice {
		s.announceNotices(w)
	}
}

// movesFrom reports whether the episode of w takes it off h before the planned drain of h.
func (w *world) movesFrom(h *host) bool {
	hasNotice := w.rec.Move.GetNoticeNs() != 0
	return hasNotice && whoseFault(w.rec.FirstCause) == theMachine && h.awaitsDrain()
}

// fitsMove reports whether the move in a stored world is within its bounds.
func (s *State) fitsMove(m *musterv1.PlannedMove) bool {
	isDeadline := func(ns int64) bool { return ns >= -maxClock && ns <= s.core.ClockNs+maxTimeout }
	return fits(m, MaxName) &&
		s.arePast(m.GetNoticeNs(), m.GetSinceNs()) &&
		isDeadline(m.GetDeadlineNs()) &&
		isDeadline(m.GetNoticeDueNs())
}
