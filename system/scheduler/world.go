package scheduler

import (
	"fmt"
	"math"
	"strings"
	"time"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

const (
	// never is the end of a world without a time limit.
	never = math.MaxInt64
	// mostPausesNs bounds the pauses that are expected of a world, so that sums do not overflow.
	mostPausesNs = int64(365 * 24 * time.Hour)
)

// world is a world with what the scheduler derives from it. It does not change.
//
// A pass over all worlds mostly waits for memory. So the fields that it reads come first, and some
// repeat what the record has.
type world struct {
	team                                          string // the worlds of a team share its bytes
	account                                       int    // see usage
	chargedNs, attemptSinceNs                     int64
	priority                                      int32
	hasClaim, hasProgram, isPreemptible, isPaused bool
	onlyReserved, recalls, hasEnd, distinct       bool
	// isHeld is true while it may get no hosts, since its job gives way or it rests.
	isHeld bool
	// mayBorrow is isPreemptible, but for a gang one such member suffices.
	mayBorrow bool
	// gang is nil unless this stands for all worlds of a gang, during a pass.
	gang *gang

	// Set while it waits, or if it is elastic.
	// kind is zero if the world has hosts, reserved hosts or a past that limit its choice.
	kind    unique.Handle[kind]
	filter  unique.Handle[string]
	ranks   int // without a host
	demand  fsm.Demand
	lacking []string // hosts on which its program is missing

	generation uint64
	turn       uint64 // see fsm.TurnOf
	lenders    []uint64
	perHost    uint32 // the size of its places; 0 if the scheduler chooses that
	placedNs   int64
	// lengthNs is how long it may hold hosts once it runs again, and endNs when it has given up
	// those that it has. Both may be never.
	lengthNs, endNs int64
	// stopNs is how long it may take to stop at its time limit or for another world.
	stopNs int64
	fsm.PoolWorld
}

// kind is all that decides whether a world without hosts fits, and whom it may preempt.
type kind struct {
	filter                          unique.Handle[string]
	each                            fsm.Room
	team                            string
	ranks                           int
	perHost                         uint32
	priority                        int32
	slotGPUs, distinct, preemptible bool
}

func newWorld(from fsm.PoolWorld, settings *musterv1.Settings) *world {
	rec, spec := from.Record, from.Record.Spec
	w := &world{PoolWorld: from, generation: rec.Generation, priority: spec.GetPriority(), hasClaim: rec.Claim != nil}
	w.hasProgram, w.isPreemptible = spec.GetExec() != nil, spec.GetPreemptible() && !fsm.OnlyReserved(spec)
	w.chargedNs, w.attemptSinceNs, w.isPaused = rec.ChargedNs, rec.AttemptSinceNs, rec.PausedUntilNs != 0
	w.isHeld, w.turn = fsm.AwaitsRegrouping(rec) || fsm.Rests(rec) && len(w.Vacant) > 0, fsm.TurnOf(rec)
	w.stopNs, w.mayBorrow, w.lenders = fsm.GrantedGrace(rec, settings)+settings.GetStopMarginNs(), w.isPreemptible, rec.Lenders
	w.onlyReserved, w.recalls, w.hasEnd, w.placedNs = fsm.OnlyReserved(spec), rec.Recalls, rec.End != nil, rec.PlacedNs
	if w.team = unique.Make(rec.Team).Value(); !rec.ProcsPerHostChosen {
		w.perHost = min(spec.GetProcsPerHost(), fsm.Size(spec))
	}
	w.lengthNs = lengthOf(rec, spec.GetTimeLimitNs(), settings)
	w.endNs = w.endWith(w.lengthNs)
	if len(w.Vacant) == 0 && spec.GetElastic() == nil {
		return w
	}
	w.demand, w.lacking = fsm.DemandOf(rec), fsm.Lacking(rec)
	w.filter, w.distinct = unique.Make(filterOf(&w.demand)), spec.GetDistinctHosts()
	if w.ranks = int(fsm.Size(spec)); len(w.Vacant) < int(fsm.PlacesOf(rec)) {
		w.ranks = w.vacantRequest().ranks
	}
	if w.Anew && len(w.Places)+len(w.Reserved)+len(w.lacking)+len(rec.HostsWithoutUser) == 0 && !spec.ReservedOnly && !fsm.FledGPU(rec) {
		w.kind = unique.Make(kind{
			filter: w.filter, each: w.demand.Each, team: rec.Team, ranks: w.ranks, perHost: w.perHost, priority: w.priority,
			slotGPUs: w.demand.SlotGPUs, distinct: spec.DistinctHosts, preemptible: spec.Preemptible,
		})
	}
	return w
}

// filterOf returns a text that is equal for demands which the same hosts suit, apart from teams.
func filterOf(d *fsm.Demand) string {
	if len(d.On)+len(d.Needs)+len(d.Same) == 0 {
		return ""
	}
	var text strings.Builder
	fmt.Fprintf(&text, "%q%q", d.Same, d.Needs)
	for _, l := range d.On {
		fmt.Fprintf(&text, "%q%q", l.Key, l.Value)
	}
	return text.String()
}

// lengthOf returns how long a world with a time limit may hold its hosts from the start of its
// present or next run: the rest of that limit, the pauses of its restarts, and its last stop.
func lengthOf(rec *musterv1.WorldRecord, limitNs int64, settings *musterv1.Settings) int64 {
	if limitNs == 0 {
		return never
	}
	policy, pauses := rec.Spec.GetRestart(), int64(0)
	left := int64(policy.GetMaxRestarts() - min(rec.Restarts, policy.GetMaxRestarts()))
	pause := policy.GetPauseNs()
	if rec.Restarts > 0 {
		pause = max(pause, min(2*rec.PauseNs, policy.GetMaxPauseNs()))
	}
	for ; left > 0 && pause > 0 && pause < policy.GetMaxPauseNs(); left-- {
		pauses, pause = pauses+pause, min(2*pause, policy.GetMaxPauseNs())
	}
	if pause > 0 {
		pauses += min(left, mostPausesNs/pause+1) * pause
	}
	if most, ok := fsm.MaxGrace(settings); ok && !fsm.OnlyReserved(rec.Spec) {
		kept := fsm.PausesLeft(rec, most, limitNs)
		if rec.IdleSinceNs != 0 && rec.PausedUntilNs != 0 {
			kept -= rec.PausedUntilNs - rec.IdleSinceNs
		}
		pauses = min(pauses, max(kept, 0))
	}
	return max(limitNs-rec.RanNs, 0) + min(pauses, mostPausesNs) + fsm.GrantedGrace(rec, settings) + settings.GetStopMarginNs()
}

// endWith returns when the world has given up its hosts, if it has that length.
func (w *world) endWith(lengthNs int64) int64 {
	rec := w.Record
	switch {
	case rec.Preemption != nil || len(w.Vacant) > 0: // its room is claimed, or its time may stand still
		return never
	case rec.End != nil:
		return w.StopsByNs
	case lengthNs == never || rec.AwaitsRoles: // its time has not begun
		return never
	case rec.RunningSinceNs != 0:
		return rec.RunningSinceNs + lengthNs
	}
	return max(rec.PausedUntilNs, w.StopsByNs) + lengthNs
}

// endFrom returns when a waiting world has ended if it gets its hosts at a time.
func (w *world) endFrom(nowNs int64) int64 {
	if w.lengthNs == never {
		return never
	}
	if w.isPaused {
		nowNs = max(nowNs, w.Record.PausedUntilNs)
	}
	return nowNs + w.lengthNs
}

// need returns the least room that its ranks without a host need. Their slots may bring GPUs.
func (w *world) need() fsm.Room {
	if w.gang != nil {
		return w.gang.need
	}
	return w.demand.Each.Times(w.ranks)
}

// eachOn returns the room of one rank on a host, if it can without a read of the host's record.
func (w *world) eachOn(n *node) fsm.Room {
	if !w.demand.SlotGPUs {
		return w.demand.Each
	}
	return w.demand.EachOn(n.Record.Spec)
}

func (w *world) isPlain() bool { return w.kind != unique.Handle[kind]{} }

// waitedNs returns how long it has waited for hosts.
func (w *world) waitedNs(nowNs int64) int64 {
	if w.isPaused {
		return 0
	}
	return max(nowNs-w.attemptSinceNs, 0)
}

// ifPlaced returns w if it has hosts; else nil. w may be nil.
func (w *world) ifPlaced() *world {
	if w == nil || len(w.Places) == 0 {
		return nil
	}
	return w
}

// ifWaiting returns w if it wants hosts; else nil. w may be nil.
func (w *world) ifWaiting() *world {
	if w == nil || len(w.Vacant) == 0 {
		return nil
	}
	return w
}

// runsAs reports whether two versions of a world, which may be nil, differ in nothing that is a
// reason to plan again. Most changes of a running world are steps. Its hosts report other places.
func (w *world) runsAs(o *world) bool {
	if w == nil || o == nil {
		return w == o
	}
	return len(w.Vacant)+len(o.Vacant) == 0 && w.endNs == o.endNs && w.priority == o.priority &&
		(w.Record.Preemption == nil) == (o.Record.Preemption == nil)
}
