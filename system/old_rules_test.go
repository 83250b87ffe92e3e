package system

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// TestOldRules_StopTheClockAndRenewLeases: two members have 2 s of their leases left when a term
// under old rules begins. After it, one returns late but within a lease, and the other never.
func TestOldRules_StopTheClockAndRenewLeases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _, sys := newFake(t, nil)
		b := &braked{t: t, f: f, l: f.lead()}
		members := b.greeted(2)
		lease := time.Duration(b.state().GetSettings().GetTimeouts().GetLeaseNs())
		b.pass(lease-2*time.Second, nil)
		stoppedAtNs := b.state().GetClockNs()

		f.nextTerm()
		go sys.LeadUnderOldRules(f)
		time.Sleep(time.Hour)
		_, err := sys.Propose(t.Context(), &musterv1.Command{Body: &musterv1.Command_Tick{Tick: &musterv1.Tick{}}})
		require.ErrorIs(t, err, ErrOldRules)
		out, err := sys.Register(t.Context(), &musterv1.NodeRecord{ServerId: "n1-1", Name: "n1", MachineVersion: 8})
		require.NoError(t, err)
		require.Nil(t, out.GetRefusal())
		require.EqualValues(t, 8, f.machine.State.RulesOfNode("n1-1"))
		require.Equal(t, stoppedAtNs, b.state().GetClockNs())

		f.cancel()
		synctest.Wait()
		f.nextTerm()
		b.l = f.lead()
		b.pass(lease-time.Second, nil)
		b.requireBrake(armed, 0)
		b.pass(2*time.Second, members[:1])
		b.requireBrake(armed, 1)
	})
}
