package fsm

import (
	"testing"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

func TestIncidents_OfALargeWorldExpireSooner(t *testing.T) {
	s := New()
	s.core.ClockNs = 10 * hour
	for gpus, kept := range map[uint32]int{8: 2, 4096: 1} {
		w := &musterv1.WorldRecord{
			Spec:       &musterv1.WorldSpec{Elastic: &musterv1.Elastic{MinProcs: gpus}, Exec: &musterv1.Exec{DevicesPerProc: 1}},
			GpuStrikes: []*musterv1.GPUFault{{AtNs: hour}, {AtNs: 9 * hour}},
		}
		require.Len(t, s.recentIncidentFaults(w), kept, gpus)
	}
}

func TestIncidents_AFullListKeepsEachOfThem(t *testing.T) {
	faults := []*musterv1.GPUFault{{AtUnixMs: 1}, {AtUnixMs: 1}, {AtUnixMs: 2}, {AtUnixMs: 2}, {AtUnixMs: 2}}
	require.Equal(t, 2, mostDispensableFault(faults))
}
