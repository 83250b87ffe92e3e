package mpirun

import (
	"os/signal"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHold_ObeysASignalFromBeforeItsStart(t *testing.T) {
	defer signal.Reset()
	terminated := make(chan struct{})
	close(terminated)
	code, err := Hold(terminated, t.TempDir(), false)
	require.NoError(t, err)
	require.Equal(t, signalExit+int(syscall.SIGTERM), code)
}
