package fsm_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// In a new cluster, restored worlds have started before its clock did.
func TestRestore_PreemptionStillSparesTheMostWork(t *testing.T) {
	s := &script{present: map[string]*musterv1.ProcRef{}, names: map[uint32]string{}, saved: map[string]*file{}}
	onNewCluster := func(lines ...string) (last string) {
		s.Machine = fsmtest.NewMachine()
		s.Manual = true
		for _, line := range lines {
			out, err := s.line(line)
			require.NoError(t, err, line)
			last = out
		}
		return last
	}
	const victim = " exec port=7000 restart=all preemptible"
	onNewCluster("term", "join host:a slots=4", "upsert old shape=1"+victim, "obey",
		"at 100h", "upsert wide shape=3"+victim, "obey", "at 102h", "tick", "save A")
	worlds := onNewCluster("term", "at 5s", "tick", "restore A", "upsert urgent shape=1 exec priority=1", "worlds")
	require.Contains(t, worlds, "old Live")
	require.NotContains(t, worlds, "wide Live")
}
