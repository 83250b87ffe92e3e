package keeper

import (
	"io"
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// `muster run` closes a pipe in another goroutine when its output ends. This test needs the race
// detector to fail.
func TestIdle_PassesAPipeThatItsReaderCloses(t *testing.T) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	require.NoError(t, err)
	defer unix.Close(pair[1])
	k := &idle{socket: os.NewFile(uintptr(pair[0]), "keeper")}
	defer k.socket.Close()

	reader, writer, err := Pipe()
	require.NoError(t, err)
	var reading sync.WaitGroup
	reading.Go(func() {
		defer reader.Close()
		_, _ = io.ReadAll(reader)
	})
	require.NoError(t, k.run([]byte("spec"), []*os.File{reader}))
	require.NoError(t, writer.Close())
	reading.Wait()
}
