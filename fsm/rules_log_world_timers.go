package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// The timers of worlds.
//
// Each kind of timer that belongs to a world is one row of the table worldTimers. The row has all
// that the package needs for that kind, so the code that handles timers has no case for it:
//
//	column     answers                                         used by
//	deadline   When is the timer due?                          Deadline, armTimer
//	field      Where does a Due command list the world?        Observe, applyWorldTimers
//	brake      Does the mass-expiry brake delay the timer?     dueWorld, TimerKind.EngagesBrake
//	act        What happens then?                              applyWorldTimers
//	explain    How does an operator read that?                 nextActions
//	shift      Which times must a restore move to its clock?   shiftWorld
//
// A world that a Due command lists is acted on only if all of these hold (dueWorld):
//
//   - The brake is off, or the row ignores it.
//   - The world still has the deadline, and the time of the entry is later.
//   - For a start timeout or an eviction, the world is still in the attempt or the condition that
//     the leader saw (sinceField).
//
// Timers that are due in one command act in the order of their rows, those of living worlds first.
// So the order of released rows is part of the rules. See "How to add a timer" in doc.go.
//
// Scripts: evictions.txt, brake.txt, retention.txt and time_limit.txt.

// worldTimer is a row of worldTimers. The ID of such a Timer is the generation of its world.
type worldTimer struct {
	kind TimerKind
	// ofEnded is true for a timer of ended worlds. The other timers belong to living worlds.
	ofEnded bool
	brake   brakeEffect
	// field is where a Due command lists the worlds whose deadline has passed.
	field dueField
	// deadline returns the present deadline. ok is false if there is nothing to wait for.
	deadline func(s *State, rec *musterv1.WorldRecord) (atNs int64, ok bool)
	// act runs once the deadline has passed. It must remove or move the deadline, or else the leader
	// reports it again.
	act func(s *State, rec *musterv1.WorldRecord)
	// explain describes for an operator what happens at the deadline. Explain omits an empty text.
	explain func(rec *musterv1.WorldRecord, atNs int64) string
	// shift returns every time that deadline reads. A restore moves those times to its own clock.
	shift func(rec *musterv1.WorldRecord) worldTimes
}

// brakeEffect is what the mass-expiry brake does to a timer.
type brakeEffect uint8

const (
	// The timer acts although the brake is on.
	ignoresBrake brakeEffect = iota + 1
	// The timer does not act while the brake is on.
	waitsForBrake
	// The timer waits too. Before the leader proposes it, the leader also checks whether so many
	// agents are silent that the brake must go on.
	engagesBrake
)

// worldTimers lists every timer of a world, in the order in which they act.
var worldTimers []worldTimer

// init fills worldTimers. An initializer would be a cycle, because the actions read the table.
func init() {
	worldTimers = []worldTimer{{
		kind:  TimerStart,
		brake: engagesBrake,
		field: sinceField{
			list:  func(d *musterv1.Due) *[]*musterv1.WorldSince { return &d.Starts },
			since: (*musterv1.WorldRecord).GetAttemptSinceNs,
		},
		deadline: (*State).startDeadline,
		act:      onLiving((*State).evictUnstarted),
		explain:  fixedText("it is evicted unless it is Live by then"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{&rec.Condition.SinceNs, attemptSince(rec), ifSet(&rec.ImageWaitEndedNs), endOfLatePause(rec)}
		},
	}, {
		kind:  TimerEviction,
		brake: engagesBrake,
		field: sinceField{
			list:  func(d *musterv1.Due) *[]*musterv1.WorldSince { return &d.Evictions },
			since: func(rec *musterv1.WorldRecord) int64 { return rec.Condition.SinceNs },
		},
		deadline: (*State).evictionDeadline,
		act:      onLiving((*State).evictUnhealthy),
		explain:  fixedText("it is evicted unless it is Live again by then"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{&rec.Condition.SinceNs, ifSet(&rec.StepNs), ifSet(&rec.ImageWaitEndedNs)}
		},
	}, {
		kind:     TimerPause,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Restarts }),
		deadline: (*State).deadlineOfPause,
		act:      onLiving((*State).beginAttempt),
		explain: func(rec *musterv1.WorldRecord, _ int64) string {
			return fmt.Sprintf("attempt %d begins; `muster world restart %s` begins it now", rec.Attempt, rec.World)
		},
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.PausedUntilNs)}
		},
	}, {
		kind:     TimerLost,
		brake:    waitsForBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.LostHosts }),
		deadline: (*State).lostDeadline,
		act:      onLiving((*State).touch), // beginEpisodeIfDue acts when the world is settled
		explain: func(rec *musterv1.WorldRecord, atNs int64) string {
			if atNs == nextStepNs(rec) {
				return "the other ranks still make progress, so the lost ones are left alone until that ends"
			}
			return "unless they return by then, their ranks count as failed"
		},
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.LostSinceNs), ifSet(&rec.StepNs)}
		},
	}, {
		kind:     TimerFinish,
		brake:    waitsForBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Finishes }),
		deadline: (*State).finishDeadline,
		act:      onLiving((*State).failUnfinishedRanks),
		explain:  fixedText("ranks that have not completed by then have failed"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.CompletedSinceNs), attemptSince(rec), ifSet(&rec.ImageWaitEndedNs)}
		},
	}, {
		kind:  TimerStall,
		brake: ignoresBrake,
		field: generationField(func(d *musterv1.Due) *[]uint64 { return &d.Hangs }),
		deadline: func(s *State, rec *musterv1.WorldRecord) (int64, bool) {
			if s.isWatched(rec) {
				return endOfStallWindow(rec) + verdictPatienceNs, s.awaitsNaming(rec)
			}
			return endOfStallWindow(rec), s.awaitsNaming(rec)
		},
		act:     onLiving((*State).nameStalled),
		explain: fixedText(""), // explainRestart reports a stall once the rank is known
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			if rec.Stalled == nil {
				return worldTimes{}
			}
			return worldTimes{&rec.Stalled.SinceNs, &rec.Stalled.FirstNs, ifSet(&rec.ImageWaitEndedNs)}
		},
	}, {
		kind:    TimerRetention,
		ofEnded: true,
		brake:   ignoresBrake,
		field:   generationField(func(d *musterv1.Due) *[]uint64 { return &d.Ended }),
		deadline: func(s *State, rec *musterv1.WorldRecord) (int64, bool) {
			return rec.Condition.SinceNs + s.core.Settings.GetRetentionNs(), true
		},
		act:     func(s *State, rec *musterv1.WorldRecord) { s.moveEndedToHistory(s.endedIndex(rec.Generation)) },
		explain: fixedText("it is forgotten"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{&rec.Condition.SinceNs}
		},
	}, {
		kind:     TimerWarning,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Warnings }),
		deadline: (*State).warningDeadline,
		act:      onLiving((*State).warnOfTimeLimit),
		explain: func(rec *musterv1.WorldRecord, _ int64) string {
			signal := SignalName(rec.Spec.GetWarn().GetSignal())
			return fmt.Sprintf("its programs get %s, since its time limit is near", signal)
		},
		shift: timesOfLimit,
	}, {
		kind:     TimerTimeLimit,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.TimeLimits }),
		deadline: (*State).timeLimitDeadline,
		act:      onLiving((*State).endAtTimeLimit),
		explain: func(rec *musterv1.WorldRecord, _ int64) string {
			return fmt.Sprintf("it reaches its time limit; `muster world update %s --time` changes that", rec.World)
		},
		shift: timesOfLimit,
	}, {
		kind:     TimerPreemption,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Preemptions }),
		deadline: (*State).preemptionDeadline,
		act:      onLiving((*State).touch), // settlePreemption or settleMove acts when the world is settled
		explain: func(rec *musterv1.WorldRecord, atNs int64) string {
			if rec.Preemption == nil || rec.Preemption.DeadlineNs != atNs {
				return "its programs get notice of a planned drain, unless it has moved before"
			}
			return "it is preempted, unless its next save has ended before"
		},
		shift: func(rec *musterv1.WorldRecord) (times worldTimes) {
			if p := rec.Preemption; p != nil {
				times = append(times, &p.SinceNs, &p.DeadlineNs)
			}
			if m := rec.Move; m != nil {
				times = append(times, ifSet(&m.SinceNs), ifSet(&m.NoticeDueNs))
			}
			return times
		},
	}, {
		kind:     TimerGrowth,
		brake:    waitsForBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Growths }),
		deadline: (*State).growthDeadline,
		act:      onLiving((*State).markGrowthOverdue),
		explain:  fixedText("its ranks end so that it grows, unless it has reported a save before"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			if rec.Growth == nil {
				return worldTimes{}
			}
			return worldTimes{&rec.Condition.SinceNs, &rec.Growth.SinceNs}
		},
	}, {
		kind:     TimerOverstay,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Overstays }),
		deadline: (*State).overstayDeadline,
		act:      onLiving((*State).endOverstay),
		explain:  fixedText("it loses its hosts, whatever its grace, because of a time limit, a preemption or a drain"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.LeaveByNs), ifSet(&rec.GiveUpNs)}
		},
	}, {
		kind:     TimerIdle,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Idle }),
		deadline: (*State).idleDeadline,
		act:      onLiving((*State).giveUpIdleHosts),
		explain:  fixedText("it gives up its hosts unless it runs by then, because of the cluster's max-grace"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.IdleSinceNs)}
		},
	}, {
		kind:     TimerWorldStop,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.WorldStops }),
		deadline: (*State).worldStopDeadline,
		act:      onLiving((*State).giveUpTargets),
		explain:  fixedText("its stop no longer waits for the ranks that have not ended"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.StopDeadlineNs)}
		},
	}, {
		kind:     TimerLateHosts,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.LateHosts }),
		deadline: (*State).lateHostsDeadline,
		act:      onLiving((*State).retryLateHosts),
		explain:  fixedText("it may try the hosts again that have just started"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{endOfLatePause(rec)}
		},
	}, {
		kind:     TimerPredecessors,
		brake:    waitsForBrake, // after a restore, it reads which hosts are lost
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Predecessors }),
		deadline: (*State).predecessorsDeadline,
		act:      onLiving((*State).dropPausedPredecessors),
		explain:  fixedText("its earlier runs on a silent host are paused, so that their successors may start"),
		shift: func(rec *musterv1.WorldRecord) (times worldTimes) {
			for _, p := range rec.Predecessors {
				times = append(times, &p.PausedByNs)
			}
			return times
		},
	}}
}

// Parts of rows.

// deadlineOfPause returns when the pause before a world's next attempt ends. A world that was never
// created cannot begin an attempt, but an edited file can pause any world. Rules before
// pauseNeedsSpec gave such a world a deadline, too.
func (s *State) deadlineOfPause(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	isPaused := rec.PausedUntilNs != 0 && rec.Stop == 0
	canStart := rec.Spec != nil || !s.follows(pauseNeedsSpec)
	return rec.PausedUntilNs, isPaused && canStart
}

// preemptionDeadline returns when a victim stops waiting for its save, or when a world gets the
// same notice for a planned drain, whichever is earlier.
func (s *State) preemptionDeadline(rec *musterv1.WorldRecord) (atNs int64, ok bool) {
	atNs, ok = rec.Preemption.GetDeadlineNs(), rec.Preemption != nil
	m := rec.Move
	awaitsNotice := m.GetDeadlineNs() != 0 && m.NoticeDueNs != 0 && m.NoticeNs == 0 && s.follows(movesAwaitRoom)
	if awaitsNotice && (!ok || m.NoticeDueNs < atNs) {
		atNs, ok = m.NoticeDueNs, true
	}
	return atNs, ok && rec.Stop == 0
}

// onLiving adapts a rule about a living world to the column act.
func onLiving(rule func(*State, *world)) func(*State, *musterv1.WorldRecord) {
	return func(s *State, rec *musterv1.WorldRecord) { rule(s, s.byGeneration[rec.Generation]) }
}

// fixedText adapts a text that is the same for all worlds to the column explain.
func fixedText(text string) func(*musterv1.WorldRecord, int64) string {
	return func(*musterv1.WorldRecord, int64) string { return text }
}

// worldTimes points to times in the record of a world. An element is nil if its time is not set.
type worldTimes []*int64

// ifSet is for a time in which 0 means none. It returns nil for 0, so that a restore does not set
// that time.
func ifSet(t *int64) *int64 {
	if *t == 0 {
		return nil
	}
	return t
}

// attemptSince points to the start of the present attempt. It returns nil until the world is
// created.
func attemptSince(rec *musterv1.WorldRecord) *int64 {
	if rec.Spec == nil {
		return nil
	}
	return &rec.AttemptSinceNs
}

// timesOfLimit returns the times from which a time limit and its warning count.
func timesOfLimit(rec *musterv1.WorldRecord) worldTimes {
	return worldTimes{ifSet(&rec.RunningSinceNs), attemptSince(rec)}
}

// Using the table.

// armTimer reports the present deadline of a world's timer to the leader, if the timer has one.
func (s *State) armTimer(kind TimerKind, rec *musterv1.WorldRecord) {
	if atNs, ok := worldTimerOf(kind).deadline(s, rec); ok {
		s.reportTimer(Timer{AtNs: atNs, Kind: kind, ID: rec.Generation})
	}
}

// worldTimerOf returns the row of a kind, or nil if the kind does not belong to worlds.
func worldTimerOf(kind TimerKind) *worldTimer {
	for i := range worldTimers {
		if worldTimers[i].kind == kind {
			return &worldTimers[i]
		}
	}
	return nil
}

// recordFor returns the world of a generation, if it can have the timer of row. It returns nil for
// an unknown world, and for one that lives while the row is for ended worlds, or the reverse.
func (s *State) recordFor(row *worldTimer, generation uint64) *musterv1.WorldRecord {
	if row.ofEnded {
		if i := s.endedIndex(generation); i >= 0 {
			return s.ended[i]
		}
		return nil
	}
	if w := s.byGeneration[generation]; w != nil {
		return w.rec
	}
	return nil
}

// applyWorldTimers acts on the deadlines in d, row by row: either those of ended worlds, or those
// of living worlds.
func (s *State) applyWorldTimers(d *musterv1.Due, ended bool) {
	for i := range worldTimers {
		if row := &worldTimers[i]; row.ofEnded == ended {
			row.field.apply(s, d, row)
		}
	}
}

// dueWorld returns the world of a generation if its timer must act. It returns nil if the deadline
// has not passed, or while the timer waits for the brake.
func (s *State) dueWorld(row *worldTimer, generation uint64) *musterv1.WorldRecord {
	if row.brake != ignoresBrake && s.Braked() {
		return nil
	}
	if !s.isDue(row.kind, generation) {
		return nil
	}
	return s.recordFor(row, generation)
}

// dueField is a list of worlds in a Due command.
type dueField interface {
	// add appends a world to the list.
	add(s *State, d *musterv1.Due, generation uint64)
	// apply runs the action of row for each listed world whose deadline has passed.
	apply(s *State, d *musterv1.Due, row *worldTimer)
}

// generationField lists worlds by their generation.
type generationField func(d *musterv1.Due) *[]uint64

func (list generationField) add(_ *State, d *musterv1.Due, generation uint64) {
	*list(d) = append(*list(d), generation)
}

func (list generationField) apply(s *State, d *musterv1.Due, row *worldTimer) {
	for _, generation := range *list(d) {
		if rec := s.dueWorld(row, generation); rec != nil {
			row.act(s, rec)
		}
	}
}

// sinceField lists living worlds, each with a time that the leader saw in its record. The deadline
// counts only if that time is still the same. So a world that has recovered meanwhile is left
// alone.
type sinceField struct {
	list  func(d *musterv1.Due) *[]*musterv1.WorldSince
	since func(rec *musterv1.WorldRecord) int64
}

func (f sinceField) add(s *State, d *musterv1.Due, generation uint64) {
	seen := &musterv1.WorldSince{Generation: generation, SinceNs: f.since(s.byGeneration[generation].rec)}
	*f.list(d) = append(*f.list(d), seen)
}

func (f sinceField) apply(s *State, d *musterv1.Due, row *worldTimer) {
	for _, seen := range *f.list(d) {
		rec := s.dueWorld(row, seen.GetGeneration())
		if rec != nil && f.since(rec) == seen.GetSinceNs() {
			row.act(s, rec)
		}
	}
}
