package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
)

func TestHosts_TellTheErrorsOfProgramsApart(t *testing.T) {
	for trouble, want := range map[string]uint32{"crash": 1, "lost host": 0} {
		r := newJobRun(t)
		r.do(jobKinds["plain"]...)
		r.pass(time.Second)
		r.world = r.worldOnFirstGPU()
		troubles[trouble](r)

		pool, err := r.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
		require.NoError(t, err)
		require.Len(t, pool.Hosts[0].Failures, 1, trouble)
		require.Equal(t, want, pool.Hosts[0].ProgramFailures, trouble)
	}
}
