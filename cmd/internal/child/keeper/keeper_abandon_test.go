package keeper

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestStop_ByTheHostLeavesAProgramThatCannotBeKilled(t *testing.T) {
	need.RealTime(t) // it mounts a file system
	t.Parallel()
	file := need.NewStuckFile(t)
	defer file.Release()
	s := run(t, "test -e "+file.Path)
	pid := s.status().Program
	file.Await()
	s.Kill()
	s.Stop(time.Hour, "its agent leaves")
	status := s.end()
	require.EqualValues(t, syscall.SIGKILL, status.Signal)
	require.Contains(t, status.Left, fmt.Sprint("process ", pid))
}
