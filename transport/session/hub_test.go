package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func newTestHub() *Hub {
	return NewHub("n1", func() *musterv1.LeaderHint { return nil }, func() []string { return nil })
}

func members(ranks ...uint32) []*musterv1.HelloMember {
	var out []*musterv1.HelloMember
	for _, rank := range ranks {
		out = append(out, &musterv1.HelloMember{Proc: &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Incarnation: 7}})
	}
	return out
}

func enter(t *testing.T, h *Hub) *stream {
	t.Helper()
	s := &stream{hub: h, out: newOutbox(&budget{}), end: func() {}}
	require.True(t, h.enter(s))
	return s
}

// TestHub_LatestStreamSpeaks: the latest stream of a member receives its messages. If an earlier
// one ends, the member is not absent.
func TestHub_LatestStreamSpeaks(t *testing.T) {
	h := newTestHub()
	first, second := enter(t, h), enter(t, h)
	h.speakFor(first, members(0, 1))
	h.speakFor(second, members(1))
	h.SendOrders(members(1)[0].Proc, []*musterv1.Order{{Id: 1}})
	queued, _ := first.out.take()
	require.Empty(t, queued)
	queued, _ = second.out.take()
	require.Len(t, queued, 1)
	h.SendOrders(members(1)[0].Proc, []*musterv1.Order{{Id: 1}})
	queued, _ = second.out.take()
	require.Empty(t, queued, "sent already")
	second.out.forgetOrders()
	h.SendOrders(members(1)[0].Proc, []*musterv1.Order{{Id: 1}})
	queued, _ = second.out.take()
	require.Len(t, queued, 1, "another hello repeats the orders")

	absent, _ := h.leave(first)
	require.Equal(t, members(0), absent)
	require.True(t, h.Attached(members(1)[0].Proc))
	require.False(t, h.Attached(members(0)[0].Proc))
	absent, _ = h.leave(second)
	require.Len(t, absent, 1)
	require.Zero(t, h.Open())
}

// TestHub_EarlierStreamSpeaksAgain: an open earlier stream speaks for a member again if the latest
// one ends or gives the member up.
func TestHub_EarlierStreamSpeaksAgain(t *testing.T) {
	h := newTestHub()
	first, second, third := enter(t, h), enter(t, h), enter(t, h)
	p := members(0)[0].Proc
	for _, s := range []*stream{first, second, third} {
		require.Empty(t, h.speakFor(s, members(0)))
	}
	require.Empty(t, h.speakFor(second, members(1)))
	require.Equal(t, third, h.speaker(p))
	absent, resumed := h.leave(third)
	require.Empty(t, absent)
	require.Equal(t, members(0), resumed)
	require.Equal(t, first, h.speaker(p))

	h.speakFor(second, members(0, 1))
	require.Equal(t, members(0), h.speakFor(second, members(1)))
	require.Equal(t, first, h.speaker(p))
	h.leave(first)
	require.False(t, h.Attached(p))
	h.leave(second)
	require.Empty(t, h.earlier)
	require.Empty(t, h.speakers)
}

// TestHub_HelloReplaces: a second hello replaces the members of a stream.
func TestHub_HelloReplaces(t *testing.T) {
	h := newTestHub()
	s := enter(t, h)
	h.speakFor(s, members(0, 1))
	h.speakFor(s, members(2))
	require.False(t, h.Attached(members(0)[0].Proc))
	require.True(t, h.Attached(members(2)[0].Proc))
	h.leave(s)
}

// TestHub_EndedStreamSpeaksForNobody: a hello that is applied after the end of its stream has no
// effect.
func TestHub_EndedStreamSpeaksForNobody(t *testing.T) {
	h := newTestHub()
	s := enter(t, h)
	h.leave(s)
	h.speakFor(s, members(0))
	require.False(t, h.Attached(members(0)[0].Proc))
}

// TestHub_CloseRefusesLaterStreams: Close ends the open streams and refuses new ones.
func TestHub_CloseRefusesLaterStreams(t *testing.T) {
	h := newTestHub()
	ended := make(chan struct{})
	s := &stream{hub: h, out: newOutbox(&budget{}), end: func() { close(ended) }}
	require.True(t, h.enter(s))
	go func() {
		<-ended
		h.leave(s)
	}()
	h.Close(t.Context())
	require.False(t, h.enter(&stream{hub: h, out: newOutbox(&budget{})}))
}

// TestOutbox: acknowledgements are cumulative, messages stay in order, and a full queue is
// reported.
func TestOutbox(t *testing.T) {
	o := newOutbox(&budget{})
	o.ackReports(3)
	o.ackReports(5)
	o.ackReports(4)
	o.ackAnswers(2)
	o.ackAnswers(4)
	o.orders(nil, []*musterv1.Order{{Id: 1}})
	o.orders(nil, []*musterv1.Order{{Id: 1}})
	o.verdicts([]*musterv1.Verdict{{Kind: musterv1.Verdict_KIND_EXPIRED}})
	out, overflow := o.take()
	require.False(t, overflow)
	require.Len(t, out, 4)
	require.Equal(t, uint64(1), out[0].GetOrder().GetId())
	require.NotNil(t, out[1].GetVerdicts())
	require.Equal(t, uint64(5), out[2].GetAckedSeq())
	require.Equal(t, uint64(4), out[3].GetAppliedAnswers())
	out, _ = o.take()
	require.Empty(t, out, "the same acknowledgement is not sent twice")
	for range maxQueued + 1 {
		o.put(&musterv1.SessionResponse{})
	}
	_, overflow = o.take()
	require.True(t, overflow)
}
