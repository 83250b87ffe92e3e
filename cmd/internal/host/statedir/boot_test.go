package statedir

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

// bootedMachine is the local machine in some boot. Its disk may be full.
type bootedMachine struct {
	machine.Machine
	boot string
	full bool
}

func (m bootedMachine) Boot() string { return m.boot }

func (m bootedMachine) WriteFile(path string, data []byte, mode machine.WriteMode) error {
	if m.full {
		return syscall.ENOSPC
	}
	return m.Machine.WriteFile(path, data, mode)
}

func TestStateDir_KnowsTheOrdersOfEarlierBoots(t *testing.T) {
	dir := openStateDir(t)
	start := func(boot string, full bool, kept ...uint64) uint64 {
		dir.machine = bootedMachine{machine.Local(), boot, full}
		var orders []*musterv1.Order
		for _, id := range kept {
			orders = append(orders, &musterv1.Order{Id: id})
		}
		return dir.LastOfEarlierBoot(orders)
	}
	require.Zero(t, start("first", false, 5), "an older agent has noted no boot")
	require.Zero(t, start("first", false, 5, 7))
	require.Zero(t, start("", false, 5, 7), "an unknown boot is no other one")
	require.EqualValues(t, 7, start("second", false, 5, 7))
	require.EqualValues(t, 7, start("second", false, 7, 9), "the last agent may not have reported it")
	require.EqualValues(t, 9, start("third", true, 9))
	require.Zero(t, start("third", false, 11))
}
