package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	"muster/cmd/testing/need"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

func TestPorts_OfAWorldWhoseEndWasMissed(t *testing.T) {
	free, err := need.FreeAddresses(1)
	require.NoError(t, err)
	_, port, _ := strings.Cut(free[0], ":")
	ports, err := machine.ParsePorts(port)
	require.NoError(t, err)
	a, err := New(Config{State: statedir.None(), Ports: ports, Logger: hclog.NewNullLogger()})
	require.NoError(t, err)
	next := &client.Rank{Number: 9, Order: &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w", Rank: 1}, Generation: 2}}
	for _, take := range []func(){func() { require.NoError(t, a.Accept(next)) }, func() { a.Resume(next) }} {
		_, err = ports.Take(machine.Generation{World: "w", Number: 1}, 1)
		require.NoError(t, err)
		require.Error(t, ports.Probe())
		take()
		require.Eventually(t, func() bool { return ports.Probe() == nil }, patience, time.Millisecond)
	}
}

func TestPorts_OfEachAttemptFollowOneProbe(t *testing.T) {
	// Virtual time stands still while a probe writes, so no timeout can expire.
	synctest.Test(t, func(t *testing.T) {
		free, err := need.FreeAddresses(1)
		require.NoError(t, err)
		_, port, _ := strings.Cut(free[0], ":")
		ports, err := machine.ParsePorts(port)
		require.NoError(t, err)
		defer ports.ReleaseAll()
		dir := filepath.Join(t.TempDir(), "logs")
		a, err := New(Config{State: statedir.None(), Ports: ports, Output: logs.Store{Dir: dir}, Logger: hclog.NewNullLogger()})
		require.NoError(t, err)
		accept := func(attempt, rank uint32) error {
			return a.Accept(&client.Rank{Order: &musterv1.SpawnOrder{
				Proc: &musterv1.ProcRef{World: "w", Rank: rank}, Attempt: attempt, Places: 2, Exec: &musterv1.Exec{},
			}})
		}
		require.NoError(t, accept(1, 0))
		require.NoError(t, os.Remove(dir))
		require.NoError(t, os.WriteFile(dir, nil, 0o600))
		require.NoError(t, accept(1, 1), "the port is named, so the start finds the fault")
		require.ErrorContains(t, accept(2, 0), "its --log-dir")
		require.ErrorContains(t, accept(2, 1), "its --log-dir")
	})
}
