package statedir

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
)

// An agent without a state directory keeps the progress files of its ranks in a temporary
// directory. The agent removes that directory, or else its last keeper does. If all of them are
// killed, the next agent removes it.

// lockTime is how long a new directory may be without its lock.
const lockTime = time.Second

// tempPrefix returns how the names of temporary directories begin. It has a hash of the host name,
// since other machines may not see a lock on a shared file system.
func tempPrefix() string {
	hostname, _ := os.Hostname()
	return fmt.Sprintf("muster-progress-%08x-", crc32.ChecksumIEEE([]byte(hostname)))
}

// TempDir creates the temporary directory of a rank.
func (d *Dir) TempDir(order uint64) (dir string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.temp != nil { // HoldDir recreates the directory if a cleaner of /tmp has removed it
		d.temp, _ = keeper.HoldDir(d.temp, d.temp.Name(), nil)
	}
	if d.temp == nil {
		d.temp, err = createTemp(os.TempDir())
		if err != nil {
			d.temp, _ = createTemp("/dev/shm") // containers have it, even without /tmp
			if d.temp == nil {
				return "", err
			}
		}
	}
	dir = filepath.Join(d.temp.Name(), strconv.FormatUint(order, 10))
	return dir, os.MkdirAll(dir, 0o700)
}

// createTemp creates a directory below parent, and takes a shared lock on it.
func createTemp(parent string) (*os.File, error) {
	parent, err := filepath.Abs(parent) // programs may have another working directory
	if err != nil {
		return nil, err
	}
	removeAbandoned(parent)
	path, err := os.MkdirTemp(parent, tempPrefix())
	if err != nil {
		return nil, err
	}
	dir, err := keeper.HoldDir(nil, path, nil)
	if err != nil {
		_ = os.Remove(path)
	}
	return dir, err
}

// removeAbandoned removes this user's temporary directories below parent that no process locks.
func removeAbandoned(parent string) {
	names, _ := fs.Glob(os.DirFS(parent), tempPrefix()+"[0-9]*")
	for _, name := range names {
		dir, err := os.OpenFile(filepath.Join(parent, name), os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		if err != nil {
			continue
		}
		info, err := dir.Stat()
		isAbandoned := err == nil && isOwnAndOld(info) && unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB) == nil
		if isAbandoned {
			_ = machine.RemoveTree(dir.Name())
		}
		_ = dir.Close()
	}
}

func isOwnAndOld(dir fs.FileInfo) bool {
	isOwn := int(dir.Sys().(*syscall.Stat_t).Uid) == os.Geteuid() && dir.Mode().Perm() == 0o700
	return isOwn && time.Since(dir.ModTime()) > lockTime
}

// RemoveTemp removes the temporary directory.
func (d *Dir) RemoveTemp() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.temp != nil {
		_ = machine.RemoveTree(d.temp.Name())
		_ = d.temp.Close()
		d.temp = nil
	}
}
