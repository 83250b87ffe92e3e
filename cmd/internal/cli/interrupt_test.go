package cli

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/daemon"
	"muster/cmd/testing/need"
)

// stuckWriter calls a function at each write, and then blocks until the test ends.
type stuckWriter struct {
	t       *testing.T
	onWrite func()
}

func (w stuckWriter) Write([]byte) (int, error) {
	w.onWrite()
	<-w.t.Context().Done()
	return 0, io.ErrClosedPipe
}

// interruptAt runs a command line with a full pipe, and presses Ctrl-C at the first write or event.
func interruptAt(t *testing.T, line string, event <-chan struct{}) (code int) {
	ctx, cancel := context.WithCancelCause(t.Context())
	interrupt := func() { cancel(&daemon.Signaled{Signal: syscall.SIGINT}) }
	codes := make(chan int, 1)
	go func() {
		codes <- run(ctx, strings.Fields(line+" --timeout=1h"), nil, stuckWriter{t, interrupt}, io.Discard)
	}()
	for {
		select {
		case <-event:
			interrupt()
		case code := <-codes:
			return code
		case <-time.After(scriptTimeout):
			t.Fatalf("%s has not ended", line)
		}
	}
}

func TestInterrupt_EndsAListingAtAFullPipe(t *testing.T) {
	need.RealTime(t)
	servers := " --servers=" + (&fake{hasJobs: true}).serve(t)
	for _, line := range []string{"jobs", "jobs -o csv", "queue", "world list", "hosts -o json", "sinfo", "squeue -V", "sacct -V"} {
		require.Equal(t, 130, interruptAt(t, line+servers, nil), line)
	}
	require.Zero(t, interruptAt(t, "jobs --watch"+servers, nil))
}

func TestInterrupt_EndsAListingAtAFrozenServer(t *testing.T) {
	need.RealTime(t)
	for _, line := range []string{"jobs", "queue", "world list", "hosts", "squeue", "sacct", "sinfo"} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		t.Cleanup(func() { _ = listener.Close() })
		called := make(chan struct{}, 1)
		go func() {
			if conn, err := listener.Accept(); err == nil {
				called <- struct{}{}
				<-t.Context().Done()
				_ = conn.Close()
			}
		}()
		require.Equal(t, 130, interruptAt(t, line+" --servers="+listener.Addr().String(), called), line)
	}
}

func TestInterrupt_NoticesAFullPipeForErrors(t *testing.T) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer w.Close()
	defer r.Close()
	require.False(t, wouldBlock(w))
	go func() { _, _ = w.Write(make([]byte, 4<<20)) }()
	require.Eventually(t, func() bool { return wouldBlock(w) }, scriptTimeout, time.Millisecond)
}

func TestInterrupt_ListingsAreCommands(t *testing.T) {
	root := newRoot(&base.Globals{})
	for _, name := range listings {
		cmd, _, _ := root.Find(strings.Fields(name))
		require.Equal(t, "muster "+name, cmd.CommandPath())
		require.NotNil(t, cmd.RunE, name)
	}
}
