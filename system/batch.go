package system

import (
	"cmp"
	"runtime"
	"slices"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// batch holds the reports of one log entry. Heartbeats travel packed, as runs of ranks; all other
// reports are explicit, one message each. The tables are reused for later batches, so that
// repeated heartbeats allocate nothing per rank. The report itself belongs to the entry.
type batch struct {
	report   *musterv1.ReportBatch
	acks     []ack
	sessions []sessionReports // ascending tickets
	runs     []sessionRuns
	verdicts []verdictTo           // known without a log entry
	explicit map[subject]*reporter // receivers of verdicts; nil if there are no explicit reports

	// Heartbeats are sorted by group and rank, one per rank. Each span is one group.
	heartbeats []heartbeat
	spans      []span

	// pack has finished this many spans and heartbeats.
	packedSpans, packedHeartbeats int

	// Buffers of expand and pack.
	order   []uint32
	present []uint32
	buffer  []byte
}

const (
	// maxUnpacked bounds the heartbeats that become explicit reports in one batch.
	maxUnpacked = 1000
	// packChunk bounds the ranks that are compared with the state's lock held, to about 0.2 ms.
	packChunk = 1 << 16
	// maxSpare bounds the tables that are kept for reuse, in ranks: 4 MiB per batch.
	maxSpare = 1 << 18
)

// ack is the sequence number to acknowledge to a session when the entry is committed.
type ack struct {
	r   *reporter
	seq uint64
}

type verdictTo struct {
	r *reporter
	v *musterv1.Verdict
}

// sessionReports are one session's detailed reports.
type sessionReports struct {
	r       *reporter
	reports []*musterv1.ProcReport
}

// sessionRuns are one session's heartbeats for a group, and the session's members in that group.
type sessionRuns struct {
	group   group
	session uint32 // index in batch.sessions
	members roster
	runs    []byte
}

// heartbeat is one rank that a session reports alive. It holds no pointers, because there are
// many.
type heartbeat struct {
	rank        uint32
	session     uint32 // index in batch.sessions
	incarnation uint64
}

// span is the range of a group's heartbeats.
type span struct {
	group    group
	from, to int
}

// expand turns the sessions' runs into sorted heartbeats, and adds the detailed reports.
func (b *batch) expand() {
	for i := range b.runs {
		b.order = append(b.order, uint32(i))
	}
	slices.SortFunc(b.order, b.compareRuns)
	for i := 0; i < len(b.order); {
		s := span{group: b.runs[b.order[i]].group, from: len(b.heartbeats)}
		for ; i < len(b.order) && b.runs[b.order[i]].group == s.group; i++ {
			b.expandRuns(&b.runs[b.order[i]])
		}
		b.removeDuplicates(s)
		s.to = len(b.heartbeats)
		b.spans = append(b.spans, s)
	}
	for _, s := range b.sessions {
		for _, report := range s.reports {
			b.addExplicit(report, s.r)
		}
	}
}

// compareRuns orders by group and first member, so that sessions of disjoint rank ranges need no
// further sorting.
func (b *batch) compareRuns(i, j uint32) int {
	p, q := &b.runs[i], &b.runs[j]
	if c := p.group.compare(q.group); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(p.members.ranks[0], q.members.ranks[0]), cmp.Compare(p.session, q.session))
}

// expandRuns adds a heartbeat for each member in the runs. The cost depends on the number of
// members and runs, not on the ranks that a run covers.
func (b *batch) expandRuns(s *sessionRuns) {
	ranks, incarnations := s.members.ranks, s.members.incarnations
	i := 0
	for from, to := range id.Intervals(s.runs) {
		for i < len(ranks) && ranks[i] < from {
			i++
		}
		for ; i < len(ranks) && ranks[i] < to; i++ {
			b.heartbeats = append(b.heartbeats, heartbeat{ranks[i], s.session, incarnations[i]})
		}
	}
}

// removeDuplicates keeps one heartbeat per rank from s.from on: the one of the greatest
// incarnation, or the latest of equal ones. Those of earlier incarnations become explicit, so that
// their sessions learn that the member is superseded.
func (b *batch) removeDuplicates(s span) {
	list := b.heartbeats[s.from:]
	if ascending(list) {
		return
	}
	slices.SortFunc(list, func(a, b heartbeat) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.incarnation, b.incarnation), cmp.Compare(a.session, b.session))
	})
	n := 0
	for i, h := range list {
		if i+1 < len(list) && list[i+1].rank == h.rank {
			if list[i+1].incarnation != h.incarnation {
				b.unpack(s.group, h)
			}
			continue
		}
		list[n] = h
		n++
	}
	b.heartbeats = b.heartbeats[:s.from+n]
}

// ascending reports whether the ranks are strictly ascending.
func ascending(list []heartbeat) bool {
	for i := 1; i < len(list); i++ {
		if list[i].rank <= list[i-1].rank {
			return false
		}
	}
	return true
}

// unpack turns a heartbeat into an explicit report.
func (b *batch) unpack(g group, h heartbeat) {
	b.addExplicit(&musterv1.ProcReport{Proc: g.member(h.rank, h.incarnation).Ref()}, b.sessions[h.session].r)
}

func (b *batch) addExplicit(report *musterv1.ProcReport, r *reporter) {
	if b.explicit == nil {
		b.explicit = map[subject]*reporter{}
	}
	b.report.Reports = append(b.report.Reports, report)
	b.explicit[subjectOf(report.GetProc(), report.GetHeldOrder())] = r
}

// pack packs the heartbeats of the current incarnations. The groups carry the
// state's number, read before the comparison, so that Apply can detect later changes. pack handles
// packChunk ranks and reports whether more are left.
func (b *batch) pack(s *fsm.State) (more bool) {
	number := s.Number()
	for left := packChunk; left > 0 && b.packedSpans < len(b.spans); {
		span := b.spans[b.packedSpans]
		chunk := b.heartbeats[max(span.from, b.packedHeartbeats):span.to]
		chunk = chunk[:min(left, len(chunk))]
		left -= len(chunk)
		if b.packedHeartbeats = max(span.from, b.packedHeartbeats) + len(chunk); b.packedHeartbeats == span.to {
			b.packedSpans++
		}
		seats := s.Members(span.group.world, span.group.role)
		b.present = b.present[:0]
		for _, h := range chunk {
			if seats.Incarnation(h.rank) == h.incarnation {
				b.present = append(b.present, h.rank)
			} else {
				b.addOther(s, span.group, h)
			}
		}
		if len(b.present) > 0 {
			b.buffer = id.AppendRuns(b.buffer[:0], b.present)
			b.report.Groups = append(b.report.Groups, &musterv1.ReportGroup{
				Number: number,
				Ranks:  &musterv1.RankRuns{World: span.group.world, Role: span.group.role, Runs: slices.Clone(b.buffer)},
			})
		}
	}
	return b.packedSpans < len(b.spans)
}

// addOther handles a heartbeat of another incarnation than the current one. If the current one is
// greater, the verdict is final and needs no log entry. Otherwise the state machine decides.
// Beyond maxUnpacked the heartbeat is dropped, and the member reports again.
func (b *batch) addOther(s *fsm.State, g group, h heartbeat) {
	member := g.member(h.rank, h.incarnation)
	ref := member.Ref()
	switch {
	case s.IsDetached(ref): // it has no lease
	case s.Present(ref) > h.incarnation:
		b.verdicts = append(b.verdicts, verdictTo{b.sessions[h.session].r, verdictOn(member, s.SupersededVerdict(ref))})
	case len(b.explicit) < maxUnpacked:
		b.unpack(g, h)
	}
}

// verdictOn returns a copy of v that is about s.
func verdictOn(s subject, v *musterv1.Verdict) *musterv1.Verdict {
	// Omits WithinNs, Vacated, Replaced: they are for hosts, whose runs are never packed.
	return &musterv1.Verdict{Proc: s.Ref(), Kind: v.GetKind(), Status: v.GetStatus(), HeldOrder: s.order}
}

// settle acknowledges the reports of a committed entry, and sends each verdict to the session that
// reported. Verdicts on packed ranks lack the incarnation, so settle adds it.
func (b *batch) settle(out *musterv1.Outcome) {
	verdicts := map[*reporter][]*musterv1.Verdict{}
	for _, v := range b.verdicts {
		verdicts[v.r] = append(verdicts[v.r], v.v)
	}
	for _, v := range out.GetVerdicts().GetVerdicts() {
		s := subjectOf(v.GetProc(), v.GetHeldOrder())
		r := b.explicit[s]
		if r == nil {
			h, ok := b.heartbeat(s.group(), s.Rank)
			if !ok {
				continue
			}
			r, v = b.sessions[h.session].r, verdictOn(s.group().member(h.rank, h.incarnation), v)
		}
		verdicts[r] = append(verdicts[r], v)
	}
	for r, list := range verdicts {
		r.verdicts(list)
	}
	for i, a := range b.acks {
		if len(b.acks) > 2*largeBatch && i%maxWoken == 0 {
			runtime.Gosched()
		}
		if a.seq > 0 {
			a.r.acked(a.seq)
		}
	}
}

// heartbeat finds the heartbeat of a rank.
func (b *batch) heartbeat(g group, rank uint32) (heartbeat, bool) {
	i, ok := slices.BinarySearchFunc(b.spans, g, func(s span, g group) int { return s.group.compare(g) })
	if !ok {
		return heartbeat{}, false
	}
	list := b.heartbeats[b.spans[i].from:b.spans[i].to]
	i, ok = slices.BinarySearchFunc(list, rank, func(h heartbeat, rank uint32) int { return cmp.Compare(h.rank, rank) })
	if !ok {
		return heartbeat{}, false
	}
	return list[i], true
}

// reset empties the batch for reuse and drops all its pointers.
func (b *batch) reset() {
	clear(b.acks)
	clear(b.sessions)
	clear(b.runs)
	clear(b.spans)
	clear(b.verdicts)
	*b = batch{
		acks: b.acks[:0], sessions: b.sessions[:0], runs: b.runs[:0], spans: b.spans[:0], verdicts: b.verdicts[:0],
		heartbeats: b.heartbeats[:0], order: b.order[:0], present: b.present[:0], buffer: b.buffer[:0],
	}
}
