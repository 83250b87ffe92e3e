package machine

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/userpath"
)

// This file has the RunFiles of the local machine.

// unfollowed are the flags that open a file without following a link or blocking on a FIFO. A
// program of the agent's own user could plant either in any directory of its run.
const unfollowed = syscall.O_NOFOLLOW | syscall.O_NONBLOCK

func (*localMachine) Peek(user *syscall.Credential, path string, most int64) (userpath.Written, error) {
	return userpath.Peek(user, path, most)
}

func (*localMachine) Put(path string, data []byte) error { return userpath.Put(path, data) }
func (*localMachine) Remove(path string) error           { return userpath.Remove(path) }
func (*localMachine) NewReader() Reader                  { return &keeper.Reader{} }

func (*localMachine) ProbeAs(user *syscall.Credential, dir string) (changed int64, err error) {
	return userpath.Probe(user, dir)
}

func (*localMachine) WriteStart(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|unfollowed, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(data, 0)
	return errors.Join(err, file.Close())
}

func (*localMachine) ReadStart(path string, most int) []byte {
	file, err := os.OpenFile(path, os.O_RDONLY|unfollowed, 0)
	if err != nil {
		return nil
	}
	defer file.Close()
	data := make([]byte, most)
	n, _ := file.ReadAt(data, 0) // the file may be shorter
	return data[:n]
}

func (*localMachine) WritePublic(path string, data []byte) error {
	return writeWithMode(path, bytes.NewReader(data), 0o644)
}

func (*localMachine) AppendPublic(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND|unfollowed, 0o644)
	if err != nil {
		return err
	}
	_ = file.SetWriteDeadline(time.Now().Add(time.Second)) // only a FIFO has deadlines
	written, err := file.Write(data)
	if err != nil && written > 0 { // half a line would garble the next one
		start, _ := file.Seek(-int64(written), io.SeekEnd)
		_ = file.Truncate(start)
	}
	return errors.Join(err, file.Chmod(0o644), file.Close()) // Chmod overrides the umask
}

func (*localMachine) WritePrivate(path string, data []byte, user *syscall.Credential) error {
	present, err := userpath.Peek(user, path, int64(len(data))+1) // the extra byte reveals a longer file
	if err == nil && bytes.Equal(present.End, data) {
		return nil
	}
	dir := filepath.Dir(path)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	syscall.ForkLock.RLock() // running the file fails while a forked child has it open for writing
	err = writeWithMode(path, bytes.NewReader(data), 0o700)
	syscall.ForkLock.RUnlock()
	if err != nil || user == nil {
		return err
	}
	return errors.Join(os.Lchown(path, int(user.Uid), int(user.Gid)), os.Chmod(dir, 0o711))
}

func (m *localMachine) MakeHome(u *User) error {
	parent := filepath.Dir(u.Home)
	if err := os.Mkdir(parent, 0o711); err == nil {
		_ = os.Chmod(parent, 0o711) // overrides the umask
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if !m.IsOwnDir(parent) {
		return errors.New("it is a link or belongs to another user")
	}
	if err := os.Mkdir(u.Home, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return os.Lchown(u.Home, int(u.Uid), int(u.Gid)) // also for an old home, whose creation a crash may have cut short
}

func (*localMachine) Binary(user *syscall.Credential) (string, bool) {
	path, err := os.Executable()
	return path, err == nil && mayRun(user, path)
}

func (*localMachine) CopyBinary(path string) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	self, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer self.Close()
	syscall.ForkLock.RLock() // as in WritePrivate
	defer syscall.ForkLock.RUnlock()
	return writeWithMode(path, self, 0o755)
}

// mayRun reports whether a program exists and, unless user is nil, is open to all users.
func mayRun(user *syscall.Credential, path string) bool {
	info, err := os.Stat(path)
	if err != nil || user == nil {
		return err == nil
	}
	isOpenToAll := info.Mode()&0o001 != 0
	return isOpenToAll && (path == "/" || mayRun(user, filepath.Dir(path)))
}

// writeWithMode atomically replaces a file. The mode does not depend on the umask.
func writeWithMode(path string, content io.Reader, mode os.FileMode) error {
	file, err := os.CreateTemp(filepath.Dir(path), "new-")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = io.Copy(file, content)
	if err := errors.Join(err, file.Chmod(mode), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), path)
}
