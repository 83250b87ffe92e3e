package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// Preemptible worlds may exceed a quota, but not a maximum.
func TestExceeds_TellsQuotasFromMaximums(t *testing.T) {
	one := new(uint32(1))
	spec := &musterv1.WorldSpec{Exec: &musterv1.Exec{Program: "p"}}
	for limits, want := range map[*musterv1.TeamLimits]bool{
		{Gpus: one}: true, {Slots: one}: true,
		{MaxGpus: one}: false, {MaxSlots: one}: false, {MaxGpusPerUser: one}: false,
	} {
		limit := Holding{}.Exceeds(limits, &musterv1.WorldRecord{Owner: "ann", Spec: spec}, Room{GPUs: 2, Slots: 2})
		require.EqualValues(t, 1, limit.Most, "%v", limits)
		require.Equal(t, want, limit.IsQuota, "%v", limits)
	}
}
