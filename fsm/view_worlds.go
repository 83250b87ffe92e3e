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

// Numbers of procs on a page of a View.
const (
	DefaultPage = 1000
	MaxPage     = 10000
)

// The sections of a view, in order. ORDER_NEWEST has only one.
const (
	troubleSection = iota // with ORDER_TROUBLE
	livingSection
	endedSection
)

// cursor is where a page begins: at a world, and at one of its members.
type cursor struct {
	section    uint64
	world      string
	generation uint64
	role       musterv1.Role // 0: no earlier page has shown the world
	rank       uint32
}

func (c cursor) String() string {
	return fmt.Sprintf("%d/%s/%d/%d/%d", c.section, c.world, c.generation, c.role, c.rank)
}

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

func (c cursor) compare(o cursor) int {
	return cmp.Or(cmp.Compare(c.section, o.section), strings.Compare(c.world, o.world), cmp.Compare(c.generation, o.generation))
}

func (c cursor) atRank(rank uint32) *cursor {
	c.role, c.rank = musterv1.Role_ROLE_WORKER, rank
	return &c
}

// budget is what is left for a page. Its reader holds the lock of the state, so the cost of a page
// is limited too.
type budget struct {
	procs int
	cost  int
}

// Costs relative to a visit of one member. pageCost keeps a reader's hold of the lock below a
// millisecond (BenchmarkRead).
const (
	pageCost   = 20000
	worldCost  = 10
	labelCost  = 2  // of comparing a member's labels, for which its record must be read
	unpackCost = 8  // of a rank of an ended world
	searchCost = 40 // of finding such a rank
)

// pageBytes keeps a page below the 4 MiB that gRPC clients accept by default, however large its
// last record is.
const pageBytes = 3 << 20

func (b *budget) spent() bool { return b.procs <= 0 || b.cost <= 0 }

// Page is one page of the state as of one number. It refers to records, which never change, so a
// reader can release its lock before it builds the Answer. One goroutine may use it while others
// use the State.
type Page struct {
	answer   *musterv1.ViewResponse // without its worlds
	worlds   []pageWorld
	calendar calendar
}

type pageWorld struct {
	notedWorld
	at      cursor // where this page begins
	members []notedMember
}

// notedWorld is a world's record, and the counts that are not part of it.
type notedWorld struct {
	rec             *musterv1.WorldRecord
	joined, healthy uint32
	hidesURL        bool
	next            *musterv1.NextAction
	lostNs          int64
	restarts, gpus  uint32
	timeUsedNs      int64
	places          []*musterv1.PlaceView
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
// pages follow.
func (s *State) Page(r Rights, q *musterv1.ViewRequest) (*Page, error) {
	b := &budget{procs: min(cmp.Or(int(q.GetPageSize()), DefaultPage), MaxPage), cost: pageCost}
	var from cursor
	if q.GetPageToken() != "" {
		var err error
		if from, err = parseCursor(q.GetPageToken()); err != nil {
			return nil, err
		}
	}
	p := &Page{calendar: s.calendar(), answer: &musterv1.ViewResponse{
		ExecutionId: s.core.ExecutionId, Phase: s.core.Phase, Number: s.core.Number, ClockNs: s.core.ClockNs,
	}}
	wants := worldFilter(q)
	for c, rec := range s.viewOrder(q, from) {
		if !s.sees(r, rec) { // before the budget, since the token of the next page names a world
			continue
		}
		if b.spent() {
			p.endAt(c)
			break
		}
		b.cost -= worldCost
		if !wants(rec) || q.GetOrder() == musterv1.ViewRequest_ORDER_TROUBLE && rec.InTrouble != (c.section == troubleSection) {
			continue
		}
		w := pageWorld{notedWorld: s.noted(r, rec), at: c}
		if q.GetWithPlaces() && len(q.GetWorlds()) == 1 && c.role == 0 {
			w.places = s.viewPlaces(rec.Generation)
		}
		more, shown := s.noteMembers(q, &w, b)
		if shown {
			p.worlds = append(p.worlds, w)
			if q.GetOmitProcs() {
				b.procs--
			}
		}
		if more != nil {
			p.endAt(*more)
			break
		}
	}
	return p, nil
}

// endAt ends the page before c, where the next one begins.
func (p *Page) endAt(c cursor) *musterv1.ViewResponse {
	p.answer.NextPageToken = c.String()
	return p.answer
}

// Answer builds the message. Call it once. If the message would be too large, the next page has the
// rest.
func (p *Page) Answer() *musterv1.ViewResponse {
	bytes := 0
	for _, w := range p.worlds {
		if bytes >= pageBytes {
			return p.endAt(w.at)
		}
		wv := w.view()
		bytes += proto.Size(wv)
		p.answer.Worlds = append(p.answer.Worlds, wv)
		for _, m := range w.members {
			if bytes >= pageBytes {
				return p.endAt(*w.at.atRank(m.rec.rank))
			}
			proc := m.view(p.calendar)
			bytes += proto.Size(proc)
			wv.Procs = append(wv.Procs, proc)
		}
	}
	return p.answer
}

// viewOrder yields the worlds from a cursor on, each with the cursor at which the page shows it.
// With ORDER_TROUBLE it yields each living world in two sections.
func (s *State) viewOrder(q *musterv1.ViewRequest, from cursor) iter.Seq2[cursor, *musterv1.WorldRecord] {
	if q.GetOrder() == musterv1.ViewRequest_ORDER_NEWEST {
		return s.newestFirst(q, from)
	}
	if q.GetOrder() != musterv1.ViewRequest_ORDER_TROUBLE {
		from.section = max(from.section, livingSection)
	}
	return func(yield func(cursor, *musterv1.WorldRecord) bool) {
		for section, first := from.section, from.world; section < endedSection; section, first = section+1, "" {
			for _, w := range s.livingFrom(q, first) {
				if !yield(from.enter(section, w.rec), w.rec) {
					return
				}
			}
		}
		ended := s.viewedEnded(q)
		slices.SortFunc(ended, func(a, b *musterv1.WorldRecord) int {
			return cmp.Or(strings.Compare(a.World, b.World), cmp.Compare(a.Generation, b.Generation))
		})
		for _, rec := range ended {
			if c := from.enter(endedSection, rec); c.compare(from) >= 0 && !yield(c, rec) {
				return
			}
		}
	}
}

// newestFirst is viewOrder by descending generation.
func (s *State) newestFirst(q *musterv1.ViewRequest, from cursor) iter.Seq2[cursor, *musterv1.WorldRecord] {
	return func(yield func(cursor, *musterv1.WorldRecord) bool) {
		first := cmp.Or(from.generation, s.core.Generation)
		ended := slices.DeleteFunc(s.viewedEnded(q), func(rec *musterv1.WorldRecord) bool { return rec.Generation > first })
		if len(q.Worlds) > 0 { // these are sorted in, so that no other living world is visited
			for _, w := range s.livingFrom(q, "") {
				if w.rec.Generation <= first {
					ended = append(ended, w.rec)
				}
			}
			first = 0
		}
		slices.SortFunc(ended, func(a, b *musterv1.WorldRecord) int { return cmp.Compare(b.Generation, a.Generation) })
		more := true
		show := func(rec *musterv1.WorldRecord) { more = more && yield(from.enter(0, rec), rec) }
		s.generations.Descend(first, func(generation uint64) bool {
			for ; len(ended) > 0 && ended[0].Generation > generation; ended = ended[1:] {
				show(ended[0])
			}
			show(s.byGeneration[generation].rec)
			return more
		})
		for _, rec := range ended {
			show(rec)
		}
	}
}

// viewedEnded returns a new list of the ended worlds that a request can mean.
func (s *State) viewedEnded(q *musterv1.ViewRequest) []*musterv1.WorldRecord {
	if !q.GetIncludeEnded() && q.GetGeneration() == 0 {
		return nil
	}
	names := setOf(q.Worlds)
	return slices.DeleteFunc(slices.Clone(s.ended), func(rec *musterv1.WorldRecord) bool { return len(names) > 0 && !names[rec.World] })
}

// enter returns where a page that begins at c begins to show a world.
func (c cursor) enter(section uint64, rec *musterv1.WorldRecord) cursor {
	if start := (cursor{section: section, world: rec.World, generation: rec.Generation}); start.compare(c) != 0 {
		return start
	}
	return c
}

// livingFrom yields the living worlds from a name on, in order. If the request names worlds, it
// visits no others.
func (s *State) livingFrom(q *musterv1.ViewRequest, first string) iter.Seq2[string, *world] {
	if len(q.GetWorlds()) == 0 {
		return s.worldsFrom(first)
	}
	return func(yield func(string, *world) bool) {
		for _, name := range slices.Compact(slices.Sorted(slices.Values(q.GetWorlds()))) {
			if w := s.worlds[name]; w != nil && name >= first && !yield(name, w) {
				return
			}
		}
	}
}

func worldFilter(q *musterv1.ViewRequest) func(*musterv1.WorldRecord) bool {
	names, statuses := setOf(q.GetWorlds()), setOf(q.GetStatuses())
	return func(rec *musterv1.WorldRecord) bool {
		return (len(names) == 0 || names[rec.World]) && hasLabels(rec.Labels, q.GetWorldLabels()) &&
			(len(statuses) == 0 || statuses[rec.Condition.Status]) && strings.Contains(rec.World, q.GetNameContains()) &&
			(q.GetGeneration() == 0 || q.Generation == rec.Generation) && (q.GetOwner() == "" || q.Owner == rec.Owner) &&
			(q.GetJob() == "" || q.Job == rec.Replica.GetJob())
	}
}

// HiddenURL replaces the URL of a receiver of events, which may be secret, for callers that may not
// change it.
const HiddenURL = "(hidden)"

func (s *State) noted(r Rights, rec *musterv1.WorldRecord) notedWorld {
	n := notedWorld{rec: rec, hidesURL: rec.Spec.GetNotify() != "" && !r.mayChange(rec), lostNs: s.lostNs(rec), restarts: rec.Restarts}
	n.timeUsedNs = TimeUsed(rec, s.core.ClockNs)
	if next := s.nextActions(rec); len(next) > 0 {
		n.next = next[0]
	}
	if w := s.byGeneration[rec.Generation]; w != nil {
		n.joined, n.healthy, n.gpus = w.joined, w.healthy, uint32(w.held.GPUs)
		if len(rec.Counted) > 0 {
			n.restarts = s.restartsUsed(w)
		}
	}
	return n
}

// view returns the world without its members.
func (n notedWorld) view() *musterv1.WorldView {
	wv := &musterv1.WorldView{
		World: n.rec.World, Generation: n.rec.Generation, Spec: withoutSecrets(n.rec.Spec), Labels: n.rec.Labels, LabelRevision: n.rec.LabelRevision,
		Condition: n.rec.Condition, Timeouts: n.rec.Timeouts, FirstCause: n.rec.FirstCause, Stop: n.rec.Stop,
		MasterAddress: n.rec.MasterAddress, MasterPort: n.rec.MasterPort, EarlierCauses: n.rec.EarlierCauses,
		Joined: n.joined, Healthy: n.healthy, Team: n.rec.Team, Next: n.next, LostNs: n.lostNs, StoppedBy: n.rec.StoppedBy,
		Attempt: n.rec.Attempt, Restarts: n.restarts, PausedUntilNs: n.rec.PausedUntilNs, Step: n.rec.Step,
		Owner: n.rec.Owner, Places: n.places, TimeUsedNs: n.timeUsedNs, Gpus: n.gpus, PreemptedAtNs: n.rec.Preemption.GetDeadlineNs(),
		ProcsPerHostChosen: n.rec.ProcsPerHostChosen, UnixUser: n.rec.UnixUser, Replica: n.rec.Replica, GrowsTo: growsTo(n.rec),
	}
	if n.hidesURL {
		wv.Spec = proto.CloneOf(wv.Spec)
		wv.Spec.Notify = HiddenURL
	}
	wv.Wanted, _ = wanted(n.rec.Spec)
	return wv
}

// noteMembers adds the members of w that match, within the budget. more is where the next page
// continues; nil if this one has them all. shown is false if the page should omit the world: it
// would be empty and the request omits empty worlds, or an earlier page has shown it and no member
// follows.
func (s *State) noteMembers(q *musterv1.ViewRequest, w *pageWorld, b *budget) (more *cursor, shown bool) {
	if q.GetOmitProcs() && !q.GetOmitEmpty() {
		return nil, true
	}
	if q.GetMachineContains() != "" && w.rec.Spec.GetExec() != nil {
		return nil, !q.GetOmitEmpty()
	}
	for m := range s.viewedMembers(w.rec, w.at.rank, q.GetRanks(), b) {
		if b.spent() {
			more = w.at.atRank(m.rec.rank)
			break
		}
		b.cost--
		if m.ended {
			b.cost -= unpackCost
		}
		if len(q.GetProcLabels()) > 0 || q.GetMachineContains() != "" {
			if b.cost -= labelCost; !hasLabels(m.rec.labels(), q.ProcLabels) || !strings.Contains(m.rec.machine(), q.MachineContains) {
				continue
			}
		}
		if q.GetOmitProcs() {
			return nil, true // one match proves that the world is not empty
		}
		b.procs--
		w.members = append(w.members, m)
	}
	return more, len(w.members) > 0 || w.at.role == 0 && !q.GetOmitEmpty()
}

// viewedMembers yields the members of a living or ended world from a rank on: those with some
// ranks, or all.
func (s *State) viewedMembers(rec *musterv1.WorldRecord, from uint32, ranks []uint32, b *budget) iter.Seq[notedMember] {
	w := s.byGeneration[rec.Generation]
	return func(yield func(notedMember) bool) {
		switch {
		case len(ranks) > 0:
			first, _ := slices.BinarySearch(ranks, from)
			for _, rank := range ranks[first:] {
				if w != nil {
					if slot, ok := w.members.at(rank); ok && !yield(s.noteMember(w, slot)) {
						return
					}
					continue
				}
				if m := s.outcomeOf(rec, rank); m != nil && !yield(notedMember{rec: m, ended: true}) {
					return
				}
				b.cost -= searchCost
			}
		case w != nil:
			for _, slot := range w.members.from(from) {
				if !yield(s.noteMember(w, slot)) {
					return
				}
			}
		default:
			for m := range s.outcomesFrom(rec, from) {
				if !yield(notedMember{rec: m, ended: true}) {
					return
				}
			}
		}
	}
}

// noteMember notes a member of w. The last report of a rank that its host speaks for is that of the
// host.
func (s *State) noteMember(w *world, slot Slot) notedMember {
	m := notedMember{rec: s.recs.at(slot), lastReport: s.lastReport.at(slot)}
	if m.rec.isHosted() && !m.rec.claimed {
		if h := s.hostOf(w, m.rec.rank); h != nil {
			m.lastReport = s.lastReport.at(h.slot)
		} else {
			m.waits = s.follows(waitingRankHasNoMachine) && m.rec.assigned() == musterv1.Assignment_STATE_ASSIGNED
		}
	}
	return m
}

func (s *State) viewProc(w *world, slot Slot) *musterv1.ProcView {
	return s.noteMember(w, slot).view(s.calendar())
}

func (m notedMember) view(c calendar) *musterv1.ProcView {
	rec := m.rec
	v := &musterv1.ProcView{
		Proc: rec.ref(), Health: rec.health, Cause: rec.cause(), Mode: rec.mode(), Address: rec.address(), Machine: rec.machine(),
		Labels: rec.labels(), SinceUnixMs: rec.extras().sinceMs,
		FailedActors: rec.failedActors(), FailedActorCount: rec.failedActorCount(), Assignment: rec.assignment(),
	}
	if m.waits {
		v.Machine = ""
	}
	if !m.ended {
		v.ReportAgeNs, v.ReportUnixMs = c.clockNs-m.lastReport, c.unixMs(m.lastReport)
	}
	return v
}
