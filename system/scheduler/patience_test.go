package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestPreempt_OnlyForACallerThatWaitsLongEnough(t *testing.T) {
	t.Parallel()
	patience := func(d time.Duration) option {
		return func(r *request) { r.Lease = &musterv1.CallerLease{PatienceNs: int64(d)} }
	}
	p := newPool(t).hosts(1, 1, "a")
	p.create("cheap", 1, preemptible)
	p.Run(minRun)
	require.Empty(t, p.victims(func() { p.create("hasty", 1, priority(1), patience(time.Second)) }))
	require.Equal(t, []string{"cheap"}, p.preempts(1, priority(1), patience(time.Hour)))
}
