package scheduler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// Result is the decisions of a pass, and the queue that is left. Safe for concurrent use.
type Result struct {
	// Commands must be applied in this order.
	Commands []*musterv1.Command
	Queue    []Waiting
	// Fair is true if the order is by usage.
	Fair bool
	// Cut is true if the pass has left worlds to the next one, which follows its commands.
	Cut bool
	// NowNs is the time of the plan.
	NowNs int64
	// DueNs is when a waiting world must preempt to start in time. It is only set with a Queue.
	DueNs int64

	mu   sync.Mutex // for pass, which finds some reasons only when they are read
	pass *pass
}

// Waiting is a world in the queue.
type Waiting struct {
	world  *world
	reason *reason // nil if the pass was cut before it
	tier   tier    // when the pass began
}

// Record returns the record of the world.
func (w Waiting) Record() *musterv1.WorldRecord { return w.world.Record }

// Reservation reports whether room is kept for the world, and when it starts at the latest, on the
// cluster clock; 0 if that is unknown.
func (w Waiting) Reservation() (startsByNs int64, ok bool) {
	if w.reason == nil || !w.reason.isReserved || w.reason.startsNs == never {
		return 0, w.reason != nil && w.reason.isReserved
	}
	return w.reason.startsNs, true
}

// LacksHosts reports whether hosts alone are why the world waits, which the state can explain.
func (w Waiting) LacksHosts() bool {
	return w.reason == nil || w.reason.kind == lacksRoom && !w.reason.awaitsMinRun && w.reason.together == nil && w.reason.restraints == 0 &&
		!w.reason.victimsAreReserved
}

type reasonKind uint8

const (
	lacksRoom reasonKind = iota
	overLimit
	isBehind       // the free room is reserved
	isBehindInTeam // so is the room within the limits of its team
	isBehindOwn    // or within those of its owner
	hasVictims
	pauses
	regroups
	awaitsMore // of the hosts that are reserved for an elastic world
	isPlaced
)

// reason is why a world waits. Worlds of one kind may share it.
type reason struct {
	kind       reasonKind
	isReserved bool
	startsNs   int64

	ranks         int       // with lacksRoom: how many would fit in the free room
	lacksSlotGPUs bool      // with lacksRoom: slots are free, but not their GPUs
	awaitsMinRun  bool      // with lacksRoom
	limit         fsm.Limit // with overLimit
	need          fsm.Room  // with overLimit
	victims       int       // with hasVictims

	restraints restraints // with lacksRoom: not 0 if only these keep it from the free room

	victimsAreReserved bool // with lacksRoom: only reservations keep it from preempting

	together *together // nil unless the world is in a gang
}

// started stands for a world that waits no longer.
var started = &reason{kind: isPlaced}

func (p *pass) lackOfRoom(q search) *reason {
	if by := p.whyRestrained(q); by != 0 {
		return &reason{kind: lacksRoom, restraints: by}
	}
	lacksGPU := func(c feasibleHost) bool { return q.w.eachOn(c.node).GPUs > 0 && c.free.GPUs < c.free.Slots }
	return &reason{kind: lacksRoom, ranks: p.countRanks(q), lacksSlotGPUs: q.w.demand.SlotGPUs && slices.ContainsFunc(q.hosts, lacksGPU)}
}

// countRanks returns how many ranks fit in all hosts of a search together.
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
	v := &musterv1.QueuedWorld{
		Position: uint32(i + 1), World: rec.World, Generation: rec.Generation, Owner: rec.Owner, Team: rec.Team, Priority: w.priority,
		Slots: uint32(w.ranks), Gpus: uint32(w.need().GPUs), WaitedNs: w.waitedNs(nowNs), Why: r.Why(i),
	}
	var startsNs int64
	if startsNs, v.Reserved = r.Queue[i].Reservation(); startsNs != 0 {
		v.StartsByUnixMs = wallMs + max(startsNs-nowNs, 0)/int64(time.Millisecond)
	}
	return v
}

// Why says why the world at an index of the queue waits. It names no other world, since the reader
// may be of another team.
func (r *Result) Why(i int) string {
	w, why := r.Queue[i].world, r.Queue[i].reason
	if why == nil {
		return "earlier worlds are getting their hosts"
	}
	if why.together != nil {
		return r.whyTogether(why)
	}
	return r.why(w, why)
}

func (r *Result) why(w *world, why *reason) string {
	switch why.kind {
	case overLimit:
		return r.whyLimited(w, why)
	case isBehind:
		return "the free room is reserved for an earlier world" + r.adviseBackfill(w)
	case isBehindInTeam:
		return fmt.Sprintf("the room of team %s is reserved for an earlier world of it", w.Record.Team) + r.adviseBackfill(w)
	case isBehindOwn:
		return "the room within the limit per user is kept for an earlier world of " + w.Record.Owner
	case hasVictims:
		return plural(why.victims, "preempted world") + " must end first"
	case pauses:
		return "pauses before its next attempt"
	case regroups:
		if fsm.Rests(w.Record) && w.isPaused {
			return "pauses before its next attempt"
		} else if fsm.Rests(w.Record) {
			return "gets hosts again when the roles that it waits for are live"
		}
		return "its job has given way, and other worlds of it must stop or get their hosts first"
	case awaitsMore:
		return "has its least number of hosts, and waits a moment for more"
	}
	if why.restraints != 0 {
		return why.restraints.describe(w) + printReservation(why)
	}
	if text := r.whyNever(w); text != "" {
		return text
	}
	text := printRoom(w, why.ranks, "is free", "are free")
	if why.ranks >= w.ranks {
		text = "enough is free, but not on hosts that can take its places"
	}
	if why.lacksSlotGPUs {
		text += "; other slots are free but not their GPUs, and --gpus 0 needs none"
	}
	return text + printReservation(why)
}

func printReservation(why *reason) (text string) {
	if why.isReserved {
		text += "; reserved"
	} else if why.victimsAreReserved {
		text += "; the room of worlds that it may preempt is reserved for an earlier world"
	}
	if why.awaitsMinRun {
		text += "; min-run still protects worlds that it may preempt"
	}
	return text
}

// whyNever says why even idle hosts could not run w; empty if they could.
func (r *Result) whyNever(w *world) string {
	if w.onlyReserved {
		return "too few of the hosts that are reserved for it have room"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.pass
	v := p.kinds[w.kind]
	if v == nil {
		v = &verdict{choice: p.choiceOf(w)}
	}
	if p.everFits(w, v) {
		return ""
	}
	if v.idleRanks == nil {
		ranks := p.countRanks(search{w: w, hosts: v.choice.all, room: idleView})
		v.idleRanks = &ranks
	}
	switch ranks := *v.idleRanks; {
	case len(v.choice.all) == 0:
		return "no open host suits it; see `muster explain " + w.Record.World + "`"
	case len(w.lacking) > 0:
		return "its program or directory is missing on " + strings.Join(w.lacking, " and ") + ", and no other open host can run it"
	case ranks == 0:
		return "no host has " + printEach(w.demand.Each)
	case ranks < w.ranks:
		return "even if all hosts were idle, " + printRoom(w, ranks, "would be free", "would be free")
	}
	return "even idle hosts could not take its places; see `muster explain " + w.Record.World + "`"
}

// printRoom says for how much of what w needs there is room.
func printRoom(w *world, ranks int, one, many string) string {
	each := w.demand.Each
	if each.MilliCPUs+each.Memory > 0 {
		return fmt.Sprintf("room for %d of %s %s", ranks, plural(w.ranks, "rank"), one)
	}
	n, unit := 1, "slot"
	if each.GPUs > 0 {
		n, unit = int(each.GPUs), "GPU"
	}
	if ranks*n == 1 || w.ranks*n == 1 {
		many = one
	}
	return fmt.Sprintf("%d of %s %s", ranks*n, plural(w.ranks*n, unit), many)
}

// printEach describes the room of one rank.
func printEach(each fsm.Room) (text string) {
	add := func(amount int64, part string) {
		if amount > 0 && text != "" {
			text += " and "
		}
		if amount > 0 {
			text += part
		}
	}
	add(each.GPUs, plural(int(each.GPUs), "GPU"))
	add(each.MilliCPUs, fsm.PrintCPUs(each.MilliCPUs))
	add(each.Memory, fsm.PrintMemory(each.Memory)+" of memory")
	return cmp.Or(text, "a slot")
}

func (r *Result) whyLimited(w *world, why *reason) string {
	l, team, room, needs := why.limit, w.Record.Team, why.need, "it needs"
	if w.gang != nil {
		if needs = "they need"; l.IsQuota {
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
	most := plural(int(l.Most), l.Unit)
	text := fmt.Sprintf("team %s holds %d of its %s", team, l.Held, most)
	switch {
	case need > l.Most:
		text = fmt.Sprintf("%s %s, and team %s may hold %d", needs, plural(int(need), l.Unit), team, l.Most)
	case l.Held > l.Most:
		text = fmt.Sprintf("team %s holds %d, above its %s", team, l.Held, most)
	case l.Held == l.Most:
		text = fmt.Sprintf("team %s holds its %s", team, most)
	}
	if l.IsQuota {
		return text + r.adviseBorrowing(w)
	}
	return text + ", and may borrow no more"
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
	LongestNs           int64
}

// Teams sums up the queue at a time, by the names of the teams.
func (r *Result) Teams(nowNs int64) []TeamQueue {
	sums := map[string]TeamQueue{}
	for _, waiting := range r.Queue {
		w := waiting.world
		t := sums[w.Record.Team]
		sums[w.Record.Team] = TeamQueue{w.Record.Team, t.Worlds + 1, t.Slots + w.ranks, t.GPUs + int(w.need().GPUs), max(t.LongestNs, w.waitedNs(nowNs))}
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b TeamQueue) int { return cmp.Compare(a.Team, b.Team) })
}
