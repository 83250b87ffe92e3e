package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// joinRecorded joins a leader, and records the detailed reports. The first session breaks at its
// first recovery.
func joinRecorded(t *testing.T, reports *timeline) *Member {
	f := newFakes(t, "n1")
	f.nodes["n1"].admit(501)
	f.lead("n1", 100, 2, "n1")
	broken := make(chan struct{}, 1)
	broken <- struct{}{}
	f.nodes["n1"].session = func(s *fakeSession) error {
		return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
			for _, r := range message.GetReport().GetReports() {
				reports.add("%d failed, %d recovered, ended %t", len(r.GetFailedActors()), len(r.GetRecoveredActors()), r.GetHealth() != 0)
				if len(r.GetRecoveredActors()) > 0 && len(broken) > 0 {
					<-broken
					return errors.New("killed")
				}
			}
			return nil
		})
	}
	return joinW(t, f.client(t, "n1"), MemberConfig{})
}

// Failures and recoveries keep their order, also when a report is repeated. The end comes last.
func TestMember_ReportRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports timeline
		m := joinRecorded(t, &reports)
		require.ErrorContains(t, m.ReportRecovery(t.Context(), "trainer["), "report recovery")

		over, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, m.ReportFailure("trainer", errors.New("nan")))
		require.True(t, OutcomeUnknown(m.ReportRecovery(over, "trainer")), "the member keeps trying")
		require.NoError(t, m.ReportFailure("trainer", errors.New("nan again")))
		require.NoError(t, m.ReportRecovery(t.Context(), "trainer"))
		require.Equal(t, []string{
			"1 failed, 0 recovered, ended false",
			"0 failed, 1 recovered, ended false",
			"0 failed, 1 recovered, ended false", // in the second session
			"1 failed, 0 recovered, ended false",
			"0 failed, 1 recovered, ended false",
		}, reports.all())

		require.NoError(t, m.ReportFailure("trainer", errors.New("nan")))
		_ = m.ReportRecovery(over, "trainer")
		require.NoError(t, m.Complete(t.Context()))
		all := reports.all()
		require.Equal(t, "1 failed, 0 recovered, ended false", all[5])
		require.Contains(t, all[6], "0 failed, 1 recovered")
		require.Contains(t, all[len(all)-1], "ended true")
		require.ErrorContains(t, m.ReportRecovery(t.Context(), "trainer"), "the member has ended")
	})
}

func TestRanksOf(t *testing.T) {
	require.Equal(t, []uint32{3}, RanksOf(&musterv1.Event{Ranks: []byte{3, 1}}))
	require.Equal(t, []uint32{0, 1, 5}, RanksOf(&musterv1.Event{Ranks: []byte{0, 2, 3, 1}}))
	require.Empty(t, RanksOf(nil))
}
