package output

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// TestExcerpt_CorrectsTheClock: the clock of the host is an hour ahead, and another host answers
// first.
func TestExcerpt_CorrectsTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hour = 3_600_000
		m, now := fsmtest.NewMachine(), time.Now().UnixMilli()
		m.StartTerm(fsmtest.TermStart(nil))
		m.Apply(&musterv1.Command{Body: &musterv1.Command_Join{Join: &musterv1.JoinRequest{
			Role: musterv1.Role_ROLE_HOST, Key: "a", Machine: "a", Host: &musterv1.HostSpec{Slots: 1}, Nonce: make([]byte, 16), Issued: m.State.Number(),
		}}})
		var until int64
		s := New(Config{Read: func(f func(*fsm.State)) { f(m.State) }})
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
