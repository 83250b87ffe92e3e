package keeper

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

// The test holds the pipe of the output, so that the keeper is frozen while it waits for the rest.
func TestLog_AStallCostsNoOutput(t *testing.T) {
	need.RealTime(t) // the keeper must be frozen within copyTimeout
	t.Parallel()
	s := run(t, `until [ -e $DIR/end ]; do sleep 0.02; done`)
	status := s.status()
	output, err := os.OpenFile(fmt.Sprintf("/proc/%d/fd/1", status.Program), os.O_WRONLY, 0)
	require.NoError(t, err)
	defer output.Close()
	s.touch("end")
	require.Eventually(t, func() bool { return !runs(status.Program) }, patience, time.Millisecond)
	time.Sleep(copyTimeout / 10)

	require.NoError(t, unix.Kill(status.Keeper, unix.SIGSTOP))
	time.Sleep(copyTimeout)
	require.NoError(t, unix.Kill(status.Keeper, unix.SIGCONT))
	time.Sleep(copyTimeout / 10)
	_, err = output.WriteString("last words\n")
	require.NoError(t, err)
	require.NoError(t, output.Close())
	s.end()
	require.Equal(t, "last words\n", s.log())
}
