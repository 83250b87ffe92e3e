package userpath

import (
	"cmp"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// maxProbed bounds the files of a directory whose times Probe reads.
const maxProbed = 64

// Probe checks that a user can store a small file in a program's directory. It writes a file, since
// free space alone would miss inodes, quotas and read-only mounts. It returns no error if the user
// has revoked their own access to the directory, or has replaced it.
//
// After an error, changed is the latest change of a file in the directory, in Unix nanoseconds.
// Many writes change that time although they fail.
func Probe(user *syscall.Credential, path string) (changed int64, err error) {
	userErr := asUser(user, func() {
		var dir int
		dir, err = openDir(path)
		if err != nil {
			return
		}
		defer unix.Close(dir)
		err = writeAndRemove(dir)
		var stat unix.Stat_t
		closedByUser := err == unix.EACCES && unix.Fstat(dir, &stat) == nil && int(stat.Uid) == os.Geteuid()
		if closedByUser {
			err = nil
		}
		if err != nil {
			changed = latestChange(dir, path)
		}
	})
	if err == ErrElsewhere || err == unix.ENOTDIR { // a link, a mount or a file has replaced the directory
		err = nil
	}
	return changed, cmp.Or(userErr, err)
}

func writeAndRemove(dir int) error {
	name := ".probe-" + strconv.FormatUint(rand.Uint64(), 36)
	fd, err := retry(func() (int, error) {
		return unix.Openat(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	})
	if err != nil {
		return err
	}
	_ = unix.Unlinkat(dir, name, 0) // at once, since the directory is removed when its run ends
	_, err = retry(func() (int, error) { return unix.Write(fd, []byte("0\n")) })
	return cmp.Or(err, unix.Close(fd)) // NFS reports a full disk only here
}

func latestChange(dir int, path string) (changed int64) {
	fd, err := OpenBelow(dir, ".", unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return 0
	}
	listing := newFile(fd, path)
	defer listing.Close()
	names, _ := listing.Readdirnames(maxProbed)
	for _, name := range names {
		if file, err := Peek(nil, filepath.Join(path, name), 0); err == nil { // 0 bytes: only the times
			changed = max(changed, file.Changed)
		}
	}
	return changed
}
