package scheduler_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// poolWithLongLease has a host of two GPUs. Its lease is longer than a grace, and its programs are
// slow to stop.
func poolWithLongLease(t *testing.T, changes ...func(*musterv1.Settings)) *pool {
	longLease := func(s *musterv1.Settings) {
		s.Timeouts.LeaseNs, s.Timeouts.DeliveryNs, s.OrphanNs = int64(time.Hour), int64(time.Hour), int64(day)
	}
	p := newPool(t, append(changes, longLease)...).hosts(2, 2, "a")
	p.StopTakes = 20 * time.Second
	return p
}

// The stop of a job would wait for the lease of a silent host. Backfill must not use that time.
func TestBackfill_DoesNotUseTheLeaseOfAJobThatStops(t *testing.T) {
	t.Parallel()
	noMaxGrace := func(s *musterv1.Settings) { s.MaxGraceNs = nil }
	for _, p := range []*pool{poolWithLongLease(t), poolWithLongLease(t, noMaxGrace)} {
		submit := &musterv1.SubmitJobRequest{Meta: p.Meta(), Spec: &musterv1.JobSpec{
			Job: "ends", Roles: []*musterv1.RoleSpec{{Name: "main", World: newRequest("", 1, limit(time.Minute)).WorldSpec}},
		}}
		p.Do(&musterv1.Command{Body: &musterv1.Command_SubmitJob{SubmitJob: submit}})
		p.create("big", 2)
		p.create("later", 1, limit(5*time.Minute))
		require.Equal(t, time.Minute+stopTime, p.startsIn("big"))

		p.Run(time.Minute + time.Second)
		require.InDelta(t, stopTime-time.Second, p.startsIn("big"), float64(time.Millisecond))
		p.Run(p.StopTakes)
		p.has("big", "a:2")
	}
}

func TestVictims_AreGoneAfterTheirGraceWhateverTheLease(t *testing.T) {
	t.Parallel()
	p := poolWithLongLease(t).fill(1, 2)
	p.Run(minRun)
	p.create("urgent", 2, priority(1))
	require.Equal(t, stopTime, p.startsIn("urgent"))
}
