package scheduler

import (
	"slices"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// These bound a pass, so that its entry is applied quickly and a change does not wait long for the
// next pass.
const (
	maxPlaced    = 32
	maxPostponed = 128
	maxVisited   = 200_000 // hosts, by searches for a layout
)

// pass is one visit of the queue.
type pass struct {
	nowNs    int64
	number   uint64
	settings *musterv1.Settings
	levels   int // of the topology

	size      fsm.Room // of all hosts
	nodes     []node
	inOrder   []*node
	byNumber  []*node
	domains   []int32 // see domainOf
	ownsHosts map[string]bool
	running   []*world // by compareEnds, with those that this pass has placed
	victims   []*world // of claims, each with the room that its claim does not need
	claims    map[*world]claim
	entries   []*world // see Pool.entries
	queue     []Waiting
	teams     map[string]*team
	pool      *Pool // only until Plan returns

	commands                   []*musterv1.Command
	placed, postponed, visited int
	cut                        bool // the rest of the queue is left to the next pass
	reservations               []*reservation
	prospects                  int   // among those
	dueNs                      int64 // see Result
	needs                      needs

	// Caches and buffers.
	kinds       map[unique.Handle[kind]]*verdict
	choices     map[choiceKey]*choice
	byLabel     map[string]map[string][]*node
	values      map[string]int
	ports       map[hostPort]uint64
	candidates  *candidates
	loans       map[uint64][]*world // by lender
	stuck       []stuckWorld
	jobs        stuckJobs
	freed       []fsm.Room
	offerBuffer []offer
	placeBuffer []int
	restraints  map[restraintKey]restraints
}

// verdict is what a pass knows about the worlds of one kind.
type verdict struct {
	choice *choice
	team   *team
	// variant is that of the first world. variants has the verdicts of those that differ.
	variant  variant
	variants map[variant]*verdict
	// noRoom is set if they do not fit in the free room. refused is set if those that end at
	// refusedFromNs or later, and need refusedStopNs or more to stop, may not have it.
	noRoom, refused              *reason
	refusedFromNs, refusedStopNs int64
	// Steps that were tried for them in vain.
	cannotPreempt, noneGivesWay bool
	noJobGivesWay               bool
	cannotReserve               [2]bool // before and after reserve-after
	everFits                    *bool
	idleRanks                   *int
}

// Plan decides for the waiting worlds of a pool at a time of the cluster clock. It does not change
// the pool.
func Plan(pool *Pool, nowNs int64) *Result {
	if len(pool.waiting)+len(pool.growing) == 0 {
		return &Result{Fair: pool.isFair(), NowNs: nowNs}
	}
	p := newPass(pool, nowNs)
	p.keepGrowths()
	p.keepClaims()
	p.queue = p.order()
	p.judgeStuckJobs()
	for i := range p.queue {
		if p.cut = p.cut || p.placed >= maxPlaced || p.placed > 0 && p.visited > maxVisited; p.cut {
			break
		}
		switch waiting := &p.queue[i]; {
		case waiting.world.hasClaim:
			waiting.reason = p.followClaim(waiting.world, p.claims[waiting.world])
		case waiting.world.isHeld:
			if waiting.reason = (&reason{kind: regroups}); waiting.world.Unannounced {
				p.postpone(waiting.world, musterv1.Postpone_HOSTS_UNSPECIFIED)
			}
		case !waiting.world.hasProgram:
			waiting.reason = p.takeReserved(waiting.world)
		case p.placed > 0 && waiting.tier < lacksQuota && p.tierOf(waiting.world) > waiting.tier: // the next pass has another order
			p.cut = true
		default:
			waiting.reason = p.consider(waiting.world, i)
		}
	}
	p.grow()
	p.pool = nil
	queue := slices.DeleteFunc(p.queue, func(w Waiting) bool { return w.reason == started })
	if pool.inGangs > 0 {
		queue = listMembers(queue)
	}
	return &Result{Commands: p.commands, Queue: queue, Fair: pool.isFair(), Cut: p.cut, NowNs: nowNs, DueNs: p.dueNs, pass: p}
}

func newPass(pool *Pool, nowNs int64) *pass {
	p := &pass{
		nowNs: nowNs, number: pool.Number, settings: pool.settings, levels: len(pool.topology), pool: pool, dueNs: never,
		nodes: make([]node, len(pool.inOrder)), inOrder: make([]*node, len(pool.inOrder)), running: slices.Clone(pool.running),
		ownsHosts: map[string]bool{}, teams: map[string]*team{}, choices: map[choiceKey]*choice{},
		byLabel: map[string]map[string][]*node{}, values: map[string]int{},
	}
	for i, h := range pool.inOrder {
		p.nodes[i] = node{host: h, index: i, free: h.Free}
		number := h.number
		if number >= len(p.byNumber) {
			p.byNumber = append(p.byNumber, make([]*node, max(number+1, len(p.nodes))-len(p.byNumber))...)
		}
		p.inOrder[i], p.byNumber[number], p.size = &p.nodes[i], &p.nodes[i], p.size.Plus(h.size)
		if h.hasTeam {
			p.ownsHosts[h.Record.Team] = true
		}
	}
	p.numberDomains()
	p.entries = pool.entries()
	p.kinds = make(map[unique.Handle[kind]]*verdict, min(len(p.entries), len(p.nodes))/2)
	return p
}

// verdictOf returns what is known about w and its kind.
func (p *pass) verdictOf(w *world) *verdict {
	v := p.kinds[w.kind]
	if v == nil {
		if v = (&verdict{choice: p.choiceOf(w), team: p.teamOf(w.team)}); w.isPlain() {
			p.kinds[w.kind] = v
		}
	}
	return p.variantOf(w, v)
}

// consider decides for a world with a program, at a position in the queue.
func (p *pass) consider(w *world, position int) *reason {
	v, job := p.verdictOf(w), p.jobs.byPosition[position]
	why := p.start(w, v, len(w.Places) > 0 || p.mayOvertake(job, v))
	switch {
	case why == started:
		return why
	case w.isPaused: // a lost host may return meanwhile
		return &reason{kind: pauses}
	case p.reclaimGrowths(w, v):
		return why
	case len(w.Places) > 0 && w.RunsNothing:
		p.postpone(w, musterv1.Postpone_HOSTS_RELEASE)
		return why
	}
	victims, prospect := p.preempt(w, v, why)
	if victims != nil {
		p.cut = true // the next pass sees the claim
		return p.awaits(victims)
	}
	if w.Unannounced {
		p.postpone(w, musterv1.Postpone_HOSTS_UNSPECIFIED)
	}
	if prospect != nil {
		return p.keepProspect(w, v, prospect, why)
	}
	if p.breakDeadlock(w, v, position) || p.breakJobDeadlock(w, v, position) {
		p.cut = true
		return why
	}
	if job != nil && job.isHopeless { // it would reserve the hosts of its own job
		return why
	}
	return p.reserve(w, v, why)
}

// start places a world, or returns why it cannot. No reservation binds one that holds hosts, by
// itself or through its job, since those would idle.
func (p *pass) start(w *world, v *verdict, holdsHosts bool) *reason {
	endNs := w.endFrom(p.nowNs)
	if holdsHosts {
		endNs = 0
	}
	if v.refused != nil && endNs >= v.refusedFromNs && w.stopNs >= v.refusedStopNs {
		return v.refused
	}
	why := p.tryToStart(w, v, endNs)
	if why != started {
		v.refused, v.refusedFromNs, v.refusedStopNs = why, endNs, w.stopNs
		if why.kind == lacksRoom || why.kind == overLimit {
			v.refusedFromNs, v.refusedStopNs = 0, 0
		}
	}
	return why
}

func (p *pass) tryToStart(w *world, v *verdict, endNs int64) *reason {
	if why := p.startElastic(w, v, endNs); why != nil {
		return why
	}
	if why := v.team.refuses(w, w.need(), fsm.Room{}, endNs); why != nil {
		return why
	}
	q := search{w: w, hosts: v.choice.withRoom(w), room: freeView}
	if v.noRoom == nil && !p.fits(q) {
		v.noRoom = p.lackOfRoom(q)
	}
	if v.noRoom != nil {
		return v.noRoom
	}
	q.room = unreserved(freeView, endNs)
	needsLoan := len(p.reservations) > 0 && !p.fits(q)
	if needsLoan {
		if q.room = p.withLoans(w, endNs); !w.isPreemptible || !p.fits(q) {
			if q.room, needsLoan = p.openTo(w, freeView, endNs), false; !p.fits(q) {
				return &reason{kind: isBehind}
			}
		}
	}
	l := p.bestLayout(q)
	if l == nil {
		return p.lackOfRoom(q)
	}
	if why := v.team.refuses(w, l.total(w), l.givesUp(w), endNs); why != nil { // its slots have brought GPUs
		return why
	}
	var lenders []uint64
	if needsLoan {
		lenders = lendersOf(w, l, endNs)
	}
	p.place(w, l)
	noteLenders(p.commands[len(p.commands)-1], lenders)
	return started
}

// bestLayout chooses anew for a world that may. But the ranks on its other hosts stay there if that
// is as good.
func (p *pass) bestLayout(q search) *layout {
	w := q.w
	l := p.fit(q, w.request())
	if !w.Anew || len(w.Places) == 0 || p.levels > 0 && l != nil {
		return l
	}
	rec := w.Record
	isEqual := len(rec.FirstRanks) == 0 && fsm.Size(rec.Spec)%max(rec.Spec.ProcsPerHost, 1) == 0
	if l == nil || !rec.ProcsPerHostChosen || isEqual && int(fsm.PlacesOf(rec)) <= len(l.nodes) || slices.Min(l.sizes) < slices.Max(l.sizes) {
		if kept := p.fit(q, w.vacantRequest()); kept != nil {
			return kept
		}
	}
	return l
}

// place decides for a layout, and counts its room as taken.
func (p *pass) place(w *world, l *layout) {
	if w.gang != nil {
		p.placeGang(l)
		return
	}
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Place{Place: p.message(w, l)}})
	p.placed++
	now := w.running(l, p.nowNs)
	l.eachPlace(w, func(n *node, r fsm.Room) {
		if n.free = n.free.Minus(r); n.kept != nil && !n.kept.outlasts(now.endNs) {
			n.spare = n.spare.Minus(r)
		}
	})
	p.teamOf(w.team).take(w, now.Held.Minus(l.givesUp(w)), now.endNs)
	if len(w.Places) > 0 {
		p.cut = true // the next pass knows all of its places, and the room that it has left
		return
	}
	p.running = replace(p.running, nil, now, compareEnds)
	p.notePort(now)
}

// running returns a waiting world as it is once it has got a layout at a time.
func (w *world) running(l *layout, sinceNs int64) *world {
	now := *w
	now.endNs, now.Places, now.Held = w.endFrom(sinceNs), nil, l.total(w)
	l.eachPlace(w, func(n *node, r fsm.Room) {
		place := l.firstRanks[len(now.Places)] // only whether it is 0 matters
		now.Places = append(now.Places, fsm.PoolPlace{Place: place, Host: n.Record.Number, Room: r})
	})
	return &now
}

func (p *pass) postpone(w *world, hosts musterv1.Postpone_Hosts) {
	if w.gang != nil {
		p.postponeGang(w.gang)
		return
	}
	if p.postponed++; p.postponed <= maxPostponed {
		m := &musterv1.Postpone{Generation: w.generation, Attempt: w.Record.Attempt, Hosts: hosts}
		p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Postpone{Postpone: m}})
	}
}

// takeReserved gives a world without a program the hosts that are reserved for it, as they come.
func (p *pass) takeReserved(w *world) *reason {
	want, past := w.vacantRequest(), p.pastOf(w)
	l := &layout{}
	for _, c := range p.reservedFor(w) {
		i := len(l.nodes)
		isOther := (i > 0 || len(w.Places) > 0) && c.value != past.value
		if i < len(want.sizes) && !isOther && past.places[c.node].count == 0 && c.free.Slots >= int64(want.sizes[i]) {
			l.nodes, l.firstRanks, l.sizes, past.value = append(l.nodes, c.node), want.firstRanks[:i+1], want.sizes[:i+1], c.value
		}
	}
	if len(l.nodes) == 0 {
		return &reason{kind: lacksRoom}
	}
	p.place(w, l)
	return started
}
