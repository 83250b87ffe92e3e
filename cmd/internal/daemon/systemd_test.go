package daemon

import (
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

// TestSystemd_HungServiceStarvesTheWatchdog also checks that such a service can still exit.
func TestSystemd_HungServiceStarvesTheWatchdog(t *testing.T) {
	t.Parallel()
	s := &Systemd{socket: filepath.Join(t.TempDir(), "s"), watchdog: time.Millisecond}
	socket, err := net.ListenPacket("unixgram", s.socket)
	require.NoError(t, err)
	defer socket.Close()
	status := make(chan string)
	defer close(status)
	stop := s.Supervise(t.Context(), hclog.NewNullLogger(), func() string { return <-status })
	status <- "fine"
	status <- "two\nlines"
	for _, want := range []string{"READY=1", "WATCHDOG=1\nSTATUS=fine", "WATCHDOG=1\nSTATUS=two lines", ""} {
		wait, message := need.Patience, make([]byte, 100)
		if want == "" {
			wait = 100 * time.Millisecond
		}
		require.NoError(t, socket.SetDeadline(time.Now().Add(wait)))
		n, _, _ := socket.ReadFrom(message)
		require.Equal(t, want, string(message[:max(n, 0)]))
	}
	stop()
}
