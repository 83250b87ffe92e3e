package fsm_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

func TestSlowHost_NeedsThreeJobsWithinAWeek(t *testing.T) {
	p := fsmtest.NewPool(nil)
	p.AddHost("h", fsmtest.GPUHost(8, 8))
	slowJobs := func() uint32 {
		p.Do(commandOf(nil, &musterv1.Tick{}))
		hosts, err := p.State.Hosts(fsm.AllRights(), &musterv1.HostsRequest{})
		require.NoError(t, err)
		return hosts.Hosts[0].SlowJobs
	}
	for _, name := range []string{"a", "b", "c"} {
		require.Zero(t, slowJobs())
		exec := &musterv1.Exec{Program: "train", WatchCollectives: true}
		p.Create("", "", &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Dims: []uint32{2}}, Exec: exec})
		slow := &musterv1.SlowRank{Rank: 1, TorchRank: 12, LastPercent: 94, CostNs: 150e6, StepNs: 410e6}
		for range 3 {
			generation := p.State.Record(fsm.AllRights(), name, 0).Generation
			p.Do(commandOf(nil, &musterv1.CollectiveFinding{Generation: generation, Attempt: 1, Slow: slow}))
		}
		shown := func() string {
			found, _ := p.State.FindJob(fsm.AllRights(), &musterv1.FindJobRequest{Name: name})
			return found.Job.Slow.GetText()
		}
		require.Equal(t, "rank 12 on h arrives last at 94 % of the collectives, and costs 150 ms of each step of 410 ms", shown())
		p.Stop(name)
		require.Empty(t, shown())
		p.Run(48 * time.Hour)
	}
	require.EqualValues(t, 3, slowJobs())
	p.Run(25 * time.Hour)
	require.Zero(t, slowJobs())
}
