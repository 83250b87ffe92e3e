package keeper

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// PortLock returns the abstract socket that a keeper binds while its program may need a port. The
// agent's own lock would end with the agent.
func PortLock(port uint32) string { return fmt.Sprintf("@muster-port-%d-kept", port) }

// lockPortAndTemp keeps other agents from the port of a program, and them and cleaners from its
// directories. It ignores errors, since the agent holds locks of its own.
func lockPortAndTemp(s Spec) (unlock func()) {
	release := NewHold(s).keep()
	if s.Port == 0 {
		return release
	}
	lock, err := LockName(PortLock(s.Port))
	if err != nil {
		return release
	}
	return func() {
		release()
		_ = lock.Close()
	}
}

// LockName binds an abstract socket, whose name begins with @. It fails if another socket has it.
func LockName(name string) (io.Closer, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0)
	if err != nil {
		return nil, err
	}
	if err := unix.Bind(fd, &unix.SockaddrUnix{Name: name}); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// removeTemp removes a Spec.TempDir, and its parent if that is empty then.
func removeTemp(dir string) {
	if dir != "" && os.RemoveAll(dir) == nil {
		_ = os.Remove(filepath.Dir(dir))
	}
}
