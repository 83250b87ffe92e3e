package output

import (
	"bytes"
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func serviceWithHost() *Service {
	m := fsmtest.NewMachine()
	m.StartTerm(fsmtest.TermStart(nil))
	m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
		Role: musterv1.Role_ROLE_HOST, Key: "a", Machine: "a", Host: &musterv1.HostSpec{Slots: 1}, Nonce: make([]byte, 16), Issued: m.State.Number(),
	}}})
	return New(Config{Read: func(f func(*fsm.State)) { f(m.State) }})
}

// TestExcerpt_CorrectsTheClock: the clock of the host is an hour ahead, and another host answers
// first.
func TestExcerpt_CorrectsTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hour = 3_600_000
		s, now := serviceWithHost(), time.Now().UnixMilli()
		var until int64
		s.cfg.Send = func(host *musterv1.ProcRef, r *musterv1.SessionResponse) bool {
			q := r.GetOutputQuery()
			until = q.UntilUnixMs
			s.Receive(&musterv1.HostOutput{Host: &musterv1.ProcRef{Role: host.Role, Rank: 1}, Query: q.Id, Problem: "forged"})
			s.Receive(&musterv1.HostOutput{Host: host, Query: q.Id, NowUnixMs: now + hour, Excerpt: &musterv1.Excerpt{Marks: []int64{0}, UnixMs: []int64{now + hour - 7}}})
			return true
		}
		e, err := s.excerpt(t.Context(), &musterv1.OutputQuery{Run: &musterv1.OutputRun{Machine: "a"}, UntilUnixMs: now})
		require.NoError(t, err)
		require.Equal(t, now+hour, until)
		require.Equal(t, []int64{now - 7}, e.UnixMs)
	})
}

// TestQuery_Dumps: eight ranks of a host take two seconds each, and the dump of rank 0 is inflated.
func TestQuery_Dumps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := serviceWithHost()
		s.cfg.Send = func(host *musterv1.ProcRef, r *musterv1.SessionResponse) bool {
			q, dump := r.GetOutputQuery(), &musterv1.RankDump{}
			if q.Run.Rank == 0 {
				dump.Processes = make([]*musterv1.RankDump_Process, 30_000)
			}
			time.AfterFunc(2*time.Second, func() { s.Receive(&musterv1.HostOutput{Host: host, Query: q.Id, Dump: dump}) })
			return true
		}
		ctx, cancel := context.WithTimeout(t.Context(), callTimeout)
		defer cancel()
		var errs [8]error
		each(len(errs), func(i int) {
			_, errs[i] = s.query(ctx, &musterv1.OutputQuery{Run: &musterv1.OutputRun{Machine: "a", Rank: uint32(i)}, Dump: true})
		})
		require.Equal(t, [8]error{errMalformed}, errs)
	})
}

func TestParseCursor_Bounded(t *testing.T) {
	largest, err := proto.Marshal(&musterv1.LogsCursor{Positions: slices.Repeat([]*position{{Order: math.MaxUint64, Offset: MaxOffset, Rank: allRanks}}, maxFollowed+1)})
	require.NoError(t, err)
	_, err = ParseCursor(largest)
	require.NoError(t, err)
	hostile := bytes.Repeat([]byte{0x12, 0}, 60_000) // empty positions
	require.Less(t, testing.AllocsPerRun(1, func() { _, err = ParseCursor(hostile) }), 1000.0)
	require.Error(t, err)
}
