package userpath

import (
	"cmp"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// asUser calls f with the ids of a user. It changes only this thread, and only its effective ids,
// so the user cannot signal or trace it.
func asUser(user *syscall.Credential, f func()) error {
	if user == nil {
		f()
		return nil
	}
	groups, err := unix.Getgroups()
	if err != nil {
		return fmt.Errorf("read the groups of this process: %w", err)
	}
	uid, gid := os.Geteuid(), os.Getegid()
	theirs := make([]int, len(user.Groups))
	for i, group := range user.Groups {
		theirs[i] = int(group)
	}
	if isDumpable() {
		defer func() { _ = unix.Prctl(unix.PR_SET_DUMPABLE, 1, 0, 0, 0) }()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// Each step that has succeeded is undone, in reverse order.
	if err := unix.Setgroups(theirs); err != nil { // unlike that of package syscall, for one thread
		return fmt.Errorf("take the groups of user %d: %w", user.Uid, err)
	}
	defer func() { mustReturn(unix.Setgroups(groups)) }()
	if err := setEffective(unix.SYS_SETRESGID, int(user.Gid)); err != nil {
		return fmt.Errorf("take the group of user %d: %w", user.Uid, err)
	}
	defer func() { mustReturn(setEffective(unix.SYS_SETRESGID, gid)) }()
	if err := setEffective(unix.SYS_SETRESUID, int(user.Uid)); err != nil {
		return fmt.Errorf("become user %d: %w", user.Uid, err)
	}
	defer func() { mustReturn(setEffective(unix.SYS_SETRESUID, uid)) }()
	f()
	return nil
}

// isDumpable reports whether the process was dumpable before its first change of user, which clears
// that flag. Without it, an agent needs CAP_SYS_PTRACE to find a keeper.
var isDumpable = sync.OnceValue(func() bool {
	flag, _ := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
	return flag == 1
})

// setEffective sets the effective user or group of this thread. The wrappers of the libraries
// change all threads.
func setEffective(call uintptr, id int) error {
	const unchanged = ^uintptr(0)
	if _, _, errno := unix.RawSyscall(call, unchanged, uintptr(id), unchanged); errno != 0 {
		return errno
	}
	return nil
}

// mustReturn ends the process if a thread would keep the rights of another user.
func mustReturn(err error) {
	if err != nil {
		panic(fmt.Sprintf("return to the user of this process: %v", err))
	}
}

// MayExecute reports whether the user may run a file, or enter a directory.
func (u FS) MayExecute(path string) bool {
	defer u.trace.Enter(path)()
	path, done, err := u.locate(path)
	if err != nil {
		return false
	}
	defer done()
	if u.user == nil {
		return unix.Access(path, unix.X_OK) == nil
	}
	if err := unix.Faccessat2(unix.AT_FDCWD, path, unix.X_OK, unix.AT_EACCESS); !isMissingCall(err) {
		return err == nil
	}
	return u.seemsExecutable(path)
}

// seemsExecutable guesses from the mode, since Linux before 5.8 checks access only for the real
// user. With an ACL, the group bits are the most that any entry grants. A wrong true only fails the
// exec.
func (u FS) seemsExecutable(path string) bool {
	var stat unix.Stat_t
	switch {
	case unix.Stat(path, &stat) != nil:
		return false
	case stat.Mode&unix.S_IFMT == unix.S_IFDIR:
		return unix.Stat(path+"/.", &stat) == nil
	case stat.Uid == u.user.Uid:
		return stat.Mode&unix.S_IXUSR != 0
	case stat.Mode&unix.S_IXOTH != 0:
		return true
	case stat.Mode&unix.S_IXGRP == 0:
		return false
	}
	isInGroup := stat.Gid == u.user.Gid || slices.Contains(u.user.Groups, stat.Gid)
	return isInGroup || u.Read(path, func(*os.File) {}) == nil // an ACL may name a user who can read it
}

// isMissingCall recognizes an old kernel, and a seccomp filter that is as old.
func isMissingCall(err error) bool { return err == unix.ENOSYS || err == unix.EPERM }

// OnlyPath opens a file without any effect on it, and a link without following it.
const OnlyPath = unix.O_PATH | unix.O_CLOEXEC

// OpenBelow opens an entry of a directory that a user can change. For a link or a mount it returns
// ErrElsewhere: a user can mount a file system that never answers on any file of their own.
func OpenBelow(dir int, name string, flags int) (int, error) {
	fd, err := retry(func() (int, error) { return openBelow(dir, name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC) })
	if err == unix.EXDEV || err == unix.ELOOP {
		err = ErrElsewhere
	}
	return fd, err
}

func openBelow(dir int, name string, flags int) (int, error) {
	const resolve = unix.RESOLVE_NO_XDEV | unix.RESOLVE_NO_SYMLINKS
	fd, err := unix.Openat2(dir, name, &unix.OpenHow{Flags: uint64(flags), Resolve: resolve})
	if !isMissingCall(err) {
		return fd, err
	}
	// Linux before 5.6 lacks openat2. There a different device reveals a mount.
	const cached = unix.AT_STATX_DONT_SYNC | unix.AT_SYMLINK_NOFOLLOW | unix.AT_EMPTY_PATH
	var outer, inner unix.Statx_t
	err = cmp.Or(unix.Statx(dir, "", cached, 0, &outer), unix.Statx(dir, name, cached, 0, &inner))
	if err == nil && (outer.Dev_major != inner.Dev_major || outer.Dev_minor != inner.Dev_minor) {
		return -1, unix.EXDEV
	}
	return unix.Openat(dir, name, flags, 0)
}
