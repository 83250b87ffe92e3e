package fsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// unusualFlags differ from the defaults in each setting that version 1 lacks, and in one other.
func unusualFlags() *musterv1.Settings {
	flags := fsm.DefaultSettings()
	flags.MinRunNs, flags.PreemptWaitNs, flags.Topology, flags.NotifyAllow = 1, 2, "rack", "none"
	flags.UploadLimitBytes, flags.UploadSpaceBytes, flags.Events = 1<<20, 1<<21, 500
	return flags
}

// leaveVersion1 returns a cluster that a leader with unusualFlags has moved to a version.
func leaveVersion1(version uint32) *fsmtest.Machine {
	m := fsmtest.NewMachine()
	first, next := fsmtest.TermStart(nil), fsmtest.TermStart(unusualFlags())
	first.MachineVersion, next.Voters = 1, []string{"a-1"}
	m.StartTerm(first)
	register(m, "a-1", "a", version)
	m.StartTerm(next)
	return m
}

func TestLeaveVersion1_TakesOnlyNewSettingsFromFlags(t *testing.T) {
	flags := unusualFlags()
	differing := func(version uint32) (names []string) {
		m := leaveVersion1(version)
		for i, inForce := range fsm.ListSettings(m.State.Status().GetSettings()) {
			if inForce != fsm.ListSettings(flags)[i] {
				names = append(names, inForce.Name)
			}
		}
		return names
	}
	require.Equal(t, []string{"events", "unrequested-devices"}, differing(fsm.MachineVersion))
	require.Len(t, differing(fsm.LeaderSchedules), 8, "released rules take none")
}
