package process

import (
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"muster/cmd/internal/bench/scratch"
	"muster/cmd/testing/need"

	"github.com/stretchr/testify/require"
)

// startService starts `muster ARGS` as systemd does. await skips notifications until one has a
// text.
func startService(t *testing.T, args ...string) (p *Program, await func(text string)) {
	path := filepath.Join(t.TempDir(), "s")
	socket, err := net.ListenPacket("unixgram", path)
	require.NoError(t, err)
	t.Cleanup(func() { _ = socket.Close() })
	const script = `NOTIFY_SOCKET=$0 WATCHDOG_USEC=2000000 WATCHDOG_PID=$$ exec "$@"`
	return startBinary(t, "sh", args[0], append([]string{"-c", script, path, Binary(t)}, args...)...), func(text string) {
		t.Helper()
		require.NoError(t, socket.SetDeadline(time.Now().Add(patience)))
		for message := make([]byte, 4096); ; {
			n, _, err := socket.ReadFrom(message)
			require.NoError(t, err, "waited for %q", text)
			if strings.Contains(string(message[:n]), text) {
				return
			}
		}
	}
}

func TestSystemd_NeedsNoQuorum(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	at, err := scratch.FreeAddresses(3)
	require.NoError(t, err)
	health := func(args ...string) int {
		cmd := exec.Command(Binary(t), append([]string{"health"}, args...)...)
		_ = cmd.Run()
		return cmd.ProcessState.ExitCode()
	}
	server, awaitServer := startService(t, "server", "--data-dir", t.TempDir(), "--peers", "n1="+at[0]+",n2="+at[1]+",n3="+at[2])
	_, awaitHost := startService(t, "host", "--state-dir", t.TempDir(), "--servers", at[0])
	for _, text := range []string{"READY=1", "WATCHDOG=1", "WATCHDOG=1"} {
		awaitServer(text)
		awaitHost(text)
	}
	awaitServer("no leader")
	require.Equal(t, []int{0, 1, 1}, []int{health(at[0]), health("--ready", at[0]), health(at[1])})
	server.Signal(syscall.SIGTERM)
	awaitServer("STOPPING=1")
	require.Zero(t, server.Ended())
}

func TestSystemd_ReloadedHost(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c := OneServer(t)
	agent, await := startService(t, "host", "--state-dir", t.TempDir(), "--slots", "4", "--servers", c.Addresses())
	await("READY=1")
	c.create(t, "before", 2, "exec sleep 100")
	await("STATUS=ranks: 2")
	agent.Signal(syscall.SIGHUP)
	await("READY=1")
	await("WATCHDOG=1\nSTATUS=ranks: 2")
	c.create(t, "after", 2, `test -z "$NOTIFY_SOCKET$WATCHDOG_USEC$WATCHDOG_PID"`)
	c.wait(t, 0, "after", "completed")
	require.Zero(t, agent.Stop())
}
