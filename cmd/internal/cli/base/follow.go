package base

import (
	"context"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// readerPoll is the time between two checks whether the output still has a reader.
const readerPoll = 100 * time.Millisecond

// WhileRead returns a context that also ends when out is a pipe or a socket that has lost its
// reader. Without it, only the next write would notice that, and there may never be one.
func WhileRead(ctx context.Context, out io.Writer) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	file, ok := out.(*os.File)
	if !ok {
		return ctx, cancel
	}
	if info, err := file.Stat(); err != nil || info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0 {
		return ctx, cancel
	}
	go func() {
		defer cancel()
		for hasReader(file) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(readerPoll):
			}
		}
	}()
	return ctx, cancel
}

// hasReader reports false once a write to a pipe or a socket would fail.
func hasReader(file *os.File) bool {
	polled := []unix.PollFd{{Events: unix.POLLOUT}}
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			polled[0].Fd = int32(fd)
			_, _ = unix.Poll(polled, 0) // after an error, the next call tries again
		})
	}
	return polled[0].Revents&(unix.POLLERR|unix.POLLHUP) == 0
}
