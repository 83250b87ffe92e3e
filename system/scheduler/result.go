package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A Result has the commands of a pass, and a reason for each world that still waits. The pass only
// stores the kind of the reason and a few numbers. The text is composed when a caller asks for it,
// which may take further searches. So the Result keeps the pass, and a lock for those searches.
//
// A world that no host could ever run is told so, whatever its reason (impossible.go). Otherwise
// the kind of the reason selects the text (Result.why). If hosts lack room, the first of these that
// applies is the explanation (Result.whyLacksRoom):
//
//  1. The room is free, but a restraint keeps the world from it (restraint.go).
//  2. Even idle hosts could not run the world (Result.whyNever).
//  3. Some resource is short, in the pool or on single hosts (result_room.go).
//
// No text names another world, since the reader may belong to another team. Only the reason of a
// gang may name its members (gang_result.go).
//
// See the tests TestWhy_* and TestTeams_ALowerLimitStopsNothing.

// Result is the decisions of a pass, and the queue that is left. It is safe for concurrent use.
type Result struct {
	// Commands must be applied in this order.
	Commands []*musterv1.Command
	Queue    []Waiting
	// Fair is true if the order is by usage.
	Fair bool
	// Cut is true if the pass has left worlds to the next pass, which follows its commands.
	Cut bool
	// NowNs is the time of the plan.
	NowNs int64
	// DueNs is when a waiting world must preempt to start in time. It is only set with a Queue.
	DueNs int64

	mu   sync.Mutex // guards pass, whose searches write to its caches and buffers
	pass *pass
	// lastWhole is the latest pass that was not cut, and so has all reservations. It may be nil.
	lastWhole *pass

	// A Result without a pass has a Pool with only the hosts, from which withPass makes one.
	hosts    *Pool
	idleOnce sync.Once
	idle     *Result
	// misfits caches misfitOf. mu guards it.
	misfits map[kindKey]misfit
	// These cache partitionsOf. mu guards them.
	partitions    map[unique.Handle[kind]][]string
	hasPartitions bool // the hosts are in several

	explanations explanations
}

// Waiting is a world in the queue.
type Waiting struct {
	world  *world
	reason *reason // nil if the pass was cut before it decided for the world
	tier   tier    // when the pass began
}

// Record returns the record of the world.
func (w Waiting) Record() *musterv1.WorldRecord { return w.world.Record }

// Reservation reports whether room is kept for the world. startsByNs is when the world starts at
// the latest, on the cluster clock; 0 if that is unknown.
func (w Waiting) Reservation() (startsByNs int64, ok bool) {
	switch {
	case w.reason == nil || !w.reason.isReserved:
		return 0, false
	case w.reason.startsNs == never:
		return 0, true
	}
	return w.reason.startsNs, true
}

// LacksHosts reports whether the world waits only for lack of hosts, which the state can explain.
func (w Waiting) LacksHosts() bool {
	why := w.reason
	if why == nil {
		return true
	}
	waitsForPolicy := why.awaitsMinRun || why.restraints != 0 || why.victimsAreReserved || why.isNearDrains
	return why.kind == lacksRoom && why.together == nil && !waitsForPolicy
}

// Obstacle is what keeps a world waiting, in broad terms.
type Obstacle uint8

// The obstacles.
const (
	Other       Obstacle = iota // mostly a lack of room
	TeamLimit                   // of its team or its owner, or a reservation within that limit
	Reservation                 // of hosts, for an earlier world
	Victims                     // the worlds that it has preempted
)

// Obstacle returns the first obstacle that the pass has met for the world.
func (w Waiting) Obstacle() Obstacle {
	if w.reason == nil {
		return Other
	}
	switch w.reason.kind {
	case overLimit, isBehindInTeam, isBehindOwn:
		return TeamLimit
	case isBehind:
		return Reservation
	case hasVictims:
		return Victims
	default:
		return Other
	}
}

type reasonKind uint8

const (
	lacksRoom      reasonKind = iota // the hosts have too little room
	overLimit                        // the world would exceed a limit of its team
	isBehind                         // the free room is reserved
	isBehindInTeam                   // the room within the limits of its team is reserved
	isBehindOwn                      // the room within the limit of its owner is reserved
	hasVictims                       // the worlds that it has preempted have not ended
	pauses                           // it is in the pause before a restart
	staysSuspended                   // see world.isSuspended
	awaitsMore                       // it is elastic, and waits for more of its reserved hosts
	isPlaced                         // see started
)

// reason is why a world waits. Worlds of one kind may share it.
type reason struct {
	kind       reasonKind
	isReserved bool  // room is kept for the world
	startsNs   int64 // with isReserved: when it starts at the latest; may be never

	awaitsMinRun bool      // with lacksRoom: min-run still protects its victims
	limit        fsm.Limit // with overLimit
	need         fsm.Room  // with overLimit
	victims      int       // with hasVictims

	restraints restraints // with lacksRoom: not 0 if only these keep it from the free room

	victimsAreReserved bool // with lacksRoom: only reservations keep it from preempting
	victimsAreTooSlow  bool // a drain would keep it out by the time that its victims had gone
	isNearDrains       bool // with lacksRoom: some hosts have backfill, and the state counts them as cordoned

	together *gangExplanation // nil unless the world is in a gang
}

// started is the reason of a world that the pass has placed. Such worlds are not in Result.Queue.
var started = &reason{kind: isPlaced}

// lackOfRoom returns the reason for a search that has failed.
func (p *pass) lackOfRoom(q search) *reason {
	if by := p.whyRestrained(q); by != 0 {
		return &reason{kind: lacksRoom, restraints: by}
	}
	return &reason{kind: lacksRoom, isNearDrains: len(p.drains.deadlines) > 0}
}

// countRanks returns how many ranks fit in all hosts of a search together, whatever the sizes of
// their places.
func (p *pass) countRanks(q search) (ranks int) {
	q = p.restrain(q)
	for _, hosts := range [][]feasibleHost{p.reservedFor(q.w), q.hosts} {
		for _, c := range hosts {
			ranks += q.restraints.ranksIn(q.w, c.node, q.room(c.node))
		}
	}
	return ranks
}

// View describes the world at an index of the queue. wallMs is the wall clock at nowNs.
func (r *Result) View(i int, nowNs, wallMs int64) *musterv1.QueuedWorld {
	w, rec := r.Queue[i].world, r.Queue[i].Record()
	startsByNs, isReserved := r.Queue[i].Reservation()
	v := &musterv1.QueuedWorld{
		Position: uint32(i + 1), World: rec.World, Generation: rec.Generation, Owner: rec.Owner, Team: rec.Team,
		Priority: w.priority, Slots: uint32(w.ranks), Gpus: uint32(w.need().GPUs),
		WaitedNs: w.waitedNs(nowNs), Why: r.Why(i), Reserved: isReserved,
	}
	if startsByNs != 0 {
		v.StartsByUnixMs = wallMs + max(startsByNs-nowNs, 0)/int64(time.Millisecond)
	}
	return v
}

// Why explains why the world at an index of the queue waits. It names no other world, since the
// reader may belong to another team.
func (r *Result) Why(i int) string { return r.Queue[i].withOwnName(r.explain(i).why()) }

func (r *Result) composeWhy(i int, e *explanation) string {
	w, why := r.Queue[i].world, r.Queue[i].reason
	if text, _ := e.impossible(); text != "" {
		return text
	}
	if why == nil {
		return "earlier jobs are getting their hosts"
	}
	excluded := ""
	if why.kind == lacksRoom {
		excluded = r.whyDrainsExclude(w)
	}
	text := ""
	if why.together != nil {
		w, text = why.together.w, r.whyTogether(why)
	} else {
		text = r.why(w, why)
	}
	switch {
	case excluded == "":
		return text
	case !r.fitsInOpenHosts(w):
		return excluded
	}
	return text + "; " + excluded
}

func (r *Result) why(w *world, why *reason) string {
	switch why.kind {
	case overLimit:
		return r.whyLimited(w, why)
	case isBehind:
		return "the free capacity is reserved for an earlier job" + r.adviseBackfill(w)
	case isBehindInTeam:
		text := fmt.Sprintf("the capacity of team %s is reserved for an earlier job of that team", w.Record.Team)
		return text + r.adviseBackfill(w)
	case isBehindOwn:
		return "the capacity within the limit per user is kept for an earlier job of " + w.Record.Owner
	case hasVictims:
		return plural(why.victims, "preempted job") + " must end first"
	case pauses:
		return "pauses before its next attempt"
	case staysSuspended:
		return whySuspended(w)
	case awaitsMore:
		return "has its least number of hosts, and waits a moment for more"
	}
	return r.whyLacksRoom(w, why)
}

// whyLimited describes the limit that w would exceed.
func (r *Result) whyLimited(w *world, why *reason) string {
	l := why.limit
	room := why.need
	needs := "it needs"
	if w.isWhole {
		needs = "with whole hosts it needs"
	}
	if w.gang != nil {
		needs = "they need"
		if l.IsQuota { // only the firm members must fit in the quota
			room = w.gang.firmPart(room)
		}
	}
	need := room.Slots
	if l.Unit == "GPU" {
		need = room.GPUs
	}
	if l.PerUser {
		return printUserLimit(w, l, needs, need)
	}
	text := printTeamLimit(w.Record.Team, l, needs, need)
	if l.IsQuota {
		return text + r.adviseBorrowing(w)
	}
	return text
}

// printTeamLimit is like printUserLimit, for the quota or the maximum of a team.
func printTeamLimit(team string, l fsm.Limit, needs string, need int64) string {
	limit := "maximum"
	if l.IsQuota {
		limit = "quota"
	}
	needs += " " + plural(int(need), l.Unit)
	if need > l.Most {
		return fmt.Sprintf("%s, but team %s has a %s of %d", needs, team, limit, l.Most)
	}
	return fmt.Sprintf("%s, but team %s has a %s of %d and holds %d", needs, team, limit, l.Most, l.Held)
}

func whySuspended(w *world) string {
	members := w.members()
	if i := slices.IndexFunc(members, func(m *world) bool { return m.isSuspended }); i >= 0 {
		w = members[i] // the record of a gang does not say why
	}
	switch {
	case !fsm.Rests(w.Record):
		return "its job has given way, and other replicas of it must stop or get their hosts first"
	case w.isPaused:
		return "pauses before its next attempt"
	}
	return "gets hosts again when the roles that it waits for are live"
}

func (r *Result) whyLacksRoom(w *world, why *reason) string {
	if why.restraints != 0 {
		return why.restraints.describe(w) + printReservation(why)
	}
	if text := r.whyNever(w); text != "" {
		return text
	}
	c := r.takeCensus(w)
	text := c.describe()
	switch {
	case len(w.required) > 0 && text == "":
		text = "the hosts that it names are busy, or too few others have room"
	case text == "":
		text = "enough is free, but not on hosts that can take its ranks together"
	}
	if c.lacksSlotGPUs && !w.isWhole {
		text += "; other slots are free but not their GPUs, and --gpus 0 needs none"
	}
	return printChoice(w) + text + printReservation(why)
}

// takeCensus compares the need of w with the room that the pass has left.
func (r *Result) takeCensus(w *world) *census {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pass.freeCensus(w)
}

// whyNever explains why even idle hosts could not run w. It returns "" if they could. For a world
// that only runs on reserved hosts it always returns a text.
func (r *Result) whyNever(w *world) string {
	if w.onlyReserved {
		return "too few of the hosts that are reserved for it have room"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.pass
	v := p.lastVerdictOf(w)
	if p.everFits(w, v) {
		return ""
	}
	if text := p.whyNamedHostsFail(w); text != "" {
		return text
	}
	return printChoice(w) + p.whyIdleHostsFail(w, v)
}

// lastVerdictOf is verdictOf for a pass that is over. The verdict may lack its team.
func (p *pass) lastVerdictOf(w *world) *verdict {
	if v := p.kinds[p.kindOf(w)]; v != nil {
		return v
	}
	return &verdict{choice: p.choiceOf(w)}
}

// whyIdleHostsFail explains what the idle hosts of a verdict lack to run w.
func (p *pass) whyIdleHostsFail(w *world, v *verdict) string {
	if v.idleRanks == nil {
		ranks := p.countRanks(search{w: w, hosts: v.choice.all, room: idleView})
		v.idleRanks = &ranks
	}
	outOfService := p.outOfService(w)
	switch ranks := *v.idleRanks; {
	case len(v.choice.all) == 0 && (outOfService == "" || !p.fitsInAllHosts(w)):
		return "no host in service meets its requirements; see `muster explain " + w.Record.World + "`"
	case len(w.lacking) > 0:
		hosts := strings.Join(w.lacking, " and ")
		return "its program or directory is missing on " + hosts + ", and no other host in service can run it"
	case outOfService != "" && (w.hasLateHosts() || p.fitsInAllHosts(w)):
		return "too little capacity is in service: " + outOfService
	case ranks == 0:
		return "no host has " + printEach(w.demand.Each)
	case ranks < w.ranks:
		return "even if all hosts were idle, " + cmp.Or(idleCensus(w, v.choice.all).describe(), "too few of its ranks would fit")
	}
	return "even idle hosts could not take its ranks in the groups that it asks for; see `muster explain " + w.Record.World + "`"
}

// printReservation returns the clauses on reservations and min-run that end a text; often none.
func printReservation(why *reason) (text string) {
	if why.isReserved {
		text += "; reserved"
	} else if why.victimsAreReserved {
		text += "; the capacity of jobs that it may preempt is reserved for an earlier job"
	}
	if why.victimsAreTooSlow {
		text += "; after a preemption it would not end before maintenance begins, but a shorter --time may fit"
	}
	if why.awaitsMinRun {
		text += "; min-run still protects jobs that it may preempt"
	}
	return text
}

// printEach describes the room of one rank.
func printEach(each fsm.Room) (text string) {
	add := func(amount int64, part string) {
		if amount <= 0 {
			return
		}
		if text != "" {
			text += " and "
		}
		text += part
	}
	add(each.GPUs, plural(int(each.GPUs), "GPU"))
	add(each.MilliCPUs, fsm.PrintCPUs(each.MilliCPUs))
	add(each.Memory, fsm.PrintMemory(each.Memory)+" of memory")
	return cmp.Or(text, "a slot")
}

func plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// TeamQueue sums up the waiting worlds of a team.
type TeamQueue struct {
	Team                string
	Worlds, Slots, GPUs int
	LongestNs           int64 // the longest wait
}

// Teams sums up the queue at a time. The result is sorted by the names of the teams.
func (r *Result) Teams(nowNs int64) []TeamQueue {
	sums := map[string]TeamQueue{}
	for _, waiting := range r.Queue {
		w := waiting.world
		sum := sums[w.Record.Team]
		sum.Team = w.Record.Team
		sum.Worlds++
		sum.Slots += w.ranks
		sum.GPUs += int(w.need().GPUs)
		sum.LongestNs = max(sum.LongestNs, w.waitedNs(nowNs))
		sums[w.Record.Team] = sum
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b TeamQueue) int { return cmp.Compare(a.Team, b.Team) })
}
