package fsm

import (
	"fmt"

	musterv1 "muster/proto/muster/v1"
)

// worldTimer is a row of worldTimers. The ID of such a Timer is the generation of its world.
type worldTimer struct {
	kind TimerKind
	// ofEnded is true for a timer of ended worlds. The other timers belong to living worlds.
	ofEnded bool
	brake   brakeEffect
	// field is where a Due command lists the worlds whose deadline has passed.
	field dueField
	// deadline returns the present deadline; ok is false if there is nothing to wait for.
	deadline func(s *State, rec *musterv1.WorldRecord) (atNs int64, ok bool)
	// act runs once the deadline has passed. It must remove or move the deadline, or else the leader
	// reports it again.
	act func(s *State, rec *musterv1.WorldRecord)
	// explain tells an operator what happens at the deadline. Explain omits an empty text.
	explain func(rec *musterv1.WorldRecord, atNs int64) string
	// shift returns every time that deadline reads. A restore moves those to its own clock.
	shift func(rec *musterv1.WorldRecord) worldTimes
}

// worldTimes points to times in the record of a world; the rest is nil. A slice would be allocated.
type worldTimes [4]*int64

// ifSet returns a time for which 0 means none, or nil.
func ifSet(t *int64) *int64 {
	if *t == 0 {
		return nil
	}
	return t
}

// attemptSince returns the start of the present attempt; nil until the world is created.
func attemptSince(rec *musterv1.WorldRecord) *int64 {
	if rec.Spec == nil {
		return nil
	}
	return &rec.AttemptSinceNs
}

// brakeEffect is what the mass-expiry brake does to a timer.
type brakeEffect uint8

const (
	ignoresBrake  brakeEffect = iota + 1 // it acts although the brake is on
	waitsForBrake                        // it does not act while the brake is on
	engagesBrake                         // it waits too, and first the leader looks for a mass silence
)

// worldTimers lists every timer of a world; see "How to add a timer" in doc.go. Timers that are due
// in one command act in this order, so the order of released rows is part of the rules.
var worldTimers []worldTimer

// init fills the table. An initializer would be a cycle, because actions read deadlines.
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
			return worldTimes{&rec.Condition.SinceNs, attemptSince(rec)}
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
			return worldTimes{&rec.Condition.SinceNs, ifSet(&rec.StepNs)}
		},
	}, {
		kind:  TimerPause,
		brake: ignoresBrake,
		field: generationField(func(d *musterv1.Due) *[]uint64 { return &d.Restarts }),
		deadline: func(s *State, rec *musterv1.WorldRecord) (int64, bool) {
			canStart := rec.Spec != nil || !s.follows(pauseNeedsSpec) // an edited file can pause any world
			return rec.PausedUntilNs, rec.PausedUntilNs != 0 && rec.Stop == 0 && canStart
		},
		act: onLiving((*State).beginAttempt),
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
		act:      onLiving((*State).touch), // heal then begins the episode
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
		act:      onLiving((*State).finishLate),
		explain:  fixedText("ranks that have not completed by then have failed"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.CompletedSinceNs), attemptSince(rec)}
		},
	}, {
		kind:  TimerStall,
		brake: ignoresBrake,
		field: generationField(func(d *musterv1.Due) *[]uint64 { return &d.Hangs }),
		deadline: func(_ *State, rec *musterv1.WorldRecord) (int64, bool) {
			return rec.Stalled.GetFirstNs() + stallPatience, rec.Stalled != nil && !rec.Stalled.Named
		},
		act:     onLiving((*State).nameStalled),
		explain: fixedText(""), // explainRestart reports a stall once the rank is known
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			if rec.Stalled == nil {
				return worldTimes{}
			}
			return worldTimes{&rec.Stalled.SinceNs, &rec.Stalled.FirstNs}
		},
	}, {
		kind:    TimerRetention,
		ofEnded: true,
		brake:   ignoresBrake,
		field:   generationField(func(d *musterv1.Due) *[]uint64 { return &d.Ended }),
		deadline: func(s *State, rec *musterv1.WorldRecord) (int64, bool) {
			return rec.Condition.SinceNs + s.core.Settings.GetRetentionNs(), true
		},
		act:     func(s *State, rec *musterv1.WorldRecord) { s.dropEnded(s.endedIndex(rec.Generation)) },
		explain: fixedText("it is forgotten"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{&rec.Condition.SinceNs}
		},
	}, {
		kind:     TimerWarning,
		brake:    ignoresBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Warnings }),
		deadline: (*State).warningDeadline,
		act:      onLiving((*State).warn),
		explain: func(rec *musterv1.WorldRecord, _ int64) string {
			return fmt.Sprintf("its programs get %s, since its time limit is near", SignalName(rec.Spec.GetWarn().GetSignal()))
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
		kind:  TimerPreemption,
		brake: ignoresBrake,
		field: generationField(func(d *musterv1.Due) *[]uint64 { return &d.Preemptions }),
		deadline: func(_ *State, rec *musterv1.WorldRecord) (int64, bool) {
			return rec.Preemption.GetDeadlineNs(), rec.Preemption != nil && rec.Stop == 0
		},
		act:     onLiving((*State).touch), // settlePreemption then stops it
		explain: fixedText("it is preempted, unless its next save has ended before"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			if rec.Preemption == nil {
				return worldTimes{}
			}
			return worldTimes{&rec.Preemption.SinceNs, &rec.Preemption.DeadlineNs}
		},
	}, {
		kind:     TimerGrowth,
		brake:    waitsForBrake,
		field:    generationField(func(d *musterv1.Due) *[]uint64 { return &d.Growths }),
		deadline: (*State).growthDeadline,
		act:      onLiving((*State).growUnsaved),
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
		act:      onLiving((*State).rest),
		explain:  fixedText("it gives up its hosts unless it runs by then, because of the cluster's max-grace"),
		shift: func(rec *musterv1.WorldRecord) worldTimes {
			return worldTimes{ifSet(&rec.IdleSinceNs)}
		},
	}}
}

func timesOfLimit(rec *musterv1.WorldRecord) worldTimes {
	return worldTimes{ifSet(&rec.RunningSinceNs), attemptSince(rec)}
}

// onLiving adapts a rule about a living world to the column act.
func onLiving(rule func(*State, *world)) func(*State, *musterv1.WorldRecord) {
	return func(s *State, rec *musterv1.WorldRecord) { rule(s, s.byGeneration[rec.Generation]) }
}

func fixedText(text string) func(*musterv1.WorldRecord, int64) string {
	return func(*musterv1.WorldRecord, int64) string { return text }
}

// worldTimerOf returns the row of a kind; nil if that is no timer of a world.
func worldTimerOf(kind TimerKind) *worldTimer {
	for i := range worldTimers {
		if worldTimers[i].kind == kind {
			return &worldTimers[i]
		}
	}
	return nil
}

// recordFor returns the world of a generation; nil if there is none that can have this timer.
func (s *State) recordFor(row *worldTimer, generation uint64) *musterv1.WorldRecord {
	if row.ofEnded {
		if i := s.endedIndex(generation); i >= 0 {
			return s.ended[i]
		}
	} else if w := s.byGeneration[generation]; w != nil {
		return w.rec
	}
	return nil
}

// armTimer reports the present deadline of a world's timer to the leader, if it has one.
func (s *State) armTimer(kind TimerKind, rec *musterv1.WorldRecord) {
	if at, ok := worldTimerOf(kind).deadline(s, rec); ok {
		s.timer(Timer{AtNs: at, Kind: kind, ID: rec.Generation})
	}
}
