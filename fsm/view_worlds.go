package fsm

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file answers a ViewRequest: it lists worlds and their members, one page at a time.
//
// A page takes two steps, so that its reader holds the state's lock only briefly:
//
//  1. StepReader.Page runs under the lock. It captures pointers to records, which never change, and
//     copies the few values that are kept outside of records.
//  2. Page.Answer runs without the lock, and builds the message from the captured values.
//
// The request chooses the order of the worlds (viewOrder):
//
//	by default      living worlds by name, then ended worlds by name and generation
//	ORDER_TROUBLE   the same, but the living worlds in trouble come first
//	ORDER_NEWEST    living and ended worlds together, the greatest generation first
//
// A page ends at the first of three limits. They are the page size of the request, the cost of the
// work under the lock (pageCost), and the size of the message (pageBytes). A world or member that a
// filter rejects has a cost too, so a page can be empty although more pages follow.
//
// A token must not name a world that the reader may not see, so a page cannot end among such
// worlds. StepReader.Page releases the lock there instead. If the state has changed meanwhile, the
// page ends at the next world that the reader sees.
//
// The token of the next page is a cursor: a world, and possibly a rank. The state keeps nothing
// between two pages, so each page shows the state at a number of its own. A world whose members
// span several pages appears on each of them.
//
// The command `view` of the scripts in testdata prints a page; see world_lifecycle.txt. The tests
// of filters and pages are in view_worlds_test.go.

// Numbers of procs on a page of a View.
const (
	DefaultPage = 1000
	MaxPage     = 10000
)

// Page is one page of the state as of one number. It refers to records, which never change, so a
// reader can release its lock before it builds the Answer. One goroutine may use it while others
// use the State.
type Page struct {
	answer   *musterv1.ViewResponse // without its worlds
	worlds   []pageWorld
	calendar calendar
}

// pageWorld is a world on a page, with those of its members that the page shows.
type pageWorld struct {
	world   capturedWorld
	at      cursor // where this page begins to show the world
	members []capturedMember
}

// View returns the Answer of a Page with all rights.
func (s *State) View(q *musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
	p, err := s.Page(AllRights(), q)
	if err != nil {
		return nil, err
	}
	return p.Answer(), nil
}

// Page collects one page of the state. It has at most MaxPage procs, and can be empty although more
// pages follow. The only error is a malformed page token.
func (s *State) Page(r Rights, q *musterv1.ViewRequest) (*Page, error) {
	return StepReader(s.atOnce).Page(r, q)
}

// Page is State.Page in short steps, however many worlds are hidden from the reader.
func (read StepReader) Page(r Rights, q *musterv1.ViewRequest) (*Page, error) {
	var from cursor
	if q.GetPageToken() != "" {
		var err error
		from, err = parseCursor(q.GetPageToken())
		if err != nil {
			return nil, err
		}
	}
	p := &Page{}
	b := &pageBudget{procs: min(cmp.Or(int(q.GetPageSize()), DefaultPage), MaxPage), cost: pageCost}
	for next := &from; next != nil; {
		if err := read(func(s *State) { next = s.continuePage(r, q, p, *next, b) }); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// continuePage runs one step. It returns where the next step begins; nil if the page is complete.
func (s *State) continuePage(r Rights, q *musterv1.ViewRequest, p *Page, from cursor, b *pageBudget) *cursor {
	if p.answer == nil {
		p.calendar = s.calendar()
		p.answer = &musterv1.ViewResponse{
			ExecutionId: s.core.ExecutionId, Phase: s.core.Phase, Number: s.core.Number, ClockNs: s.core.ClockNs,
		}
	}
	if p.answer.Number != s.core.Number || p.answer.ClockNs != s.core.ClockNs {
		b.cost = 0 // a page shows a single state
	}
	hiddenCost := 0
	matches := worldFilter(q)
	for at, rec := range s.viewOrder(q, from) {
		// This check precedes that of the budget, since the token of the next page names a world.
		if !s.sees(r, rec) {
			hiddenCost += scanCost
			if hiddenCost > pageCost && rec.Ended == 0 { // another step would sort the ended worlds again
				return new(at)
			}
			continue
		}
		if b.isSpent() {
			p.endAt(at)
			break
		}
		b.cost -= worldCost
		if !matches(rec) || !belongsInViewSection(q, rec, at.section) {
			continue
		}
		if hasPrivateLabel(q.GetWorldLabels()) && r.PermitPrivate("read", rec) != nil { // see mayFilter
			continue
		}
		more := s.addWorldToPage(p, q, pageWorld{world: s.captureWorld(r, rec), at: at}, b)
		if more != nil {
			p.endAt(*more)
			break
		}
	}
	return nil
}

// addWorldToPage adds w with its members, unless the request omits w. If the budget ends among the
// members, more is where the next page continues; else it is nil.
func (s *State) addWorldToPage(p *Page, q *musterv1.ViewRequest, w pageWorld, b *pageBudget) (more *cursor) {
	if q.GetWithPlaces() && len(q.GetWorlds()) == 1 && w.at.isAtStartOfWorld() {
		w.world.places = s.viewPlaces(w.world.rec.Generation)
	}
	more, shown := s.captureMembers(q, &w, b)
	if shown {
		p.worlds = append(p.worlds, w)
		if q.GetOmitProcs() {
			b.procs-- // without members, the page size counts worlds
		}
	}
	return more
}

// pageBytes keeps a page below the 4 MiB that gRPC clients accept by default, however large its
// last record is.
const pageBytes = 3 << 20

// Answer builds the message. Call it once. If the message would be too large, the next page has the
// rest.
func (p *Page) Answer() *musterv1.ViewResponse {
	bytes := 0
	for _, w := range p.worlds {
		if bytes >= pageBytes {
			return p.endAt(w.at)
		}
		view := w.world.view()
		bytes += proto.Size(view)
		p.answer.Worlds = append(p.answer.Worlds, view)
		for _, m := range w.members {
			if bytes >= pageBytes {
				return p.endAt(*w.at.atRank(m.rec.rank))
			}
			proc := m.view(p.calendar)
			bytes += proto.Size(proc)
			view.Procs = append(view.Procs, proc)
		}
	}
	return p.answer
}

// endAt ends the page before c, where the next page begins. It returns the answer.
func (p *Page) endAt(c cursor) *musterv1.ViewResponse {
	p.answer.NextPageToken = c.String()
	return p.answer
}

// pageBudget is what a page may still use.
type pageBudget struct {
	procs int // of the page size
	cost  int // of pageCost
}

// A visit of one member has the cost 1. pageCost keeps the time for which a reader holds the lock
// below a millisecond (BenchmarkRead).
const (
	pageCost   = 20000
	worldCost  = 10 // of visiting a world
	scanCost   = 20 // of a world, job or host in a long scan, whose records are not in the CPU's cache
	labelCost  = 2  // of comparing a member's labels or machine, for which its record must be read
	unpackCost = 8  // of decoding a rank of an ended world
	searchCost = 40 // of finding such a rank
)

func (b *pageBudget) isSpent() bool { return b.procs <= 0 || b.cost <= 0 }

// Cursors.

// The sections of a view, in order. ORDER_NEWEST has a single section, with the value 0.
const (
	troubleSection = iota // only with ORDER_TROUBLE
	livingSection
	endedSection
)

// cursor is where a page begins: at a world, and possibly at one of its members. The list of jobs
// uses the first three fields for its own tokens.
type cursor struct {
	section    uint64
	world      string
	generation uint64
	role       musterv1.Role // 0 at the start of the world, else ROLE_WORKER
	rank       uint32
}

// String returns the cursor as a page token.
func (c cursor) String() string {
	return fmt.Sprintf("%d/%s/%d/%d/%d", c.section, c.world, c.generation, c.role, c.rank)
}

// parseCursor is the inverse of cursor.String.
func parseCursor(token string) (cursor, error) {
	bad := fmt.Errorf("page_token %.80q: take it from the next_page_token of the page before", token)
	parts := strings.Split(token, "/")
	if len(parts) != 5 {
		return cursor{}, bad
	}
	section, err1 := strconv.ParseUint(parts[0], 10, 8)
	generation, err2 := strconv.ParseUint(parts[2], 10, 64)
	role, err3 := strconv.ParseUint(parts[3], 10, 8)
	rank, err4 := strconv.ParseUint(parts[4], 10, 32)
	if err1 != nil || err2 != nil || err3 != nil || err4 != nil {
		return cursor{}, bad
	}
	return cursor{section, parts[1], generation, musterv1.Role(role), uint32(rank)}, nil
}

// compare orders cursors by section, name and generation. It ignores their members.
func (c cursor) compare(o cursor) int {
	return cmp.Or(
		cmp.Compare(c.section, o.section),
		strings.Compare(c.world, o.world),
		cmp.Compare(c.generation, o.generation),
	)
}

// isAtStartOfWorld reports whether no earlier page has shown the world of c.
func (c cursor) isAtStartOfWorld() bool { return c.role == 0 }

// atRank returns a cursor at a member of the same world.
func (c cursor) atRank(rank uint32) *cursor {
	c.role, c.rank = musterv1.Role_ROLE_WORKER, rank
	return &c
}

// atWorld returns where a page that begins at c begins to show a world. That is c itself if c
// points into this world, and else the start of the world.
func (c cursor) atWorld(section uint64, rec *musterv1.WorldRecord) cursor {
	start := cursor{section: section, world: rec.World, generation: rec.Generation}
	if start.compare(c) == 0 {
		return c
	}
	return start
}

// The order and the choice of worlds.

// viewOrder yields the worlds from a cursor on, each with the cursor at which the page shows it.
// With ORDER_TROUBLE it yields each living world in two sections, and belongsInViewSection accepts
// one of them.
func (s *State) viewOrder(q *musterv1.ViewRequest, from cursor) iter.Seq2[cursor, *musterv1.WorldRecord] {
	if q.GetOrder() == musterv1.ViewRequest_ORDER_NEWEST {
		return s.newestFirst(q, from)
	}
	if q.GetOrder() != musterv1.ViewRequest_ORDER_TROUBLE {
		from.section = max(from.section, livingSection)
	}
	return func(yield func(cursor, *musterv1.WorldRecord) bool) {
		firstName := from.world
		for section := from.section; section < endedSection; section++ {
			for _, w := range s.livingFrom(q, firstName) {
				if !yield(from.atWorld(section, w.rec), w.rec) {
					return
				}
			}
			firstName = "" // a later section is shown from its start
		}
		ended := s.viewedEnded(q)
		slices.SortFunc(ended, func(a, b *musterv1.WorldRecord) int {
			return cmp.Or(strings.Compare(a.World, b.World), cmp.Compare(a.Generation, b.Generation))
		})
		for _, rec := range ended {
			at := from.atWorld(endedSection, rec)
			if at.compare(from) < 0 {
				continue // it belongs to an earlier page
			}
			if !yield(at, rec) {
				return
			}
		}
	}
}

// newestFirst is viewOrder by descending generation. It merges the index of living worlds with a
// sorted list. The list has the ended worlds, and also the living worlds that the request names.
func (s *State) newestFirst(q *musterv1.ViewRequest, from cursor) iter.Seq2[cursor, *musterv1.WorldRecord] {
	return func(yield func(cursor, *musterv1.WorldRecord) bool) {
		newest := cmp.Or(from.generation, s.core.Generation)
		isTooNew := func(rec *musterv1.WorldRecord) bool { return rec.Generation > newest }
		listed := slices.DeleteFunc(s.viewedEnded(q), isTooNew)
		newestInIndex := newest
		if namesWorlds(q) {
			for _, w := range s.livingFrom(q, "") {
				if !isTooNew(w.rec) {
					listed = append(listed, w.rec)
				}
			}
			newestInIndex = 0 // generations begin at 1, so no other living world is visited
		}
		slices.SortFunc(listed, func(a, b *musterv1.WorldRecord) int { return cmp.Compare(b.Generation, a.Generation) })

		wantsMore := true
		show := func(rec *musterv1.WorldRecord) {
			if wantsMore {
				wantsMore = yield(from.atWorld(0, rec), rec)
			}
		}
		s.generations.Descend(newestInIndex, func(generation uint64) bool {
			for len(listed) > 0 && listed[0].Generation > generation {
				show(listed[0])
				listed = listed[1:]
			}
			show(s.byGeneration[generation].rec)
			return wantsMore
		})
		for _, rec := range listed {
			show(rec)
		}
	}
}

// namesWorlds reports whether a request is only for some named worlds, or for those of one job.
func namesWorlds(q *musterv1.ViewRequest) bool { return len(q.GetWorlds()) > 0 || q.GetJob() != "" }

// livingFrom yields the living worlds from a name on, in order. If the request names worlds, it
// visits no others.
func (s *State) livingFrom(q *musterv1.ViewRequest, first string) iter.Seq2[string, *world] {
	if !namesWorlds(q) {
		return s.worldsFrom(first)
	}
	names := slices.Clone(q.Worlds)
	if j := s.job(q.Job); j != nil && len(names) == 0 {
		for _, w := range j.worlds() {
			names = append(names, w.rec.World)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return func(yield func(string, *world) bool) {
		for _, name := range names {
			w := s.worlds[name]
			if w == nil || name < first {
				continue
			}
			if !yield(name, w) {
				return
			}
		}
	}
}

// viewedEnded returns a new list of the ended worlds that a request can mean. A request means none
// unless it includes ended worlds or names a generation.
func (s *State) viewedEnded(q *musterv1.ViewRequest) []*musterv1.WorldRecord {
	if !q.GetIncludeEnded() && q.GetGeneration() == 0 {
		return nil
	}
	names := setOf(q.Worlds)
	return slices.DeleteFunc(slices.Clone(s.ended), func(rec *musterv1.WorldRecord) bool {
		isOfOtherJob := q.Job != "" && q.Job != rec.Replica.GetJob()
		return isOfOtherJob || (len(names) > 0 && !names[rec.World])
	})
}

// worldFilter returns a function that reports whether a world passes all filters of a request. An
// empty filter accepts every world.
func worldFilter(q *musterv1.ViewRequest) func(*musterv1.WorldRecord) bool {
	names, statuses := setOf(q.GetWorlds()), setOf(q.GetStatuses())
	return func(rec *musterv1.WorldRecord) bool {
		switch {
		case len(names) > 0 && !names[rec.World],
			!hasLabels(rec.Labels, q.GetWorldLabels()),
			len(statuses) > 0 && !statuses[rec.Condition.Status],
			!strings.Contains(rec.World, q.GetNameContains()),
			q.GetGeneration() != 0 && q.Generation != rec.Generation,
			q.GetOwner() != "" && q.Owner != rec.Owner,
			q.GetJob() != "" && q.Job != rec.Replica.GetJob():
			return false
		}
		return true
	}
}

// belongsInViewSection reports whether a page shows a world in the section in which viewOrder has
// yielded it.
func belongsInViewSection(q *musterv1.ViewRequest, rec *musterv1.WorldRecord, section uint64) bool {
	if q.GetOrder() != musterv1.ViewRequest_ORDER_TROUBLE {
		return true
	}
	if section == troubleSection {
		return rec.InTrouble
	}
	return !rec.InTrouble
}

// The view of one world.

// HiddenURL replaces the URL of a receiver of events, which may be secret, for callers that may not
// change it.
const HiddenURL = "(hidden)"

// capturedWorld is a world's record, and the values of its view that the record lacks.
type capturedWorld struct {
	rec             *musterv1.WorldRecord
	joined, healthy uint32
	hidesURL        bool
	next            *musterv1.NextAction // the earliest
	lostNs          int64
	restarts, gpus  uint32
	timeUsedNs      int64
	clockNs         int64
	bill            *musterv1.Bill
	places          []*musterv1.PlaceView // only on request
}

// captureWorld reads all that the view of a living or ended world needs from the state.
func (s *State) captureWorld(r Rights, rec *musterv1.WorldRecord) capturedWorld {
	c := capturedWorld{
		rec:        rec,
		hidesURL:   rec.Spec.GetNotify() != "" && !r.mayChange(rec),
		lostNs:     s.timeInTrouble(rec),
		restarts:   rec.Restarts,
		timeUsedNs: TimeUsed(rec, s.core.ClockNs),
		clockNs:    s.core.ClockNs,
		bill:       rec.Totals.GetBill(),
	}
	if next := s.nextActions(rec); len(next) > 0 {
		c.next = next[0]
	}
	if w := s.byGeneration[rec.Generation]; w != nil {
		c.joined, c.healthy = w.joined, w.healthy
		c.gpus = uint32(w.allocation.GPUs)
		c.bill = s.presentTotals(w).GetBill()
		if len(rec.Counted) > 0 { // some restarts may have ceased to count
			c.restarts = s.restartsUsed(w)
		}
	}
	return c
}

// view returns the world without its members. It needs no lock.
func (c capturedWorld) view() *musterv1.WorldView {
	rec := c.rec
	v := &musterv1.WorldView{
		World: rec.World, Generation: rec.Generation, Replica: rec.Replica,
		Team: rec.Team, Owner: rec.Owner, UnixUser: rec.UnixUser,
		Spec: withoutSecrets(rec.Spec), Timeouts: rec.Timeouts, ProcsPerHostChosen: rec.ProcsPerHostChosen,
		Labels: rec.Labels, LabelRevision: rec.LabelRevision,
		Condition: rec.Condition, Joined: c.joined, Healthy: c.healthy, Next: c.next,
		Places: c.places, Gpus: c.gpus, GrowsTo: growsTo(rec),
		MasterAddress: rec.MasterAddress, MasterPort: rec.MasterPort,
		FirstCause: rec.FirstCause, EarlierCauses: rec.EarlierCauses,
		Attempt: rec.Attempt, Restarts: c.restarts, PausedUntilNs: rec.PausedUntilNs,
		Step: rec.Step, TimeUsedNs: c.timeUsedNs, LostNs: c.lostNs, Account: timeAccount(rec, c.clockNs),
		Stop: rec.Stop, StoppedBy: rec.StoppedBy, PreemptedAtNs: rec.Preemption.GetDeadlineNs(),
	}
	v.Wanted, _ = wantedSize(rec.Spec)
	v.RunStartedUnixMs = runStartMs(rec, c.clockNs)
	v.Bill = c.bill
	v.Deferral = rec.Deferral
	v.Slow = slowRankOf(rec)
	v.Failure = failureOf(rec.Condition.GetStatus(), rec.FirstCause)
	if c.hidesURL {
		v.Spec = proto.CloneOf(v.Spec)
		v.Spec.Notify = HiddenURL
	}
	return v
}

// The members of a world.

// captureMembers adds the members of w that match the request, within the budget. more is where the
// next page continues; nil if this page has all remaining members.
//
// shown is false if the page must omit the world. A world without a matching member on this page is
// omitted if the request omits empty worlds, or if an earlier page has shown the world.
func (s *State) captureMembers(q *musterv1.ViewRequest, w *pageWorld, b *pageBudget) (more *cursor, shown bool) {
	if q.GetOmitProcs() && !q.GetOmitEmpty() {
		return nil, true
	}
	if q.GetMachineContains() != "" && w.world.rec.Spec.GetExec() != nil {
		return nil, !q.GetOmitEmpty() // this filter matches only members of worlds without a program
	}
	hasFilter := len(q.GetProcLabels()) > 0 || q.GetMachineContains() != ""
	for m := range s.viewedMembers(w.world.rec, w.at.rank, q.GetRanks(), b) {
		if b.isSpent() {
			more = w.at.atRank(m.rec.rank)
			break
		}
		b.cost--
		if m.ended {
			b.cost -= unpackCost
		}
		if hasFilter {
			b.cost -= labelCost
			if !hasLabels(m.rec.labels(), q.ProcLabels) || !strings.Contains(m.rec.machine(), q.MachineContains) {
				continue
			}
		}
		if q.GetOmitProcs() {
			return nil, true // one match proves that the world is not empty
		}
		b.procs--
		w.members = append(w.members, m)
	}
	if len(w.members) > 0 {
		return more, true
	}
	return more, w.at.isAtStartOfWorld() && !q.GetOmitEmpty()
}

// viewedMembers yields the members of a living or ended world from a rank on. If ranks is not
// empty, it yields only the members with those ranks, which must ascend.
func (s *State) viewedMembers(rec *musterv1.WorldRecord, from uint32, ranks []uint32, b *pageBudget) iter.Seq[capturedMember] {
	w := s.byGeneration[rec.Generation] // nil if the world has ended
	return func(yield func(capturedMember) bool) {
		first, _ := slices.BinarySearch(ranks, from)
		switch {
		case w != nil && len(ranks) == 0:
			for _, slot := range w.members.from(from) {
				if !yield(s.captureMember(w, slot)) {
					return
				}
			}
		case w != nil:
			for _, rank := range ranks[first:] {
				if slot, ok := w.members.at(rank); ok && !yield(s.captureMember(w, slot)) {
					return
				}
			}
		case len(ranks) == 0:
			for m := range s.outcomesFrom(rec, from) {
				if !yield(capturedMember{rec: m, ended: true}) {
					return
				}
			}
		default:
			for _, rank := range ranks[first:] {
				if m := s.outcomeOf(rec, rank); m != nil && !yield(capturedMember{rec: m, ended: true}) {
					return
				}
				b.cost -= searchCost
			}
		}
	}
}

// capturedMember is a member's record, and the values of its view that the record lacks.
type capturedMember struct {
	rec        *record
	lastReport int64
	// worldAddress is the address of a worker that has joined without one, as in Locate.
	worldAddress string
	lacksHost    bool // the rank has no host, since its world has given up the machine that rec names
	ended        bool // its world has ended, so it has no last report
}

// captureMember reads a member of w. A host reports for its rank unless the program has joined, so
// such a rank shows the last report of its host.
func (s *State) captureMember(w *world, slot Slot) capturedMember {
	m := capturedMember{rec: s.recs.at(slot), lastReport: s.lastReport.at(slot)}
	if speaksForItself(m.rec) {
		m.worldAddress = w.rec.Spec.GetAddress()
		return m
	}
	if h := s.hostOf(w, m.rec.rank); h != nil {
		m.lastReport = s.lastReport.at(h.slot)
	} else {
		m.lacksHost = s.follows(waitingRankHasNoMachine) && m.rec.assigned() == musterv1.Assignment_STATE_ASSIGNED
	}
	return m
}

// view returns the member as a message. It needs no lock.
func (m capturedMember) view(c calendar) *musterv1.ProcView {
	rec := m.rec
	v := &musterv1.ProcView{
		Proc: rec.ref(), Mode: rec.mode(), Machine: rec.machine(), Labels: rec.labels(),
		Address: cmp.Or(rec.address(), m.worldAddress),
		Health:  rec.health, Cause: rec.cause(), SinceUnixMs: rec.extras().sinceMs,
		FailedActors: rec.failedActors(), FailedActorCount: rec.failedActorCount(), Assignment: rec.assignment(),
	}
	if m.lacksHost {
		v.Machine = ""
	}
	if !m.ended {
		v.ReportAgeNs, v.ReportUnixMs = c.clockNs-m.lastReport, c.unixMs(m.lastReport)
	}
	return v
}

// viewProc returns the view of a member of w at once, for answers that have few members.
func (s *State) viewProc(w *world, slot Slot) *musterv1.ProcView {
	return s.captureMember(w, slot).view(s.calendar())
}
