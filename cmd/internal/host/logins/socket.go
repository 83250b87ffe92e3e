package logins

import (
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"muster/transport/loginsocket"
)

// The socket belongs to the agent that holds the lock on lockPath. The kernel frees that lock at a
// crash and at an upgrade, so the next agent that asks gets it, and replaces the stale socket. The
// lock's file names the state directory of its last holder, which may continue without asking.
//
// The directory is never removed, since the containers of jobs have it mounted. So it is not a
// RuntimeDirectory of systemd.

const (
	// lockPath is a file that only root can open. Any user could lock the directory itself.
	lockPath = loginsocket.Dir + "/logins.lock"
	// newPath becomes the socket by a rename, so that clients never miss the file.
	newPath = loginsocket.Dir + "/logins.new"
)

var errTaken = errors.New("another agent on this machine serves them")

type socket struct {
	listener *net.UnixListener
	lock     *os.File
	file     os.FileInfo
}

// takeSocket listens on the socket, or returns errTaken.
func takeSocket(stateDir string) (*socket, error) {
	if os.Mkdir(loginsocket.Dir, 0o755) == nil {
		_ = os.Chmod(loginsocket.Dir, 0o755) // whatever the umask is
	}
	lock, err := takeLock()
	if err != nil {
		return nil, err
	}
	if lock.Truncate(0) == nil {
		_, _ = lock.WriteString(stateDir) // after an error, the next agent waits for the cluster's answer
	}
	_ = os.Remove(newPath) // a crash may have left it
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: newPath})
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	listener.SetUnlinkOnClose(false)
	s := &socket{listener: listener, lock: lock}
	err = os.Chmod(newPath, 0o666)
	if err == nil {
		err = os.Rename(newPath, loginsocket.Path)
	}
	if err == nil {
		s.file, err = os.Lstat(loginsocket.Path)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func takeLock() (*os.File, error) {
	if !loginsocket.IsDirSafe() {
		return nil, fmt.Errorf("%s must be a directory that only root can change; create it, or fix its owner and mode", loginsocket.Dir)
	}
	lock, err := os.OpenFile(lockPath, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = lock.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, errTaken
		}
		return nil, fmt.Errorf("lock %s: %w", lockPath, err)
	}
	return lock, nil
}

// isInPlace reports whether clients still reach this socket, which somebody may have deleted.
func (s *socket) isInPlace() bool {
	file, err := os.Lstat(loginsocket.Path)
	return err == nil && os.SameFile(file, s.file)
}

// close leaves the file, which tells clients to wait for the next agent.
func (s *socket) close() {
	_ = s.listener.Close()
	// A child between fork and exec shares the descriptor, so closing it may not free the lock yet.
	_ = unix.Flock(int(s.lock.Fd()), unix.LOCK_UN)
	_ = s.lock.Close()
}

// wasLeftBy reports whether the socket exists, and the agent with a state directory served it last.
func wasLeftBy(stateDir string) bool {
	if !loginsocket.IsOffered() {
		return false
	}
	holder, err := os.ReadFile(lockPath)
	return err == nil && string(holder) == stateDir
}

// removeAbandonedSocket removes the socket, unless another agent serves it.
func removeAbandonedSocket() {
	if !loginsocket.IsOffered() {
		return
	}
	if lock, err := takeLock(); err == nil {
		_ = os.Remove(loginsocket.Path)
		_ = lock.Close()
	}
}
