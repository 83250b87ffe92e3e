package keeper

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// PortLock returns the abstract socket that a keeper binds while its program may need a port. The
// agent's own lock would end with the agent.
func PortLock(port uint32) string { return fmt.Sprintf("@muster-port-%d-kept", port) }

// lockPortAndTemp keeps other agents from the port and the temporary directory of a program. It
// ignores errors, since the agent holds locks of its own.
func lockPortAndTemp(s Spec) (unlock func()) {
	var held []int
	if s.Port != 0 {
		if fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|socketCloseOnExec, 0); err == nil {
			_ = unix.Bind(fd, &unix.SockaddrUnix{Name: PortLock(s.Port)})
			held = append(held, fd)
		}
	}
	if s.TempDir != "" {
		if fd, err := unix.Open(filepath.Dir(s.TempDir), unix.O_RDONLY|unix.O_CLOEXEC, 0); err == nil {
			_ = unix.Flock(fd, unix.LOCK_SH|unix.LOCK_NB)
			held = append(held, fd)
		}
	}
	return func() {
		for _, fd := range held {
			_ = unix.Close(fd)
		}
	}
}

// removeTemp removes a Spec.TempDir, and its parent if that is empty then.
func removeTemp(dir string) {
	if dir != "" && os.RemoveAll(dir) == nil {
		_ = os.Remove(filepath.Dir(dir))
	}
}
