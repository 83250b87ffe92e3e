package agent

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/rankenv"
	musterv1 "muster/proto/muster/v1"
)

func TestStandby_OnlyTheVariablesOfAnAttemptMayChange(t *testing.T) {
	specOf := func(attempt, size uint32, devices ...string) keeper.Spec {
		order := &musterv1.SpawnOrder{
			Exec: &musterv1.Exec{Jax: true}, Attempt: attempt, MasterPort: 29500 + attempt, Pass: fmt.Sprint(attempt), WorldSize: size,
			LocalWorldSize: 2, Places: size / 2, Devices: devices,
		}
		return keeper.Spec{Env: rankenv.Build([]string{"SLURM_NTASKS=1"}, nil, order, rankenv.Mark(uint64(attempt), ""), "/"+fmt.Sprint(attempt))}
	}
	first := specOf(1, 2, "0")
	require.Empty(t, differs(first, specOf(2, 4, "0")), "an elastic world has grown")
	require.Equal(t, "the devices have changed", differs(first, specOf(2, 2, "1")))
	require.Equal(t, "the devices have changed", differs(first, specOf(2, 2)))
	other := specOf(2, 2, "0")
	other.User = &syscall.Credential{Uid: 7}
	require.Equal(t, "the Unix user or its groups have changed", differs(first, other))
	other.WorkingDirectory = "/other"
	require.Equal(t, "the working directory has changed", differs(first, other))
}
