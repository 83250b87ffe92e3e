package agent

import (
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// bootedMachine is the local machine in some boot. Its disk may be full.
type bootedMachine struct {
	Machine
	boot string
	full bool
}

func (m bootedMachine) Boot() string { return m.boot }

func (m bootedMachine) WriteFile(path string, data []byte, mode WriteMode) error {
	if m.full {
		return syscall.ENOSPC
	}
	return m.Machine.WriteFile(path, data, mode)
}

func TestStateDir_KnowsTheOrdersOfEarlierBoots(t *testing.T) {
	dir := openStateDir(t)
	start := func(boot string, full bool, kept ...uint64) uint64 {
		dir.machine = bootedMachine{&localMachine{}, boot, full}
		var orders []*musterv1.Order
		for _, id := range kept {
			orders = append(orders, &musterv1.Order{Id: id})
		}
		return dir.lastOfEarlierBoot(orders)
	}
	require.Zero(t, start("first", false, 5), "an older agent has noted no boot")
	require.Zero(t, start("first", false, 5, 7))
	require.Zero(t, start("", false, 5, 7), "an unknown boot is no other one")
	require.EqualValues(t, 7, start("second", false, 5, 7))
	require.EqualValues(t, 7, start("second", false, 7, 9), "the last agent may not have reported it")
	require.EqualValues(t, 9, start("third", true, 9))
	require.Zero(t, start("third", false, 11))
}

// The leader has not heard of the order, so it sends it again.
func TestAgent_StartsNoOrderOfAnEarlierBoot(t *testing.T) {
	dir := openStateDir(t)
	dir.machine = bootedMachine{&localMachine{}, "an earlier one", false}
	dir.lastOfEarlierBoot(nil)
	dir.machine = &localMachine{}
	if dir.machine.Boot() == "" {
		t.Skip("needs the boot id of Linux")
	}
	require.NoError(t, dir.keep(&client.Rank{Number: 1, Order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1}}))
	ran := t.TempDir() + "/ran"
	_, agent := startAgent(t, dir, nil, "touch "+ran, "sleep 60")
	require.Eventually(t, func() bool { return agent.run(2) != nil }, time.Minute, 10*time.Millisecond)
	require.Nil(t, agent.run(1))
	require.NoFileExists(t, ran)
}
