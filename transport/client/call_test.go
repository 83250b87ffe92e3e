package client

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/rpcstatus"
)

func upsert(world string) *musterv1.UpsertWorldRequest {
	return &musterv1.UpsertWorldRequest{Spec: &musterv1.WorldSpec{World: world, Shape: &musterv1.Shape{Open: true}}}
}

// The request fails in every way that allows another attempt, on one node after another. All
// attempts have the same id.
func TestCall_RetriesKeepIDAndIssued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		var seen []*musterv1.RequestMeta
		failures := []error{
			rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "none"),
			rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN, "lost"),
			status.Error(codes.Unavailable, "connection reset"),
			rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_FULL, Message: "table", Number: 77}),
		}
		for _, address := range []string{"n1", "n2"} {
			f.nodes[address].upsert = func(req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
				seen = append(seen, req.GetMeta())
				if len(seen) <= len(failures) {
					return nil, failures[len(seen)-1]
				}
				return &musterv1.UpsertWorldResponse{Generation: 3, Number: 90}, nil
			}
		}
		c := f.client(t, "n1", "n2")
		c.observeNumber(42)
		req := upsert("a")
		answer, err := c.Cluster().UpsertWorld(t.Context(), req)
		require.NoError(t, err)
		require.Equal(t, uint64(3), answer.GetGeneration())
		require.Nil(t, req.GetMeta(), "the caller's request was changed")
		require.Len(t, seen, 5)
		for _, meta := range seen {
			require.Len(t, meta.GetId(), 16)
			require.Equal(t, seen[0].GetId(), meta.GetId())
			require.Equal(t, uint64(42), meta.GetIssued())
		}
		require.Equal(t, uint64(90), c.Number())
	})
}

// A refusal as too old is retried with the present number, unless an earlier attempt may have
// been applied.
func TestCall_RequestTooOld(t *testing.T) {
	tooOld := rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_REQUEST_TOO_OLD, Message: "too old", Number: 77})
	for _, c := range []struct {
		name    string
		answers []error
		issued  []uint64
		unknown bool
	}{
		{"only attempt", []error{tooOld, nil}, []uint64{1, 77}, false},
		{"after a definite failure", []error{rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "none"), tooOld, nil}, []uint64{1, 1, 77}, false},
		{"after an unknown outcome", []error{rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN, "lost"), tooOld}, []uint64{1, 1}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakes(t, "n1")
				var issued []uint64
				f.nodes["n1"].upsert = func(req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
					issued = append(issued, req.GetMeta().GetIssued())
					return &musterv1.UpsertWorldResponse{}, c.answers[len(issued)-1]
				}
				_, err := f.client(t, "n1").Cluster().UpsertWorld(t.Context(), upsert("a"))
				require.Equal(t, c.issued, issued)
				require.Equal(t, c.unknown, err != nil)
				require.Equal(t, c.unknown, OutcomeUnknown(err))
			})
		})
	}
}

// After a lost answer, only a refusal that is certainly the remembered one means "not applied".
func TestCall_RefusalAfterALostAnswer(t *testing.T) {
	for reason, unknown := range map[musterv1.Reason]bool{
		musterv1.Reason_REASON_NOT_FOUND: true, musterv1.Reason_REASON_NOT_ALLOWED: true, musterv1.Reason_REASON_INVALID: true,
		musterv1.Reason_REASON_REQUEST_ID_REUSED: true, musterv1.Reason_REASON_UNSUPPORTED: true, musterv1.Reason_REASON_INTERNAL: true,
		musterv1.Reason_REASON_CONTRADICTS: false, musterv1.Reason_REASON_WORLD_ENDED: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			f, next := newFakes(t, "n1"), musterv1.Reason_REASON_OUTCOME_UNKNOWN
			f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
				defer func() { next = reason }()
				return nil, rpcstatus.New(next, "no")
			}
			cluster := f.client(t, "n1").Cluster()
			_, err := cluster.UpsertWorld(t.Context(), upsert("a"))
			require.Equal(t, reason, RefusalOf(err).GetReason())
			require.Equal(t, unknown, OutcomeUnknown(err), reason.String())
			_, err = cluster.UpsertWorld(t.Context(), upsert("a"))
			require.False(t, OutcomeUnknown(err), "%v at the first attempt", reason)
		})
	}
}

// A client that knows no number of the state reads one before its first write. Servers can then
// tell the write from one whose id they have forgotten.
func TestCall_FirstWriteReadsTheNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		views, issued := 0, []uint64{}
		f.nodes["n1"].view = func(*musterv1.ViewRequest) (*musterv1.ViewResponse, error) {
			if views++; views == 1 {
				return nil, rpcstatus.New(musterv1.Reason_REASON_NO_LEADER, "none")
			}
			return &musterv1.ViewResponse{Number: 77}, nil
		}
		f.nodes["n1"].upsert = func(req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			issued = append(issued, req.GetMeta().GetIssued())
			if req.GetMeta().GetIssued() < 70 {
				return nil, rpcstatus.Error(&musterv1.Refusal{Reason: musterv1.Reason_REASON_REQUEST_TOO_OLD, Message: "too old", Number: 78})
			}
			if len(issued) == 1 {
				return nil, rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN, "lost")
			}
			return &musterv1.UpsertWorldResponse{Number: 80}, nil
		}
		c := f.client(t, "n1")
		for range 2 {
			_, err := c.Cluster().UpsertWorld(t.Context(), upsert("a"))
			require.NoError(t, err)
		}
		require.Equal(t, []uint64{77, 77, 80}, issued)
		require.Equal(t, 2, views, "a client that knows a number does not read one")
	})
}

// A final refusal is not retried. It also settles an earlier attempt whose outcome was unknown.
func TestCall_RefusalReturnsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		calls := 0
		f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			calls++
			if calls == 1 {
				return nil, rpcstatus.New(musterv1.Reason_REASON_OUTCOME_UNKNOWN, "lost")
			}
			return nil, rpcstatus.New(musterv1.Reason_REASON_CONTRADICTS, "shape is 2, not 3")
		}
		_, err := f.client(t, "n1").Cluster().UpsertWorld(t.Context(), upsert("a"))
		require.Equal(t, musterv1.Reason_REASON_CONTRADICTS, RefusalOf(err).GetReason())
		require.False(t, OutcomeUnknown(err))
		require.Equal(t, 2, calls)
		require.EqualError(t, err, "create or change world: shape is 2, not 3 (after 2 attempts)")
	})
}

func TestCall_NoServerAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakes(t).client(t, "n1", "n2")
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := c.Cluster().UpsertWorld(ctx, upsert("a"))
		require.ErrorIs(t, err, ErrNoAnswer)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, OutcomeUnknown(err), "nothing was sent: %v", err)
		require.ErrorContains(t, err, "create or change world: ")
		require.ErrorContains(t, err, "cannot connect", "why not: %v", err)
	})
}

// If the context ends before the answer arrives, the outcome is unknown.
func TestCall_OutcomeUnknownAtTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			time.Sleep(time.Minute)
			return &musterv1.UpsertWorldResponse{}, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := f.client(t, "n1").Cluster().UpsertWorld(ctx, upsert("a"))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, ErrNoAnswer)
		require.True(t, OutcomeUnknown(err))
	})
}

// A call whose time ends during an attempt says what the server answered before.
func TestCall_LastRefusalIsTheReason(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		var calls atomic.Int32
		f.nodes["n1"].upsert = func(*musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			if calls.Add(1) > 1 {
				time.Sleep(time.Minute)
			}
			return nil, rpcstatus.New(musterv1.Reason_REASON_RESTORING, "waiting for a restore")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := f.client(t, "n1").Cluster().UpsertWorld(ctx, upsert("a"))
		require.EqualValues(t, 2, calls.Load())
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "waiting for a restore")
		require.Equal(t, musterv1.Reason_REASON_RESTORING, RefusalOf(err).GetReason())
	})
}

// If the leader hangs, the call is sent to another server with the same id.
func TestCall_HungLeaderIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1", "n2")
		var asked timeline
		f.nodes["n1"].upsert = func(req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			asked.add("%x", req.GetMeta().GetId())
			time.Sleep(time.Minute)
			return nil, errNotFaked
		}
		f.nodes["n2"].upsert = func(req *musterv1.UpsertWorldRequest) (*musterv1.UpsertWorldResponse, error) {
			asked.add("%x", req.GetMeta().GetId())
			return &musterv1.UpsertWorldResponse{}, nil
		}
		c := f.client(t, "n1", "n2")
		c.leader.observe(&musterv1.LeaderHint{Address: "n1", Epoch: 1, RaftTerm: 1})
		began := time.Now()
		_, err := c.Cluster().UpsertWorld(t.Context(), upsert("a"))
		require.NoError(t, err)
		require.Less(t, time.Since(began), 3*time.Second)
		require.Len(t, asked.all(), 2)
		require.Equal(t, asked.all()[0], asked.all()[1])
	})
}

func TestClose_EndsPendingCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakes(t).client(t, "n1")
		failed := make(chan error)
		go func() {
			_, err := c.Cluster().UpsertWorld(context.Background(), upsert("a"))
			failed <- err
		}()
		time.Sleep(time.Second) // virtual time, in which the call is retried
		require.NoError(t, c.Close())
		require.ErrorIs(t, <-failed, ErrClosed)
		require.NoError(t, c.Close(), "closing twice")
		_, err := c.Join(t.Context(), MemberConfig{World: "a"})
		require.ErrorIs(t, err, ErrClosed)
	})
}

func TestNew_NamesTheWrongField(t *testing.T) {
	_, err := New(Config{})
	require.ErrorContains(t, err, "Servers")
	_, err = New(Config{Servers: []string{"a:1", ""}})
	require.ErrorContains(t, err, "Servers[1]")
}
