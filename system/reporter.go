package system

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// ErrTooMuch means that too many reports of a session wait. The session ends, and the client
// repeats what was not acknowledged in the next one.
var ErrTooMuch = errors.New("too many reports wait")

const (
	// maxDetailedBytes bounds the waiting detailed reports of one session. Those are all reports
	// that say more than "alive".
	maxDetailedBytes = 1 << 20
)

// reporter queues the reports of one session for the collector. Only the session's reading
// goroutine calls it.
type reporter struct {
	c        *collector
	acked    func(seq uint64)
	verdicts func([]*musterv1.Verdict)
	members  map[group]roster
	ranks    int    // in members
	serial   uint64 // greater for a later hello

	onlyHosts bool // it speaks for no other members

	// Guarded by c.mu.
	queued        bool
	ticket        uint64
	seq           uint64
	alive         map[group][]byte // runs of ranks
	detailed      []*musterv1.ProcReport
	detailedBytes int
}

// roster lists the members of one group that a session speaks for, with ascending ranks.
type roster struct {
	ranks        []uint32
	incarnations []uint64
}

func (c *collector) newReporter(members []*musterv1.HelloMember, acked func(uint64), verdicts func([]*musterv1.Verdict)) *reporter {
	var subjects []subject
	for _, m := range members {
		subjects = append(subjects, subjectOf(m.Proc, 0))
	}
	slices.SortStableFunc(subjects, func(a, b subject) int { return cmp.Compare(a.Rank, b.Rank) })
	r := &reporter{c: c, members: map[group]roster{}, acked: acked, verdicts: verdicts, alive: map[group][]byte{}}
	r.serial = c.reporters.Add(1)
	for _, s := range subjects {
		list := r.members[s.group()]
		if n := len(list.ranks); n > 0 && list.ranks[n-1] == s.Rank { // listed twice
			list.incarnations[n-1] = max(list.incarnations[n-1], s.Incarnation)
			continue
		}
		r.members[s.group()] = roster{append(list.ranks, s.Rank), append(list.incarnations, s.Incarnation)}
		r.ranks++
	}
	r.onlyHosts = r.speaksForHost() && len(r.members) == 1
	return r
}

// report queues a message, or refuses all of it with ErrTooMuch. It ignores reports about members
// that the session does not speak for.
func (r *reporter) report(m *musterv1.SessionReport) error {
	var detailed []*musterv1.ProcReport
	bytes := 0
	for _, p := range m.GetReports() {
		if r.mayReport(p) {
			detailed = append(detailed, p)
			bytes += proto.Size(p) + 4
		}
	}
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	if r.detailedBytes+bytes > maxDetailedBytes {
		return fmt.Errorf("%w: %d bytes, at most %d", ErrTooMuch, r.detailedBytes+bytes, maxDetailedBytes)
	}
	r.detailed, r.detailedBytes = append(r.detailed, detailed...), r.detailedBytes+bytes
	r.seq = max(r.seq, m.GetSeq())
	for _, runs := range m.GetAlive() {
		g := group{world: runs.GetWorld(), role: id.RoleOf(runs.GetRole())}
		if len(r.members[g].ranks) > 0 {
			r.alive[g] = runs.GetRuns()
		}
	}
	if !r.queued {
		r.c.enqueue(r)
	}
	switch {
	case len(detailed) > 0 || r.c.ranks >= fullBatch:
		r.c.poke()
	default:
		r.c.sendSoon(r.onlyHosts)
	}
	return nil
}

// mayReport reports whether the session speaks for the member of a report, or for the host of the
// rank.
func (r *reporter) mayReport(p *musterv1.ProcReport) bool {
	if p.GetHeldOrder() == 0 {
		return r.speaksFor(p.GetProc())
	}
	var host *musterv1.ProcRef
	r.c.state.Read(func(s *fsm.State) { host = s.HostOf(p.GetProc()) })
	return host != nil && r.speaksFor(host)
}

func (r *reporter) speaksFor(p *musterv1.ProcRef) bool {
	s := subjectOf(p, 0)
	list := r.members[s.group()]
	i, ok := slices.BinarySearch(list.ranks, s.Rank)
	return ok && list.incarnations[i] == s.Incarnation
}

// speaksForHost reports whether the session speaks for any host.
func (r *reporter) speaksForHost() bool {
	return len(r.members[group{role: musterv1.Role_ROLE_HOST}].ranks) > 0
}

// moveTo moves reports to a batch until they exceed space bytes. It returns their size and whether
// nothing is left. Called with c.mu held.
func (r *reporter) moveTo(b *batch, space int) (size int, all bool) {
	session := uint32(len(b.sessions))
	for g, runs := range r.alive {
		size += len(g.world) + len(runs) + 16
		b.runs = append(b.runs, sessionRuns{g, session, r.members[g], runs})
	}
	clear(r.alive)
	n := 0
	for n < len(r.detailed) && (size < space || n == 0) {
		bytes := proto.Size(r.detailed[n]) + 4
		size += bytes
		r.detailedBytes -= bytes
		n++
	}
	reports := r.c.actors.withoutDelayed(r.detailed[:n:n], r.serial)
	b.sessions = append(b.sessions, sessionReports{r, reports})
	r.detailed = r.detailed[n:]
	return size, len(r.detailed) == 0
}
