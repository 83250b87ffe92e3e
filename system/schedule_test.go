package system

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

// troubledTerm is a Term whose next commands meet some trouble instead of the log.
type troubledTerm struct {
	*fakeTerm
	trouble func() (*musterv1.Outcome, error)
	left    atomic.Int32
}

func (f *troubledTerm) Submit(ctx context.Context, c *musterv1.Command) func() (*musterv1.Outcome, error) {
	if f.left.Add(-1) >= 0 {
		return f.trouble
	}
	return f.fakeTerm.Submit(ctx, c)
}

// waitingWorld returns a leadership whose scheduler does not run yet, with a world w that fits.
func waitingWorld(t *testing.T) (*fakeTerm, *leadership, *musterv1.UpsertWorldResponse) {
	f, _, _ := newFake(t, nil)
	l := f.lead()
	f.host(t, "a")
	out, err := f.Propose(f.ctx, &musterv1.Command{Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
		Meta: &musterv1.RequestMeta{Id: make([]byte, 16)},
		Spec: &musterv1.WorldSpec{World: "w", Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "train"}},
	}}})
	require.NoError(t, err)
	return f, l, out.GetUpsertWorld()
}

// TestSchedule_RepeatsAFailedPlan: no change announces that the trouble is over, so the scheduler
// retries by itself. It pauses in between, and survives a panic.
func TestSchedule_RepeatsAFailedPlan(t *testing.T) {
	for name, c := range map[string]struct {
		trouble func() (*musterv1.Outcome, error)
		pause   time.Duration
	}{
		"a full queue": {func() (*musterv1.Outcome, error) { return nil, fmt.Errorf("%w: %w", ErrNotApplied, ErrFull) }, replanInterval},
		"a refusal": {func() (*musterv1.Outcome, error) {
			return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: &musterv1.Refusal{}}}, nil
		}, replanInterval},
		"a panic": {func() (*musterv1.Outcome, error) { panic("broken on purpose") }, panicPause},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, l, _ := waitingWorld(t)
				term := &troubledTerm{fakeTerm: f, trouble: c.trouble}
				term.left.Store(4)
				l.term = term
				go l.schedule(f.ctx)
				time.Sleep(2 * c.pause)
				require.Zero(t, f.sys.Stats().Placed)
				time.Sleep(3 * c.pause)
				require.EqualValues(t, 1, f.sys.Stats().Placed)
			})
		})
	}
}

// TestQueue_WithoutAPlan: a scheduler that does not answer delays no request for long. The queue is
// then unknown, not empty.
func TestQueue_WithoutAPlan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, created := waitingWorld(t)
		began := time.Now()
		require.Same(t, created, f.sys.AwaitDecision(t.Context(), created))
		_, err := f.sys.Queue(t.Context(), fsm.Rights{}, &musterv1.QueueRequest{}, 0)
		require.ErrorIs(t, err, errNoPlan)
		note, _ := f.sys.ExplainTurn(t.Context(), created.Generation)
		require.Empty(t, note)
		require.Equal(t, 3*planTimeout, time.Since(began))

		began = time.Now()
		time.AfterFunc(time.Millisecond, f.cancel)
		_, err = f.sys.Queue(t.Context(), fsm.Rights{}, &musterv1.QueueRequest{}, 0)
		require.ErrorIs(t, err, ErrNotLeading)
		require.Equal(t, time.Millisecond, time.Since(began), "the caller can turn to the next leader at once")
	})
}
