package scheduler

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// The Pool derives two things from the record of a world, once for each change.
//
// The kind of a waiting world is all that decides whether it fits and whom it may preempt. Worlds
// of one kind share a verdict (plan.go). A world with a kind is plain. A world has no kind if
// something of its own limits its choice, such as hosts that it has already.
//
// The end of a world is the latest time at which it has given up its hosts. Reservations and
// backfill rely on ends, so an end includes everything that may delay it. It follows from the
// length of the world (fsm.LengthOf).
//
// Ends assume that hosts answer. A stop may also wait for the lease of a silent host, but an end
// must not grow by that when the stop begins: backfill would use the time, and delay a reservation.
//
// A world without a time limit has the length and the end never. A world that stops for good or for
// a requeue ends with that stop, whatever its limit.
//
// TestBackfill_StartsWorldsThatEndInTime shows each part of the length, and
// TestPauses_KeepHostsOnlyForAWorldThatRuns shows the bound on pauses.

// world is a world with what the scheduler derives from it. It does not change.
//
// A pass over all worlds mostly waits for memory. So the fields that it reads come first, and some
// repeat what the record has.
type world struct {
	team                      string // the worlds of a team share its bytes
	account                   int    // an index into usage.accounts
	chargedNs, attemptSinceNs int64
	agesSinceNs               int64 // see ageNs
	priority                  int32
	hasClaim, hasProgram      bool
	isPreemptible             bool // never true together with onlyReserved
	isPaused                  bool // it is in the pause before a restart
	onlyReserved              bool // see fsm.OnlyReserved
	recalls                   bool // it has recalled loans, so it may have victims without a claim
	hasEnd                    bool // it stops for good
	distinct                  bool // no host may have two of its places; see deriveDemand
	isWhole                   bool // it takes whole hosts (whole.go)
	hasAllMemory              bool // each rank takes all memory of its host
	// isSuspended is true while the world may get no hosts, since its job gives way or it rests (see
	// fsm.Rests).
	isSuspended bool
	// mayBorrow equals isPreemptible, except that one preemptible member suffices for a gang.
	mayBorrow bool
	// gang is nil unless this world stands for all worlds of a gang, during a pass.
	gang *gang
	// replaces is true if the world waits because it has lost room (replacement.go).
	replaces bool
	// isOrdinary is true if the likeness of a waiting world decides its explanation.
	isOrdinary bool
	// standIn is nil unless this world stands for a next attempt, during a pass (stand_in.go).
	standIn *standIn

	// These fields are only set while the world waits, or if it is elastic.
	kind     unique.Handle[kind]   // zero unless the world is plain
	filter   unique.Handle[string] // see filterOf; it also has the names of hosts
	ranks    int                   // how many of its ranks have no host
	demand   fsm.Demand
	lacking  []string // the hosts on which its program is missing
	required []string // see fsm.RequiredHosts

	generation uint64
	turn       uint64   // see fsm.TurnOf
	taskTurn   uint64   // orders the tasks that follow the next one of their array; 0 for other worlds
	lenders    []uint64 // the generations of the worlds in whose reserved room it has started
	perHost    uint32   // the size of its places; 0 if the scheduler chooses the size
	placedNs   int64
	// lengthNs is how long the world may keep hosts once it runs again. endNs is when it has given up
	// its present hosts. Both may be never.
	lengthNs, endNs int64
	// stopNs is how long the world may take to stop at its time limit or for another world.
	stopNs int64
	fsm.PoolWorld
}

func newWorld(from fsm.PoolWorld, settings *musterv1.Settings) *world {
	rec, spec := from.Record, from.Record.Spec
	onlyReserved := fsm.OnlyReserved(spec)
	isPreemptible := spec.GetPreemptible() && !onlyReserved
	rests := fsm.Rests(rec) && len(from.Vacant) > 0
	w := &world{
		team:           unique.Make(rec.Team).Value(),
		chargedNs:      rec.ChargedNs,
		attemptSinceNs: rec.AttemptSinceNs,
		agesSinceNs:    cmp.Or(from.AgesSinceNs, rec.AttemptSinceNs),
		replaces:       from.Replaces,
		priority:       spec.GetPriority(),
		hasClaim:       rec.Claim != nil,
		hasProgram:     spec.GetExec() != nil,
		isPreemptible:  isPreemptible,
		isPaused:       rec.PausedUntilNs != 0,
		onlyReserved:   onlyReserved,
		recalls:        rec.Recalls,
		hasEnd:         rec.End != nil,
		isWhole:        spec.GetWholeHosts(),
		hasAllMemory:   spec.GetResources().GetAllMemory(),
		isSuspended:    fsm.AwaitsRegrouping(rec) || rests,
		mayBorrow:      isPreemptible,
		generation:     rec.Generation,
		turn:           fsm.TurnOf(rec),
		placedNs:       rec.PlacedNs,
		lengthNs:       fsm.LengthOf(rec, spec.GetTimeLimitNs(), settings),
		stopNs:         fsm.GrantedGrace(rec, settings) + settings.GetStopMarginNs(),
		PoolWorld:      from,
	}
	if spec.GetPreemptible() { // The rules store the lenders of any world, but recall only these.
		w.lenders = rec.Lenders
	}
	if from.FollowsTask {
		w.turn = math.MaxUint64 // after each world that has arrived
		w.taskTurn = rec.Generation
		if rec.DeferredAttempt != 0 { // It may have got its world long before its array admitted it.
			w.taskTurn = fsm.TurnOf(rec)
		}
	}
	if !rec.ProcsPerHostChosen {
		w.perHost = min(spec.GetProcsPerHost(), fsm.Size(spec))
	}
	w.endNs = w.endWith(w.lengthNs)
	if len(w.Vacant) > 0 || spec.GetElastic() != nil {
		w.deriveDemand()
	}
	return w
}

// deriveDemand sets the fields that a search for hosts needs. Only newWorld calls it.
func (w *world) deriveDemand() {
	rec, spec := w.Record, w.Record.Spec
	w.demand = fsm.DemandOf(rec)
	w.lacking = fsm.Lacking(rec)
	w.required = fsm.RequiredHosts(rec)
	filter := filterOf(&w.demand)
	if len(spec.GetHosts())+len(spec.GetAvoidHosts()) > 0 {
		filter += fmt.Sprintf("%t%q%q", w.runsOnlyOnNamed(), spec.Hosts, spec.AvoidHosts)
	}
	w.filter = unique.Make(filter)
	w.distinct = spec.GetDistinctHosts() || w.isWhole
	w.ranks = int(fsm.Size(spec))
	if len(w.Vacant) < int(fsm.PlacesOf(rec)) {
		w.ranks = w.vacantRequest().ranks
	}

	hasOwnHosts := len(w.Places) > 0 || len(w.Reserved) > 0 || spec.GetReservedOnly() || len(w.required) > 0
	avoidsHosts := len(w.lacking) > 0 || len(rec.HostsWithoutUser) > 0 || fsm.FledGPU(rec) || w.hasLateHosts()
	if w.Anew && !hasOwnHosts && !avoidsHosts {
		w.kind = unique.Make(kind{
			filter: w.filter, each: w.demand.Each, team: rec.Team, ranks: w.ranks, perHost: w.perHost,
			priority: w.priority, slotGPUs: w.demand.SlotGPUs, distinct: spec.DistinctHosts,
			preemptible: spec.Preemptible, whole: w.isWhole, allMemory: w.hasAllMemory,
		})
		hasOwnAdvice := spec.Elastic != nil || spec.Exec.GetDevicesPerProc() > 0 || spec.ProcsPerHost > fsm.Size(spec)
		hasOwnObstacle := w.isPaused || w.isSuspended || len(w.Suspects.Hosts) > 0 || spec.Exec.GetMasterPort() != 0
		w.isOrdinary = w.hasProgram && !hasOwnAdvice && !hasOwnObstacle
	}
}

// hasLateHosts reports whether w avoids hosts that have just started.
func (w *world) hasLateHosts() bool { return w.Record.LateHosts.GetIsPausing() }

// kind is all that decides whether a world without hosts fits, and whom it may preempt.
type kind struct {
	filter                          unique.Handle[string]
	each                            fsm.Room
	team                            string
	ranks                           int
	perHost                         uint32
	priority                        int32
	slotGPUs, distinct, preemptible bool
	whole, allMemory                bool
}

// isPlain reports whether w has a kind.
func (w *world) isPlain() bool { return w.kind != unique.Handle[kind]{} }

// filterOf returns a text for the labels and features of a demand. The same hosts suit all demands
// with that text, apart from hosts that belong to a team.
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

// need returns the least room for the ranks of w that have no host. Their slots may bring GPUs in
// addition, and whole hosts more of everything.
func (w *world) need() fsm.Room {
	if w.gang != nil {
		return w.gang.need
	}
	return w.demand.Each.Times(w.ranks)
}

// eachOn returns the room of one rank on a host. It only reads the host's record if it must.
func (w *world) eachOn(n *node) fsm.Room {
	if !w.demand.SlotGPUs && !w.hasAllMemory {
		return w.demand.Each
	}
	return w.demand.EachOn(n.Record.Spec)
}

// never is the end and the length of a world without a time limit, as in fsm.LengthOf.
const never = math.MaxInt64

// endWith returns when w has given up its present hosts, if it has some length.
func (w *world) endWith(lengthNs int64) int64 {
	rec := w.Record
	switch {
	case rec.Preemption != nil: // its room is for the world that preempts it
		return never
	case len(w.Vacant) > 0: // its time may stand still while it waits
		return never
	case rec.End != nil, w.stopsForRequeue():
		return w.GoneByNs
	case lengthNs == never:
		return never
	case rec.AwaitsRoles: // its time has not begun
		return never
	case rec.RunningSinceNs != 0:
		return rec.RunningSinceNs + lengthNs
	case rec.AwaitsImage: // its time stands still during the pull
		return never
	}
	// The world runs again after its pause and its stop.
	return max(rec.PausedUntilNs, w.GoneByNs) + lengthNs
}

// stopsForRequeue reports whether w gives up its hosts and its turn when its ranks have ended.
func (w *world) stopsForRequeue() bool {
	rec := w.Record
	runsAgain := rec.Stop != 0 && rec.End == nil
	hasUsedItsTurn := rec.FirstCause.GetFault() == musterv1.Cause_FAULT_TIME_LIMIT
	return runsAgain && (rec.RequeueAsked || hasUsedItsTurn)
}

// endFrom returns when a waiting world has ended if it gets its hosts at a time.
func (w *world) endFrom(startNs int64) int64 {
	if w.lengthNs == never {
		return never
	}
	if w.isPaused {
		startNs = max(startNs, w.Record.PausedUntilNs)
	}
	return startNs + w.lengthNs
}

// waitedNs returns how long w has waited for hosts; 0 during a pause.
func (w *world) waitedNs(nowNs int64) int64 {
	if w.isPaused {
		return 0
	}
	return max(nowNs-w.attemptSinceNs, 0)
}

// ageNs returns the part of its wait that earns w a promotion or a reservation. An array is one
// job, so its tasks only age from the start of the latest of them.
func (w *world) ageNs(nowNs int64) int64 {
	if w.isPaused {
		return 0
	}
	return max(nowNs-w.agesSinceNs, 0)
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
// reason to plan again. Most changes of a running world only record its steps. runsAs need not
// compare places, since other places also change the hosts.
func (w *world) runsAs(o *world) bool {
	if w == nil || o == nil {
		return w == o
	}
	if len(w.Vacant) > 0 || len(o.Vacant) > 0 {
		return false
	}
	samePreemption := (w.Record.Preemption == nil) == (o.Record.Preemption == nil)
	return w.endNs == o.endNs && w.priority == o.priority && samePreemption && w.hasLateHosts() == o.hasLateHosts()
}
