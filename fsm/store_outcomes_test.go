package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// hosted adds a world whose ranks have ended, eight on each machine. Each rank has its own last
// lines, and one in so many has failed.
func hosted(s *State, name string, ranks, oneIn uint32) *world {
	w := s.createWorld(name, s.draw(), nil)
	for rank := range ranks {
		rec := s.newRecord(id.Worker(name, rank), musterv1.Mode_MODE_MANAGED_BY_SYSTEM, w.rec.Timeouts)
		rec.machineName, rec.order = s.shared.pointer(fmt.Sprintf("node-%06d", rank/8)), s.draw()
		exit := &musterv1.Exit{Signal: 15, LastLines: fmt.Sprint("line of ", rank)}
		if rec.setHealth(musterv1.Health_HEALTH_STOPPED, "asked for"); rank%oneIn == 1 {
			exit.Signal, exit.Code = 0, 17
			rec.setHealth(musterv1.Health_HEALTH_FAILED, describeExit(exit))
		}
		rec.setExit(exit)
		s.entry.wallMs++
		s.putMember(w, rec, 0)
	}
	s.clearTouched()
	return w
}

func end(s *State, w *world) {
	s.endWorld(w, musterv1.Status_STATUS_FAILED, "")
	s.clearTouched()
}

func wholeRoll(s *State, q *musterv1.RanksRequest) *musterv1.RanksResponse {
	r := s.Roll(AllRights(), q)
	for r.More() {
		s.ContinueRoll(r)
	}
	return r.Answer()
}

// allPages returns the worlds and the procs of all pages.
func allPages(t *testing.T, s *State, q *musterv1.ViewRequest) (worlds []string, procs []*musterv1.ProcView) {
	for {
		v, err := s.View(q)
		require.NoError(t, err)
		for _, w := range v.Worlds {
			worlds, procs = append(worlds, w.World), append(procs, w.Procs...)
		}
		if q.PageToken = v.NextPageToken; q.PageToken == "" {
			return worlds, procs
		}
	}
}

func TestOutcomes_OfEveryRankInFewBytes(t *testing.T) {
	t.Parallel()
	const ranks, oneIn = 2*rollStep + 77, 100
	s := large(t, nil, 0, 0)
	w := hosted(s, "w", ranks, oneIn)
	q := &musterv1.RanksRequest{World: "w", Machines: true}
	living := wholeRoll(s, q)
	require.Len(t, living.Machines, (ranks+7)/8)
	require.Len(t, slices.Collect(id.Ranks(living.Groups[1].Ranks)), ranks/oneIn+1)
	_, before := allPages(t, s, &musterv1.ViewRequest{})
	some := &musterv1.ViewRequest{Worlds: []string{"w"}, Generation: 1, Ranks: []uint32{0, 255, 256, ranks - 1, ranks}, PageSize: 3}
	checkSome := func() {
		_, procs := allPages(t, s, some)
		require.Len(t, procs, 4)
		for i, p := range procs {
			require.Equal(t, some.Ranks[i], p.Proc.Rank)
		}
	}
	checkSome()

	roll := s.Roll(AllRights(), q)
	for end(s, w); roll.More(); {
		s.ContinueRoll(roll)
	}
	require.True(t, proto.Equal(living, roll.Answer()), "the world ended between two steps")
	require.Less(t, s.outcomes.bytes, 8*ranks)

	var file bytes.Buffer
	frozen, _ := s.Freeze()
	_, err := frozen.WriteTo(&file)
	require.NoError(t, err)
	s, err = Decode(&file)
	require.NoError(t, err)
	checkSome()
	require.True(t, s.Roll(AllRights(), q).More(), "a step is bounded")
	_, after := allPages(t, s, &musterv1.ViewRequest{IncludeEnded: true, PageSize: MaxPage})
	require.Len(t, after, ranks)
	for rank, want := range before {
		want.Mode, want.ReportAgeNs, want.ReportUnixMs = 0, 0, 0
		if rank%oneIn != 1 {
			want.Assignment.Exit.LastLines = ""
		} else if rank/oneIn >= maxDetailedFailures {
			want.Assignment.Exit.LastLines, want.Cause = "", "failed"
		}
		require.True(t, want.SinceUnixMs != 0 && proto.Equal(want, after[rank]), "%v, want %v", after[rank], want)
	}
	s.moveEndedToHistory(0)
	require.Empty(t, s.outcomes.worlds)
}

// TestOutcomes_AreBounded: a team whose machines have long names only displaces its own outcomes.
func TestOutcomes_AreBounded(t *testing.T) {
	t.Parallel()
	s := large(t, nil, 0, 0)
	end(s, hosted(s, "modest", 2, 2))
	s.entry.rights.Team, s.entry.digest.sum = "greedy", nil
	for _, name := range []string{"old", "new"} {
		w := s.createWorld(name, s.draw(), nil)
		for rank := range uint32(70_000) {
			rec := s.newRecord(id.Worker(name, rank), musterv1.Mode_MODE_MANAGED_BY_SYSTEM, w.rec.Timeouts)
			rec.machineName = s.shared.pointer(fmt.Sprintf("%-256d", rank%256))
			s.putAlive(w, rec)
		}
		end(s, w)
	}
	require.NoError(t, s.Check())
	for name, kept := range map[string]bool{"modest": true, "old": false, "new": true} {
		require.Equal(t, kept, s.outcomeOf(s.latestEnded(name), 0) != nil, name)
	}
	require.Nil(t, s.outcomeOf(s.latestEnded("new"), 69_999))
	q := &musterv1.RanksRequest{World: "new", Machines: true}
	q.FromRank = wholeRoll(s, q).NextRank
	require.NotZero(t, q.FromRank)
	require.Equal(t, q.FromRank, slices.Collect(id.Ranks(wholeRoll(s, q).Groups[0].Ranks))[0])
}

func TestOutcomes_MalformedAreRefused(t *testing.T) {
	s := large(t, nil, 0, 0)
	end(s, hosted(s, "w", maxPartRanks+2, 2))
	parts := s.outcomes.worlds[1].parts
	for name, damage := range map[string]func(*musterv1.EndedRanks){
		"":              func(*musterv1.EndedRanks) {},
		"empty":         func(p *musterv1.EndedRanks) { *p = musterv1.EndedRanks{Generation: 1} },
		"no such world": func(p *musterv1.EndedRanks) { p.Generation++ },
		"overlap":       func(p *musterv1.EndedRanks) { p.Ranks = id.AppendRun(nil, maxPartRanks-1, 2) },
		"more ranks":    func(p *musterv1.EndedRanks) { p.Ranks = id.AppendRun(p.Ranks, 1, 1) },
		"no such fate":  func(p *musterv1.EndedRanks) { p.FateIndexes[0] = 2 },
		"no machine":    func(p *musterv1.EndedRanks) { p.Machines = nil },
		"cut number":    func(p *musterv1.EndedRanks) { p.Numbers[len(p.Numbers)-1] = 0x80 },
		"too large":     func(p *musterv1.EndedRanks) { p.Machines[0] = strings.Repeat("m", maxPartBytes) },
	} {
		l, p := newLoader(MachineVersion), proto.CloneOf(parts[1])
		l.endedGenerations[1] = true
		require.NoError(t, l.endedRanks(parts[0]))
		damage(p)
		require.Equal(t, name == "", l.endedRanks(p) == nil, name)
	}
}

func TestView_OrdersAndStatuses(t *testing.T) {
	t.Parallel()
	s := large(t, nil, 0, 0)
	var newest, sick, well, ended []string
	for i := range 3 * pageCost / worldCost / 2 { // several pages
		name := fmt.Sprintf("w%04d", i)
		newest = append(newest, name)
		switch w := hosted(s, name, 0, 1); i % 7 {
		case 0:
			end(s, w)
			ended = append(ended, name)
		case 1:
			s.setCondition(w, musterv1.Status_STATUS_UNHEALTHY, "")
			sick = append(sick, name)
		default:
			well = append(well, name)
		}
	}
	slices.Reverse(newest)
	for q, want := range map[*musterv1.ViewRequest][]string{
		{Order: musterv1.ViewRequest_ORDER_NEWEST}:                      newest,
		{Order: musterv1.ViewRequest_ORDER_TROUBLE}:                     slices.Concat(sick, well, ended),
		{Statuses: []musterv1.Status{musterv1.Status_STATUS_UNHEALTHY}}: sick,
		{NameContains: "999"}:                                           {"w0999", "w1999", "w2999"},
		{Worlds: []string{"w0001"}, Generation: 1}:                      nil,
	} {
		q.OmitProcs, q.IncludeEnded = true, true
		got, _ := allPages(t, s, q)
		require.True(t, slices.Equal(want, got), "%v", q)
	}
}

func TestRoll_ListsTheEarliestFailures(t *testing.T) {
	t.Parallel()
	s := large(t, nil, 0, 0)
	s.entry.wallMs = 1_000_000
	w := hosted(s, "w", 1000, 100)
	s.entry.wallMs = 1
	for _, rank := range []uint32{999, 700} {
		rec := s.newRecord(id.Worker("w", rank), musterv1.Mode_MODE_MANAGED_BY_SYSTEM, w.rec.Timeouts)
		rec.setHealth(musterv1.Health_HEALTH_EXPIRED, "silent")
		s.entry.wallMs++
		s.putMember(w, rec, 0)
	}
	q := &musterv1.RanksRequest{World: "w", Earliest: 4}
	require.Equal(t, []uint32{999, 700, 1, 101}, wholeRoll(s, q).Earliest)
	end(s, w)
	require.Equal(t, []uint32{999, 700, 1, 101}, wholeRoll(s, q).Earliest)
}

// BenchmarkRoll reads all ranks of a world of 100,000, and keeps their outcomes. Those of w are
// alive.
func BenchmarkRoll(b *testing.B) {
	s := large(b, nil, 100_000, 5)
	end(s, hosted(s, "ended", 100_000, 20_000))
	w := hosted(s, "dead", 100_000, 20_000)
	for _, q := range []*musterv1.RanksRequest{{World: "w"}, {World: "dead"}, {World: "ended"}, {World: "dead", Machines: true}} {
		b.Run(fmt.Sprintf("%s/machines=%t", q.World, q.Machines), func(b *testing.B) {
			for b.Loop() {
				wholeRoll(s, q)
			}
		})
	}
	b.Run("keep", func(b *testing.B) {
		for b.Loop() {
			s.keepOutcomes(w)
			s.outcomes.drop(w.rec.Generation)
		}
	})
}
