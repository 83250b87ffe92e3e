package scheduler

import (
	"slices"
	"unique"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// A pass first sets aside the room that the state keeps for growths and claims. Then it visits the
// waiting worlds in the order of the queue, and counts the room of each decision as taken. At the
// end it offers the room that is left to worlds that want to move, and then to elastic worlds.
//
// For each world, the first case that applies decides (visit):
//
//	it is a stand-in           its room is kept (stand_in.go)
//	it has a claim             it starts, or waits for its victims (followClaim)
//	it is suspended            it waits
//	it has no program          it gets the hosts that are reserved for it (placeOnReservedHosts)
//	its tier has become worse  the pass is cut, since the next pass has another order
//	any other world            it takes the four steps that doc.go lists (consider)
//
// A pass is cut when it reaches a bound, or when a decision changes the pool in a way that the pass
// does not track. The rest of the queue is then left to the next pass, which follows the commands.
// After a preemption it may only add further ones, and always counts as cut (preempt_more.go).
//
// A pass never gives the same room twice (TestPlan_GivesNothingTwice), and does not change the pool
// (TestPlan_IsAFunctionOfTheState). TestPlan_RunsEveryWorldThatCouldEverFit shows that a world
// which could fit runs in the end.

// Plan decides for the waiting worlds of a pool at a time of the cluster clock. It does not change
// the pool.
func Plan(pool *Pool, nowNs int64) *Result { return Replan(pool, nowNs, nil) }

// Replan is Plan after an earlier plan for the same pool, which may be nil. The prospects of that
// plan keep their turns, and a world that has lost a host does not overtake its reservations.
func Replan(pool *Pool, nowNs int64, earlier *Result) *Result {
	if len(pool.waiting)+len(pool.growing)+len(pool.leaving) == 0 {
		hosts := &Pool{settings: pool.settings, topology: pool.topology, inOrder: slices.Clone(pool.inOrder), wallAheadMs: pool.wallAheadMs}
		return &Result{Fair: pool.isFair(), NowNs: nowNs, hosts: hosts}
	}
	var promised *pass
	if earlier != nil {
		promised = earlier.lastWhole
	}
	p := newPass(pool, nowNs)
	p.addStandIns()
	p.keepGrowths()
	p.keepClaims()
	p.queue = p.order()
	p.keepTurnsOfProspects(promised)
	p.advanceReplacements(promised)
	p.classifyStuckJobs()
	for i := range p.queue {
		if p.cut || p.hasReachedBound(p.placed+p.preemptions) {
			p.cut = true
			break
		}
		if p.preemptions > 0 {
			p.queue[i].reason = p.visitToPreempt(i)
		} else {
			p.queue[i].reason = p.visit(i)
		}
	}
	p.cut = p.cut || p.preemptions > 0 // the next pass sees the claims
	p.endWaitsForRoomLast()
	p.planMoves()
	p.planGrowths()

	p.pool = nil
	if !p.cut {
		promised = p
	}
	queue := slices.DeleteFunc(p.queue, func(w Waiting) bool { return w.reason == started || w.world.standIn != nil })
	if pool.inGangs > 0 {
		queue = listMembers(queue)
	}
	return &Result{
		Commands: p.commands, Queue: queue, Fair: pool.isFair(), Cut: p.cut, NowNs: nowNs, DueNs: p.dueNs,
		pass: p, lastWhole: promised,
	}
}

// pass is one visit of the queue.
type pass struct {
	nowNs    int64
	number   uint64 // see Pool.Number
	settings *musterv1.Settings
	levels   int // the number of keys in the setting topology

	size      fsm.Room        // the room of all hosts together
	nodes     []node          // by compareHosts
	inOrder   []*node         // pointers to nodes
	byNumber  []*node         // see nodeOf
	domains   []int32         // see domainOf
	ownsHosts map[string]bool // the teams that have hosts of their own
	drains    drains
	running   []*world // by compareEnds, with the worlds that this pass has placed
	victims   []*world // the victims of claims, each with the room that its claim does not need
	claims    map[*world]claim
	entries   []*world // see Pool.entries
	queue     []Waiting
	teams     map[string]*team
	pool      *Pool // nil once Plan has returned
	// limits is Pool.limits, for the searches of a Result. The Pool never changes that map.
	limits map[string]*musterv1.TeamLimits

	commands          []*musterv1.Command
	placed, postponed int      // numbers of worlds
	preemptions       int      // the number of claims that this pass has made
	preempted         []*world // their victims, see goOnAfter
	visited           int      // the number of hosts that searches for a layout have visited
	cut               bool     // the rest of the queue is left to the next pass
	reservations      []*reservation
	prospects         int   // how many of the reservations are prospects
	dueNs             int64 // see Result.DueNs
	needs             needs
	advanced          map[uint64]bool   // the jobs that have lost room and have passed others, by jobOf
	holders           map[uint64]holder // by generation

	// Caches and buffers.
	kinds       map[kindKey]*verdict
	choices     map[choiceKey]*choice
	byLabel     map[string]map[string][]*node // see labelled
	byName      map[string]*node              // see nodeNamed
	wholeNeeds  map[kindKey]fsm.Room          // see leastNeed
	values      map[string]int                // see valueOf
	ports       map[hostPort]uint64           // see isPortTaken
	candidates  *candidates
	loans       map[uint64][]*world // by the generation of the lender
	stuck       []stuckWorld
	jobs        stuckJobs
	placedJobs  map[uint64][]*world // see Pool.placedJobs
	freed       []fsm.Room          // see freedView
	offerBuffer []offer
	placeBuffer []int
	restraints  map[restraintKey]restraints
}

func newPass(pool *Pool, nowNs int64) *pass {
	p := &pass{
		nowNs:     nowNs,
		number:    pool.Number,
		settings:  pool.settings,
		levels:    len(pool.topology),
		nodes:     make([]node, len(pool.inOrder)),
		inOrder:   make([]*node, len(pool.inOrder)),
		ownsHosts: map[string]bool{},
		running:   slices.Clone(pool.running),
		teams:     map[string]*team{},
		pool:      pool,
		limits:    pool.limits,
		dueNs:     never,
		advanced:  map[uint64]bool{},
		holders:   map[uint64]holder{},
		choices:   map[choiceKey]*choice{},
		byLabel:   map[string]map[string][]*node{},
		values:    map[string]int{},
	}
	for i, h := range pool.inOrder {
		p.nodes[i] = node{host: h, index: i, free: h.Free}
		if h.number >= len(p.byNumber) {
			missing := max(h.number+1, len(p.nodes)) - len(p.byNumber)
			p.byNumber = append(p.byNumber, make([]*node, missing)...)
		}
		p.inOrder[i], p.byNumber[h.number] = &p.nodes[i], &p.nodes[i]
		p.size = p.size.Plus(h.size)
		if h.hasTeam {
			p.ownsHosts[h.Record.Team] = true
		}
	}
	p.numberDomains()
	p.noteDrains(pool)
	p.entries = pool.entries()
	p.kinds = make(map[kindKey]*verdict, min(len(p.entries), len(p.nodes))/2)
	return p
}

// These constants bound a pass, so that its entry is applied quickly and a change does not wait
// long for the next pass.
const (
	maxPlaced    = 32
	maxPostponed = 128
	maxVisited   = 200_000
)

// hasReachedBound reports whether the pass must be cut after a number of decisions. Long searches
// only cut a pass that has decided something, since the next pass would else repeat them.
func (p *pass) hasReachedBound(decisions int) bool {
	hasSearchedLong := decisions > 0 && p.visited > maxVisited
	return decisions >= maxPlaced || hasSearchedLong
}

// visit decides for the world at a position in the queue. It returns started, or why the world
// waits, or nil if the world is left to the next pass.
func (p *pass) visit(position int) *reason {
	waiting := &p.queue[position]
	w := waiting.world
	switch {
	case w.standIn != nil:
		return p.keepForStandIn(w)
	case w.hasClaim:
		return p.followClaim(w, p.claims[w])
	case w.isSuspended:
		if w.Unannounced {
			p.postpone(w, musterv1.Postpone_HOSTS_UNSPECIFIED)
		}
		return &reason{kind: staysSuspended}
	case !w.hasProgram:
		return p.placeOnReservedHosts(w)
	case p.hasLostTier(waiting):
		p.cut = true
		return nil
	}
	return p.consider(w, position)
}

// hasLostTier reports whether the room that this pass has given moves a waiting world to a later
// tier of the queue.
func (p *pass) hasLostTier(waiting *Waiting) bool {
	return p.placed+p.preemptions > 0 && waiting.tier < lacksQuota && p.tierOf(waiting.world) > waiting.tier
}

// consider takes the four steps for a world with a program, at a position in the queue. It returns
// started, or why the world waits.
func (p *pass) consider(w *world, position int) *reason {
	v := p.verdictOf(w)
	job := p.jobs.byPosition[position] // nil unless a stuck job lacks w

	// Step 1: start.
	isUnbound := len(w.Places) > 0 && !p.yieldsToReservations(w)
	why := p.start(w, v, isUnbound || p.mayOvertake(job, v))
	if why == started {
		if w.AgesSinceNs != 0 && p.pool.isFair() && p.isPromoted(w) {
			p.cut = true // the other tasks of its array are no longer promoted
		}
		return why
	}

	// Step 2: keep or release its hosts. But if w could use the room of growths, it first tries that
	// room in the next pass.
	if w.isPaused { // a lost host may return meanwhile
		return &reason{kind: pauses}
	}
	hasReclaimed := p.reclaimGrowths(w, v)
	if hasReclaimed {
		return why
	}
	if len(w.Places) > 0 && w.RunsNothing {
		p.postpone(w, musterv1.Postpone_HOSTS_RELEASE)
		return why
	}

	// Step 3: make room.
	decided, prospect := p.preempt(w, v, why)
	if decided != nil {
		p.goOnAfter(w, v, *decided)
		return p.reasonForVictims(decided.victims)
	}
	if w.Unannounced {
		p.postpone(w, musterv1.Postpone_HOSTS_UNSPECIFIED)
	}
	if prospect != nil {
		return p.keepProspect(w, v, prospect, why)
	}
	hasBrokenDeadlock := p.breakDeadlock(w, v, position) || p.breakJobDeadlock(w, v, position)
	if hasBrokenDeadlock {
		p.cut = true
		return why
	}

	// Step 4: reserve.
	if job != nil && job.isHopeless { // w would reserve the hosts of its own job
		return why
	}
	return p.reserve(w, v, why)
}

// verdict is what a pass has found out about the worlds of one kind. Free room only shrinks during
// a pass, so a step that has failed for one of them is not tried for the others.
type verdict struct {
	choice *choice
	team   *team
	// variant is the variant of the first world. variants has the verdicts for all other variants.
	variant  variant
	variants map[variant]*verdict
	// noRoom is set if the worlds do not fit in the free room.
	noRoom *reason
	// refused is why one of them could not start. It also applies to each world that ends at
	// refusedFromNs or later, and needs refusedStopNs or more to stop.
	refused                      *reason
	refusedFromNs, refusedStopNs int64
	// These record the steps that were tried in vain.
	cannotPreempt, noneGivesWay bool
	noJobGivesWay               bool
	cannotReserve               [2]bool // before and after reserve-after
	// tooLongNs is the least length with which a world would have missed a drain after its victims
	// had gone; 0 if there was none.
	tooLongNs int64
	// everFits is whether the worlds fit in idle hosts, and idleRanks is how many of their ranks do.
	// Each is nil until it is needed.
	everFits  *bool
	idleRanks *int
}

// kindKey is all that plain worlds must have in common to share results during a pass.
type kindKey struct {
	kind         unique.Handle[kind]
	missedDrains int
	owner        string // set only if an allowance may decide which hosts are too large; see withinLimits
}

func (p *pass) kindOf(w *world) kindKey {
	key := kindKey{kind: w.kind, missedDrains: p.missedDrains(w)}
	if w.isWhole && len(p.limits[w.team].GetAllowances()) > 0 {
		key.owner = w.Record.Owner
	}
	return key
}

// verdictOf returns the verdict for w. A world without a kind gets a new verdict at each call.
func (p *pass) verdictOf(w *world) *verdict {
	v := p.kinds[p.kindOf(w)]
	if v == nil {
		v = &verdict{choice: p.choiceOf(w), team: p.teamOf(w.team)}
		if w.isWhole {
			v.choice = p.withinLimits(w, v.choice)
		}
		if w.isPlain() {
			p.kinds[p.kindOf(w)] = v
		}
	}
	return p.variantOf(w, v)
}

// start places a world and returns started, or returns why it cannot. No reservation binds an
// unbound world. That is mostly one that has hosts, by itself or through its job, which would idle.
func (p *pass) start(w *world, v *verdict, isUnbound bool) *reason {
	endNs := w.endFrom(p.nowNs)
	if isUnbound {
		endNs = 0 // it counts as ending before every reservation
	}
	if v.refused != nil && endNs >= v.refusedFromNs && w.stopNs >= v.refusedStopNs {
		return v.refused
	}
	why := p.tryToStart(w, v, endNs)
	if why == started {
		return why
	}
	v.refused = why
	if why.kind == lacksRoom || why.kind == overLimit { // a shorter world would be refused as well
		v.refusedFromNs, v.refusedStopNs = 0, 0
	} else {
		v.refusedFromNs, v.refusedStopNs = endNs, w.stopNs
	}
	return why
}

// tryToStart is start for a world that ends at endNs. It checks the team, then the free room, and
// then the reservations.
func (p *pass) tryToStart(w *world, v *verdict, endNs int64) *reason {
	if why := p.startElastic(w, v, endNs); why != nil {
		return why
	}
	if why := v.team.refuses(w, p.leastNeed(w), fsm.Room{}, endNs); why != nil {
		return why
	}
	q := search{w: w, hosts: v.choice.withRoom(w), room: freeView}
	if v.noRoom == nil && !p.fits(q) {
		v.noRoom = p.lackOfRoom(q)
	}
	if v.noRoom != nil {
		return v.noRoom
	}

	// The world takes the first view in which it fits: the room that is not reserved, that room with
	// loans, or the room that its quota opens to it.
	q.room = unreserved(freeView, endNs)
	if len(p.reservations) == 0 || p.fits(q) {
		return p.startIn(q, v.team, endNs, false)
	}
	q.room = p.withLoans(w, endNs)
	if w.isPreemptible && len(w.Places) == 0 && p.fits(q) { // only a world without hosts gets lenders
		return p.startIn(q, v.team, endNs, true)
	}
	q.room = p.openTo(w, freeView, endNs)
	if p.fits(q) {
		return p.startIn(q, v.team, endNs, false)
	}
	return &reason{kind: isBehind}
}

// startIn places the world of a search in its best layout, or returns why it cannot. It checks the
// team again, since the slots of that layout may bring GPUs.
func (p *pass) startIn(q search, t *team, endNs int64, needsLoan bool) *reason {
	w := q.w
	l := p.bestLayout(q)
	if l == nil {
		return p.lackOfRoom(q)
	}
	if why := t.refuses(w, l.total(w), l.givesUp(w), endNs); why != nil {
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

// bestLayout returns the layout with which a world starts; nil if there is none. A world that has
// some hosts and may start anew keeps its ranks on them, if its vacant places fit. But a new layout
// wins if there is a topology, or if it divides the ranks better.
func (p *pass) bestLayout(q search) *layout {
	w := q.w
	l := p.fit(q, w.request())
	if !w.Anew || len(w.Places) == 0 {
		return l
	}
	if l != nil {
		if p.levels > 0 || l.dividesBetterThan(w.Record) {
			return l
		}
	}
	if vacant := p.fit(q, w.vacantRequest()); vacant != nil {
		return vacant
	}
	return l
}

// dividesBetterThan reports whether the places of l are equal, while those in a record are unequal
// or more. It returns false if the user has given the size of the places.
func (l *layout) dividesBetterThan(rec *musterv1.WorldRecord) bool {
	if !rec.ProcsPerHostChosen {
		return false
	}
	wasEqual := len(rec.FirstRanks) == 0 && fsm.Size(rec.Spec)%max(rec.Spec.ProcsPerHost, 1) == 0
	if wasEqual && int(fsm.PlacesOf(rec)) <= len(l.nodes) {
		return false
	}
	return slices.Min(l.sizes) == slices.Max(l.sizes)
}

// placeOnReservedHosts gives a world without a program the hosts that are reserved for it, as they
// come. Each host gets one place, and the other places stay vacant.
func (p *pass) placeOnReservedHosts(w *world) *reason {
	want := w.vacantRequest()
	past := p.pastOf(w)
	l := &layout{}
	for _, c := range p.reservedFor(w) {
		i := len(l.nodes)
		if i == len(want.sizes) {
			break
		}
		hasHosts := i > 0 || len(w.Places) > 0
		if hasHosts && c.value != past.value { // the first host sets the value of the label `same`
			continue
		}
		if past.places[c.node].count > 0 || c.free.Slots < int64(want.sizes[i]) {
			continue
		}
		l.nodes = append(l.nodes, c.node)
		l.firstRanks, l.sizes = want.firstRanks[:i+1], want.sizes[:i+1]
		past.value = c.value
	}
	if len(l.nodes) == 0 {
		return &reason{kind: lacksRoom}
	}
	p.place(w, l)
	return started
}

// place adds the command that gives w a layout, and takes that room from the hosts and the team.
func (p *pass) place(w *world, l *layout) {
	if w.gang != nil {
		p.placeGang(l)
		return
	}
	p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Place{Place: p.placeMessage(w, l)}})
	p.placed++
	placed := w.asRunning(l, p.nowNs)
	l.eachPlace(w, func(n *node, r fsm.Room) {
		n.free = n.free.Minus(r)
		if n.reservation != nil && !n.reservation.outlasts(placed.endNs) {
			n.spare = n.spare.Minus(r)
		}
	})
	p.teamOf(w.team).allocate(w, placed.Held.Minus(l.givesUp(w)), placed.endNs)
	if len(w.Places) > 0 {
		p.cut = true // only the next pass sees all places of w, and the room that w has given up
		return
	}
	p.running = replace(p.running, nil, placed, compareEnds)
	p.notePort(placed)
}

// asRunning returns a copy of a waiting world that has had the places of a layout since a time.
// Each place has its first rank for a number, since a pass only checks whether that number is 0.
func (w *world) asRunning(l *layout, sinceNs int64) *world {
	placed := *w
	placed.endNs = w.endFrom(sinceNs)
	placed.Held = l.total(w)
	placed.Places = nil
	l.eachPlace(w, func(n *node, r fsm.Room) {
		firstRank := l.firstRanks[len(placed.Places)]
		placed.Places = append(placed.Places, fsm.PoolPlace{Place: firstRank, Host: n.Record.Number, Room: r})
	})
	return &placed
}

// postpone adds the command that makes w wait, and keep or give up its hosts. It drops the command
// if the pass has postponed maxPostponed worlds already.
func (p *pass) postpone(w *world, hosts musterv1.Postpone_Hosts) {
	if w.gang != nil {
		p.postponeGang(w.gang)
		return
	}
	p.postponed++
	if p.postponed <= maxPostponed {
		m := &musterv1.Postpone{Generation: w.generation, Attempt: w.Record.Attempt, Hosts: hosts}
		p.commands = append(p.commands, &musterv1.Command{Body: &musterv1.Command_Postpone{Postpone: m}})
	}
}
