package agent

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// bootedMachine is the local machine in some boot.
type bootedMachine struct {
	machine.Machine
	boot string
}

func (m bootedMachine) Boot() string { return m.boot }

func inBoot(t *testing.T, dir *statedir.Dir, boot string) *statedir.Dir {
	dir, err := statedir.On(bootedMachine{machine.Local(), boot}, dir.Path())
	require.NoError(t, err)
	return dir
}

// The leader has not heard of the order, so it sends it again.
func TestAgent_StartsNoOrderOfAnEarlierBoot(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	dir := openStateDir(t)
	inBoot(t, dir, "an earlier one").LastOfEarlierBoot(nil)
	if dir.Machine().Boot() == "" {
		t.Skip("needs the boot id of Linux")
	}
	require.NoError(t, dir.Keep(&client.Rank{Number: 1, Order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1}}))
	ran := t.TempDir() + "/ran"
	_, agent := startAgent(t, dir, nil, "touch "+ran, "sleep 60")
	require.Eventually(t, func() bool { return agent.run(2) != nil }, time.Minute, 10*time.Millisecond)
	require.Nil(t, agent.run(1))
	require.NoFileExists(t, ran)
}

// The second agent finds no file of the rank, and the leader repeats its order.
func TestAgent_RunsNoOrderAgainAfterALossOfPower(t *testing.T) {
	need.RealTime(t) // the agent has a lease and timeouts
	dir := openStateDir(t)
	t.Run("before", func(t *testing.T) {
		_, agent := startAgent(t, inBoot(t, dir, "first"), nil, "sleep 60")
		require.Eventually(t, func() bool { return agent.run(1) != nil }, time.Minute, 10*time.Millisecond)
	})
	require.False(t, dir.HasRanks())
	_, agent := startAgent(t, inBoot(t, dir, "second"), nil, "sleep 60", "sleep 60")
	require.Eventually(t, func() bool { return agent.run(2) != nil }, time.Minute, 10*time.Millisecond)
	require.Nil(t, agent.run(1))
}
