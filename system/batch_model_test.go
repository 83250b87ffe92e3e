package system

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// model computes the expected batch with maps, rank by rank.
type model struct {
	sessions []*modelSession
	waiting  []*modelSession // in order of their tickets
	onActors map[subject]int // the last of sessions that has reported on the actors of a subject
}

type modelSession struct {
	name     string
	reporter *reporter
	roster   map[group]map[uint32]uint64
	received []string // since the last settle

	queued   bool
	seq      uint64
	alive    map[group][]uint32
	detailed []*musterv1.ProcReport
}

// modelBatch is the expected entry, and the expected messages to the sessions.
type modelBatch struct {
	want      *musterv1.ReportBatch
	known     map[*modelSession][]string
	explicit  map[subject]*modelSession
	winners   map[seat]winner // the heartbeats that are packed
	acks      map[*modelSession]string
	conflicts int
}

type seat struct {
	group
	rank uint32
}

type winner struct {
	s           *modelSession
	incarnation uint64
}

func compareGroups(a, b group) int {
	return cmp.Or(cmp.Compare(a.world, b.world), cmp.Compare(a.role, b.role))
}

func modelRef(at group, rank uint32, incarnation uint64) *musterv1.ProcRef {
	return &musterv1.ProcRef{World: at.world, Role: at.role, Rank: rank, Incarnation: incarnation}
}

func printVerdict(at group, rank uint32, incarnation uint64, v *musterv1.Verdict) string {
	return fmt.Sprintf("%q %v [%d]#%d by %d: %v %v", at.world, at.role, rank, incarnation, v.GetHeldOrder(), v.GetKind(), v.GetStatus())
}

func printReceived(v *musterv1.Verdict) string {
	s := subjectOf(v.GetProc(), v.GetHeldOrder())
	return printVerdict(s.group(), s.Rank, s.Incarnation, v)
}

// take returns the expected batch of all waiting reports.
func (m *model) take(st *fsm.State) *modelBatch {
	b := &modelBatch{
		want: &musterv1.ReportBatch{}, known: map[*modelSession][]string{}, explicit: map[subject]*modelSession{},
		winners: map[seat]winner{}, acks: map[*modelSession]string{},
	}
	latest := map[group]map[uint32]map[uint64]*modelSession{} // the latest session per incarnation
	for _, s := range m.waiting {
		for at, ranks := range s.alive {
			for _, rank := range ranks {
				incarnation, ok := s.roster[at][rank]
				if !ok {
					continue
				}
				if latest[at] == nil {
					latest[at] = map[uint32]map[uint64]*modelSession{}
				}
				if latest[at][rank] == nil {
					latest[at][rank] = map[uint64]*modelSession{}
				}
				latest[at][rank][incarnation] = s
			}
		}
	}
	byName := func(at group, rank uint32, incarnation uint64, s *modelSession) {
		ref := modelRef(at, rank, incarnation)
		b.want.Reports = append(b.want.Reports, &musterv1.ProcReport{Proc: ref})
		b.explicit[subjectOf(ref, 0)] = s
	}
	places := slices.SortedFunc(maps.Keys(latest), compareGroups)
	for _, at := range places {
		for _, rank := range slices.Sorted(maps.Keys(latest[at])) {
			incarnations := slices.Sorted(maps.Keys(latest[at][rank]))
			last := len(incarnations) - 1
			for _, older := range incarnations[:last] {
				byName(at, rank, older, latest[at][rank][older])
				b.conflicts++
			}
			b.winners[seat{at, rank}] = winner{latest[at][rank][incarnations[last]], incarnations[last]}
		}
	}
	for _, s := range m.waiting {
		for _, r := range s.detailed {
			b.want.Reports = append(b.want.Reports, m.withoutDelayed(r, s))
			b.explicit[subjectOf(r.GetProc(), r.GetHeldOrder())] = s
		}
	}
	for _, at := range places {
		var present []uint32
		for _, rank := range slices.Sorted(maps.Keys(latest[at])) {
			w := b.winners[seat{at, rank}]
			ref := modelRef(at, rank, w.incarnation)
			switch now := st.Present(ref); {
			case st.IsDetached(ref):
			case now == w.incarnation:
				present = append(present, rank)
			case now > w.incarnation:
				b.known[w.s] = append(b.known[w.s], printVerdict(at, rank, w.incarnation, st.SupersededVerdict(ref)))
			default:
				byName(at, rank, w.incarnation, w.s)
			}
		}
		if len(present) > 0 {
			b.want.Groups = append(b.want.Groups, &musterv1.ReportGroup{
				Number: st.Number(), Ranks: &musterv1.RankRuns{World: at.world, Role: at.role, Runs: id.AppendRuns(nil, present)},
			})
		}
	}
	for _, s := range m.waiting {
		b.acks[s] = fmt.Sprint("ack ", s.seq)
		s.queued, s.alive, s.detailed = false, map[group][]uint32{}, nil
	}
	m.waiting = nil
	return b
}

// withoutDelayed drops the actors of a report if a later session has reported on them.
func (m *model) withoutDelayed(r *musterv1.ProcReport, s *modelSession) *musterv1.ProcReport {
	about, session := subjectOf(r.GetProc(), r.GetHeldOrder()), slices.Index(m.sessions, s)
	switch {
	case len(r.FailedActors) == 0:
	case session < m.onActors[about]:
		r = proto.CloneOf(r)
		r.FailedActors = nil
	default:
		m.onActors[about] = session
	}
	return r
}

// messages returns the expected messages to each session after the entry is applied.
func (b *modelBatch) messages(verdicts []*musterv1.Verdict) map[*modelSession][]string {
	messages := map[*modelSession][]string{}
	for s, known := range b.known {
		messages[s] = append(messages[s], known...)
	}
	for _, v := range verdicts {
		about := subjectOf(v.GetProc(), v.GetHeldOrder())
		if s := b.explicit[about]; s != nil {
			messages[s] = append(messages[s], printReceived(v))
		} else if w, ok := b.winners[seat{about.group(), about.Rank}]; ok {
			messages[w.s] = append(messages[w.s], printVerdict(about.group(), about.Rank, w.incarnation, v))
		}
	}
	for s, ack := range b.acks {
		messages[s] = append(messages[s], ack)
	}
	return messages
}

// TestBatch_AgainstModel compares entries and messages with a simple model. Sessions report
// overlapping ranks under equal, older and newer incarnations, for members, hosts and Detached
// members. Hosts also report failed actors of their ranks. Several entries are in flight, and some
// fail.
func TestBatch_AgainstModel(t *testing.T) {
	seen := map[string]int{}
	seeds := uint64(8)
	if os.Getenv("MUSTER_LONG") != "" {
		seeds = 500
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { againstModel(t, rand.New(rand.NewPCG(seed, 7)), seen) })
		})
	}
	t.Log(seen)
	for _, what := range []string{"workers", "hosts", "ranks of hosts", "ranks of others", "conflicts", "known", "verdicts by name", "verdicts on packed", "several in flight", "failed"} {
		require.NotZero(t, seen[what], "%s: never drawn", what)
	}
}

func againstModel(t *testing.T, rng *rand.Rand, seen map[string]int) {
	f, _, _ := newFake(t, nil)
	l := f.lead()
	own := func(world string, role musterv1.Role) group { return group{world: world, role: role} }
	w, v := own("w", musterv1.Role_ROLE_WORKER), own("v", musterv1.Role_ROLE_WORKER)
	gang, hosts := own("gang", musterv1.Role_ROLE_WORKER), own("", musterv1.Role_ROLE_HOST)
	join := func(j *musterv1.JoinRequest) {
		j.Issued, j.Machine = f.machine.State.Number(), cmp.Or(j.Machine, "m")
		j.Nonce = []byte(fmt.Sprintf("nonce-%010d", j.Issued))
		out, err := f.Propose(f.ctx, &musterv1.Command{Body: &musterv1.Command_Join{Join: j}})
		require.NoError(t, err)
		require.NotNil(t, out.GetJoin(), "%v", out)
	}
	out, err := f.Propose(f.ctx, &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: []byte("0123456789abcdef"), Issued: 1 << 60},
		Spec: &musterv1.WorldSpec{
			World: "gang", Shape: &musterv1.Shape{Dims: []uint32{12}}, ProcsPerHost: 4, Exec: &musterv1.Exec{Program: "train", MasterPort: 7000},
		},
	}}})
	require.NoError(t, err)
	require.NotNil(t, out.GetUpsertWorld(), "%v", out)
	for _, name := range []string{"a", "b", "c"} {
		join(&musterv1.JoinRequest{Role: musterv1.Role_ROLE_HOST, Machine: name, Key: name, Host: &musterv1.HostSpec{Slots: 4}})
	}
	f.place()
	for rank := range uint32(24) {
		f.member(t, rank)
		join(&musterv1.JoinRequest{World: "v", Rank: rank / 3, Key: "k"}) // each rank is superseded twice
	}
	join(&musterv1.JoinRequest{World: "v", Rank: 30, Key: "k", Mode: musterv1.Mode_MODE_DETACHED})

	m := &model{onActors: map[subject]int{}}
	for i := range 6 {
		s := &modelSession{name: fmt.Sprint("s", i), roster: map[group]map[uint32]uint64{}, alive: map[group][]uint32{}}
		var members []*musterv1.HelloMember
		for _, at := range []group{w, v, gang, hosts} {
			if rng.IntN(2) == 0 {
				continue
			}
			s.roster[at] = map[uint32]uint64{}
			step, from, to := 1+rng.Uint32N(3), rng.Uint32N(8), uint32(32)
			if rng.IntN(2) == 0 {
				from = rng.Uint32N(12)
				to = from + 1 + rng.Uint32N(3) // few ranks, which overlap others at one end
			}
			for rank := from; rank < to; rank += step {
				number := f.machine.State.Present(modelRef(at, rank, 0))
				switch rng.IntN(8) {
				case 0:
					number-- // 0 wraps to the maximum
				case 1:
					number++
				case 2:
					number = 1 + rng.Uint64N(3)
				}
				number = max(number, 1) // 0 is refused earlier
				s.roster[at][rank] = number
				members = append(members, &musterv1.HelloMember{Proc: modelRef(at, rank, number)})
			}
		}
		s.reporter = l.collector.newReporter(members,
			func(seq uint64) { s.received = append(s.received, fmt.Sprint("ack ", seq)) },
			func(vs []*musterv1.Verdict) {
				for _, v := range vs {
					s.received = append(s.received, printReceived(v))
				}
			})
		m.sessions = append(m.sessions, s)
	}

	type flight struct {
		batch    *modelBatch
		settle   func([]*musterv1.Outcome, error)
		outcomes []*musterv1.Outcome
	}
	var flights []flight
	type sealed struct{ entry, copied *musterv1.Entry }
	var entries []sealed
	land := func(i int) {
		fl := flights[i]
		flights = slices.Delete(flights, i, i+1)
		for _, s := range m.sessions {
			s.received = nil
		}
		want := map[*modelSession][]string{}
		if rng.IntN(5) == 0 {
			seen["failed"]++
			fl.settle(nil, errors.New("on purpose"))
		} else {
			verdicts := fl.outcomes[0].GetVerdicts().GetVerdicts()
			want = fl.batch.messages(verdicts)
			for _, v := range verdicts {
				seen[map[bool]string{false: "verdicts by name", true: "verdicts on packed"}[v.GetProc().GetIncarnation() == 0 && v.GetHeldOrder() == 0]]++
			}
			fl.settle(fl.outcomes, nil)
		}
		for _, s := range m.sessions {
			require.Equal(t, want[s], s.received, "session %s", s.name)
		}
	}
	for range 40 {
		for range rng.IntN(8) {
			s := m.sessions[rng.IntN(len(m.sessions))]
			r := m.report(s, rng, w, v, gang, hosts)
			if rng.IntN(4) == 0 {
				r.Reports = append(r.Reports, s.reportRank(f.machine.State, rng, seen))
			}
			require.NoError(t, s.reporter.report(r))
		}
		e := &musterv1.Entry{Format: fsm.EntryFormat, RaftTerm: f.machine.Term}
		settle := l.Seal(e, 256<<10)
		if len(m.waiting) == 0 {
			require.Empty(t, e.Commands)
		} else {
			b := m.take(f.machine.State)
			got := e.Commands[0].GetReport()
			require.Equal(t, printBatch(b.want), printBatch(got))
			require.True(t, proto.Equal(b.want, got))
			for _, g := range got.Groups {
				seen[map[bool]string{false: "workers", true: "hosts"}[g.Ranks.Role == musterv1.Role_ROLE_HOST]]++
			}
			seen["conflicts"] += b.conflicts
			seen["known"] += len(b.known)
			if rng.IntN(2) == 0 {
				f.member(t, rng.Uint32N(24)) // applied before the entry, which packed the superseded member
			}
			entries = append(entries, sealed{e, proto.CloneOf(e)})
			flights = append(flights, flight{b, settle, f.machine.Append(e).Outcomes})
		}
		if len(flights) > 1 {
			seen["several in flight"]++
		}
		for len(flights) > 0 && (len(flights) == 4 || rng.IntN(2) == 0) {
			land(rng.IntN(len(flights)))
		}
		if rng.IntN(4) == 0 {
			f.member(t, rng.Uint32N(32)) // supersedes a member or joins a new one; no reports wait
		}
	}
	for len(flights) > 0 {
		land(0)
	}
	for _, e := range entries {
		require.True(t, proto.Equal(e.copied, e.entry), "recycling a batch must not change its entry")
	}
}

// report returns a report with heartbeats and sometimes a failed actor.
func (m *model) report(s *modelSession, rng *rand.Rand, places ...group) *musterv1.SessionReport {
	s.seq++
	r := &musterv1.SessionReport{Seq: s.seq}
	for _, at := range places {
		if rng.IntN(3) == 0 {
			continue
		}
		var ranks []uint32
		for rank := rng.Uint32N(8); rank < 40; rank++ {
			if rng.IntN(8) > 0 {
				ranks = append(ranks, rank)
			}
		}
		r.Alive = append(r.Alive, &musterv1.RankRuns{World: at.world, Role: at.role, Runs: id.AppendRuns(nil, ranks)})
		s.alive[at] = ranks
	}
	for _, at := range slices.SortedFunc(maps.Keys(s.roster), compareGroups) {
		if rng.IntN(6) > 0 {
			continue
		}
		roster := s.roster[at]
		rank := slices.Min(slices.Collect(maps.Keys(roster)))
		detailed := &musterv1.ProcReport{Proc: modelRef(at, rank, roster[rank]), FailedActors: s.failedActors()}
		r.Reports, s.detailed = append(r.Reports, detailed), append(s.detailed, detailed)
	}
	if !s.queued {
		s.queued = true
		m.waiting = append(m.waiting, s)
	}
	return r
}

func (s *modelSession) failedActors() []*musterv1.FailedActor {
	return []*musterv1.FailedActor{{Actor: fmt.Sprint("a", s.seq), Cause: "x"}}
}

// reportRank returns a report on a rank of world gang. It only counts if the session speaks for the
// host of that rank.
func (s *modelSession) reportRank(st *fsm.State, rng *rand.Rand, seen map[string]int) *musterv1.ProcReport {
	rank := &musterv1.ProcRef{World: "gang", Role: musterv1.Role_ROLE_WORKER, Rank: rng.Uint32N(12)}
	r := &musterv1.ProcReport{Proc: rank, HeldOrder: 1 + rng.Uint64N(1<<30), FailedActors: s.failedActors()}
	host := st.HostOf(rank)
	if s.roster[group{role: musterv1.Role_ROLE_HOST}][host.GetRank()] == host.GetIncarnation() {
		s.detailed = append(s.detailed, r)
		seen["ranks of hosts"]++
	} else {
		seen["ranks of others"]++
	}
	return r
}

func printBatch(b *musterv1.ReportBatch) (lines []string) {
	for _, g := range b.Groups {
		lines = append(lines, fmt.Sprintf("%s %v at %d: %v", g.Ranks.World, g.Ranks.Role, g.Number, slices.Collect(id.Ranks(g.Ranks.Runs))))
	}
	for _, r := range b.Reports {
		lines = append(lines, fmt.Sprintf("%s %v [%d]#%d by %d, %d actors", r.Proc.World, r.Proc.Role, r.Proc.Rank, r.Proc.Incarnation, r.HeldOrder, len(r.FailedActors)))
	}
	return lines
}
