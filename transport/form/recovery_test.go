package form

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestCheck_RecoveredActors(t *testing.T) {
	check := func(actors ...*musterv1.FailedActor) error {
		report := &musterv1.ProcReport{Proc: &musterv1.ProcRef{World: "w", Incarnation: 1}, RecoveredActors: actors}
		return Check(&musterv1.SessionRequest{Body: &musterv1.SessionRequest_Report{
			Report: &musterv1.SessionReport{Seq: 1, Reports: []*musterv1.ProcReport{report}},
		}})
	}
	require.NoError(t, check(&musterv1.FailedActor{Actor: "trainer"}))
	require.ErrorContains(t, check(&musterv1.FailedActor{}), "recovered_actors.actor")
	require.ErrorContains(t, check(make([]*musterv1.FailedActor, 65)...), "at most 64")
}
